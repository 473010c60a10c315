//! Broadcast and multicast: who gets a copy, which packets cross, and what a modified member can
//! do.

use crate::lab::{Lab, packet};
use crate::{log, machines, open, policy};
use access::Exposure;
use component::CommandError;
use fastpath::limits::{BROADCASTS_ACCEPTED_PER_SECOND, BROADCASTS_PER_SECOND};
use fastpath::{Outbound, Port, SegmentBatches, outbound};
use node::DropReason;
use std::net::IpAddr;
use std::time::Duration;
use wire::offload::{Offload, SegmentKind, Segments};
use wire::packet::protocol::{ICMP, ICMPV6, UDP};
use wire::record::AdvertisedRoute;

const SECOND: Duration = Duration::from_secs(1);
const NOBODY: [usize; 0] = [];
const SSDP: &str = "239.255.255.250";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn of_protocol(source: IpAddr, destination: IpAddr, protocol: u8, payload: &[u8]) -> Vec<u8> {
    let mut bytes = packet(source, destination, payload);
    bytes[if source.is_ipv4() { 9 } else { 6 }] = protocol;
    bytes
}

fn udp(source: IpAddr, destination: IpAddr, ports: [u16; 2]) -> Vec<u8> {
    let header = [ports[0], ports[1], 8, 0].map(u16::to_be_bytes);
    of_protocol(source, destination, UDP, header.as_flattened())
}

/// A query of a machine from port 40000 to port 1900 of a group.
fn query(lab: &Lab, from: usize, group: &str) -> Vec<u8> {
    let group = ip(group);
    udp(
        lab.mesh(from)[usize::from(group.is_ipv6())],
        group,
        [40_000, 1900],
    )
}

fn switch(lab: &mut Lab, is_on: bool) {
    lab.command(0, |node, now| {
        node.access_mut().switch_broadcast(is_on, now)
    })
    .unwrap();
    lab.run(3 * SECOND);
}

fn switched_on(names: &[&str]) -> Lab {
    let mut lab = Lab::with(names);
    switch(&mut lab, true);
    lab
}

/// The machines whose TUN has got this packet, once for each copy.
fn receivers(lab: &mut Lab, packet: &[u8]) -> Vec<usize> {
    lab.run(2 * SECOND);
    let mut all = vec![];
    for at in 0..lab.machines().len() {
        all.extend(
            lab[at]
                .outputs
                .tun
                .drain(..)
                .filter(|got| got == packet)
                .map(|_| at),
        );
    }
    all
}

/// Sends a packet from a local program, and returns the machines that get it.
fn send(lab: &mut Lab, from: usize, packet: &[u8]) -> Vec<usize> {
    lab.outbound(from, packet);
    lab.poll(from);
    receivers(lab, packet)
}

fn ask(lab: &mut Lab, from: usize, group: &str) -> Vec<usize> {
    let packet = query(lab, from, group);
    send(lab, from, &packet)
}

/// Sends a packet like a modified member, which checks nothing.
fn force(lab: &mut Lab, from: usize, to: usize, packet: &[u8]) {
    let (remote, session) = (lab.remote(to), lab.session(from, to).unwrap());
    let mut bytes = [
        &[0; wire::datagram::HEADER_LENGTH],
        packet,
        &[0; wire::datagram::TAG_LENGTH],
    ]
    .concat();
    session
        .seal(fastpath::session::PlaintextKind::Data, &mut bytes)
        .unwrap();
    lab.fly(crate::lab::Flight {
        from: lab.remote(from),
        to: remote,
        bytes,
        ttl: None,
    });
}

fn assert_refused(lab: &mut Lab, from: usize, to: usize, packet: &[u8]) {
    assert_eq!(
        send(lab, from, packet),
        NOBODY,
        "the sender must drop {packet:?}"
    );
    force(lab, from, to, packet);
    assert_eq!(
        receivers(lab, packet),
        NOBODY,
        "the receiver must drop {packet:?}"
    );
}

