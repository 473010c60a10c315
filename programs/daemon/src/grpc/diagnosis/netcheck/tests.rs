use super::*;
use std::net::SocketAddr;

use node::{AnchorView, DhtView, Ipv6View, Observed, PathView, Reach, Remote};
use problem::{PathAdvice, PathReason};
use wire::{Candidate, Name, NodeId};

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn mapped() -> PortMappingView {
    PortMappingView::Mapped {
        protocol: "UPnP",
        external: address("198.51.100.1:41820"),
    }
}

const HARD: NatProfile = NatProfile {
    translates: true,
    mapping: Dependence::AddressAndPortDependent,
    filtering: Dependence::AddressAndPortDependent,
    ports: Ports::Block {
        first: 10240,
        last: 10751,
    },
};

/// A Node behind a hard NAT, with an anchor.
fn view() -> Netcheck {
    let candidate = Candidate::new(address("192.168.1.5:41820")).unwrap();
    Netcheck {
        profile: HARD,
        observed: vec![Observed {
            address: address("198.51.100.1:10300"),
            by: "b".to_owned(),
        }],
        reflexive: vec![candidate],
        candidates: vec![candidate],
        udp: Reach::Works,
        ipv6: Ipv6View {
            has_address: true,
            reach: Reach::Blocked,
        },
        anchors: vec![AnchorView {
            node: NodeId([2; 32]),
            name: name("b"),
            remote: Remote::Stream(7),
            round_trip: Some(Duration::from_millis(12)),
        }],
        beacons: Some(3),
        has_relayed_peer: true,
        keepalive: Some(Duration::from_secs(25)),
        ..Netcheck::default()
    }
}

#[test]
fn the_netcheck_reply_has_all_fields_of_the_view() {
    let connectivity = ConnectivityView {
        port_mapping: mapped(),
        nat64: None,
        dht: Some(DhtView {
            is_enabled: true,
            nodes: 120,
            is_bootstrapped: true,
            is_silent: false,
            last_published: Some(Duration::from_mins(1)),
        }),
        streams: [(7, address("203.0.113.5:443").into())].into(),
    };
    let outside = Outside {
        access: problem::OutsideAccess::Dialled,
        can_meet: false,
    };
    let reply = netcheck(&view(), &connectivity, &[], &outside);
    let nat = reply.nat.clone().unwrap();
    assert_eq!(
        (nat.ports(), nat.port_first, nat.port_last),
        (api::PortAllocation::Block, Some(10240), Some(10751))
    );
    assert_eq!(
        (nat.mapping(), nat.translates),
        (api::Dependence::AddressAndPortDependent, true)
    );
    assert!(nat.summary.contains("from a block"), "{}", nat.summary);
    assert_eq!(
        reply.observed,
        [api::Observation {
            address: "198.51.100.1:10300".to_owned(),
            observer: "b".to_owned()
        }]
    );
    assert_eq!(
        (&reply.reflexive, &reply.candidates),
        (&reply.candidates, &vec!["192.168.1.5:41820".to_owned()])
    );
    assert_eq!(
        (reply.udp(), reply.tcp()),
        (api::Reachability::Works, api::Reachability::Unspecified)
    );
    assert_eq!(
        reply
            .ipv6
            .map(|ipv6| (ipv6.has_address, ipv6.reachability())),
        Some((true, api::Reachability::Blocked))
    );
    let path = reply.anchors[0].path.clone().unwrap();
    assert_eq!(
        (path.kind(), path.remote.as_deref(), path.rtt_ms),
        (api::PathKind::Stream, Some("203.0.113.5:443"), Some(12.0))
    );
    let mapping = reply.port_mapping.unwrap();
    assert_eq!(
        (mapping.state(), mapping.protocol()),
        (api::PortMappingState::Mapped, "UPnP")
    );
    assert_eq!(
        (mapping.summary.as_str(), mapping.external()),
        ("198.51.100.1:41820 via UPnP", "198.51.100.1:41820")
    );
    assert_eq!(
        reply.dht.map(|dht| (dht.nodes, dht.last_published_s)),
        Some((120, Some(60.0)))
    );
    assert_eq!(
        (reply.lan, reply.keepalive_s),
        (Some(api::Lan { beacons: 3 }), Some(25.0))
    );
    assert_eq!(
        reply.problems,
        Vec::<String>::new(),
        "a mapped port must compensate for the NAT"
    );
}

