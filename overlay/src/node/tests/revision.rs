//! Nodes with other protocol revisions: earlier ones, later ones, and incompatible ones.

use super::lab::Lab;
use crate::fastpath::SlowInput;
use crate::limits::REJECT_AFTER;
use crate::{DropReason, Event, GuestRequest};
use std::time::Duration;
use wire::control::{HaveEntry, Message};
use wire::datagram::Datagram;
use wire::gossip::GossipMessage;
use wire::handshake::HandshakeRefusal;
use wire::record::AdvertisedRoute;
use wire::{GuestKey, Kind, Record, Revision, Revisions};

const SECOND: Duration = Duration::from_secs(1);
const FIRST: (u16, u16) = (1, 1);
const BOTH: (u16, u16) = (1, 2);

pub(super) fn range(lowest: u16, highest: u16) -> Revisions {
    Revisions::new(
        Revision::new(lowest).unwrap(),
        Revision::new(highest).unwrap(),
    )
    .unwrap()
}

/// Starts a machine again as a version that speaks these revisions.
fn start_as(lab: &mut Lab, at: usize, revisions: (u16, u16)) {
    lab.machines[at].revisions = range(revisions.0, revisions.1);
    lab.restart(at);
}

/// The founder and members that speak these revisions, all connected.
fn lab_of(revisions: &[(u16, u16)]) -> Lab {
    let names = ["b", "c", "d", "e", "f"];
    let mut lab = Lab::old(&names[..revisions.len() - 1]);
    (0..revisions.len()).for_each(|at| start_as(&mut lab, at, revisions[at]));
    lab.run(3 * SECOND);
    lab
}

/// Each machine adds a guest and advertises a subnet, if its version supports them.
fn publish(lab: &mut Lab) {
    for at in 0..lab.machines.len() {
        let name = format!("phone-{at}").parse().unwrap();
        let guest = GuestRequest {
            name,
            key: GuestKey([at as u8 + 1; 32]),
            address: None,
        };
        lab.command(at, |node, now| node.naming_mut().add_guest(guest, now))
            .unwrap();
        offer(lab, at, at);
    }
}

fn offer(lab: &mut Lab, at: usize, subnet: usize) {
    let prefix = format!("192.168.{subnet}.0/24").parse().unwrap();
    let offers = vec![AdvertisedRoute {
        prefix,
        behind: None,
        is_masqueraded: true,
    }];
    lab.command(at, |node, now| node.naming_mut().handle_offers(offers, now));
}

/// How many records of a kind a machine holds.
fn held(lab: &Lab, at: usize, kind: Kind) -> usize {
    lab.machines[at]
        .node
        .directory
        .registry()
        .of_kind(kind)
        .count()
}

/// Messages that a machine has sent to compare records, and the records.
pub(super) fn compared(lab: &Lab, at: usize) -> u64 {
    let kinds = ["have", "want", "digests", "record", "news"];
    let sent = lab.machines[at].node.peering().sent().clone();
    sent.iter()
        .filter(|(kind, _)| kinds.contains(kind))
        .map(|(_, tally)| tally.datagrams)
        .sum()
}

/// Asserts that all pairs have a session with a common revision, and that packets arrive if that
/// revision has ML-KEM.
fn talk(lab: &mut Lab) {
    let count = lab.machines.len();
    let mut expected = vec![0; count];
    for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
        if from == to {
            continue;
        }
        let spoken = lab.machines[from]
            .revisions
            .common(lab.machines[to].revisions);
        let peer = lab.peer(from, to).unwrap();
        assert!(lab.connected(from, to), "{from} to {to}: {:?}", peer.state);
        assert_eq!(
            (peer.revision, peer.revisions),
            (spoken, Some(lab.machines[to].revisions))
        );
        lab.send(from, to, b"x");
        expected[to] += usize::from(spoken >= Some(Revision::THIRD));
    }
    lab.run(SECOND);
    (0..count).for_each(|at| assert_eq!(lab.received(at).len(), expected[at], "at {at}"));
}

/// No node lacks or still requests a record.
fn rest(lab: &mut Lab) {
    lab.run(5 * SECOND);
    let count = |lab: &Lab| {
        (0..lab.machines.len())
            .map(|at| compared(lab, at))
            .collect::<Vec<_>>()
    };
    let before = count(lab);
    lab.run(60 * SECOND);
    assert_eq!(count(lab), before, "anti-entropy must be idle");
    for at in 0..lab.machines.len() {
        assert_eq!(lab.drops(at, DropReason::Record), 0, "at {at}");
        let mut problems = lab.view(at).problems;
        problems.retain(|it| it.code() != "post-quantum-unsupported");
        assert_eq!(problems, [], "at {at}");
    }
}