#[test]
fn only_an_admin_switches_it_on_and_every_other_member_gets_one_copy() {
    let mut lab = Lab::with(&["b", "c"]);
    let packet = query(&lab, 1, SSDP);
    assert_refused(&mut lab, 1, 2, &packet);
    assert_eq!(
        lab.command(1, |node, now| node.access_mut().switch_broadcast(true, now)),
        Err(CommandError::NotAdmin)
    );
    switch(&mut lab, true);
    lab.restart(2);
    lab.run(3 * SECOND);
    for group in [
        SSDP,
        "224.0.0.251",
        "255.255.255.255",
        "10.7.0.255",
        "ff02::fb",
        "ff05::c",
    ] {
        assert_eq!(ask(&mut lab, 1, group), [0, 2], "{group}");
    }
    force(&mut lab, 1, 2, &packet);
    assert_eq!(
        receivers(&mut lab, &packet),
        [2],
        "a receiver must not pass a copy on"
    );
    assert!(lab[1].outputs.host_routes.carries_broadcast);
    switch(&mut lab, false);
    assert!(!lab[1].outputs.host_routes.carries_broadcast);
    assert_refused(&mut lab, 1, 2, &packet);
    let sentences = log::sentences(&log::log(&lab, 2)).join("\n");
    assert!(
        sentences.contains("multicast on") && sentences.contains("multicast off"),
        "{sentences}"
    );
}

#[test]
fn packets_that_configure_a_link_never_cross() {
    const IGMP: u8 = 2;
    let mut lab = switched_on(&["b"]);
    let [v4, v6] = lab.mesh(1);
    let icmpv6 = |kind: u8| of_protocol(v6, ip("ff02::1"), ICMPV6, &[kind, 0, 0, 0, 0, 0, 0, 0]);
    // MLD, router solicitations and advertisements, neighbour discovery and redirects.
    let mut packets = Vec::from([130, 131, 133, 134, 135, 136, 137, 143].map(icmpv6));
    packets.push(of_protocol(v4, ip("224.0.0.22"), IGMP, &[0x22; 8]));
    packets.push(of_protocol(v4, ip("224.0.0.1"), ICMP, &[9; 8]));
    packets.extend([67, 68].map(|port| udp(v4, ip("255.255.255.255"), [68, port])));
    packets.extend([546, 547].map(|port| udp(v6, ip("ff02::1:2"), [546, port])));
    packets.push(udp(v4, ip("239.255.104.109"), [41_819, 41_819]));
    for packet in packets {
        assert_refused(&mut lab, 1, 0, &packet);
    }
    assert_eq!(send(&mut lab, 1, &icmpv6(128)), [0], "a ping must cross");
}

#[test]
fn only_the_own_address_of_a_node_may_be_the_source() {
    let mut lab = switched_on(&["b", "c"]);
    let prefix = "192.168.9.0/24".parse().unwrap();
    let offers = vec![AdvertisedRoute {
        prefix,
        behind: None,
        is_masqueraded: false,
    }];
    lab.command(1, |node, now| node.naming_mut().handle_offers(offers, now));
    lab.run(SECOND);
    lab.command(0, |node, now| {
        node.naming_mut().approve_route("b", prefix, now)
    })
    .unwrap();
    lab.run(3 * SECOND);
    let unicast = udp(ip("192.168.9.5"), lab.mesh(0)[0], [1, 2]);
    assert_eq!(
        send(&mut lab, 1, &unicast),
        [0],
        "the subnet must pass the source check"
    );
    for source in [ip("192.168.9.5"), lab.mesh(2)[0], ip("10.99.0.1")] {
        assert_refused(&mut lab, 1, 0, &udp(source, ip(SSDP), [1, 2]));
    }
    let mut packet = query(&lab, 1, SSDP);
    let tables = lab.tables(1);
    let of_guest = outbound(
        tables,
        Port::Guest(0),
        Offload::NONE,
        &mut packet,
        &mut SegmentBatches::new(),
        &mut |_| {},
    );
    assert_eq!(of_guest, Outbound::Drop(DropReason::Multicast));
}

#[test]
fn both_ends_apply_the_policy_and_replies_may_come_from_any_port() {
    let mut lab = switched_on(&["b", "c"]);
    let rules = "default = 'deny'\n[[allow]]\nfrom = 'node:a'\nto = 'node:b udp/1900'\n";
    policy::publish(&mut lab, 0, rules).unwrap();
    let [a, b, c] = [0, 1, 2].map(|at| lab.mesh(at)[0]);
    let reply = udp(b, a, [50_000, 40_000]);
    assert_eq!(
        send(&mut lab, 1, &reply),
        NOBODY,
        "nothing has been asked yet"
    );

    assert_eq!(ask(&mut lab, 0, SSDP), [1]);
    assert_eq!(
        lab.drops(2, DropReason::Policy),
        0,
        "a forbidden member must not even get the datagram"
    );
    assert_eq!(send(&mut lab, 1, &reply), [0]);
    assert_eq!(
        send(&mut lab, 1, &udp(b, ip(SSDP), [1900, 40_000])),
        [0],
        "a reply may go to the group"
    );
    assert_eq!(send(&mut lab, 1, &udp(b, a, [1900, 22])), NOBODY);
    assert_eq!(send(&mut lab, 2, &udp(c, a, [1900, 40_000])), NOBODY);
    assert_refused(&mut lab, 0, 1, &udp(a, ip(SSDP), [40_000, 1901]));
    assert_refused(&mut lab, 0, 2, &udp(a, ip("10.7.0.255"), [40_000, 1901]));

    policy::publish(&mut lab, 0, &policy::only(&[])).unwrap();
    assert_eq!(
        send(&mut lab, 1, &reply),
        NOBODY,
        "a new policy must end the replies"
    );
}

