//! A node in userspace carries the traffic of others: as a subnet router, an exit, a relay and the
//! host of a guest.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use netns_tests::{
    DEADLINE, Guest, Internet, Ipv6, Lab, Machine, NatKind, PathKind, Plan, await_path,
    hashed_transfer, wait_until,
};

use super::incoming::{connect, exchange_datagrams};

/// Checks that TCP and UDP reach `server` at the address `dialled`, and appear to come from
/// `source`.
fn assert_forwards(client: &Machine, dialled: IpAddr, server: &Machine, source: IpAddr) {
    let listener = server.enter(|| TcpListener::bind("[::]:0")).unwrap();
    let port = listener.local_addr().unwrap().port();
    let mut stream = wait_until("the route works", DEADLINE, || {
        connect(client, (dialled, port)).ok()
    });
    let (mut accepted, seen) = listener.accept().unwrap();
    assert_eq!(seen.ip().to_canonical(), source);
    accepted.write_all(b"hello").unwrap();
    drop((accepted, listener));
    let mut greeting = String::new();
    stream.read_to_string(&mut greeting).unwrap();
    assert_eq!(greeting, "hello");
    assert_eq!(
        connect(client, (dialled, port)).err(),
        Some(ErrorKind::ConnectionRefused)
    );

    let socket = server.enter(|| UdpSocket::bind("[::]:0")).unwrap();
    let to = SocketAddr::new(dialled, socket.local_addr().unwrap().port());
    assert_eq!(
        exchange_datagrams(client, to, &socket).ip().to_canonical(),
        source
    );
}

#[test]
fn a_userspace_router_reaches_its_subnets_but_not_itself() {
    let lab = Lab::new();
    let [member, router] = ["a", "r"].map(|name| lab.machine(name));
    let office = lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    let (inside4, inside6) = office.plug(&router);
    // Routers with keepalived have this setting, with which every address can be bound.
    router
        .enter(|| fs::write("/proc/sys/net/ipv4/ip_nonlocal_bind", "1"))
        .unwrap();
    member.up();
    router.join_userspace(&member.invite(&[]));
    router.refused(
        &["route", "advertise", "192.168.9.0/24", "--no-snat"],
        &["--userspace"],
    );
    router.json(&[
        "route",
        "advertise",
        "192.168.9.0/24",
        "--as",
        "10.200.9.0/24",
    ]);
    router.json(&["route", "advertise", "fd09:0:0:9::/64"]);
    for prefix in ["10.200.9.0/24", "fd09:0:0:9::/64"] {
        member.json(&["route", "approve", "r", prefix]);
    }
    wait_until("both routes are active", DEADLINE, || {
        (member
            .json(&["route", "list"])
            .to_string()
            .matches("\"active\"")
            .count()
            == 2)
            .then_some(())
    });

    let translated = |ip: Ipv4Addr| IpAddr::from([10, 200, 9, ip.octets()[3]]);
    let printer6 = printer.underlay6().unwrap().into();
    assert_forwards(
        &member,
        translated(printer.underlay4().unwrap()),
        &printer,
        inside4.into(),
    );
    assert_forwards(&member, printer6, &printer, inside6.into());
    hashed_transfer(&member, &printer, printer6, 5_000_000);

    let _private = router.enter(|| TcpListener::bind("[::]:5432")).unwrap();
    router.ip("addr add 192.168.9.200/24 dev eth1");
    router.ip("route add local fd09:0:0:9::200/128 dev lo");
    for own in [
        "fd09:0:0:9::200".parse().unwrap(),
        translated(inside4),
        [10, 200, 9, 200].into(),
        inside6.into(),
    ] {
        assert_eq!(
            connect(&member, (own, 5432)).err(),
            Some(ErrorKind::ConnectionRefused),
            "{own}"
        );
    }
}

#[test]
fn a_userspace_exit_reaches_the_internet_but_not_itself() {
    let internet = Internet::new();
    let [exit, site] = ["e", "site"].map(|name| internet.public(name));
    let home = internet.home(Plan::new(NatKind::SymRandom).ipv6(Ipv6::Firewall));
    let laptop = home.machine("laptop");
    exit.up_userspace();
    laptop.join(&exit.invite(&[]));
    exit.json(&["exit", "offer"]);
    wait_until("the laptop uses the exit", DEADLINE, || {
        (laptop.hopmesh(&["exit", "use", "e"]).code == Some(0)).then_some(())
    });
    let _private = exit.enter(|| TcpListener::bind("[::]:5432")).unwrap();
    for (address, own) in site.underlay().into_iter().zip(exit.underlay()) {
        assert_forwards(&laptop, address, &site, own);
        assert_eq!(
            connect(&laptop, (own, 5432)).err(),
            Some(ErrorKind::ConnectionRefused),
            "{own}"
        );
    }
}

#[test]
fn a_userspace_node_punches_through_a_nat_relays_and_hosts_a_guest() {
    let internet = Internet::new();
    let anchor = internet.public("x");
    let up = anchor.up_userspace();
    let kinds = [
        NatKind::PortRestricted,
        NatKind::PortRestricted,
        NatKind::SymRandom,
        NatKind::SymRandom,
    ];
    let homes = kinds.map(|kind| internet.home(Plan::new(kind)));
    let [a, u, c, d] =
        [(0, "a"), (1, "u"), (2, "c"), (3, "d")].map(|(home, name)| homes[home].machine(name));

    a.join(&anchor.invite(&[]));
    let behind_nat = u.join_userspace(&anchor.invite(&[]));
    a.await_ping(behind_nat.v4.into(), DEADLINE);
    await_path(&a, "u", DEADLINE, PathKind::is_direct);
    a.stop();
    u.stop();

    c.join(&anchor.invite(&[]));
    let far = d.join(&anchor.invite(&[]));
    c.await_ping(far.v4.into(), DEADLINE);
    await_path(&c, "d", DEADLINE, |path| {
        *path == PathKind::Via(vec!["x".to_owned()])
    });

    let added = anchor.json(&["guest", "add", "phone"]);
    let _phone = Guest::up(&a, added["configuration"].as_str().unwrap());
    a.await_ping(far.v4.into(), DEADLINE);
    let _server = anchor
        .enter(|| TcpListener::bind("127.0.0.1:5000"))
        .unwrap();
    anchor.json(&["publish", "db", "--port", "5000"]);
    connect(&a, (up.v4, 5000)).unwrap();
}
