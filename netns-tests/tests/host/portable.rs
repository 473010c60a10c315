//! The network code of Windows and macOS, run on Linux against normal nodes.

use std::io::{ErrorKind, Read};
use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};

use netns_tests::{
    DEADLINE, Lab, Machine, OwnEtc, PathKind, Underlay, await_path, hashed_transfer,
    portable_hopmesh, wait_until,
};
use serde_json::json;

const RESOLV_CONF: &str = "nameserver 192.0.2.53\n";
/// The subnet in which the machines of a lab start.
const LAN: &str = "192.0.2.0/24";
const OFFICE: &str = "192.168.9.0/24";
const OFFICE6: &str = "fd09:0:0:9::/64";

fn portable(machine: Machine) -> Machine {
    machine.install(&[], &portable_hopmesh());
    machine
}

/// Waits until the machine routes an address to this interface.
fn await_route(machine: &Machine, address: IpAddr, interface: &str) {
    wait_until(
        &format!("{address} is routed to {interface}"),
        DEADLINE,
        || {
            machine
                .run(&["ip", "route", "get", &address.to_string()])
                .stdout
                .find(&format!("dev {interface} "))
        },
    );
}

/// Lets the founder route a subnet.
fn serve(founder: &Machine, prefix: &str) {
    founder.json(&["route", "advertise", prefix]);
    founder.json(&["route", "approve", founder.name(), prefix]);
}

#[test]
fn a_node_joins_resolves_names_and_is_cleaned_up_after_a_crash() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let p = portable(lab.machine("p"));
    let etc = OwnEtc::new(&p, RESOLV_CONF);
    let before = p.host_snapshot();
    let up = a.up();
    let joined = p.adopt(p.launch(
        &etc.wrap(),
        &["join", &a.invite(&[]), "--machine-name", "p"],
        None,
    ));
    for (theirs, own) in up.addresses().into_iter().zip(joined.addresses()) {
        p.await_ping(theirs, DEADLINE);
        hashed_transfer(&p, &a, theirs, 1_000_000);
        hashed_transfer(&a, &p, own, 1_000_000);
    }
    assert!(
        !p.run(&["ip", "rule"]).ok().contains("fwmark"),
        "this must be the portable daemon"
    );
    let resolves = || {
        wait_until("the name of a resolves", DEADLINE, || {
            let lookup =
                p.run(&[&etc.wrap()[..], &["getent", "ahostsv4", "a.home.internal"]].concat());
            lookup.stdout.find(&up.v4.to_string())
        })
    };
    resolves();
    assert_eq!(p.status()["problems"], json!([]));

    p.ip("address flush dev hm-home");
    p.await_ping(up.v4.into(), DEADLINE);

    p.kill();
    assert_ne!(
        etc.resolv_conf(),
        RESOLV_CONF,
        "the killed node's change must still be there"
    );
    let _report = p
        .launch(&etc.wrap(), &["restore-host"], None)
        .done(DEADLINE)
        .ok();
    assert_eq!(etc.resolv_conf(), RESOLV_CONF);
    assert_eq!(p.host_snapshot(), before);

    p.adopt(p.launch(&etc.wrap(), &["up"], None));
    p.kill();
    p.adopt(p.launch(&etc.wrap(), &["up"], None));
    resolves();
    p.stop();
    assert_eq!(etc.resolv_conf(), RESOLV_CONF);
    assert_eq!(p.host_snapshot(), before);
}

#[test]
fn a_founder_routes_to_an_office_and_roams() {
    let lab = Lab::new();
    let p = portable(lab.machine("p"));
    let router = lab.machine("r");
    let office = lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    office.plug(&router);
    let up = p.up();
    router.join(&p.invite(&[]));
    for prefix in [OFFICE, OFFICE6] {
        router.json(&["route", "advertise", prefix]);
        wait_until("the route is approved", DEADLINE, || {
            p.hopmesh(&["route", "approve", "r", prefix])
                .code
                .filter(|code| *code == 0)
        });
    }
    for address in printer.underlay() {
        await_route(&p, address, "hm-home");
        p.await_ping(address, DEADLINE);
    }

    p.roam();
    router.await_ping(up.v4.into(), DEADLINE);
    let address = printer.underlay()[0];
    hashed_transfer(&p, &printer, address, 1_000_000);

    // A DHCP server must not divert a part of the office.
    p.ip(&format!("route add 192.168.9.0/26 via {}", p.router()));
    await_route(&p, [192, 168, 9, 5].into(), "hm-home");

    // No route is longer than one for a single address, so the node can only report that.
    let is_reported = || {
        p.status()["problems"]
            .to_string()
            .contains("route to 192.168.9.5/32")
    };
    p.ip(&format!("route add 192.168.9.5/32 via {}", p.router()));
    wait_until("the route is reported", DEADLINE, || {
        is_reported().then_some(())
    });
    p.ip("route del 192.168.9.5/32");
    wait_until("the problem ends", DEADLINE, || {
        (!is_reported()).then_some(())
    });
}

