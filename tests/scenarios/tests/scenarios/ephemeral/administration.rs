//! Commands of admins about ephemeral members.

use super::*;
use crate::policy;
use component::CommandError;
use wire::invite::InviteRole;

#[test]
fn it_cannot_become_an_admin() {
    let mut lab = lab_with_runner();
    let request = InviteRequest {
        role: InviteRole::Admin,
        ..ephemeral()
    };
    assert_eq!(
        lab.command(0, |node, now| node.membership_mut().invite(&request, now)),
        Err(CommandError::EphemeralAdmin)
    );
    let keys = lab
        .command(0, |node, now| {
            node.membership_mut().recovery_keys(None, now)
        })
        .unwrap();
    assert_eq!(
        lab.command(2, |node, now| node.membership_mut().recover(&keys, now)),
        Err(CommandError::EphemeralAdmin)
    );
    assert!(!lab.view(2).has_root_key);
}

#[test]
fn a_new_name_and_new_tags_last_as_long_as_the_machine() {
    let mut lab = lab_with_runner();
    lab.command(0, |node, now| {
        node.access_mut().tag("ci", vec![name("build")], now)
    })
    .unwrap();
    lab.command(0, |node, now| {
        node.membership_mut()
            .rename(Some("ci"), name("runner"), now)
    })
    .unwrap();
    lab.run(2 * LEASE);
    lab.restart(1);
    lab.run(5 * SECOND);
    let claims = lab
        .node(1)
        .membership()
        .members()
        .credentials(&lab.id(2))
        .unwrap();
    assert_eq!(
        (&claims.name, &claims.tags[..]),
        (&name("runner"), &[name("build")][..])
    );
    shut_down(&mut lab, 2);
    lab.run(MINUTE);
    assert!(!knows(&lab, 0, 2) && !knows(&lab, 1, 2));
}

#[test]
fn the_log_shows_its_admission_and_the_commands_about_it() {
    let mut lab = lab_with_runner();
    lab.command(0, |node, now| {
        node.access_mut().tag("ci", vec![name("build")], now)
    })
    .unwrap();
    lab.run(5 * SECOND);
    let read = |lab: &Lab| {
        let mut log = lab.node(1).membership().log().unwrap();
        log.retain_machine("ci", None);
        log
    };
    let log = read(&lab);
    let sentences: Vec<String> = log.events.iter().map(|event| event.sentence()).collect();
    assert!(sentences[0].starts_with("admitted ci "), "{sentences:?}");
    assert_eq!(sentences[1..], ["tagged ci with build"]);
    shut_down(&mut lab, 2);
    lab.run(MINUTE);
    assert_eq!(read(&lab), log);
}

#[test]
fn it_cannot_return_with_a_tag_that_was_removed() {
    let mut lab = Lab::with(&["b"]);
    let runner = join(
        &mut lab,
        &InviteRequest {
            tags: vec![name("deploy")],
            ..ephemeral()
        },
        "ci",
    );
    lab.pause(runner);
    lab.command(0, |node, now| node.access_mut().tag("ci", vec![], now))
        .unwrap();
    lab.command(0, |node, now| {
        node.membership_mut()
            .rename(Some("ci"), name("runner"), now)
    })
    .unwrap();
    lab.run(2 * LEASE);
    lab.pause(0);
    lab.restart(1);
    assert!(!knows(&lab, 1, runner));

    lab.restart(runner);
    while !knows(&lab, 1, runner) {
        lab.run(Duration::from_millis(1));
    }
    assert_eq!(
        lab.node(1)
            .membership()
            .members()
            .credentials(&lab.id(runner))
            .unwrap()
            .tags,
        []
    );
}

#[test]
fn the_removal_of_a_tag_outlasts_the_admin_that_removed_it() {
    for pause in [SECOND, 2 * LEASE] {
        let mut lab = Lab::with_two_admins();
        let runner = join(
            &mut lab,
            &InviteRequest {
                tags: vec![name("deploy")],
                ..ephemeral()
            },
            "ci",
        );
        lab.pause(runner);
        lab.command(1, |node, now| node.access_mut().tag("ci", vec![], now))
            .unwrap();
        lab.run(pause);
        lab.command(0, |node, now| node.membership_mut().demote("b", now))
            .unwrap();
        lab.run(2 * LEASE);
        lab.restart(runner);
        lab.run(MINUTE);
        assert_eq!(
            lab.node(2)
                .membership()
                .members()
                .credentials(&lab.id(runner))
                .unwrap()
                .tags,
            []
        );
    }
}

#[test]
fn a_revoked_one_disappears_and_stays_out() {
    for has_vanished in [false, true] {
        let mut lab = lab_with_runner();
        shut_down(&mut lab, 2);
        lab.run(if has_vanished { MINUTE } else { SECOND });
        let selector = if has_vanished {
            lab.id(2).to_string()
        } else {
            "ci".to_owned()
        };
        lab.command(0, |node, now| node.membership_mut().revoke(&selector, now))
            .unwrap();
        lab.run(MINUTE);
        lab.restart(2);
        lab.run(MINUTE);
        assert!(!knows(&lab, 0, 2) && !knows(&lab, 1, 2) && !lab.connected(2, 1));
        assert_eq!([0, 1, 2].map(|at| lab.view(at).epoch), [2, 2, 1]);
    }
}

#[test]
fn it_needs_a_delegation_for_a_service_name_that_the_policy_uses() {
    const RULE: &str = "default = 'allow'\n[[allow]]\nfrom = 'everyone'\nto = 'service:web'\n";
    let mut lab = lab_with_runner();
    assert!(matches!(
        policy::publish(&mut lab, 0, RULE),
        Err(CommandError::ServiceNotDelegated(..))
    ));

    shut_down(&mut lab, 2);
    lab.run(MINUTE);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(SECOND);
    policy::publish(&mut lab, 0, RULE).unwrap();
    lab.run(15 * SECOND);
    assert_eq!(seen(&lab, 0), Some((lab.id(1), vec![lab.id(1)])));
}

#[test]
fn a_restart_of_its_issuer_does_not_bring_it_back() {
    let mut lab = lab_with_runner();
    shut_down(&mut lab, 2);
    lab.run(2 * LEASE);
    lab.restart(0);
    lab.run(MINUTE);
    assert!(!knows(&lab, 0, 2) && !knows(&lab, 1, 2));
}