#[test]
fn nodes_of_different_revisions_form_one_network() {
    let versions = [BOTH, FIRST, BOTH, FIRST, BOTH];
    let mut lab = lab_of(&versions);
    publish(&mut lab);
    // Records that both revisions know reach all nodes, via nodes of either revision.
    lab.restart(3);
    rest(&mut lab);
    talk(&mut lab);
    for (at, version) in versions.into_iter().enumerate() {
        let expected = if version == BOTH { 3 } else { 0 };
        assert_eq!(
            (held(&lab, at, Kind::Guest), held(&lab, at, Kind::Routes)),
            (expected, expected),
            "at {at}"
        );
        assert_eq!(held(&lab, at, Kind::Member), versions.len());
        let name = format!("phone-{at}").parse().unwrap();
        let is_known = lab.machines[0]
            .node
            .naming()
            .guests()
            .iter()
            .any(|guest| guest.name == name);
        assert_eq!(is_known, version == BOTH, "{name}");
    }
}

/// Messages of a kind that a machine has sent.
fn sent(lab: &Lab, at: usize, kind: &str) -> u64 {
    let sent = lab.machines[at].node.peering().sent();
    sent.iter()
        .find(|(name, _)| *name == kind)
        .map_or(0, |(_, tally)| tally.datagrams)
}

#[test]
fn an_older_revision_does_not_request_unknown_record_kinds() {
    let mut lab = lab_of(&[BOTH, FIRST, BOTH, FIRST, BOTH]);
    publish(&mut lab);
    rest(&mut lab);
    // By now, links outside the broadcast tree only announce records.
    let before = [1, 3].map(|at| compared(&lab, at));
    for subnet in 50..60 {
        offer(&mut lab, subnet % 5, subnet);
        lab.run(2 * SECOND);
    }
    assert_eq!(
        [1, 3].map(|at| compared(&lab, at)),
        before,
        "unknown kinds must not trigger a comparison"
    );
    // A summary lists the records that a node lacks, but not kinds that the older nodes cannot
    // accept.
    let wants = sent(&lab, 1, "want");
    lab.lose = Box::new(|_| true);
    let moved = wire::Candidate::new("192.0.2.99:1".parse().unwrap()).unwrap();
    lab.command(1, |node, now| {
        node.peering_mut().handle_candidates(vec![moved], now)
    });
    lab.run(SECOND);
    lab.lose = Box::new(|_| false);
    lab.run(30 * SECOND);
    assert!(
        (0..5).all(|at| sent(&lab, at, "have") > 0),
        "all nodes must have compared records"
    );
    assert_eq!(
        sent(&lab, 1, "want"),
        wants,
        "the older node must request nothing"
    );
}

#[test]
fn unknown_kinds_are_neither_advertised_nor_accepted() {
    let mut lab = lab_of(&[BOTH, FIRST, BOTH]);
    publish(&mut lab);
    rest(&mut lab);
    let registry = lab.machines[0].node.directory.registry();
    let of = |kind| registry.of_kind(kind).next().unwrap();
    let entry = |record: &Record| HaveEntry {
        key: record.key_hash(),
        sequence: record.body().sequence,
    };
    let known = entry(of(Kind::Member));
    let unknown = entry(of(Kind::Routes));
    let bytes = of(Kind::Routes).bytes().to_vec();
    let offer = |have: &[HaveEntry]| GossipMessage::IHave {
        have: have.to_vec(),
    };
    let offered = |to, have: &[HaveEntry]| {
        lab.machines[0]
            .node
            .directory
            .known_entry(&lab.id(to), offer(have))
    };
    assert_eq!(offered(1, &[known, unknown]), Some(offer(&[known])));
    assert_eq!(offered(1, &[unknown]), None);
    assert_eq!(offered(2, &[unknown]), Some(offer(&[unknown])));
    let session = lab.control_session(1, 0).local_index;
    let message = wire::cbor::encode(&Message::Record {
        bytes: bytes.into(),
        age_s: None,
    });
    let from = lab.machines[0].remote;
    lab.command(1, |node, now| {
        node.handle_slow(SlowInput::Control { session, message }, from, now)
    });
    assert_eq!(
        (
            held(&lab, 1, Kind::Routes),
            lab.drops(1, DropReason::Record)
        ),
        (0, 1)
    );
}