#[test]
fn a_subnet_route_takes_neither_the_own_lan_nor_the_datagrams_for_peers_in_it() {
    let lab = Lab::new();
    let [a, p, neighbour] = ["a", "p", "neighbour"].map(|name| lab.machine_on(name, Underlay::V4));
    let p = portable(p);
    for machine in [&a, &p] {
        machine.configure(&format!("[routes]\naccept = ['{LAN}']\n"));
    }
    let up = a.up();
    p.roam();
    p.join(&a.invite(&[]));
    serve(&a, LAN);
    // Programs reach even the router's own address through the mesh, which that address carries.
    await_route(&p, a.underlay()[0], "hm-home");
    p.await_ping(neighbour.underlay()[0], DEADLINE);
    hashed_transfer(&p, &a, up.v4.into(), 1_000_000);
    await_path(&p, "a", DEADLINE, PathKind::is_direct);

    p.roam();
    await_route(&p, neighbour.underlay()[0], "eth0");
    p.await_ping(up.v4.into(), DEADLINE);
}

#[test]
fn a_server_on_loopback_is_published_to_members_but_not_to_the_lan() {
    let lab = Lab::new();
    let [a, p, neighbour] = ["a", "p", "neighbour"].map(|name| lab.machine(name));
    let p = portable(p);
    a.up();
    let own = p.join(&a.invite(&[])).v4;
    a.await_ping(own.into(), DEADLINE);
    let tcp = p.enter(|| TcpListener::bind("127.0.0.1:3000")).unwrap();
    let udp = p.enter(|| UdpSocket::bind("127.0.0.1:3000")).unwrap();
    p.json(&["publish", "app", "--port", "3000"]);
    p.json(&["publish", "game", "--port", "3000", "--protocol", "udp"]);

    neighbour.ip(&format!("route add {own} via {}", p.underlay()[0]));
    neighbour.must_ping(own.into());
    let intrusion = neighbour
        .enter(|| TcpStream::connect((own, 3000)))
        .and_then(|mut stream| {
            stream.set_read_timeout(Some(DEADLINE))?;
            stream.read(&mut [0])
        });
    assert_eq!(intrusion.unwrap_err().kind(), ErrorKind::ConnectionReset);
    neighbour.udp().send_to(b"n", (own, 3000)).unwrap();

    let _client = a.enter(|| TcpStream::connect((own, 3000))).unwrap();
    tcp.set_nonblocking(true).unwrap();
    wait_until("the member's connection arrives", DEADLINE, || {
        tcp.accept().ok()
    });
    a.enter(|| UdpSocket::bind("0.0.0.0:0"))
        .unwrap()
        .send_to(b"a", (own, 3000))
        .unwrap();
    let mut received = [0];
    udp.set_read_timeout(Some(DEADLINE)).unwrap();
    udp.recv(&mut received).unwrap();
    assert_eq!(&received, b"a");
    assert_eq!(p.status()["problems"], json!([]));
}

#[test]
fn missing_features_are_refused_and_leave_no_problem() {
    let lab = Lab::new();
    let exit = lab.machine("e");
    let p = portable(lab.machine("p"));
    exit.up();
    exit.json(&["exit", "offer"]);
    p.join(&exit.invite(&[]));
    wait_until("the exit is known", DEADLINE, || {
        p.hopmesh(&["exit", "use", "e"])
            .stdout
            .find("no kill switch")
    });
    let commands: [(&[&str], &str); 3] = [
        (&["exit", "use", "e"], "no kill switch"),
        (&["exit", "offer"], "forward packets"),
        (&["route", "advertise", OFFICE], "forward packets"),
    ];
    for (command, reason) in commands {
        let refused = p.hopmesh(command);
        let text = format!("{}{}", refused.stdout, refused.stderr);
        assert_ne!(refused.code, Some(0), "{text}");
        assert!(
            text.contains(reason) && text.contains("--userspace"),
            "{text}"
        );
    }
    assert_eq!(p.status()["problems"], json!([]));
}