/// The first or the second fragment of a query to a port.
fn fragment(source: IpAddr, group: &str, port: u16, is_first: bool) -> Vec<u8> {
    const FRAGMENT_HEADER: u8 = 44;
    // Each port has its own identification.
    let [high, low] = port.to_be_bytes();
    let payload = [40_000, port, 16, 0].map(u16::to_be_bytes).concat();
    if source.is_ipv4() {
        let mut bytes = of_protocol(source, ip(group), UDP, &payload);
        let place = if is_first { [0x20, 0] } else { [0, 1] };
        bytes[4..8].copy_from_slice(&[high, low, place[0], place[1]]);
        return bytes;
    }
    let header = [UDP, 0, 0, if is_first { 1 } else { 8 }, 0, 0, high, low];
    of_protocol(
        source,
        ip(group),
        FRAGMENT_HEADER,
        &[&header, &payload[..]].concat(),
    )
}

#[test]
fn later_fragments_go_only_to_the_receivers_of_the_first() {
    let mut lab = switched_on(&["b", "c"]);
    let rules = "default = 'deny'\n[[allow]]\nfrom = 'node:a'\n\
        to = ['node:b udp/1900', 'node:c udp/1901']\n";
    policy::publish(&mut lab, 0, rules).unwrap();
    for (source, group) in lab.mesh(0).into_iter().zip([SSDP, "ff02::c"]) {
        let mut send = |port, is_first| send(&mut lab, 0, &fragment(source, group, port, is_first));
        assert_eq!(send(1900, false), NOBODY);
        for is_first in [true, false] {
            assert_eq!([send(1900, is_first), send(1901, is_first)], [[1], [2]]);
        }
    }
}

#[test]
fn the_owner_filters_or_refuses_it() {
    let mut lab = switched_on(&["b", "c"]);
    let closed = Exposure {
        has_published: false,
        ports: ::policy::Ports::default(),
    };
    lab.command(1, |node, _| node.access_mut().handle_exposure(Some(closed)));
    assert_eq!(ask(&mut lab, 0, SSDP), [2]);
    assert_eq!(ask(&mut lab, 1, SSDP), [0, 2]);
    let reply = udp(lab.mesh(2)[0], lab.mesh(1)[0], [50_000, 40_000]);
    assert_eq!(
        send(&mut lab, 2, &reply),
        NOBODY,
        "an admin's switch must open nothing"
    );
    let ssdp = Exposure {
        has_published: false,
        ports: "udp/1900".parse().unwrap(),
    };
    lab.command(1, |node, _| node.access_mut().handle_exposure(Some(ssdp)));
    assert_eq!(ask(&mut lab, 1, SSDP), [0, 2]);
    assert_eq!(send(&mut lab, 2, &reply), [1]);

    lab.command(2, |node, _| node.handle_broadcast_consent(false));
    assert_eq!(ask(&mut lab, 1, SSDP), [0]);
    assert_eq!(ask(&mut lab, 2, SSDP), NOBODY);
}

/// Announces a server on machine 0 with these ports, and checks that machine 1 still cannot reach
/// it.
fn assert_stays_closed(lab: &mut Lab, [server, announced]: [u16; 2]) {
    let [a, b] = [0, 1].map(|at| lab.mesh(at)[0]);
    assert_eq!(send(lab, 0, &udp(a, ip(SSDP), [server, announced])), [1]);
    for port in [announced, 50_000] {
        assert_eq!(
            send(lab, 1, &udp(b, a, [port, server])),
            NOBODY,
            "from {port} to {server}"
        );
    }
}

