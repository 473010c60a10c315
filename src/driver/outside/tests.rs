//! The verdict for each combination of facts.

use problem::Verdict;

use super::*;

type Change = fn(&mut Netcheck, &mut Surroundings);

/// The verdict on an admin's server behind a NAT, after some changes.
fn access(changes: &[Change]) -> OutsideAccess {
    let mut view = Netcheck {
        is_entrance: true,
        waits_for_others: true,
        ..Netcheck::default()
    };
    let mut surroundings = Surroundings {
        is_server: true,
        ..Surroundings::default()
    };
    for change in changes {
        change(&mut view, &mut surroundings);
    }
    judge(&view, &surroundings)
}

fn mapped(external: &str) -> PortMappingView {
    PortMappingView::Mapped {
        protocol: "UPnP",
        external: external.parse().unwrap(),
    }
}

fn connect(view: &mut Netcheck, remote: Remote) {
    view.has_peer = true;
    view.distant_peers = vec![("b".parse().unwrap(), remote)];
}

fn stream(view: &mut Netcheck, surroundings: &mut Surroundings, address: &str) {
    connect(view, Remote::Stream(1));
    surroundings.streams = [(1, StreamAddress::Ip(address.parse().unwrap()))].into();
}

const DHT: Change = |_, it| it.has_dht = true;
const IPV6: Change = |it, _| it.ipv6.has_address = true;
const PUBLIC: Change = |it, _| it.public_ipv4 = Some([203, 0, 113, 5].into());
const ADVERTISED: Change = |_, it| it.advertised = Some("a:1".into());
const ASKING: Change = |_, it| it.port_mapping = PortMappingView::Asking;
const MAPPED: Change = |_, it| it.port_mapping = mapped("203.0.113.5:7");
const MAPPED_INSIDE: Change = |_, it| it.port_mapping = mapped("100.64.0.5:7");
const NO_ADDRESS: Change = |_, it| {
    it.port_mapping = PortMappingView::Failed {
        why: String::new(),
        lacks_address: true,
    }
};
const PEER: Change = |it, _| connect(it, Remote::udp("198.51.100.1:7".parse().unwrap()));
const NEIGHBOUR: Change = |it, _| it.has_peer = true;
const SILENT: Change = |it, _| it.silent_peers = vec!["b".parse().unwrap()];
const DIAL_BACK: Change = |it, _| it.profile.filtering = Dependence::AddressDependent;
const ARRIVAL: Change = |_, it| it.has_arrival = true;
const MOBILE: Change = |_, it| it.is_mobile = true;
const MEMBER: Change = |view, it| {
    (view.is_entrance, view.waits_for_others, it.is_server) = (false, false, false);
};

#[test]
fn each_situation_has_its_code() {
    let cases: [(&[Change], &str); 22] = [
        (&[], "no-open-port"),
        (&[DHT], "no-known-port"),
        (&[IPV6], "no-known-port"),
        (&[ASKING], "asking-router"),
        (&[MAPPED_INSIDE], "second-nat"),
        (&[NO_ADDRESS], "second-nat"),
        (&[MOBILE], "mobile"),
        (&[PUBLIC], "public-address"),
        (&[MAPPED, SILENT], "port-mapped"),
        (&[ADVERTISED, PEER], "untested"),
        (&[DHT, PEER], "no-known-port"),
        (&[DHT, PEER, DIAL_BACK], "no-known-port"),
        (&[MAPPED, DIAL_BACK], "port-mapped"),
        (&[MAPPED, PEER, DIAL_BACK], "dialled"),
        (&[PEER, ARRIVAL], "dialled"),
        (&[MEMBER], "connecting"),
        (&[MEMBER, NEIGHBOUR], "only-local-peers"),
        (&[MEMBER, PEER], "maybe-punched"),
        (&[MEMBER, MAPPED, SILENT], "nobody-answers"),
        (&[|it, _| it.open_peer = "b".parse().ok()], "connected"),
        (&[|view, it| stream(view, it, "203.0.113.5:7")], "connected"),
        (
            &[|view, it| stream(view, it, "192.168.1.5:7")],
            "no-open-port",
        ),
    ];
    for (number, (changes, code)) in cases.into_iter().enumerate() {
        assert_eq!(access(changes).code(), code, "case {number}");
    }
}

/// Every subset of `facts`.
fn combinations(facts: &[Change]) -> impl Iterator<Item = Vec<Change>> {
    (0..1 << facts.len()).map(move |bits: u32| {
        let chosen = (0..).zip(facts).filter(|(at, _)| bits >> at & 1 == 1);
        chosen.map(|(_, fact)| *fact).collect()
    })
}

const CLAIMS: [Change; 10] = [
    DHT,
    IPV6,
    PUBLIC,
    ADVERTISED,
    MAPPED,
    MAPPED_INSIDE,
    NO_ADDRESS,
    PEER,
    NEIGHBOUR,
    SILENT,
];

#[test]
fn no_address_mapping_or_punched_hole_makes_the_network_reachable() {
    for changes in combinations(&CLAIMS) {
        let (access, can_meet) = (access(&changes), true);
        let outside = Outside { access, can_meet };
        assert_ne!(outside.verdict(), Verdict::Reachable, "{outside:?}");
    }
}

#[test]
fn a_laptop_is_never_told_to_forward_a_port() {
    for laptop in [MOBILE, MEMBER] {
        for changes in combinations(&CLAIMS) {
            let access = access(&[&changes[..], &[laptop]].concat());
            let step = access.next_step().unwrap_or_default();
            assert!(!step.to_lowercase().contains("forward"), "{access:?}");
        }
    }
}

#[test]
fn machines_can_meet_only_while_the_dht_answers_and_holds_our_record() {
    let with = |is_bootstrapped, last_published| {
        can_meet(DhtView {
            is_bootstrapped,
            last_published,
            ..DhtView::default()
        })
    };
    assert!(with(true, Some(DHT_REPUBLISH_INTERVAL)));
    assert!(!with(true, Some(RECORD_LIFE)));
    assert!(!with(true, None));
    assert!(!with(false, Some(Duration::ZERO)));
}
