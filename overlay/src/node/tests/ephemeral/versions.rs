//! Ephemeral members beside nodes that cannot read their credentials.

use super::*;
use crate::DropReason;
use crate::node::tests::revision::compared;
use wire::Revision;
use wire::record::{Body, key_of_service};

#[test]
fn older_nodes_neither_hear_of_it_nor_are_dialled() {
    let mut lab = Lab::with_one_old(&["b"], 1);
    assert_eq!(lab.machines[0].node.old_machines(), [name("b")]);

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

    lab.upgrade(1);
    lab.run(10 * SECOND);
    assert!(reaches(&mut lab, runner, 1) && reaches(&mut lab, 1, runner));
    assert_eq!(lab.problems(runner), [""; 0]);
}

#[test]
fn its_records_are_refused_unless_they_state_its_revision() {
    let mut lab = Lab::with_one_old(&["b"], 1);
    let runner = join(&mut lab, &ephemeral(), "ci");
    publish(&mut lab, runner, web()).unwrap();
    lab.run(MINUTE);
    let owner = lab.id(2);
    let key = key_of_service(owner, &name("web"), None);
    let held = lab.machines[0]
        .node
        .directory
        .registry()
        .get(&key)
        .unwrap()
        .clone();
    assert_eq!(held.revision(), Revision::NINTH);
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
