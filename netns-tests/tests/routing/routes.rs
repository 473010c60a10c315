//! Subnet routes: an office with a printer that does not know the mesh.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use netns_tests::{
    DEADLINE, Lab, Machine, Office, PathKind, Up, await_path, hashed_transfer, wait_until,
};
use serde_json::Value;

const OFFICE: &str = "192.168.9.0/24";
const OFFICE6: &str = "fd09:0:0:9::/64";

/// The entry for a prefix in a node's list of routes.
fn route(on: &Machine, prefix: &str) -> Value {
    let listed = on.json(&["route", "list"]);
    let routes = listed["routes"]
        .as_array()
        .expect("the field must be a list");
    routes
        .iter()
        .find(|route| route["prefix"] == prefix)
        .cloned()
        .unwrap_or(Value::Null)
}

pub(super) fn await_state(on: &Machine, prefix: &str, state: &str) -> Value {
    wait_until(
        &format!("{prefix} is {state} on {}", on.name()),
        DEADLINE,
        || Some(route(on, prefix)).filter(|route| route["state"] == state),
    )
}

/// Lets a router advertise prefixes and the founder approve them.
pub(super) fn serve(founder: &Machine, router: &Machine, prefixes: &[(&str, &[&str])]) {
    for (prefix, words) in prefixes {
        let advertised = router.json(&[&["route", "advertise"], *words].concat());
        assert_eq!(advertised["prefix"], **prefix);
        wait_until("the admin has received the offer", DEADLINE, || {
            (!route(founder, prefix).is_null()).then_some(())
        });
        founder.json(&["route", "approve", router.name(), prefix]);
        await_state(router, prefix, "serving");
    }
}

/// A network with a founder, an office router and a member, and the office with its printer.
struct Fixture {
    founder: Machine,
    router: Machine,
    member: Machine,
    printer: Machine,
    office: Office,
    lab: Lab,
    up: Up,
}

fn ground() -> Fixture {
    let lab = Lab::new();
    let [founder, router, member] = ["a", "r", "m"].map(|name| lab.machine(name));
    let office = lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    office.plug(&router);
    founder.up();
    router.join(&founder.invite(&[]));
    let up = member.join(&founder.invite(&[]));
    Fixture {
        founder,
        router,
        member,
        printer,
        office,
        lab,
        up,
    }
}

fn addresses(printer: &Machine) -> [IpAddr; 2] {
    [
        printer.underlay4().expect("IPv4").into(),
        printer.underlay6().expect("IPv6").into(),
    ]
}

