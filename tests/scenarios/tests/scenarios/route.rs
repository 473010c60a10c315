//! Subnets behind nodes: advertisement, approval, rejection and failover.

use crate::lab::{Lab, packet};
use component::CommandError;
use fastpath::Outbound;
use ipnet::IpNet;
use naming::{Consent, HostNetworks, RouteRefusal, RouteState};
use node::DropReason;
use std::net::IpAddr;
use std::time::Duration;
use wire::record::{AdvertisedRoute, FaultCause, ForwardingFault};

const SECOND: Duration = Duration::from_secs(1);
const OFFICE: &str = "192.168.9.0/24";
const PRINTER: &str = "192.168.9.10";

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn offer(lab: &mut Lab, at: usize, prefixes: &[&str]) {
    let of = |prefix: &&str| AdvertisedRoute {
        prefix: net(prefix),
        behind: None,
        is_masqueraded: false,
    };
    let offers = prefixes.iter().map(of).collect();
    lab.command(at, |node, now| node.naming_mut().handle_offers(offers, now));
}

fn approve(lab: &mut Lab, router: &str, prefix: &str) {
    lab.command(0, |node, now| {
        node.naming_mut().approve_route(router, net(prefix), now)
    })
    .unwrap();
    lab.run(SECOND);
}

/// The networks of a machine that is connected to these local ones.
fn lans(prefixes: &[&str]) -> HostNetworks {
    let local: Vec<IpNet> = prefixes.iter().copied().map(net).collect();
    HostNetworks {
        attached: local.clone(),
        local,
        ..HostNetworks::default()
    }
}

/// How a machine routes packets to a prefix.
fn state(lab: &Lab, at: usize, prefix: &str) -> Option<RouteState> {
    let views = lab.node(at).naming().routes();
    views
        .into_iter()
        .find(|view| view.prefix == net(prefix))
        .map(|view| view.state)
}

/// The founder `a`, the routers `b` and `c` of the office, and `d`.
fn office() -> Lab {
    let mut lab = Lab::with(&["b", "c", "d"]);
    for router in [1, 2] {
        offer(&mut lab, router, &[OFFICE]);
    }
    approve(&mut lab, "b", OFFICE);
    approve(&mut lab, "c", OFFICE);
    lab
}

/// Sends a packet from a machine to the printer, and returns the router whose interface it left
/// through.
fn came_by(lab: &mut Lab, from: usize) -> Option<usize> {
    let printed = packet(lab.mesh(from)[0], ip(PRINTER), b"print");
    lab.outbound(from, &printed);
    lab.run(SECOND / 10);
    (0..lab.machines().len()).find(|at| lab.received(*at) == [b"print"])
}

