use super::*;
use wire::NodeId;

const EIM: Dependence = Dependence::EndpointIndependent;
const ADM: Dependence = Dependence::AddressDependent;
const APDM: Dependence = Dependence::AddressAndPortDependent;

const fn nat(mapping: Dependence, filtering: Dependence, ports: Ports) -> NatProfile {
    NatProfile {
        translates: true,
        mapping,
        filtering,
        ports,
    }
}

/// The kinds of routers in the lab, and an unknown one.
const KINDS: [(&str, NatProfile); 12] = [
    (
        "unknown",
        nat(Dependence::Unknown, Dependence::Unknown, Ports::Unknown),
    ),
    (
        "open",
        NatProfile {
            translates: false,
            ..nat(EIM, EIM, Ports::Preserved)
        },
    ),
    (
        "firewall",
        NatProfile {
            translates: false,
            ..nat(EIM, APDM, Ports::Preserved)
        },
    ),
    ("full_cone", nat(EIM, EIM, Ports::Preserved)),
    ("addr_restricted", nat(EIM, ADM, Ports::Preserved)),
    ("port_restricted", nat(EIM, APDM, Ports::Fixed)),
    ("sym_addr", nat(ADM, ADM, Ports::Random)),
    ("sym_eif", nat(APDM, EIM, Ports::Random)),
    ("sym_seq", nat(APDM, APDM, Ports::Sequential { step: 1 })),
    ("sym_random", nat(APDM, APDM, Ports::Random)),
    (
        "sym_block512",
        nat(
            APDM,
            APDM,
            Ports::Block {
                first: 10240,
                last: 10751,
            },
        ),
    ),
    (
        "sym_wide",
        nat(
            APDM,
            APDM,
            Ports::Block {
                first: 10240,
                last: 30240,
            },
        ),
    ),
];

fn side(kind: &str) -> Side {
    let profile = KINDS
        .iter()
        .find(|(name, _)| *name == kind)
        .map(|(_, profile)| *profile);
    assert!(profile.is_some(), "{kind}");
    Side {
        profile,
        ..Side::default()
    }
}

fn name() -> Name {
    "b".parse().unwrap()
}

fn via() -> PathView {
    PathView::Via {
        hops: vec![(NodeId([3; 32]), "c".parse().unwrap())],
        is_established: true,
    }
}

fn direct() -> PathView {
    PathView::Direct {
        remote: Remote::udp("203.0.113.5:41641".parse().unwrap()),
    }
}

/// The advice for two ends with an anchor and a path.
fn said(path: &PathView, ours: Side, theirs: Side) -> (String, Vec<String>) {
    let peer = name();
    let state = if *path == PathView::None {
        PeerState::Offline
    } else {
        PeerState::Connected
    };
    let situation = Situation {
        is_called: false,
        peer: &peer,
        path,
        state,
        ours,
        theirs,
        has_anchor: true,
        has_web_port: true,
        addresses: 2,
    };
    in_words(&situation)
}

/// The reason and the advice, as a user reads them.
fn in_words(situation: &Situation<'_>) -> (String, Vec<String>) {
    let advice = advise(situation).iter().map(ToString::to_string).collect();
    (reason(situation).to_string(), advice)
}

#[test]
fn predictions_for_nat_pairs_match_the_lab() {
    use Prospects::{Hopeless, Plain, Search, Unknown};
    for (ours, theirs, expected) in [
        ("open", "sym_random", Plain),
        ("open", "unknown", Plain),
        ("full_cone", "sym_block512", Plain),
        ("sym_eif", "sym_random", Plain),
        ("addr_restricted", "sym_random", Plain),
        ("addr_restricted", "sym_addr", Plain),
        ("firewall", "port_restricted", Plain),
        ("port_restricted", "port_restricted", Plain),
        ("firewall", "sym_seq", Search),
        ("port_restricted", "sym_random", Search),
        ("port_restricted", "sym_addr", Search),
        ("sym_seq", "sym_seq", Search),
        ("sym_block512", "sym_block512", Search),
        ("sym_wide", "sym_block512", Hopeless),
        ("sym_seq", "sym_random", Hopeless),
        ("sym_random", "sym_random", Hopeless),
        ("sym_random", "sym_block512", Hopeless),
        ("sym_addr", "sym_addr", Hopeless),
        ("port_restricted", "unknown", Unknown),
        ("unknown", "sym_random", Unknown),
    ] {
        assert_eq!(
            prospects(&side(ours), &side(theirs)),
            expected,
            "{ours} x {theirs}"
        );
        assert_eq!(
            prospects(&side(theirs), &side(ours)),
            expected,
            "{theirs} x {ours}"
        );
    }
    let untold = Side::default();
    assert_eq!(prospects(&side("port_restricted"), &untold), Unknown);
}

#[test]
fn a_port_mapping_or_ipv6_on_both_sides_makes_a_direct_path_easy() {
    let hard = side("sym_random");
    let mapped = Side {
        has_port_mapping: true,
        ..hard
    };
    let ipv6 = Side {
        has_ipv6: true,
        ..hard
    };
    assert_eq!(prospects(&hard, &mapped), Prospects::Plain);
    assert_eq!(prospects(&ipv6, &ipv6), Prospects::Plain);
    assert_eq!(
        prospects(&ipv6, &hard),
        Prospects::Hopeless,
        "one side's IPv6 is not enough"
    );
}

