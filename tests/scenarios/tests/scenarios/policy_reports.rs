//! Each node knows which policy the others apply, and which they could apply.

use crate::lab::Lab;
use crate::policy::{only, publish};
use policy::files;
use problem::{PolicyObstacle, Warning};
use std::time::Duration;
use wire::ChunkId;

const SECOND: Duration = Duration::from_secs(1);

/// The versions on each machine, as one node knows them.
fn versions(lab: &Lab, at: usize) -> Vec<Option<Vec<ChunkId>>> {
    let machines = lab.node(at).access().machine_policies();
    machines
        .into_iter()
        .map(|machine| machine.report.map(|report| report.versions))
        .collect()
}

#[test]
fn a_machine_that_missed_a_version_is_shown_until_it_catches_up() {
    let mut lab = Lab::with(&["b", "c"]);
    assert_eq!(versions(&lab, 1), vec![Some(vec![]); 3]);
    publish(&mut lab, 0, &only(&["node:a"])).unwrap();
    let first = Some(lab.node(0).access().policy().history.heads());
    lab.pause(2);
    publish(&mut lab, 0, &only(&["node:b"])).unwrap();
    let second = Some(lab.node(0).access().policy().history.heads());
    assert_eq!(versions(&lab, 1), [second.clone(), second.clone(), first]);
    lab.restart(2);
    lab.run(10 * SECOND);
    assert_eq!(versions(&lab, 1), vec![second; 3]);
}

#[test]
fn a_machine_that_cannot_read_the_policy_reports_that_it_is_closed() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 0, "syntax of a later version").unwrap();
    assert!(
        lab.node(0).access().machine_policies()[1]
            .report
            .as_ref()
            .unwrap()
            .is_closed
    );
}

/// The founder's warnings about a policy with this one file.
fn warnings(lab: &Lab, name: &str, text: &str) -> Vec<Warning> {
    let files = files::with(&Default::default(), name, text);
    lab.node(0).access().policy_warnings(&files)
}

/// Stops a machine, and restarts the founder, which thus forgets its revision and its report.
fn forget(lab: &mut Lab, at: usize) {
    lab.pause(at);
    lab.restart(0);
    lab.run(5 * SECOND);
}

#[test]
fn a_rego_document_names_the_machines_that_may_not_evaluate_it() {
    let mut lab = Lab::with(&["b"]);
    let named = |lab: &mut Lab| {
        lab.command(0, |node, now| node.access_mut().handle_rego_support(now));
        warnings(lab, "teams.rego", "package hopmesh")
    };
    let only_b = |cause| {
        let machines = vec!["b".to_owned()];
        [Warning::PolicyNotApplied { machines, cause }]
    };
    assert_eq!(named(&mut lab), only_b(PolicyObstacle::NoRego));

    lab.command(1, |node, now| node.access_mut().handle_rego_support(now));
    lab.run(5 * SECOND);
    assert_eq!(named(&mut lab), []);

    forget(&mut lab, 1);
    assert_eq!(named(&mut lab), only_b(PolicyObstacle::RegoUnknown));
}