#[test]
fn an_office_is_reachable_and_every_machine_is_restored() {
    let lab = Lab::new();
    let [founder, router, member] = ["a", "r", "m"].map(|name| lab.machine(name));
    let office = lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    let (inside, _) = office.plug(&router);
    let found = [&router, &member].map(Machine::host_snapshot);
    // The founder accepts no subnet routes. It reaches the office through the router's local
    // network, as far as the router permits it.
    founder.configure("[routes]\naccept = []\n");
    let outside = router.underlay4().expect("IPv4");
    founder.ip(&format!("route add {OFFICE} via {outside}"));
    founder.up();
    router.join(&founder.invite(&[]));
    member.join(&founder.invite(&[]));

    assert!(
        member.json(&["route", "list"])["routes"]
            .as_array()
            .is_some_and(Vec::is_empty)
    );
    router.json(&["route", "advertise", OFFICE]);
    await_state(&member, OFFICE, "pending-approval");
    assert_eq!(
        router.run(&["cat", "/proc/sys/net/ipv4/ip_forward"]).ok(),
        "0\n",
        "forwarding must still be off"
    );
    serve(
        &founder,
        &router,
        &[(OFFICE, &[OFFICE]), (OFFICE6, &[OFFICE6])],
    );
    let refused = await_state(&founder, OFFICE, "rejected");
    assert!(
        refused["reason"]
            .as_str()
            .is_some_and(|why| why.contains("routes.accept")),
        "{refused}"
    );
    await_state(&member, OFFICE6, "active");
    await_state(&member, OFFICE, "active");

    let capture = member.capture("ip or ip6");
    for address in addresses(&printer) {
        hashed_transfer(&member, &printer, address, 3_000_000);
    }
    printed(&printer, &member, addresses(&printer)[0], SECRET);
    let wire = capture.stop();
    assert!(
        !wire.windows(SECRET.len()).any(|window| window == SECRET),
        "the page must not cross the wire unencrypted"
    );

    // The office has a smaller MTU than the mesh. The router's kernel reports it, and senders must
    // accept the report.
    let narrow = |mtu: u16| {
        for (machine, link) in [(&printer, "eth0"), (&router, "eth1")] {
            machine.ip(&format!("link set {link} mtu {mtu}"));
        }
    };
    narrow(1300);
    for address in addresses(&printer) {
        hashed_transfer(&member, &printer, address, 1_000_000);
    }
    narrow(1500);
    // The router decrements the TTL, and reports an expired one from an address that members
    // accept.
    let expired = member.run(&[
        "ping",
        "-n",
        "-c",
        "1",
        "-t",
        "1",
        "-W",
        "5",
        &addresses(&printer)[0].to_string(),
    ]);
    assert!(
        expired.stdout.contains("Time to live exceeded"),
        "{}{}",
        expired.stdout,
        expired.stderr
    );
    // The router must not forward other traffic, although forwarding is enabled in its kernel.
    printer.ip(&format!("route add 192.0.2.0/24 via {inside}"));
    let beyond = founder.underlay4().expect("IPv4").to_string();
    let stray = printer.run(&["ping", "-n", "-c", "2", "-i", "0.2", "-W", "1", &beyond]);
    assert_ne!(
        stray.code,
        Some(0),
        "the router must not forward unsolicited traffic: {}",
        stray.stdout
    );

    left_as_found(&founder, &router, &member, &printer, &found);
}

/// The content of a page.
const SECRET: &[u8] = b"printed for nobody else's eyes";

/// Sends a page from a member to the printer through the address `target`, and checks that it
/// arrives.
fn printed(printer: &Machine, member: &Machine, target: IpAddr, page: &[u8]) {
    let own = addresses(printer)[usize::from(target.is_ipv6())];
    let listener = printer.enter(|| {
        TcpListener::bind((own, 0)).expect("binding the machine's own address must succeed")
    });
    let port = listener
        .local_addr()
        .expect("the socket has a local address")
        .port();
    let mut sender = member.enter(|| {
        TcpStream::connect_timeout(&(target, port).into(), DEADLINE)
            .expect("the target must be reachable")
    });
    sender.write_all(page).expect("the write must succeed");
    drop(sender);
    let mut received = vec![];
    let (mut stream, _) = listener.accept().expect("the client must connect");
    stream
        .read_to_end(&mut received)
        .expect("the stream must end cleanly");
    assert_eq!(received, page);
}

fn left_as_found(
    founder: &Machine,
    router: &Machine,
    member: &Machine,
    printer: &Machine,
    found: &[String; 2],
) {
    let [address, _] = addresses(printer);
    let is_left = |machine: &Machine, found: &str, how: &str| {
        let now = machine.host_snapshot();
        assert_eq!(
            difference(found, &now),
            "",
            "{} must be restored, {how}",
            machine.name()
        );
    };
    router.stop();
    member.stop();
    router.remove_fence();
    member.remove_fence();
    is_left(router, &found[0], "stopped");
    is_left(member, &found[1], "stopped");
    // Advertised routes are restored after a restart.
    router.up();
    member.up();
    await_state(router, OFFICE, "serving");
    await_state(member, OFFICE, "active");
    member.must_ping(address);
    router.kill();
    member.kill();
    assert_ne!(
        router.host_snapshot(),
        found[0],
        "kill -9 must leave changes behind, or the test proves nothing"
    );
    for machine in [router, member] {
        assert_eq!(machine.json(&["restore-host"])["restored"], true);
        assert_eq!(machine.json(&["restore-host"])["restored"], false);
    }
    is_left(router, &found[0], "killed and restored");
    is_left(member, &found[1], "killed and restored");
    router.up();
    router.kill();
    router.up();
    router.json(&["route", "remove", OFFICE]);
    router.json(&["route", "remove", OFFICE6]);
    founder.json(&["route", "remove", router.name(), OFFICE]);
    router.stop();
    router.remove_fence();
    is_left(
        router,
        &found[0],
        "killed, and stopped after the next start",
    );
}

