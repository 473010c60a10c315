//! Packet sizes on cables with different MTUs, and behind a router that silently drops packets that
//! are too long.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use netns_tests::{
    DEADLINE, Internet, Lab, LinkConditions, Machine, NatKind, PathKind, Plan, Underlay, Up,
    await_path, hashed_transfer, iperf_server, peer, wait_until,
};

/// The MTU of a path must be measured within this time. Probes of some sizes are lost three times.
const FOUND: Duration = Duration::from_secs(40);
/// Every path must carry packets of at least this length, in bytes.
const SHORTEST: u64 = 1280;

/// The MTU of the path to a peer, according to a node.
fn mtu(from: &Machine, to: &str) -> Option<u64> {
    peer(&from.status(), to)["path"]["mtu"].as_u64()
}

/// The longest inner packet that fits into a network with this MTU, on the node's current path.
fn carried(from: &Machine, to: &str, mtu: u64) -> u64 {
    let remote = peer(&from.status(), to)["path"]["remote"]
        .as_str()
        .unwrap_or("")
        .to_owned();
    (mtu - if remote.starts_with('[') { 80 } else { 60 }).max(SHORTEST)
}

/// Sends packets until the MTU of the path has been measured: at most 8 bytes below the true value.
fn await_mtu(from: &Machine, to: &Up, network: u64) -> u64 {
    let target = to.v4.into();
    wait_until(
        &format!("{} has measured {network}", from.name()),
        FOUND,
        || {
            from.await_ping(target, DEADLINE);
            let carried = carried(from, &to.name, network);
            mtu(from, &to.name).filter(|mtu| *mtu <= carried && mtu + 8 > carried)
        },
    )
}

/// Transfers data in both directions over IPv4 and IPv6.
fn transfers(a: (&Machine, &Up), b: (&Machine, &Up)) {
    for (from, (to, up)) in [(a.0, b), (b.0, a)] {
        for address in up.addresses() {
            hashed_transfer(from, to, address, 3_000_000);
        }
    }
}

/// Sends datagrams that are longer than any path MTU, so that the kernel must fragment them.
fn long_datagrams(from: &Machine, to: &Machine, target: IpAddr) {
    let inbox =
        to.enter(|| UdpSocket::bind((target, 0)).expect("binding the mesh address must succeed"));
    inbox
        .set_read_timeout(Some(Duration::from_millis(500)))
        .expect("the timeout is not zero");
    let address = inbox.local_addr().expect("the socket has a local address");
    let any = if target.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    };
    let outbox = from.enter(|| UdpSocket::bind(any).expect("binding a free port must succeed"));
    for size in [1000, 1380, 1420, 3000, 9000, 30_000] {
        let sent: Vec<u8> = (0..size).map(|i| (i % 251) as u8).collect();
        let mut buffer = vec![0; 65_536];
        // The first datagram tells the kernel the maximum length.
        wait_until(&format!("{size} bytes reach {target}"), DEADLINE, || {
            let _too_long = outbox.send_to(&sent, address);
            let received = inbox.recv(&mut buffer).ok()?;
            (buffer[..received] == sent).then_some(())
        });
    }
}

/// Checks that the kernel's `ping` may send packets of this length without fragmentation, and
/// learns the MTU if they are longer.
fn assert_kernel_learns_mtu(from: &Machine, to: IpAddr, mtu: u64) {
    let headers = if to.is_ipv4() { 28 } else { 48 };
    let ping = |length: u64| {
        let size = (length - headers).to_string();
        let to = to.to_string();
        from.run(&[
            "ping", "-n", "-M", "do", "-c", "2", "-i", "0.2", "-W", "1", "-s", &size, &to,
        ])
    };
    let fits = ping(mtu);
    assert_eq!(fits.code, Some(0), "{}", fits.stdout);
    let longer = ping(mtu + 1);
    let said = format!("{}{}", longer.stdout, longer.stderr);
    // The ping of Debian 13 no longer prints the MTU of a local error.
    let reasons = [
        format!("mtu={mtu}"),
        "mtu: ".to_owned(),
        "sendmsg: Message too long".to_owned(),
    ];
    assert!(
        longer.code != Some(0) && reasons.iter().any(|reason| said.contains(reason)),
        "{said}"
    );
}

#[test]
fn the_interface_uses_the_mtu_of_the_cable() {
    for network in [1500, 1400, 1300, 9000] {
        let lab = Lab::new();
        let [a, b] = lab.crossover(["a", "b"]);
        for machine in [&a, &b] {
            machine.ip(&format!("link set eth0 mtu {network}"));
        }
        let up = a.up();
        let joined = b.join(&a.invite(&[]));
        let found = await_mtu(&a, &joined, network);
        await_mtu(&b, &up, network);
        transfers((&a, &up), (&b, &joined));
        wait_until("the interface has grown", FOUND, || {
            let taken = a.status()["interface"]["mtu"].as_u64()?;
            (taken == found.max(1420)).then_some(())
        });
        for address in joined.addresses() {
            assert_kernel_learns_mtu(&a, address, found);
            long_datagrams(&a, &b, address);
        }
        transfers((&a, &up), (&b, &joined));
    }
}