#[test]
fn an_announcement_does_not_open_the_port_of_its_server() {
    let servers = [[17_500, 17_500], [27_015, 1900], [57_621, 57_621]];
    let mut lab = switched_on(&["b"]);
    let ssdp = Exposure {
        has_published: false,
        ports: "udp/1900".parse().unwrap(),
    };
    lab.command(0, |node, _| node.access_mut().handle_exposure(Some(ssdp)));
    for ports in servers
        .into_iter()
        .chain([[34_197, 34_196], [34_197, 4445]])
    {
        assert_stays_closed(&mut lab, ports);
    }

    lab.command(0, |node, _| node.access_mut().handle_exposure(None));
    let rules = "default = 'deny'\n[[allow]]\nfrom = 'node:a'\nto = 'node:b udp/1-65535'\n";
    policy::publish(&mut lab, 0, rules).unwrap();
    for ports in servers {
        assert_stays_closed(&mut lab, ports);
    }
}

#[test]
fn an_unknown_setting_means_off() {
    let mut lab = switched_on(&["b"]);
    let later = |node: &mut node::Node, now| {
        let policy = node.access().policy().clone();
        let files = ::policy::files::with(&policy.files.unwrap(), "broadcast", "on\nonly mdns\n");
        node.access_mut()
            .set_policy(&files, policy.history.heads(), now)
            .unwrap();
    };
    lab.command(0, later);
    lab.run(3 * SECOND);
    assert_eq!(ask(&mut lab, 1, SSDP), NOBODY);
}

#[test]
fn each_segment_of_a_superpacket_counts_for_the_rate() {
    const SEGMENTS: u16 = 64;
    let lab = switched_on(&["b"]);
    let header = [40_000, 1900, 8 + SEGMENTS, 0].map(u16::to_be_bytes);
    let payload = [header.as_flattened(), &[0; SEGMENTS as usize]].concat();
    let mut packet = of_protocol(lab.mesh(1)[0], ip(SSDP), UDP, &payload);
    let segments = Some(Segments {
        kind: SegmentKind::Udp,
        size: 1,
        headers: 28,
    });
    let offload = Offload {
        segments,
        ..Offload::NONE
    };
    let tables = lab.tables(1);
    let mut batches = SegmentBatches::new();
    let outcomes = (0..10).map(|_| {
        outbound(
            tables,
            Port::Host,
            offload,
            &mut packet,
            &mut batches,
            &mut |_| {},
        )
    });
    let passed = outcomes
        .filter(|outcome| *outcome == Outbound::Broadcast)
        .count() as u32;
    assert_eq!(passed, BROADCASTS_PER_SECOND / u32::from(SEGMENTS));
}

#[test]
fn both_ends_limit_the_rate() {
    let mut lab = switched_on(&["b"]);
    let packet = query(&lab, 1, SSDP);
    for _ in 0..2 {
        for _ in 0..1000 {
            lab.outbound(1, &packet);
        }
        lab.poll(1);
        assert_eq!(
            receivers(&mut lab, &packet).len(),
            BROADCASTS_PER_SECOND as usize
        );
    }
    lab.poll(0);
    (0..1000).for_each(|_| force(&mut lab, 1, 0, &packet));
    let accepted = receivers(&mut lab, &packet).len() as u32;
    assert!(
        (1..=2 * BROADCASTS_ACCEPTED_PER_SECOND).contains(&accepted),
        "{accepted}"
    );
    assert_eq!(ask(&mut lab, 1, SSDP), [0], "the budget must return");
}

#[test]
fn public_members_neither_send_nor_receive() {
    let (mut lab, _) = open::garden();
    let invited = lab.enrol("c");
    policy::publish(&mut lab, 0, "default = 'allow'").unwrap();
    switch(&mut lab, true);
    assert_eq!(ask(&mut lab, 0, SSDP), [invited]);
    assert_eq!(
        lab.drops(1, DropReason::Multicast),
        0,
        "a public member must not even get the datagram"
    );
    let unicast = udp(lab.mesh(1)[0], lab.mesh(0)[0], [40_000, 1900]);
    assert_eq!(
        send(&mut lab, 1, &unicast),
        [0],
        "the policy must not be what stops it"
    );
    let packet = query(&lab, 1, SSDP);
    assert_refused(&mut lab, 1, 0, &packet);
}

#[test]
fn offline_members_get_no_copy() {
    let mut lab = switched_on(&["b", "c", "d"]);
    lab.pause(2);
    lab.run(120 * SECOND);
    assert_eq!(ask(&mut lab, 0, SSDP), [1, 3]);
}

#[test]
fn a_broadcast_opens_the_sessions_that_a_larger_network_lacks() {
    let mut lab = machines::large();
    switch(&mut lab, true);
    let last = lab.machines().len() - 1;
    assert!(
        (0..last).any(|other| !lab.connected(last, other)),
        "some sessions must be closed"
    );
    assert_eq!(ask(&mut lab, last, SSDP), Vec::from_iter(0..last));
}