/// The lines that only one of the two texts contains.
fn difference(before: &str, after: &str) -> String {
    let lines = |text: &str, other: &str, mark: &str| -> String {
        let alone = text
            .lines()
            .filter(|line| !other.lines().any(|other| other == *line));
        alone.map(|line| format!("{mark} {line}\n")).collect()
    };
    lines(before, after, "-") + &lines(after, before, "+")
}

/// Receives two packets in a row from `peer`, on a socket with the node's mark.
fn receive_twice_with_mark(node: &Machine, peer: &Machine) -> std::io::Result<()> {
    let bind = || UdpSocket::bind("0.0.0.0:0");
    let (own, remote) = (node.enter(bind)?, peer.enter(bind)?);
    platform::mark::mark(&own)?;
    for socket in [&own, &remote] {
        socket.set_read_timeout(Some(DEADLINE))?;
    }
    let address = peer.underlay4().expect("the peer has IPv4");
    own.send_to(b"?", (address, remote.local_addr()?.port()))?;
    let (_, source) = remote.recv_from(&mut [0])?;
    for _ in 0..2 {
        remote.send_to(b"!", source)?;
        own.recv(&mut [0])?;
    }
    Ok(())
}

#[test]
fn a_member_in_one_vlan_of_an_approved_subnet_reaches_the_others_and_answers_them() {
    let lab = Lab::new();
    let [router, gateway] = ["r", "gateway"].map(|name| lab.machine(name));
    let vlans =
        [("desks", 2), ("servers", 3)].map(|(name, third)| lab.office(name, [192, 168, third]));
    let desk = lab.machine("desk");
    let server = vlans[1].machine("server");
    let (desk_address, _) = vlans[0].plug(&desk);
    let (router_address, _) = vlans[1].plug(&router);
    let (desk_gateway, _) = vlans[0].plug(&gateway);
    gateway.ip("link set eth1 down\nlink set eth1 name desks\nlink set desks up");
    let (server_gateway, _) = vlans[1].plug(&gateway);
    let _ = gateway.run(&["sysctl", "-w", "net.ipv4.ip_forward=1"]).ok();
    let _ = desk
        .run(&["sysctl", "-w", "net.ipv4.conf.all.rp_filter=1"])
        .ok();
    // Such a route may come from a DHCP server.
    desk.ip(&format!("route add 192.168.3.0/24 via {desk_gateway}"));
    server.ip(&format!("route add 192.168.2.0/24 via {server_gateway}"));
    router.up();
    desk.join(&router.invite(&[]));
    let source_seen = |client: &Machine, host: &Machine, address: IpAddr| {
        let listener = host.enter(|| TcpListener::bind((address, 0)).unwrap());
        let target = listener.local_addr().unwrap();
        let _stream = client.enter(|| TcpStream::connect_timeout(&target, DEADLINE).unwrap());
        listener.accept().unwrap().1.ip()
    };
    let server_address = server.underlay4().unwrap().into();
    assert_eq!(source_seen(&desk, &server, server_address), desk_address);

    let all = "192.168.0.0/16";
    serve(&router, &router, &[(all, &[all])]);
    await_state(&desk, all, "active");
    assert_eq!(source_seen(&desk, &server, server_address), router_address);
    assert_eq!(
        source_seen(&desk, &gateway, desk_gateway.into()),
        desk_address
    );
    assert_eq!(
        source_seen(&server, &desk, desk_address.into()),
        server_address
    );

    router.json(&["exit", "offer"]);
    wait_until("the offer is known", DEADLINE, || {
        desk.hopmesh(&["exit", "use", "r", "--allow-lan"])
            .code
            .filter(|code| *code == 0)
    });
    assert_eq!(
        source_seen(&server, &desk, desk_address.into()),
        server_address
    );
    desk.json(&["exit", "use", "r"]);
    let listener = desk.enter(|| TcpListener::bind((desk_address, 0)).unwrap());
    let target = listener.local_addr().unwrap();
    let connected = server.enter(|| TcpStream::connect_timeout(&target, Duration::from_secs(1)));
    connected.expect_err("without --allow-lan, no reply may pass the kill switch");
    receive_twice_with_mark(&desk, &server).expect("the connection must keep its mark");
    desk.json(&["exit", "use", "none"]);

    desk.configure(&format!("[routes]\ndirect = ['{all}']\n"));
    desk.json(&["reload"]);
    await_state(&desk, all, "rejected");
    assert_eq!(source_seen(&desk, &server, server_address), desk_address);
}