/// A router between two machines silently drops packets that are longer than `network` bytes.
fn swallows(underlay: Underlay, network: u16) {
    let internet = Internet::new();
    let [a, b] = ["a", "b"].map(|name| internet.public_on(name, underlay, None));
    internet.narrow(network);
    let up = a.up();
    let joined = b.join(&a.invite(&[]));
    // Transfer data before any node has measured the path.
    transfers((&a, &up), (&b, &joined));
    let found = await_mtu(&a, &joined, network.into());
    // The replies to long pings need the MTU of the other direction.
    await_mtu(&b, &up, network.into());
    transfers((&a, &up), (&b, &joined));
    for address in joined.addresses() {
        assert_kernel_learns_mtu(&a, address, found);
        long_datagrams(&a, &b, address);
    }
}

#[test]
fn a_router_that_drops_long_packets_is_detected() {
    for underlay in [Underlay::V4, Underlay::V6] {
        swallows(underlay, 1400);
    }
}

/// Less than 1280 bytes remain for inner packets.
#[test]
fn a_router_that_drops_even_the_minimum_mtu_is_detected() {
    for (underlay, network) in [
        (Underlay::V4, 1300),
        (Underlay::V6, 1300),
        (Underlay::V6, 1280),
    ] {
        swallows(underlay, network);
    }
}

#[test]
fn the_mtu_follows_a_path_that_becomes_narrow() {
    let internet = Internet::new();
    let [a, b] = ["a", "b"].map(|name| internet.public(name));
    let up = a.up();
    let joined = b.join(&a.invite(&[]));
    await_mtu(&a, &joined, 1500);
    await_mtu(&b, &up, 1500);
    internet.narrow(1400);
    transfers((&a, &up), (&b, &joined));
    await_mtu(&a, &joined, 1400);
}

#[test]
fn a_shaped_upload_that_arrives_in_fragments_does_not_hide_a_lower_mtu() {
    let internet = Internet::new();
    let line = LinkConditions::limited(2, 30, 100);
    let router = internet.home(Plan::new(NatKind::PortRestricted).wire(line));
    let (laptop, server) = (router.machine("laptop"), internet.public("server"));
    let up = server.up();
    laptop.join(&server.invite(&[]));
    await_mtu(&laptop, &up, 1500);

    let _sink = iperf_server(&server, up.v4.into());
    let _source = laptop.start(&["iperf3", "--client", &up.v4.to_string(), "--time", "300"]);
    router.narrow(1400);
    await_mtu(&laptop, &up, 1400);
}

#[test]
fn an_open_connection_learns_a_lower_mtu_without_a_drop() {
    let internet = Internet::new();
    let [a, b] = ["a", "b"].map(|name| internet.public_on(name, Underlay::V4, None));
    a.up();
    let joined = b.join(&a.invite(&[]));
    await_mtu(&a, &joined, 1500);
    let listener = b.enter(|| TcpListener::bind((joined.v4, 7000)).unwrap());
    let mut sender = a.enter(|| TcpStream::connect((joined.v4, 7000)).unwrap());
    let (mut receiver, _) = listener.accept().unwrap();
    receiver.set_read_timeout(Some(DEADLINE)).unwrap();
    internet.narrow(1400);
    await_mtu(&a, &joined, 1400);
    // One segment for the connection, but too long for the path.
    let mut data = [0; 1340];
    sender.write_all(&data).unwrap();
    receiver.read_exact(&mut data).unwrap();
    wait_until("the kernel has learned the MTU", DEADLINE, || {
        a.run(&["ip", "route", "get", &joined.v4.to_string()])
            .ok()
            .contains("mtu 13")
            .then_some(())
    });
    assert_eq!(a.status()["drops"]["too_big"].as_u64().unwrap_or(0), 0);
}

#[test]
fn a_circuit_has_the_mtu_of_its_narrowest_part() {
    for network in [1500, 1400, 1300] {
        let internet = Internet::new();
        let [a, b, c] = internet.anchors(["a", "b", "c"]);
        internet.cut(&a, &c);
        internet.narrow(network);
        let up = |machine: &Machine| {
            let status = machine.status();
            let address = |at: usize| {
                status["node"]["addresses"][at]
                    .as_str()?
                    .parse::<IpAddr>()
                    .ok()
            };
            [address(0).expect("IPv4"), address(1).expect("IPv6")]
        };
        let at_a = up(&a);
        let at_c = up(&c);
        a.await_ping(at_c[0], FOUND);
        await_path(&a, "c", FOUND, PathKind::is_via);
        wait_until("the circuit is measured", FOUND, || {
            a.await_ping(at_c[0], DEADLINE);
            let carried = (u64::from(network) - 60 - 16).max(SHORTEST);
            mtu(&a, "c").filter(|mtu| *mtu <= carried && mtu + 8 > carried)
        });
        for (from, to, addresses) in [(&a, &c, at_c), (&c, &a, at_a)] {
            for address in addresses {
                hashed_transfer(from, to, address, 3_000_000);
            }
        }
        drop(b);
    }
}
