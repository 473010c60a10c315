//! Checks that the routers of the lab behave as their names say, in the terms of RFC 4787. Hopmesh
//! is not involved.

use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use netns_tests::{
    Dependence, Internet, Ipv6, Machine, NatKind, Outside, Plan, Ports, Underlay, gets_in,
    heard_until, hears, mapping,
};

use Dependence::{Address, AddressAndPort, Endpoint};
use Ports::{Block, Preserved, Sequential, Translated};

/// The mapping, filtering and port selection of each kind.
const TABLE: [(NatKind, Dependence, Dependence, Ports); 17] = [
    (NatKind::Open, Endpoint, Endpoint, Preserved),
    (NatKind::Firewall, Endpoint, AddressAndPort, Preserved),
    (NatKind::FullCone, Endpoint, Endpoint, Preserved),
    (NatKind::FullConeX, Endpoint, Endpoint, Translated),
    (NatKind::FullConeHairpin, Endpoint, Endpoint, Preserved),
    (NatKind::AddrRestricted, Endpoint, Address, Preserved),
    (NatKind::AddrRestrictedX, Endpoint, Address, Translated),
    (NatKind::PortRestricted, Endpoint, AddressAndPort, Preserved),
    (
        NatKind::PortRestrictedX,
        Endpoint,
        AddressAndPort,
        Translated,
    ),
    (
        NatKind::PortRestrictedHairpin,
        Endpoint,
        AddressAndPort,
        Preserved,
    ),
    (NatKind::LinuxOpenInput, Endpoint, AddressAndPort, Preserved),
    (NatKind::SymSeq, AddressAndPort, AddressAndPort, Sequential),
    (
        NatKind::SymRandom,
        AddressAndPort,
        AddressAndPort,
        Translated,
    ),
    (
        NatKind::SymBlock512,
        AddressAndPort,
        AddressAndPort,
        Block(512),
    ),
    (
        NatKind::SymBlock2048,
        AddressAndPort,
        AddressAndPort,
        Block(2048),
    ),
    (NatKind::SymAddr, Address, Address, Translated),
    (NatKind::SymEif, AddressAndPort, Endpoint, Translated),
];

fn outside(internet: &Internet) -> ([Machine; 2], Outside) {
    let machines = ["one", "other"].map(|name| internet.public(name));
    let outside = Outside::new(&machines[0], &machines[1]);
    (machines, outside)
}

#[test]
fn every_nat_kind_behaves_like_its_name() {
    let internet = Internet::new();
    let (_machines, outside) = outside(&internet);
    for (kind, mapping, filtering, ports) in TABLE {
        let router = internet.home(kind);
        let machine = router.machine(kind.name());
        let seen = outside.observe(&machine);
        assert_eq!(
            (seen.mapping, seen.filtering, seen.ports),
            (mapping, filtering, ports),
            "{}",
            kind.name()
        );
        let address = if kind.translates() {
            router.wan4()
        } else {
            machine.underlay4().unwrap()
        };
        assert_eq!(seen.address, address, "{}", kind.name());
    }
    let named: Vec<NatKind> = TABLE
        .into_iter()
        .map(|row| row.0)
        .chain([NatKind::UdpBlocked])
        .collect();
    assert_eq!(
        named,
        NatKind::ALL,
        "every kind must be tested; the last has its own test"
    );
}

#[test]
fn machines_with_the_same_port_keep_their_mappings_apart() {
    let internet = Internet::new();
    let (_machines, outside) = outside(&internet);
    for (kind, dependence, ..) in TABLE {
        if !kind.translates() || dependence != Endpoint {
            continue;
        }
        let router = internet.home(kind);
        let inside = ["a", "b"].map(|name| router.machine(&format!("{}-{name}", kind.name())));
        let sockets = inside.each_ref().map(|machine| machine.udp_on(40_001));
        let mapped = sockets
            .each_ref()
            .map(|socket| mapping(socket, &outside.near));
        assert_ne!(mapped[0], mapped[1], "{}", kind.name());
        for (socket, mapped) in sockets.iter().zip(mapped) {
            assert_eq!(mapping(socket, &outside.beside), mapped, "{}", kind.name());
            assert_eq!(mapping(socket, &outside.far), mapped, "{}", kind.name());
        }
    }
}

#[test]
fn an_unsolicited_datagram_to_an_open_input_takes_the_port() {
    let internet = Internet::new();
    let (_machines, outside) = outside(&internet);
    for (kind, stays) in [
        (NatKind::PortRestricted, true),
        (NatKind::LinuxOpenInput, false),
    ] {
        let router = internet.home(kind);
        let inside = router.machine(kind.name()).udp();
        let mapped = mapping(&inside, &outside.near);
        assert!(!gets_in(&outside.far, &outside.near, mapped, &inside));
        assert_eq!(
            mapping(&inside, &outside.far) == mapped,
            stays,
            "{}",
            kind.name()
        );
        assert_eq!(mapping(&inside, &outside.near), mapped, "{}", kind.name());
    }
}