#[test]
fn a_local_network_with_the_addresses_of_a_subnet_is_a_problem_only_far_from_its_router() {
    let fixture = ground();
    let Fixture {
        founder,
        router,
        member,
        ..
    } = &fixture;
    serve(founder, router, &[(OFFICE, &[OFFICE])]);
    await_state(member, OFFICE, "active");

    member.ip("link add home type bridge\nlink set home up\naddr add 192.168.9.200/24 dev home");
    await_state(member, OFFICE, "rejected");
    wait_until("it seems to be in the office", DEADLINE, || {
        member.problems().is_empty().then_some(())
    });

    member.roam();
    member.await_problem(OFFICE);
}

#[test]
fn conflicting_subnets_are_refused_and_shown_and_never_misroute_packets() {
    let Fixture {
        founder,
        router,
        member,
        printer,
        office,
        lab,
        up,
    } = ground();
    let [address, _] = addresses(&printer);
    serve(&founder, &router, &[(OFFICE, &[OFFICE])]);
    await_state(&member, OFFICE, "active");
    member.must_ping(address);
    // The member connects to a local network with the same addresses. The local network must take
    // precedence immediately.
    member.ip("link add home type bridge\nlink set home up\naddr add 192.168.9.200/24 dev home");
    let refused = await_state(&member, OFFICE, "rejected");
    assert!(
        refused["reason"]
            .as_str()
            .is_some_and(|why| why.contains("is connected")),
        "{refused}"
    );
    let leads = |words: &[&str]| member.run(&[&["ip", "route", "get"], words].concat());
    assert!(leads(&["192.168.9.10"]).ok().contains("dev home"));
    member.ip("link del home");
    await_state(&member, OFFICE, "active");
    member.must_ping(address);

    // An admin approves a subnet that contains the underlay address of a peer. Datagrams to the
    // peer must keep their old route, and replies must be accepted even with strict reverse path
    // filtering.
    let strict = member.run(&[
        "sh",
        "-c",
        "for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 1 > $f; done",
    ]);
    assert_eq!(strict.code, Some(0));
    let far = lab.machine("far");
    far.roam();
    let beyond = far.join(&founder.invite(&[]));
    let peer = far.underlay4().expect("IPv4");
    let whole = "198.51.100.0/24";
    await_path(&member, "far", DEADLINE, PathKind::is_direct);
    member.configure(&format!("[routes]\naccept = ['{OFFICE}', '{whole}']\n"));
    member.json(&["reload"]);
    serve(&founder, &router, &[(whole, &[whole])]);
    await_state(&member, whole, "active");
    let peer = peer.to_string();
    assert!(leads(&[&peer]).ok().contains("hm-home"));
    assert!(!leads(&[&peer, "mark", "0x484d"]).ok().contains("hm-home"));
    for _ in 0..3 {
        member.must_ping(beyond.v4.into());
    }
    assert_eq!(
        netns_tests::peer(&member.status(), "far")["path"]["kind"],
        "direct"
    );
    assert_eq!(
        router.hopmesh(&["route", "advertise", "0.0.0.0/0"]).code,
        Some(2)
    );
    assert_eq!(
        founder
            .hopmesh(&["route", "approve", "r", "0.0.0.0/0"])
            .code,
        Some(2)
    );
    let own = format!("{}/32", up.v4);
    assert_eq!(router.hopmesh(&["route", "advertise", &own]).code, Some(1));
    drop(office);
}