#[test]
fn an_advertised_route_needs_approval_and_either_side_can_end_it() {
    let mut lab = Lab::with(&["b", "c"]);
    offer(&mut lab, 1, &[OFFICE]);
    lab.run(SECOND);
    assert_eq!(state(&lab, 2, OFFICE), Some(RouteState::PendingApproval));
    assert_eq!(came_by(&mut lab, 2), None);
    approve(&mut lab, "b", OFFICE);
    assert_eq!(state(&lab, 2, OFFICE), Some(RouteState::Active(lab.id(1))));
    assert_eq!(state(&lab, 1, OFFICE), Some(RouteState::Serving));
    assert_eq!(lab[2].outputs.host_routes.taken, [net(OFFICE)]);
    assert_eq!(lab[1].outputs.host_routes.served.len(), 1);
    assert_eq!(came_by(&mut lab, 2), Some(1));
    // And back: the router's packets have sources in the subnet.
    let answer = packet(ip(PRINTER), lab.mesh(2)[0], b"done");
    lab.outbound(1, &answer);
    lab.run(SECOND / 10);
    assert_eq!(lab.received(2), [b"done"]);
    offer(&mut lab, 1, &[]);
    lab.run(SECOND);
    assert_eq!(state(&lab, 2, OFFICE), Some(RouteState::PendingApproval));
    assert_eq!(
        (came_by(&mut lab, 2), lab[2].outputs.host_routes.taken.len()),
        (None, 0)
    );
    assert!(matches!(
        lab.outbound(1, &answer),
        Outbound::Drop(DropReason::ForeignSource)
    ));
    offer(&mut lab, 1, &[OFFICE]);
    lab.run(SECOND);
    assert_eq!(came_by(&mut lab, 2), Some(1));
    lab.command(0, |node, now| {
        node.naming_mut().reject_route("b", net(OFFICE), now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(state(&lab, 2, OFFICE), Some(RouteState::PendingApproval));
    assert_eq!(came_by(&mut lab, 2), None);
    assert!(matches!(
        lab.outbound(1, &answer),
        Outbound::Drop(DropReason::ForeignSource)
    ));
}

#[test]
fn a_subnet_fails_over_to_its_other_router_within_3_s() {
    let mut lab = office();
    let first = came_by(&mut lab, 3).expect("one of the two routers must be used");
    let other = 3 - first;
    lab.pause(first);
    let lost = lab.now();
    let found = std::iter::from_fn(|| {
        lab.run(SECOND / 10);
        Some(came_by(&mut lab, 3))
    });
    assert_eq!(found.take(30).flatten().next(), Some(other));
    assert!(lab.now() - lost <= 3 * SECOND, "{:?}", lab.now() - lost);
    lab.restart(first);
    offer(&mut lab, first, &[OFFICE]);
    lab.run(20 * SECOND);
    assert_eq!(
        came_by(&mut lab, 3),
        Some(other),
        "the route must not move back to an equally good router"
    );
}

fn report_firewall(lab: &mut Lab, at: usize, prefixes: &[&str]) {
    let fault = |prefix: &&str| ForwardingFault {
        prefix: net(prefix),
        cause: FaultCause::Firewall,
    };
    let faults = prefixes.iter().map(fault).collect();
    lab.command(at, |node, now| {
        node.naming_mut().handle_forwarding_faults(faults, now)
    });
    lab.run(SECOND);
}

#[test]
fn a_router_that_cannot_forward_is_used_only_without_another_one() {
    let mut lab = office();
    let first = came_by(&mut lab, 3).expect("one of the two routers must be used");
    let other = 3 - first;
    report_firewall(&mut lab, first, &[OFFICE]);
    assert_eq!(came_by(&mut lab, 3), Some(other));
    assert!(
        lab.problems(3).is_empty(),
        "a router that is not in use is no problem"
    );
    offer(&mut lab, other, &[]);
    lab.run(SECOND);
    assert_eq!(came_by(&mut lab, 3), Some(first));
    assert!(
        lab.problems(3)
            .concat()
            .contains("192.168.9.0/24, because its firewall drops")
    );
    report_firewall(&mut lab, first, &[]);
    assert!(lab.problems(3).is_empty());
}

#[test]
fn a_router_with_a_fault_is_left_only_for_a_standby_that_answers() {
    const CLIENT: usize = 20;
    let mut lab = crate::machines::large();
    let idle: Vec<usize> = (1..CLIENT)
        .filter(|at| !lab.connected(CLIENT, *at))
        .collect();
    let [router, standby] = [idle[0], idle[1]];
    for at in [router, standby] {
        offer(&mut lab, at, &[OFFICE]);
        approve(&mut lab, &format!("m{at}"), OFFICE);
        lab.run(10 * SECOND);
        came_by(&mut lab, CLIENT);
    }
    lab.pause(standby);
    report_firewall(&mut lab, router, &[OFFICE]);
    for _ in 0..200 {
        assert_eq!(
            state(&lab, CLIENT, OFFICE),
            Some(RouteState::Active(lab.id(router)))
        );
        came_by(&mut lab, CLIENT);
        lab.run(SECOND);
    }
    lab.restart(standby);
    offer(&mut lab, standby, &[OFFICE]);
    lab.run(120 * SECOND);
    assert_eq!(
        state(&lab, CLIENT, OFFICE),
        Some(RouteState::Active(lab.id(standby)))
    );
}

#[test]
fn a_router_that_restarts_without_a_fault_withdraws_its_old_one() {
    let mut lab = Lab::with(&["b", "c"]);
    offer(&mut lab, 1, &[OFFICE]);
    approve(&mut lab, "b", OFFICE);
    let records = lab.view(2).held.records;
    report_firewall(&mut lab, 1, &[]);
    assert_eq!(
        lab.view(2).held.records,
        records,
        "a router that never had a fault must publish nothing"
    );
    report_firewall(&mut lab, 1, &[OFFICE]);
    let has_problem = |lab: &Lab| {
        lab.node(2).naming().routes()[0].routers[0]
            .problem
            .is_some()
    };
    assert!(has_problem(&lab));
    lab.restart(1);
    offer(&mut lab, 1, &[OFFICE]);
    lab.run(10 * SECOND);
    assert_eq!(state(&lab, 2, OFFICE), Some(RouteState::Active(lab.id(1))));
    assert!(!has_problem(&lab));
}

#[test]
fn the_nearer_router_is_used() {
    let mut lab = office();
    let first = came_by(&mut lab, 3).expect("one of the two routers must be used");
    lab.set_latency_of(first, Duration::from_millis(40));
    // Round trips are measured by probes, which are sent while the path carries packets.
    for _ in 0..60 {
        came_by(&mut lab, 3);
        lab.run(SECOND);
        (0..4).for_each(|at| drop(lab.received(at)));
    }
    assert_eq!(came_by(&mut lab, 3), Some(3 - first));
}

#[test]
fn the_source_check_accepts_a_subnet_only_from_its_routers() {
    let mut lab = office();
    let answer = packet(ip(PRINTER), lab.mesh(3)[0], b"done");
    for router in [1, 2] {
        lab.outbound(router, &answer);
        lab.run(SECOND / 10);
        assert_eq!(lab.received(3), [b"done"], "router {router}");
    }
    let liar = lab
        .tables(0)
        .with_spoofed_route(ip(PRINTER), lab.mesh(3)[0], lab.mesh(3)[0]);
    lab[0].set_tables(liar.into());
    lab.outbound(0, &answer);
    lab.run(SECOND / 10);
    assert_eq!(lab.received(3), Vec::<Vec<u8>>::new());
    assert_eq!(lab.drops(3, DropReason::SourceCheck), 1);
    // The router of a subnet must not send from a more specific prefix that belongs to another
    // router.
    offer(&mut lab, 0, &["192.168.9.8/29"]);
    approve(&mut lab, "a", "192.168.9.8/29");
    lab.outbound(1, &answer);
    lab.run(SECOND / 10);
    assert_eq!(lab.received(3), Vec::<Vec<u8>>::new());
    assert_eq!(lab.drops(3, DropReason::SourceCheck), 2);
}

#[test]
fn a_route_that_would_misdirect_packets_is_rejected_and_reported() {
    let mut lab = office();
    let refused = |lab: &Lab, prefix: &str| match state(lab, 3, prefix) {
        Some(RouteState::Rejected(refusal)) => Some(refusal),
        _ => None,
    };
    let other_mesh = |prefix: &str| HostNetworks {
        attached: vec![net(prefix)],
        ..HostNetworks::default()
    };
    for local in [
        OFFICE,
        "192.168.0.0/16",
        "192.168.9.128/25",
        "192.168.9.77/32",
    ] {
        let networks = if local == OFFICE {
            lans(&[local])
        } else {
            other_mesh(local)
        };
        lab.command(3, |node, _| {
            node.naming_mut().handle_host_networks(networks, None)
        });
        assert_eq!(refused(&lab, OFFICE), Some(RouteRefusal::Local(net(local))));
        assert!(
            lab.problems(3)
                .iter()
                .any(|problem| problem.contains(OFFICE)),
            "{local}"
        );
        let host = &lab[3].outputs.host_routes;
        assert_eq!(
            (&host.taken[..], &host.blocked[..]),
            (&[][..], &[net(OFFICE)][..])
        );
        let part = if net(OFFICE).contains(&net(local)) {
            local
        } else {
            OFFICE
        };
        assert_eq!(
            host.local,
            [net(part)],
            "only the local part must stay reachable"
        );
        assert_eq!(came_by(&mut lab, 3), None, "{local}");
        let answer = packet(ip(PRINTER), lab.mesh(3)[0], b"done");
        lab.outbound(1, &answer);
        lab.run(SECOND / 10);
        assert_eq!(
            lab.received(3),
            Vec::<Vec<u8>>::new(),
            "packets from a rejected prefix must be dropped"
        );
    }
    lab.command(3, |node, _| {
        node.naming_mut()
            .handle_host_networks(lans(&[]), Some(vec![net("10.0.0.0/8")]))
    });
    assert_eq!(refused(&lab, OFFICE), Some(RouteRefusal::NotAccepted));
    assert_eq!(
        lab[3].outputs.host_routes.blocked,
        [],
        "a prefix that is not accepted must not be blocked"
    );
    lab.command(3, |node, _| {
        node.naming_mut()
            .handle_host_networks(lans(&["192.168.8.0/24"]), None)
    });
    assert!(matches!(
        state(&lab, 3, OFFICE),
        Some(RouteState::Active(_))
    ));
}

#[test]
fn the_longer_prefix_wins_between_a_subnet_and_a_local_network() {
    let mut lab = office();
    for (lan, gateway, direct) in [
        (
            "192.168.9.128/25",
            "192.168.9.129/32",
            &["192.168.9.128/25", "192.168.9.129/32"][..],
        ),
        ("192.168.0.0/16", "192.168.0.1/32", &[]),
        ("192.168.0.0/16", "192.168.9.1/32", &["192.168.9.1/32"]),
        // A hostile DHCP server poses as the printer.
        ("192.168.9.128/25", "192.168.9.10/32", &["192.168.9.128/25"]),
    ] {
        let routed = vec![net("192.168.9.0/28")];
        let networks = HostNetworks {
            local: vec![net(lan), net(gateway)],
            routed,
            ..lans(&[lan])
        };
        lab.command(3, |node, _| {
            node.naming_mut().handle_host_networks(networks, None)
        });
        let host = &lab[3].outputs.host_routes;
        assert_eq!(
            (&host.taken[..], &host.nearby[..]),
            (&[net(OFFICE)][..], &[net(OFFICE)][..])
        );
        assert_eq!(
            host.local,
            direct.iter().copied().map(net).collect::<Vec<_>>(),
            "{lan} via {gateway}"
        );
        assert!(came_by(&mut lab, 3).is_some());
        assert_eq!(lab.problems(3), Vec::<String>::new());
    }
}

#[test]
fn a_subnet_does_not_take_the_part_of_a_wider_network_that_the_machine_is_in() {
    let mut lab = office();
    let bridge = HostNetworks {
        local_addresses: vec![ip("192.168.9.1")],
        ..lans(&["192.168.0.0/16"])
    };
    lab.command(3, |node, _| {
        node.naming_mut().handle_host_networks(bridge, None)
    });
    assert_eq!(
        state(&lab, 3, OFFICE),
        Some(RouteState::Rejected(RouteRefusal::Local(net(
            "192.168.0.0/16"
        ))))
    );
    assert_eq!(lab[3].outputs.host_routes.local, [net(OFFICE)]);
}

#[test]
fn a_revoked_machine_does_not_send_packets_for_a_subnet_to_its_gateway() {
    let mut lab = office();
    lab.command(0, |node, now| node.membership_mut().revoke("d", now))
        .unwrap();
    lab.run(5 * SECOND);
    let host = &lab[3].outputs.host_routes;
    assert!(host.taken.is_empty());
    assert_eq!(host.unaccepted, [net(OFFICE)]);
}

#[test]
fn a_machine_inside_a_subnet_without_a_router_is_told_how_to_opt_out() {
    let mut lab = office();
    lab.command(3, |node, _| {
        node.naming_mut()
            .handle_host_networks(lans(&["192.168.9.128/25"]), None)
    });
    let is_told = |lab: &Lab| {
        lab.problems(3)
            .iter()
            .any(|it| it.contains(r#"`routes.direct = ["192.168.9.0/24"]`"#))
    };
    for router in [1, 2] {
        lab.pause(router);
    }
    for _ in 0..60 {
        came_by(&mut lab, 3);
        lab.run(SECOND);
    }
    assert!(is_told(&lab), "{:?}", lab.problems(3));
    let accept = Some(vec![net("10.0.0.0/8")]);
    lab.command(3, |node, _| {
        node.naming_mut()
            .handle_host_networks(lans(&["192.168.9.128/25"]), accept)
    });
    assert!(is_told(&lab) && lab[3].outputs.host_routes.unaccepted.len() == 1);

    let networks = HostNetworks {
        direct: vec![net("192.168.9.0/24")],
        ..lans(&["192.168.9.128/25"])
    };
    lab.command(3, |node, _| {
        node.naming_mut().handle_host_networks(networks, None)
    });
    let host = &lab[3].outputs.host_routes;
    assert!(!is_told(&lab) && host.taken.is_empty() && host.blocked.is_empty());
    assert!(host.fenced.subnets.is_empty());
}

#[test]
fn a_prefix_is_routed_even_if_it_contains_advertised_addresses() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(2, |node, _| {
        node.naming_mut()
            .handle_host_networks(lans(&[]), Some(vec![net("0.0.0.0/0")]))
    });
    // These prefixes contain the underlay addresses of all machines. Datagrams to those are marked,
    // so they bypass the mesh's routes.
    for prefix in ["192.0.2.0/24", "192.0.0.0/8"] {
        offer(&mut lab, 1, &[prefix]);
        approve(&mut lab, "b", prefix);
        let state = state(&lab, 2, prefix);
        assert_eq!(state, Some(RouteState::Active(lab.id(1))), "{prefix}");
        assert!(lab.connected(2, 0) && lab.connected(2, 1));
        assert!(lab[2].outputs.host_routes.taken.contains(&net(prefix)));
    }
}

#[test]
fn an_approved_subnet_without_a_router_is_blocked_except_on_the_approved_node() {
    let mut lab = Lab::with(&["b", "c"]);
    offer(&mut lab, 1, &[OFFICE]);
    approve(&mut lab, "b", OFFICE);
    assert_eq!(lab[2].outputs.host_routes.blocked, []);
    offer(&mut lab, 1, &[]);
    lab.run(SECOND);
    assert_eq!(lab[2].outputs.host_routes.blocked, [net(OFFICE)]);
    assert!(lab.node(2).naming().routes()[0].is_blocked);
    assert_eq!(lab[1].outputs.host_routes.blocked, []);
    lab.command(0, |node, now| {
        node.naming_mut().reject_route("b", net(OFFICE), now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(lab[2].outputs.host_routes.blocked, []);
}

#[test]
fn members_keep_their_addresses_when_a_local_network_overlaps_the_mesh() {
    let mut lab = Lab::with(&["b", "c"]);
    let range = net("10.7.0.0/24");
    assert!(lab[2].outputs.host_routes.mesh.contains(&range));
    for (attached, part) in [
        ("10.7.0.0/28", "10.7.0.0/28"),
        ("10.7.0.0/24", "10.7.0.0/24"),
        ("10.0.0.0/8", "10.7.0.0/24"),
    ] {
        // Only a wide network needs no consent.
        let accept = (attached != "10.0.0.0/8").then(|| vec![range]);
        lab.command(2, |node, _| {
            node.naming_mut()
                .handle_host_networks(lans(&[attached]), accept)
        });
        let host = &lab[2].outputs.host_routes;
        assert_eq!(host.local, [net(part)], "{attached}");
        assert_eq!(host.mesh.contains(&range), net(part) != range, "{attached}");
        for member in 0..3 {
            assert!(
                host.members.contains(&lab.mesh(member)[0].into()),
                "{attached}: {:?}",
                host.members
            );
        }
        assert_eq!(lab.problems(2), Vec::<String>::new(), "{attached}");
    }
    lab.command(2, |node, _| {
        node.naming_mut().handle_host_networks(lans(&[]), None)
    });
    assert_eq!(
        (&lab[2].outputs.host_routes.local[..], lab.problems(2).len()),
        (&[][..], 0)
    );
}

#[test]
fn an_address_that_a_member_and_a_lan_claim_belongs_to_neither() {
    let mut lab = Lab::with(&["b", "c"]);
    let [router, other] = [0, 1].map(|member| IpNet::from(lab.mesh(member)[0]));
    // Accepting all subnets does not imply consent to this.
    let accept = Some(vec![net("0.0.0.0/0")]);
    lab.command(2, |node, _| {
        node.naming_mut()
            .handle_host_networks(lans(&["10.0.0.0/8", "10.7.0.1/32"]), accept)
    });
    let host = &lab[2].outputs.host_routes;
    assert!(host.essential == [router] && !host.members.contains(&router));
    assert!(host.members.contains(&other));
    assert!(lab.problems(2)[0].contains("`routes.accept = [\"0.0.0.0/0\", \"10.7.0.0/24\"]`"));
    lab.command(2, |node, _| {
        node.naming_mut()
            .handle_host_networks(lans(&["10.7.0.0/24"]), None)
    });
    assert_eq!(lab.tables(2).own_addresses(), &lab.mesh(2)[1..]);
    let host = &lab[2].outputs.host_routes;
    assert!(host.blocked.contains(&router) && !host.local.contains(&router));
    let objection =
        |accept| Consent::new(lans(&["10.0.0.0/8"]), accept, &lab.view(2).own).objection();
    assert!(objection(None).is_some() && objection(Some(vec![net("10.7.0.0/24")])).is_none());
}

#[test]
fn a_subnet_with_public_addresses_needs_consent() {
    let mut lab = Lab::with(&["b", "c"]);
    let prefixes = ["172.0.0.0/8", "203.0.113.0/24", "2001:db8::/32"];
    offer(&mut lab, 1, &prefixes);
    for prefix in prefixes {
        approve(&mut lab, "b", prefix);
        assert_eq!(
            state(&lab, 2, prefix),
            Some(RouteState::Rejected(RouteRefusal::PublicAddresses))
        );
        assert!(
            lab.problems(2)
                .iter()
                .any(|problem| problem.contains(&format!("\"{prefix}\"]`")))
        );
    }
    offer(&mut lab, 1, &[]);
    lab.run(SECOND);
    assert_eq!(lab[2].outputs.host_routes.blocked, []);
}

#[test]
fn an_upgrade_keeps_the_mesh_address_in_a_local_network_that_overlaps() {
    let mut lab = Lab::with(&["b"]);
    let blocked = |lab: &mut Lab| {
        let networks = HostNetworks {
            local: vec![net("10.7.0.0/16")],
            ..lans(&["10.7.0.0/16"])
        };
        lab.command(1, |node, _| {
            node.naming_mut().handle_host_networks(networks, None)
        });
        lab[1].outputs.host_routes.blocked.clone()
    };
    assert_ne!(blocked(&mut lab), []);
    lab.command(1, |node, _| node.naming_mut().inherit_subnets(None));
    assert_eq!(blocked(&mut lab), []);
}

#[test]
fn an_upgrade_keeps_the_public_subnets_that_were_approved_before_it() {
    let mut lab = Lab::with(&["b", "c"]);
    let earlier = "203.0.113.0/24";
    let later = "198.51.100.0/24";
    offer(&mut lab, 1, &[earlier, later]);
    approve(&mut lab, "b", earlier);
    let saved = lab.command(2, |node, _| node.naming_mut().inherit_subnets(None));
    approve(&mut lab, "b", later);
    lab.command(2, |node, _| {
        node.naming_mut().inherit_subnets(Some(saved));
        node.naming_mut().handle_host_networks(lans(&[]), None);
    });
    assert_eq!(lab[2].outputs.host_routes.taken, [net(earlier)]);
    lab.command(2, |node, _| {
        node.naming_mut()
            .handle_host_networks(lans(&[]), Some(vec![]))
    });
    assert_eq!(lab[2].outputs.host_routes.taken, []);
}

#[test]
fn an_address_in_another_mesh_is_not_advertised_even_if_others_report_it() {
    let mut lab = Lab::with(&["b"]);
    let networks = HostNetworks {
        mesh_addresses: vec![ip("11.7.0.1")],
        ..HostNetworks::default()
    };
    let [inside, outside] =
        ["11.7.0.1:9", "11.8.0.1:9"].map(|it| wire::Candidate::new(it.parse().unwrap()).unwrap());
    lab.command(1, |node, now| {
        node.naming_mut().handle_host_networks(networks, None);
        node.peering_mut()
            .handle_port_mapping(vec![inside, outside], now);
    });
    let advertised = lab.node(1).components().peering.candidates();
    assert!(advertised.contains(&outside) && !advertised.contains(&inside));
}

#[test]
fn unroutable_prefixes_cannot_be_approved() {
    let mut lab = Lab::with(&["b"]);
    let mut asked = |at: usize, prefix: &str| {
        lab.command(at, |node, now| {
            node.naming_mut().approve_route("b", net(prefix), now)
        })
        .map(drop)
        .unwrap_err()
    };
    for prefix in [
        "0.0.0.0/0",
        "::/0",
        "128.0.0.0/1",
        "192.168.9.1/24",
        "224.0.0.0/8",
        "127.0.0.0/8",
    ] {
        assert_eq!(asked(0, prefix), CommandError::Prefix(net(prefix)));
    }
    for prefix in ["10.7.0.0/25", "10.0.0.0/8", "10.7.0.2/32"] {
        assert!(
            matches!(asked(0, prefix), CommandError::PrefixOfNetwork(..)),
            "{prefix}"
        );
    }
    assert_eq!(asked(1, OFFICE), CommandError::NotAdmin);
    let none = lab
        .command(0, |node, now| {
            node.naming_mut().reject_route("b", net(OFFICE), now)
        })
        .unwrap_err();
    assert_eq!(
        none,
        CommandError::NoSuchRoute("b".parse().unwrap(), net(OFFICE))
    );
}

#[test]
fn route_approvals_stop_at_their_limit() {
    let mut lab = Lab::with(&["b"]);
    let names: Vec<_> = (0..8)
        .map(|n| format!("service-{n}").parse().unwrap())
        .collect();
    lab.command(0, |node, now| {
        node.membership_mut().delegate("b", names, now)
    })
    .unwrap();
    for router in ["a", "b"] {
        let mut routed = 0;
        let refused = loop {
            let prefix = net(&format!("fd00:{routed}::/64"));
            match lab.command(0, |node, now| {
                node.naming_mut().approve_route(router, prefix, now)
            }) {
                Ok(_) => routed += 1,
                Err(error) => break error,
            }
        };
        assert_eq!(
            refused,
            CommandError::TooManyRoutes(router.parse().unwrap())
        );
        assert_eq!(routed, wire::record::SUBNETS_MAX, "{router}");
        lab.run(2 * SECOND);
        let known = lab.node(1).naming().routes().into_iter();
        let of_router = known.filter(|view| view.routers.iter().any(|r| r.name.as_str() == router));
        assert_eq!(of_router.count(), routed, "{router}");
    }
    assert!(lab.connected(0, 1));
}

#[test]
fn routes_survive_a_restart_and_end_with_their_routers_revocation() {
    let mut lab = office();
    lab.restart(3);
    assert!(
        matches!(state(&lab, 3, OFFICE), Some(RouteState::Active(_))),
        "the route must be restored from disk"
    );
    lab.run(SECOND);
    assert!(came_by(&mut lab, 3).is_some());
    for router in ["b", "c"] {
        lab.command(0, |node, now| node.membership_mut().revoke(router, now))
            .unwrap();
        lab.run(SECOND);
    }
    assert_eq!(state(&lab, 3, OFFICE), None);
    assert_eq!(lab[3].outputs.host_routes.taken, []);
}

#[test]
fn mesh_routes_are_restored_after_a_restart_with_a_stored_revocation() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(SECOND * 10);
    lab[1].outputs.host_routes = naming::HostRoutes::default();
    lab.restart(1);
    assert!(!lab[1].outputs.host_routes.mesh.is_empty());
}