#[test]
fn the_stricter_of_two_nats_decides() {
    let internet = Internet::new();
    let (_machines, outside) = outside(&internet);
    let homes = [NatKind::PortRestricted, NatKind::FullCone];
    let carriers = [
        NatKind::FullCone,
        NatKind::FullConeX,
        NatKind::AddrRestricted,
        NatKind::PortRestricted,
        NatKind::PortRestrictedX,
        NatKind::SymRandom,
        NatKind::SymBlock512,
    ];
    let row = |kind| TABLE.into_iter().find(|row| row.0 == kind).unwrap();
    for carrier in carriers {
        for home in homes {
            let router = internet.home(Plan::new(carrier).carrier());
            let name = format!("{}-{}", home.name(), carrier.name());
            let machine = router.home(home).machine(&name);
            let seen = outside.observe(&machine);
            let inner = row(home);
            let outer = row(carrier);
            assert_eq!(
                (seen.mapping, seen.filtering),
                (inner.1.max(outer.1), inner.2.max(outer.2)),
                "{name}"
            );
            assert_eq!(
                (seen.address, seen.ports),
                (router.wan4(), outer.3),
                "{name}"
            );
        }
    }
}

/// Whether two sockets can communicate if both send to the other's mapping.
fn meet(sockets: [&UdpSocket; 2], mapped: [SocketAddr; 2]) -> bool {
    for _ in 0..2 {
        sockets[0]
            .send_to(b"hello", mapped[1])
            .expect("the destination must be routable");
        sockets[1]
            .send_to(b"hello", mapped[0])
            .expect("the destination must be routable");
    }
    sockets.map(|socket| {
        socket
            .set_read_timeout(Some(Duration::from_millis(300)))
            .expect("the timeout is not zero");
        hears(socket).is_some()
    }) == [true; 2]
}

#[test]
fn only_hairpin_nats_route_back_inside() {
    let internet = Internet::new();
    let (_machines, outside) = outside(&internet);
    let kinds = [
        (NatKind::FullCone, false),
        (NatKind::FullConeHairpin, true),
        (NatKind::PortRestricted, false),
        (NatKind::PortRestrictedHairpin, true),
    ];
    for (kind, expected) in kinds {
        // First two machines in one home, then two machines in separate homes with the same address
        // range behind one carrier.
        let router = internet.home(kind);
        let carrier = internet.home(Plan::new(kind).carrier());
        let homes = [
            carrier.home(NatKind::PortRestricted),
            carrier.home(NatKind::PortRestrictedX),
        ];
        let same = ["a", "b"].map(|name| router.machine(&format!("{}-{name}", kind.name())));
        let two = [0, 1].map(|i| homes[i].machine(&format!("{}-{i}", kind.name())));
        assert_eq!(two[0].underlay4(), two[1].underlay4());
        for (machines, wan) in [(same, router.wan4()), (two, carrier.wan4())] {
            let sockets = machines.each_ref().map(Machine::udp);
            let mapped = sockets
                .each_ref()
                .map(|socket| mapping(socket, &outside.near));
            assert_eq!(mapped.map(|mapped| mapped.ip()), [wan; 2]);
            assert_eq!(
                meet(sockets.each_ref(), mapped),
                expected,
                "{} {mapped:?}",
                kind.name()
            );
        }
    }
}

#[test]
fn an_idle_mapping_ends_after_its_lifetime() {
    let internet = Internet::new();
    let (_machines, outside) = outside(&internet);
    let kinds = [
        (NatKind::FullCone, true),
        (NatKind::AddrRestricted, true),
        (NatKind::PortRestricted, true),
        (NatKind::SymRandom, false),
        (NatKind::SymSeq, false),
    ];
    let set_up = kinds.map(|(kind, keeps)| {
        let router = internet.home(kind);
        router.set_lifetime_s(5);
        let inside = router.machine(kind.name()).udp();
        let mapped = mapping(&inside, &outside.near);
        outside.near.send_to(b"in time", mapped).unwrap();
        assert_eq!(
            hears(&inside).as_deref(),
            Some(&b"in time"[..]),
            "{}",
            kind.name()
        );
        (router, inside, mapped, keeps)
    });
    for (router, inside, mapped, keeps) in set_up {
        router.await_idle();
        outside.near.send_to(b"too late", mapped).unwrap();
        assert_eq!(
            mapping(&inside, &outside.near) == mapped,
            keeps,
            "{}",
            router.kind().name()
        );
        outside
            .near
            .send_to(b"last", mapping(&inside, &outside.near))
            .unwrap();
        assert_eq!(
            heard_until(&inside, b"last"),
            [b""; 0],
            "{}",
            router.kind().name()
        );
    }
}