#[test]
fn a_download_continues_when_its_router_is_killed() {
    let Fixture {
        founder,
        router,
        member,
        printer,
        office,
        lab,
        up,
    } = ground();
    let second = lab.machine("s");
    let ways = [office.plug(&second).0, router_address(&router)];
    second.join(&founder.invite(&[]));
    for machine in [&router, &second] {
        serve(&founder, machine, &[(OFFICE, &[OFFICE, "--no-snat"])]);
    }
    let taken = wait_until("both routers are known", DEADLINE, || {
        let route = route(&member, OFFICE);
        let usable = route["routers"]
            .as_array()?
            .iter()
            .filter(|r| r["is_approved"] == true && r["is_advertised"] == true);
        (usable.count() == 2 && route["state"] == "active").then_some(route)
    });
    let is_first = taken["via"] == "r";
    let (used, other, back) = if is_first {
        (&router, &second, ways[0])
    } else {
        (&second, &router, ways[1])
    };
    // The office sends all replies through the other router, so each router sees only one
    // direction.
    printer.ip(&format!("route add {} via {back}", network_of(&up)));
    let [address, _] = addresses(&printer);
    member.must_ping(address);
    let listener = printer.enter(|| {
        TcpListener::bind((address, 0)).expect("binding the machine's own address must succeed")
    });
    let target = listener
        .local_addr()
        .expect("the socket has a local address");
    let sender = std::thread::spawn(move || send_slowly(&listener));
    let mut stream = member.enter(|| {
        TcpStream::connect_timeout(&target, DEADLINE).expect("the target must be reachable")
    });
    stream
        .set_read_timeout(Some(DEADLINE))
        .expect("the timeout is not zero");
    let mut block = vec![0; 1 << 16];
    let mut received = 0;
    while received < SLOW_SIZE / 4 {
        received += stream.read(&mut block).expect("the transfer must continue");
    }
    used.kill();
    loop {
        match stream
            .read(&mut block)
            .expect("the transfer must continue after its router is killed")
        {
            0 => break,
            size => received += size,
        }
    }
    assert_eq!(received, SLOW_SIZE);
    sender.join().expect("the sender must finish");
    assert_eq!(route(&member, OFFICE)["via"], other.name());
}

/// Number of bytes of the slow download.
const SLOW_SIZE: usize = 4_000_000;