#[test]
fn every_nat_kind_has_a_description_of_its_difficulty() {
    for (kind, part) in [
        ("open", "any machine can connect"),
        ("firewall", "this machine's own address"),
        ("full_cone", "accepts packets from any sender"),
        ("port_restricted", "direct paths are easy"),
        ("sym_seq", "some guessing"),
        ("sym_block512", "long search"),
        ("sym_random", "different random port"),
        ("unknown", "not known yet"),
    ] {
        let words = side(kind)
            .profile
            .map(|profile| describe_nat(&profile))
            .unwrap();
        assert!(words.contains(part), "{kind}: {words}");
    }
    assert_eq!(
        describe_nat(&NatProfile::default()),
        "not known yet",
        "an unknown profile must not be reported as no NAT"
    );
    let half = NatProfile {
        mapping: EIM,
        ..NatProfile::default()
    };
    assert!(!describe_nat(&half).contains("NAT"));
}

#[test]
fn two_hard_nats_get_advice_on_port_mapping_and_ipv6() {
    let (reason, advice) = said(&via(), side("sym_random"), side("sym_random"));
    assert!(reason.contains("neither side can predict"), "{reason}");
    assert_eq!(advice.len(), 2, "{advice:?}");
    assert!(advice[0].contains("UPnP") && advice[0].contains("`addresses.advertise`"));
    assert_eq!(advice[1], "Enable IPv6 on both machines.");
    let ipv6 = |side| Side {
        has_ipv6: true,
        ..side
    };
    let (_, advice) = said(&via(), ipv6(side("sym_random")), side("sym_random"));
    assert_eq!(advice[1], "Enable IPv6 on b; this machine already has it.");
    let (_, advice) = said(&via(), side("sym_random"), ipv6(side("sym_random")));
    assert_eq!(advice[1], "Enable IPv6 on this machine; b already has it.");
    let mapped = Side {
        has_port_mapping: true,
        ..side("sym_random")
    };
    assert_eq!(
        said(&via(), side("sym_random"), mapped).1,
        Vec::<String>::new(),
        "a port mapping must need no advice"
    );
}

#[test]
fn a_working_path_needs_no_advice() {
    for (kind, _) in KINDS {
        let (reason, advice) = said(&direct(), side(kind), side("sym_random"));
        assert_eq!(
            (reason.as_str(), advice),
            ("the path is direct", vec![]),
            "{kind}"
        );
    }
    let (reason, advice) = said(&via(), side("port_restricted"), side("firewall"));
    assert!(reason.contains("still being tried"), "{reason}");
    assert_eq!(advice, Vec::<String>::new());
}

#[test]
fn blocked_udp_takes_priority_over_other_advice() {
    let blocked = Side {
        udp: Reach::Blocked,
        ..side("sym_random")
    };
    let (reason, advice) = said(&via(), blocked, side("sym_random"));
    assert!(reason.contains("this machine"), "{reason}");
    assert_eq!(advice, ["Allow outgoing UDP on this machine's network."]);
    let (reason, advice) = said(&via(), side("open"), blocked);
    assert!(reason.contains("b's network"), "{reason}");
    assert_eq!(advice, ["Allow outgoing UDP on b's network."]);
    let stream = PathView::Direct {
        remote: Remote::Stream(1),
    };
    let (reason, advice) = said(&stream, side("open"), blocked);
    assert!(reason.contains("TCP"), "{reason}");
    assert_eq!(advice, ["Allow outgoing UDP on b's network."]);
    assert!(said(&stream, side("open"), side("open")).1[0].starts_with("Allow UDP between"));
}

#[test]
fn the_first_advice_for_a_silent_peer_is_to_check_that_it_is_up() {
    let (reason, advice) = said(&PathView::None, side("firewall"), Side::default());
    assert_eq!(reason, "b does not answer at any of its 2 known addresses");
    assert_eq!(
        advice,
        ["Check that b is up and connected to a network: run `hopmesh status` there."]
    );
    let peer = name();
    let alone = Situation {
        is_called: false,
        peer: &peer,
        path: &PathView::None,
        state: PeerState::Offline,
        ours: side("unknown"),
        theirs: Side::default(),
        has_anchor: false,
        has_web_port: true,
        addresses: 0,
    };
    let (reason, advice) = in_words(&alone);
    assert_eq!(reason, "no address of b is known yet");
    assert!(
        advice[0].contains("is up") && advice[1].contains("becomes an anchor"),
        "{advice:?}"
    );
}

#[test]
fn the_only_advice_for_a_removed_node_is_a_new_invite() {
    let peer = name();
    let removed = Situation {
        is_called: false,
        peer: &peer,
        path: &PathView::None,
        state: PeerState::Revoked,
        ours: side("sym_random"),
        theirs: side("sym_random"),
        has_anchor: false,
        has_web_port: true,
        addresses: 0,
    };
    let (reason, advice) = in_words(&removed);
    assert_eq!(reason, "b was removed from the network");
    assert!(
        advice.len() == 1 && advice[0].contains("new invite"),
        "{advice:?}"
    );
}

#[test]
fn reasons_and_advice_are_short_and_correctly_punctuated() {
    let paths = [PathView::None, via(), direct()];
    let sides = KINDS.map(|(kind, _)| side(kind));
    for path in &paths {
        for (ours, theirs) in sides
            .iter()
            .flat_map(|ours| sides.iter().map(move |theirs| (ours, theirs)))
        {
            let (reason, advice) = said(path, *ours, *theirs);
            assert!(!reason.is_empty() && !reason.ends_with('.'), "{reason}");
            assert!(
                advice
                    .iter()
                    .all(|line| line.ends_with('.') && line.len() < 200),
                "{advice:?}"
            );
            assert!(advice.len() <= 4, "{advice:?}");
        }
    }
}