#[test]
fn a_reboot_loses_mappings_and_a_new_address_applies_at_once() {
    let internet = Internet::new();
    let (_machines, outside) = outside(&internet);
    let kinds = [
        (NatKind::FullCone, true),
        (NatKind::PortRestricted, true),
        (NatKind::PortRestrictedX, true),
        (NatKind::SymRandom, false),
    ];
    for (kind, keeps) in kinds {
        let router = internet.home(kind);
        let inside = router.machine(kind.name()).udp();
        let before = mapping(&inside, &outside.near);
        router.reboot();
        outside.near.send_to(b"forgotten", before).unwrap();
        let after = mapping(&inside, &outside.near);
        assert_eq!(before == after, keeps, "{}", kind.name());
        let old = router.wan4();
        router.renumber();
        assert_ne!(router.wan4(), old);
        outside.near.send_to(b"gone", after).unwrap();
        let moved = mapping(&inside, &outside.near);
        assert_eq!(moved.ip(), router.wan4(), "{}", kind.name());
        assert_eq!(moved.port() == after.port(), keeps, "{}", kind.name());
        outside.near.send_to(b"last", moved).unwrap();
        assert_eq!(heard_until(&inside, b"last"), [b""; 0], "{}", kind.name());
    }
}

#[test]
fn a_router_without_translation_is_found_again_at_its_new_address() {
    let internet = Internet::new();
    let (_machines, outside) = outside(&internet);
    let router = internet.home(NatKind::Firewall);
    let inside = router.machine("a").udp();
    let before = mapping(&inside, &outside.near);
    router.renumber();
    assert_eq!(mapping(&inside, &outside.near), before);
    assert!(!gets_in(&outside.far, &outside.near, before, &inside));
}

#[test]
fn only_web_traffic_passes_where_udp_is_blocked() {
    let internet = Internet::new();
    let server = internet.public("server");
    let address = server.underlay4().unwrap();
    let machine = internet.home(NatKind::UdpBlocked).machine("a");
    let name_server = server.udp_on(53);
    let other = server.udp();
    let inside = machine.udp();
    inside
        .send_to(b"blocked", other.local_addr().unwrap())
        .unwrap();
    let _got_out = mapping(&inside, &name_server);
    other
        .set_read_timeout(Some(Duration::from_millis(50)))
        .unwrap();
    assert_eq!(hears(&other), None);
    let _listening =
        server.enter(|| [443, 9999].map(|port| TcpListener::bind((address, port)).unwrap()));
    let dial = |port, patience_ms| {
        let patience = Duration::from_millis(patience_ms);
        machine.enter(|| TcpStream::connect_timeout(&SocketAddr::from((address, port)), patience))
    };
    assert!(dial(443, 10_000).is_ok());
    let refusal = dial(9999, 300).unwrap_err();
    assert_eq!(refusal.kind(), std::io::ErrorKind::TimedOut, "{refusal}");
}

#[test]
fn ipv6_homes_keep_addresses_and_filter_as_configured() {
    let internet = Internet::new();
    let public = internet.public_on("public", Underlay::Dual, None);
    let stranger = internet.public_on("stranger", Underlay::Dual, None);
    let bind = |machine: &Machine| {
        let address = machine.underlay6().unwrap();
        let socket = machine.enter(|| UdpSocket::bind((address, 0)).unwrap());
        socket
            .set_read_timeout(Some(Duration::from_secs(5)))
            .unwrap();
        socket
    };
    let known = bind(&public);
    let unknown = bind(&stranger);
    for (name, ipv6, expected) in [
        ("guarded", Ipv6::Firewall, false),
        ("open", Ipv6::Open, true),
    ] {
        let router = internet.home(Plan::new(NatKind::SymRandom).ipv6(ipv6));
        let machine = router.machine(name);
        let inside = bind(&machine);
        let mapped = mapping(&inside, &known);
        assert_eq!(mapped, inside.local_addr().unwrap());
        assert_eq!(
            gets_in(&unknown, &known, mapped, &inside),
            expected,
            "{name}"
        );
        // Two such homes can connect if both sides send.
        let other = internet
            .home(Plan::new(NatKind::SymRandom).ipv6(ipv6))
            .machine(&format!("{name}2"));
        let sockets = [&inside, &bind(&other)];
        assert!(
            meet(sockets, sockets.map(|socket| socket.local_addr().unwrap())),
            "{name}"
        );
    }
}
