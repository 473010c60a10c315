//! Ephemeral members beside nodes that cannot read their credentials.

use super::*;
use crate::DropReason;
use crate::node::tests::revision::{compared, range};
use wire::record::{Body, key_of_service};
use wire::{Revision, Revisions};

#[test]
fn older_nodes_neither_hear_of_it_nor_are_dialled() {
    for highest in [4, 5] {
        let mut lab = Lab::with(&["b"]);
        lab.machines[1].revisions = range(1, highest);
        // Restart both, so that no report of the newer version remains.
        lab.restart(0);
        lab.restart(1);
        lab.run(5 * SECOND);
        assert_eq!(
            lab.machines[0]
                .node
                .peering()
                .machines_before(Revision::SIXTH),
            [name("b")]
        );
        let runner = join(&mut lab, &ephemeral(), "ci");
        publish(&mut lab, runner, web()).unwrap();
        lab.run(MINUTE);

        let before = compared(&lab, 1);
        lab.sent.clear();
        lab.run(LEASE);
        assert_eq!(
            (compared(&lab, 1), lab.drops(1, DropReason::Record)),
            (before, 0)
        );
        let ends = (lab.machines[runner].remote, lab.machines[1].remote);
        assert!(
            !lab.sent
                .iter()
                .any(|flight| (flight.from, flight.to) == ends)
        );
        assert_no_trace(&lab, 1, lab.id(runner));
        let problems = lab.problems(runner);
        assert!(
            problems.len() == 1 && problems[0].ends_with("Upgrade Hopmesh on b."),
            "{problems:?}"
        );

        lab.machines[1].revisions = Revisions::OURS;
        lab.restart(1);
        lab.run(10 * SECOND);
        assert!(reaches(&mut lab, runner, 1) && reaches(&mut lab, 1, runner));
        assert_eq!(lab.problems(runner), [""; 0]);
    }
}

#[test]
fn its_records_are_refused_unless_they_state_its_revision() {
    let mut lab = lab_with_runner();
    let owner = lab.id(2);
    let key = key_of_service(owner, &name("web"), None);
    let held = lab.machines[0]
        .node
        .directory
        .registry()
        .get(&key)
        .unwrap()
        .clone();
    assert_eq!(held.revision(), Revision::SIXTH);
    let body = Body {
        sequence: u64::MAX,
        revision: None,
        ..held.body().clone()
    };
    let record = Record::sign(body, &lab.machines[2].identity.signing).unwrap();
    lab.command(0, |node, now| {
        node.consume_record(record.bytes(), None, Some(owner), now)
    });
    assert_eq!(
        lab.machines[0].node.directory.registry().get(&key),
        Some(&held)
    );
}