#[test]
fn problems_are_reported_with_solutions() {
    let said =
        |view: &Netcheck, connectivity: &ConnectivityView| texts(problems(view, connectivity));
    let none = ConnectivityView::default();
    let hard = said(&view(), &none);
    assert!(hard.len() == 1 && hard[0].contains("open port"), "{hard:?}");
    for harmless in [
        Netcheck {
            has_relayed_peer: false,
            ..view()
        },
        Netcheck {
            is_anchor: true,
            ..view()
        },
    ] {
        assert_eq!(said(&harmless, &none), Vec::<String>::new());
    }
    let blocked = said(
        &Netcheck {
            udp: Reach::Blocked,
            ..view()
        },
        &none,
    );
    assert!(
        blocked[0].contains("uses TCP"),
        "the worst problem must come first: {blocked:?}"
    );
    let unplugged = said(&Netcheck::default(), &none);
    assert!(
        unplugged.len() == 1 && unplugged[0].contains("no address"),
        "{unplugged:?}"
    );
    let silent = ConnectivityView {
        dht: Some(DhtView {
            is_enabled: true,
            is_silent: true,
            ..DhtView::default()
        }),
        ..ConnectivityView::default()
    };
    assert!(said(&view(), &silent)[1].contains("DHT does not answer"));
    let off = ConnectivityView {
        dht: Some(DhtView::default()),
        ..ConnectivityView::default()
    };
    assert_eq!(
        said(&view(), &off),
        hard,
        "a disabled feature must not count as a problem"
    );
}

#[test]
fn each_port_mapping_state_has_a_summary() {
    use api::PortMappingState::{Failed, Off, Requesting, Unspecified};
    let failed = PortMappingView::Failed {
        lacks_address: false,
        why: "no router answers".to_owned(),
    };
    for (view, state, words) in [
        (PortMappingView::Unknown, Unspecified, "not known"),
        (PortMappingView::Off, Off, "off in the configuration"),
        (PortMappingView::Asking, Requesting, "asking the router"),
        (failed, Failed, "none: no router answers"),
    ] {
        let mapping = port_mapping(&view);
        assert_eq!((mapping.state(), mapping.summary.as_str()), (state, words));
        assert_eq!((mapping.external, mapping.protocol), (None, None));
    }
}

#[test]
fn the_why_reply_includes_the_attempts() {
    let second = Duration::from_secs(1);
    let view = Why {
        node: NodeId([2; 32]),
        name: name("b"),
        ours: HARD,
        theirs: Some(NatProfile {
            ports: Ports::Sequential { step: -2 },
            ..HARD
        }),
        path: PathView::Via {
            hops: vec![(NodeId([3; 32]), name("c"))],
            is_established: false,
        },
        round_trip: Some(2 * second),
        loss_per_mille: Some(15),
        shaping: node::ShapingView::default(),
        mtu: Some(1440),
        attempts: vec![WhyAttempt {
            strategy: "plain".to_owned(),
            probes: 30,
            took: 3 * second,
            result: "no answer".to_owned(),
            ago: 4 * second,
        }],
        next_try: Some(5 * second),
        reason: PathReason::Direct,
        advice: vec![PathAdvice::EnableIpv6OnBoth],
    };
    let reply = why(&view, &[], &ConnectivityView::default());
    assert_eq!(
        (reply.node.as_str(), reply.id),
        ("b", NodeId([2; 32]).to_string())
    );
    let path = reply.path.unwrap();
    assert_eq!(
        (path.kind(), path.hops, path.pending),
        (api::PathKind::Via, vec!["c".to_owned()], true)
    );
    assert_eq!(
        (path.rtt_ms, path.loss_per_mille, path.mtu),
        (Some(2000.0), Some(15), Some(1440))
    );
    let theirs = reply.remote_nat.unwrap();
    assert_eq!(
        (theirs.ports(), theirs.port_step),
        (api::PortAllocation::Sequential, Some(-2))
    );
    let attempt = api::Attempt {
        strategy: "plain".to_owned(),
        probes: 30,
        duration_s: 3.0,
        result: "no answer".to_owned(),
        age_s: 4.0,
    };
    assert_eq!(
        (reply.attempts, reply.next_attempt_s),
        (vec![attempt], Some(5.0))
    );
    assert_eq!(
        (reply.reason.as_str(), reply.advice),
        (
            "the path is direct",
            vec!["Enable IPv6 on both machines.".to_owned()]
        )
    );
    assert_eq!(reply.reason_detail.unwrap().code, "direct");
    assert_eq!(reply.advice_details[0].code, "enable-ipv6-on-both");
}

#[test]
fn each_path_converts_to_its_kind() {
    use api::PathKind::{Direct, None as Nowhere, Stream, Via};
    let direct = |remote| PathView::Direct { remote };
    let connectivity = ConnectivityView {
        streams: [(7, address("203.0.113.5:443").into())].into(),
        ..ConnectivityView::default()
    };
    for (view, kind, remote) in [
        (PathView::None, Nowhere, None),
        (
            direct(Remote::udp(address("203.0.113.5:1"))),
            Direct,
            Some("203.0.113.5:1"),
        ),
        (direct(Remote::Stream(7)), Stream, Some("203.0.113.5:443")),
        (direct(Remote::Stream(8)), Stream, None),
        (direct(Remote::Circuit(1)), Via, None),
    ] {
        let path = path(&view, None, None, None, &connectivity);
        assert_eq!(
            (path.kind(), path.remote.as_deref(), path.pending),
            (kind, remote, false),
            "{view:?}"
        );
    }
}
