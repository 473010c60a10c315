//! Each node knows which policy the others apply, and which they could apply.

use super::lab::Lab;
use super::policy::{only, publish};
use policy::{Document, files};
use problem::{PolicyObstacle, Warning};
use std::time::Duration;
use wire::{ChunkId, Revision, Revisions};

const SECOND: Duration = Duration::from_secs(1);

/// The versions on each machine, as one node knows them.
fn versions(lab: &Lab, at: usize) -> Vec<Option<Vec<ChunkId>>> {
    let machines = lab.machines[at].node.access().machine_policies();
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
    let first = Some(lab.machines[0].node.access().policy().history.heads());
    lab.machines[2].is_up = false;
    publish(&mut lab, 0, &only(&["node:b"])).unwrap();
    let second = Some(lab.machines[0].node.access().policy().history.heads());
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
        lab.machines[0].node.access().machine_policies()[1]
            .report
            .as_ref()
            .unwrap()
            .is_closed
    );
}

#[test]
fn nodes_that_would_not_apply_a_policy_are_named() {
    let mut lab = Lab::with(&["b", "c", "d", "e"]);
    for (at, highest) in [
        (1, Revision::SECOND),
        (2, Revision::THIRD),
        (3, Revision::FOURTH),
    ] {
        lab.machines[at].revisions = Revisions::new(Revision::FIRST, highest).unwrap();
        lab.restart(at);
    }
    lab.command(0, |node, now| node.access_mut().handle_rego_support(now));
    lab.run(5 * SECOND);
    let warnings = |name: &str, text: &str| {
        let files = files::with(
            &files::with(&Default::default(), files::RULES, &only(&[])),
            name,
            text,
        );
        let document = Document::parse(files::rules(&files)).unwrap();
        lab.machines[0]
            .node
            .access()
            .policy_warnings(&files, &document)
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join("\n")
    };
    let plain = warnings(files::RULES, &only(&["node:a"]));
    assert_eq!(
        plain,
        "the older Hopmesh on b ignores policies and allows all traffic: upgrade it first"
    );
    let topics = warnings(
        files::RULES,
        "default = 'deny'\n[[allow]]\nfrom = 'everyone'\nto = 'topic:#'",
    );
    assert!(
        topics.lines().count() == 2 && topics.contains("on c cannot read these rules"),
        "{topics}"
    );
    for (default, to, expected) in [
        ("allow", "host:*", "on d ignores deploy: and host:"),
        (
            "deny",
            "deploy:site",
            "on d does not protect the names of workloads",
        ),
        (
            "deny",
            "service:git",
            "on c, d lets any member take the name",
        ),
    ] {
        let text = warnings(
            files::RULES,
            &format!("default = '{default}'\n[[allow]]\nfrom = 'node:a'\nto = '{to}'"),
        );
        assert!(text.contains(expected), "{text}");
    }
    let rego = warnings("teams.rego", "package hopmesh");
    assert!(
        rego.contains("on e was built without Rego") && rego.contains("on c, d does not report"),
        "{rego}"
    );
}

#[test]
fn a_machine_that_is_off_is_named_only_if_its_credential_is_old() {
    let rules = "default = 'deny'\n[[allow]]\nfrom = 'user:ada'\nto = 'node:b'";
    let files = files::with(&Default::default(), files::RULES, rules);
    let document = Document::parse(rules).unwrap();
    let unknown_rules = Warning::PolicyNotApplied {
        machines: vec!["b".to_owned()],
        cause: PolicyObstacle::UnknownRules,
    };

    let is_named = |mut lab: Lab| {
        lab.machines[1].is_up = false;
        lab.restart(0);
        lab.run(5 * SECOND);
        let access = lab.machines[0].node.access();
        let warnings = access.policy_warnings(&files, &document);
        warnings.contains(&unknown_rules)
    };
    assert!(is_named(Lab::with_one_old(&["b"], 1)));
    assert!(!is_named(Lab::with(&["b"])));
}
