//! Nodes with other protocol revisions: later ones, and incompatible ones.

use crate::lab::Lab;
use component::Event;
use node::DropReason;
use overlay::limits::REJECT_AFTER;
use std::time::Duration;
use wire::datagram::Datagram;
use wire::handshake::HandshakeRefusal;
use wire::{Revision, Revisions};

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn range(lowest: u16, highest: u16) -> Revisions {
    Revisions::new(
        Revision::new(lowest).unwrap(),
        Revision::new(highest).unwrap(),
    )
    .unwrap()
}

/// Starts a machine again as a version that speaks these revisions.
fn start_as(lab: &mut Lab, at: usize, revisions: (u16, u16)) {
    lab[at].revisions = range(revisions.0, revisions.1);
    lab.restart(at);
}

/// The founder and members that speak these revisions, all connected.
fn lab_of(revisions: &[(u16, u16)]) -> Lab {
    let names = ["b", "c", "d", "e", "f"];
    let mut lab = Lab::with(&names[..revisions.len() - 1]);
    (0..revisions.len()).for_each(|at| start_as(&mut lab, at, revisions[at]));
    lab.run(3 * SECOND);
    lab
}

/// Asserts that all pairs have a session with a common revision, and that packets arrive.
fn talk(lab: &mut Lab) {
    let count = lab.machines().len();
    let mut expected = vec![0; count];
    for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
        if from == to {
            continue;
        }
        let spoken = lab[from].revisions.common(lab[to].revisions);
        let peer = lab.peer(from, to).unwrap();
        assert!(lab.connected(from, to), "{from} to {to}: {:?}", peer.state);
        assert_eq!(
            (peer.revision, peer.revisions),
            (spoken, Some(lab[to].revisions))
        );
        lab.send(from, to, b"x");
        expected[to] += 1;
    }
    lab.run(SECOND);
    (0..count).for_each(|at| assert_eq!(lab.received(at).len(), expected[at], "at {at}"));
}

#[test]
fn a_newer_node_with_a_common_revision_gets_a_session() {
    let mut lab = lab_of(&[(9, 9), (9, 11), (8, 10)]);
    talk(&mut lab);
    assert_eq!(lab.peer(0, 1).unwrap().revision, Revision::new(9));
    assert_eq!(lab.peer(1, 2).unwrap().revision, Revision::new(10));
}

#[test]
fn without_a_common_revision_the_node_to_upgrade_is_reported() {
    // Both machines detect it, regardless of the initiator.
    for asks in [0, 1] {
        let mut lab = Lab::with(&["b"]);
        lab.pause(0);
        // Those of version 0.2.
        lab[0].revisions = range(1, 8);
        lab.run(REJECT_AFTER + SECOND);
        let other = 1 - asks;
        let asker = lab.remote(asks);
        lab.lose(move |flight| {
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
            lab[asks]
                .outputs
                .events
                .contains(&Event::RefusedBy(name, HandshakeRefusal::Revision))
        );
        for (at, words) in [
            (
                0,
                [
                    "b supports protocol revision 9, this machine 1 to 8",
                    "Upgrade Hopmesh on this machine.",
                ],
            ),
            (
                1,
                [
                    "a supports protocol revisions 1 to 8, this machine 9",
                    "Upgrade Hopmesh on a.",
                ],
            ),
        ] {
            let problems = lab.problems(at);
            let reason = format!("{}, so there is no session", words[0]);
            let sentence = format!("{reason}. {}", words[1]);
            assert!(problems.contains(&sentence), "{asks} asks: {problems:?}");
            let why = lab
                .node(at)
                .peering()
                .why(&lab.id(1 - at), lab.now())
                .unwrap();
            let advice: Vec<_> = why.advice.iter().map(ToString::to_string).collect();
            assert_eq!(
                (&why.reason.to_string()[..], &advice[..]),
                (&reason[..], &[words[1].to_owned()][..])
            );
            assert_eq!(lab.peer(at, 1 - at).unwrap().revision, None);
        }
        lab.lose(|_| false);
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