/// Sends data slowly enough for an event to happen during the transfer.
fn send_slowly(listener: &TcpListener) {
    let (mut stream, _) = listener.accept().expect("the client must connect");
    stream
        .set_write_timeout(Some(DEADLINE))
        .expect("the timeout is not zero");
    for _ in 0..40 {
        stream
            .write_all(&[7; SLOW_SIZE / 40])
            .expect("the transfer must continue");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn router_address(router: &Machine) -> Ipv4Addr {
    let told = router
        .run(&["ip", "-4", "-o", "addr", "show", "dev", "eth1"])
        .ok();
    let address = told
        .split_whitespace()
        .find_map(|word| word.split_once('/')?.0.parse().ok());
    address.expect("the machine must have an address in the office")
}

fn network_of(up: &Up) -> String {
    up.json["network"]["ipv4_range"]
        .as_str()
        .expect("a network has a range")
        .to_owned()
}

#[test]
fn two_offices_with_the_same_subnet_are_both_reachable() {
    let lab = Lab::new();
    let [founder, member] = ["a", "m"].map(|name| lab.machine(name));
    founder.up();
    member.join(&founder.invite(&[]));
    let subnet = "192.168.1.0/24";
    let offices = [("north", "10.50.1.0/24"), ("south", "10.50.2.0/24")].map(|(name, known_as)| {
        let office = lab.office(name, [192, 168, 1]);
        let router = lab.machine(&format!("r{name}"));
        let printer = office.machine(&format!("p{name}"));
        let (inside, _) = office.plug(&router);
        if name == "south" {
            forwards_already(&router, &printer, inside, &founder);
        }
        router.join(&founder.invite(&[]));
        serve(
            &founder,
            &router,
            &[(known_as, &[subnet, "--as", known_as])],
        );
        await_state(&member, known_as, "active");
        (router, printer, known_as, office)
    });
    let [north, south] = &offices;
    assert_eq!(
        addresses(&north.1)[0],
        addresses(&south.1)[0],
        "both printers must have the same address"
    );
    for (router, printer, known_as, _) in &offices {
        let IpAddr::V4(own) = addresses(printer)[0] else {
            panic!("IPv4 comes first")
        };
        let prefix: Vec<u8> = known_as
            .split('.')
            .filter_map(|part| part.parse().ok())
            .collect();
        let target = SocketAddr::from(([prefix[0], prefix[1], prefix[2], own.octets()[3]], 0)).ip();
        printed(printer, &member, target, known_as.as_bytes());
        let listed = route(&member, known_as);
        assert_eq!(
            (&listed["via"], &listed["routers"][0]["behind"]),
            (&router.name().into(), &subnet.into())
        );
    }
    // Names distinguish the printers, too, because each router publishes its own printer.
    for (router, printer, known_as, _) in &offices {
        let own = addresses(printer)[0];
        let listener = printer.enter(|| {
            TcpListener::bind((own, 0)).expect("binding the machine's own address must succeed")
        });
        let port = listener
            .local_addr()
            .expect("the socket has a local address")
            .port()
            .to_string();
        router.json(&[
            "publish",
            printer.name(),
            "--port",
            &port,
            "--to",
            &format!("{own}:{port}"),
        ]);
        let resolved = wait_until("the printer's name is known", DEADLINE, || {
            let done = member.hopmesh(&["services", "resolve", printer.name()]);
            (done.code == Some(0)).then(|| {
                serde_json::from_str::<Value>(&done.stdout).expect("the output must be JSON")
            })
        });
        let mesh: IpAddr = resolved["instances"][0]["addresses"][0]
            .as_str()
            .expect("the instance must have an address")
            .parse()
            .unwrap();
        let mut sender = member.enter(|| {
            TcpStream::connect((mesh, port.parse().unwrap()))
                .expect("the proxy must accept the connection")
        });
        sender
            .write_all(known_as.as_bytes())
            .expect("the write must succeed");
        drop(sender);
        // Health checks connect without sending data.
        let received = listener.incoming().find_map(|stream| {
            let mut page = String::new();
            stream
                .expect("the client must connect")
                .read_to_string(&mut page)
                .expect("the stream must end cleanly");
            Some(page).filter(|page| !page.is_empty())
        });
        assert_eq!(received.as_deref(), Some(*known_as));
    }
    // A machine that was a router before must continue to forward other traffic, even after its
    // node has stopped.
    let (router, printer, ..) = south;
    printer.must_ping(founder.underlay4().expect("IPv4").into());
    router.stop();
    printer.must_ping(founder.underlay4().expect("IPv4").into());
}

/// Makes a machine a router between its office and the lab, independently of the mesh.
fn forwards_already(router: &Machine, printer: &Machine, inside: Ipv4Addr, outside: &Machine) {
    let _ = router
        .run(&["sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"])
        .ok();
    printer.ip(&format!("route add 192.0.2.0/24 via {inside}"));
    outside.ip(&format!(
        "route add 192.168.1.0/24 via {}",
        router.underlay4().expect("IPv4")
    ));
    printer.must_ping(outside.underlay4().expect("IPv4").into());
}