#[test]
fn an_upgrade_fetches_newer_records_and_a_downgrade_drops_them() {
    let mut lab = lab_of(&[BOTH, FIRST, BOTH]);
    publish(&mut lab);
    rest(&mut lab);
    start_as(&mut lab, 1, BOTH);
    offer(&mut lab, 1, 1);
    rest(&mut lab);
    (0..3).for_each(|at| {
        assert_eq!(
            (held(&lab, at, Kind::Guest), held(&lab, at, Kind::Routes)),
            (3, 3),
            "at {at}"
        );
    });
    start_as(&mut lab, 1, FIRST);
    rest(&mut lab);
    talk(&mut lab);
    assert_eq!(
        (held(&lab, 1, Kind::Guest), held(&lab, 1, Kind::Routes)),
        (0, 0)
    );
    // The other nodes keep its records until it returns.
    assert_eq!(
        (held(&lab, 0, Kind::Guest), held(&lab, 2, Kind::Routes)),
        (3, 3)
    );
    start_as(&mut lab, 1, BOTH);
    rest(&mut lab);
    assert_eq!(
        (held(&lab, 1, Kind::Guest), held(&lab, 1, Kind::Routes)),
        (3, 3)
    );
}

#[test]
fn a_newer_node_with_a_common_revision_gets_a_session() {
    let mut lab = lab_of(&[BOTH, (1, 8), (2, 8)]);
    publish(&mut lab);
    rest(&mut lab);
    talk(&mut lab);
    assert_eq!(lab.peer(0, 1).unwrap().revision, Revision::new(BOTH.1));
    assert_eq!(lab.peer(1, 2).unwrap().revision, Revision::new(8));
    (0..3).for_each(|at| assert_eq!(held(&lab, at, Kind::Routes), 3, "at {at}"));
}

#[test]
fn without_a_common_revision_the_node_to_upgrade_is_reported() {
    // Both machines detect it, regardless of the initiator.
    for asks in [0, 1] {
        let mut lab = Lab::old(&["b"]);
        lab.machines[0].is_up = false;
        lab.machines[1].revisions = range(10, 11);
        lab.run(REJECT_AFTER + SECOND);
        let other = 1 - asks;
        let asker = lab.machines[asks].remote;
        lab.lose = Box::new(move |flight| {
            let is_initiation = matches!(
                Datagram::parse(&flight.bytes),
                Some(Datagram::Initiation(_))
            );
            is_initiation && flight.from != asker
        });
        lab.restart(other);
        lab.restart(asks);
        lab.run(2 * SECOND);
        assert!(!lab.connected(0, 1) && !lab.connected(1, 0));
        assert!(
            lab.drops(other, DropReason::Revision) > 0,
            "the initiation must be refused"
        );
        assert_eq!(lab.drops(asks, DropReason::Revision), 0);
        let name = lab.view(other).own.name;
        assert!(
            lab.machines[asks]
                .events
                .contains(&Event::RefusedBy(name, HandshakeRefusal::Revision))
        );
        for (at, words) in [
            (
                0,
                [
                    "b supports protocol revisions 10 to 11, this machine 1 to 8",
                    "Upgrade Hopmesh on this machine.",
                ],
            ),
            (
                1,
                [
                    "a supports protocol revisions 1 to 8, this machine 10 to 11",
                    "Upgrade Hopmesh on a.",
                ],
            ),
        ] {
            let problems = lab.problems(at);
            let reason = format!("{}, so there is no session", words[0]);
            let sentence = format!("{reason}. {}", words[1]);
            assert!(problems.contains(&sentence), "{asks} asks: {problems:?}");
            let why = lab.machines[at]
                .node
                .status()
                .why(&lab.id(1 - at), lab.now)
                .unwrap();
            let advice: Vec<_> = why.advice.iter().map(ToString::to_string).collect();
            assert_eq!(
                (&why.reason.to_string()[..], &advice[..]),
                (&reason[..], &[words[1].to_owned()][..])
            );
            assert_eq!(lab.peer(at, 1 - at).unwrap().revision, None);
        }
        lab.lose = Box::new(|_| false);
        start_as(&mut lab, 0, (2, 10));
        lab.run(3 * SECOND);
        assert!(
            lab.connected(0, 1) && lab.connected(1, 0),
            "the nodes must connect after the upgrade"
        );
        (0..2).for_each(|at| {
            assert!(
                !lab.problems(at).iter().any(|p| p.contains("revision")),
                "{at}"
            )
        });
    }
}
