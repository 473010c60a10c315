//! The root key outlives the machine that held it.

use crate::lab::{Lab, any_member};
use component::CommandError;
use membership::InviteRequest;
use membership::limits::ROOT_KEY_LOAN_FOR_DUTIES;
use std::time::Duration;
use wire::invite::InviteRole;
use wire::recovery::RecoveryError;
use wire::{Name, RecoveryKey};

const SECOND: Duration = Duration::from_secs(1);

fn names() -> [Name; 3] {
    ["anna", "ben", "cleo"].map(|name| name.parse().unwrap())
}

fn copies(lab: &mut Lab, holders: Option<[Name; 3]>) -> Vec<RecoveryKey> {
    lab.command(0, |node, now| {
        node.membership_mut().recovery_keys(holders, now)
    })
    .unwrap()
}

#[test]
fn a_member_replaces_a_lost_founder_with_the_recovery_key() {
    let mut lab = Lab::with_two_admins();
    let key = copies(&mut lab, None);
    lab.pause(0);
    let refused = lab
        .command(1, |node, now| node.membership_mut().revoke("a", now))
        .unwrap_err();
    assert_eq!(
        refused,
        CommandError::NotRoot,
        "the remaining admin must not be able to revoke the founder"
    );
    let recovered = lab
        .command(2, |node, now| node.membership_mut().recover(&key, now))
        .unwrap();
    assert_eq!(recovered.node, lab.id(2));
    lab.run(SECOND);
    assert!(lab.view(2).own.roles.admin && lab.view(2).has_root_key);
    assert!(lab.peer(1, 2).is_some() && lab.connected(1, 2));
    for lost in ["a", "b"] {
        lab.command(2, |node, now| node.membership_mut().revoke(lost, now))
            .unwrap();
    }
    lab.run(SECOND);
    assert!(
        lab.view(1).is_revoked,
        "the recovered root key must revoke admins"
    );
    lab.restart(2);
    let invite = lab.invite(
        2,
        &InviteRequest {
            role: InviteRole::Admin,
            ..any_member()
        },
    );
    let d = lab.apply(&invite, "d");
    lab.run(SECOND);
    let d = lab.move_in(d);
    lab.run(2 * SECOND);
    assert!(lab.connected(2, d) && lab.view(d).own.roles.admin);
    // The founder returns from repair with the same root key, unaware of these changes.
    lab.restart(0);
    lab.run(30 * SECOND);
    assert!(!lab.connected(0, 2) && !lab.connected(2, 0) && !lab.connected(d, 0));
    assert!(
        lab.problems(0)
            .iter()
            .any(|problem| problem.contains("revoked"))
    );
    assert!(lab.connected(2, d) && lab.view(2).own.roles.admin);
}

#[test]
fn two_machines_may_hold_the_root_key() {
    let mut lab = Lab::with(&["b", "c"]);
    let shares = copies(&mut lab, Some(names()));
    lab.command(1, |node, now| {
        node.membership_mut().recover(&shares[1..], now)
    })
    .unwrap();
    lab.run(SECOND);
    for (at, name) in [(0, "d"), (1, "e")] {
        let invite = lab.invite(
            at,
            &InviteRequest {
                role: InviteRole::Admin,
                ..any_member()
            },
        );
        let applicant = lab.apply(&invite, name);
        lab.run(SECOND);
        let admin = lab.move_in(applicant);
        lab.run(2 * SECOND);
        assert!(
            (0..admin).all(|other| lab.connected(admin, other)),
            "{name}"
        );
    }
    lab.command(0, |node, now| node.membership_mut().revoke("e", now))
        .unwrap();
    lab.command(1, |node, now| node.membership_mut().revoke("d", now))
        .unwrap();
    lab.run(SECOND);
    assert!(lab.view(3).is_revoked && lab.view(4).is_revoked);
    assert!(lab.connected(0, 1) && lab.connected(1, 2) && lab.connected(0, 2));
}

#[test]
fn invalid_recovery_keys_are_rejected() {
    let mut lab = Lab::with(&["b"]);
    let first = copies(&mut lab, Some(names()));
    let second = copies(&mut lab, Some(names()));
    let stranger = RecoveryKey::whole(&keys::Identity::generate([77; 32]).signing);
    let [anna, ben, _] = names();
    for (keys, error) in [
        (
            vec![first[0].clone()],
            RecoveryError::OneShare(anna.clone()),
        ),
        (
            vec![first[0].clone(), first[0].clone()],
            RecoveryError::SameShare(anna.clone()),
        ),
        (
            vec![first[0].clone(), second[1].clone()],
            RecoveryError::OtherSet(anna, ben),
        ),
        (vec![stranger], RecoveryError::OtherNetwork),
    ] {
        let refused = lab
            .command(1, |node, now| node.membership_mut().recover(&keys, now))
            .unwrap_err();
        assert_eq!(refused, CommandError::Recovery(error));
    }
    assert!(!lab.view(1).has_root_key && !lab.view(1).own.roles.admin);
    let refused = lab
        .command(1, |node, now| {
            node.membership_mut().recovery_keys(None, now)
        })
        .unwrap_err();
    assert_eq!(refused, CommandError::NotRoot);
}

#[test]
fn a_root_key_without_a_backup_is_reported_once_there_are_members() {
    let mut lab = Lab::new();
    assert!(
        !lab.view(0).is_root_key_only_here,
        "a founder without members must get no warning"
    );
    lab.enrol("b");
    assert!(lab.view(0).is_root_key_only_here && !lab.view(1).is_root_key_only_here);
    copies(&mut lab, None);
    lab.restart(0);
    assert!(!lab.view(0).is_root_key_only_here);
}

/// A lab whose founder has erased the root key, and the copy on paper.
fn with_a_paper_key() -> (Lab, Vec<RecoveryKey>) {
    let mut lab = Lab::with(&["b", "c"]);
    let refused = lab.command(0, |node, now| node.certificates_mut().erase_root_key(now));
    assert_eq!(refused, Err(CommandError::NoRootCopy));

    let key = copies(&mut lab, None);
    lab.command(0, |node, now| node.certificates_mut().erase_root_key(now))
        .unwrap();
    lab.run(SECOND);
    (lab, key)
}

fn lend(lab: &mut Lab, at: usize, key: &[RecoveryKey]) {
    lab.command(at, |node, _| {
        node.components_mut().membership.lend_root_key(key)
    })
    .unwrap();
}

#[test]
fn a_lent_root_key_serves_one_command_and_is_never_stored() {
    let (mut lab, key) = with_a_paper_key();
    let refused = lab.command(0, |node, now| node.membership_mut().promote("b", now));
    assert_eq!(refused, Err(CommandError::NotRoot));

    lend(&mut lab, 0, &key);
    lab.command(0, |node, now| node.membership_mut().promote("b", now))
        .unwrap();
    lab.command(0, |node, now| node.use_lent_root_key(now));
    lab.command(0, |node, now| node.end_call(now));
    let refused = lab.command(0, |node, now| node.membership_mut().promote("c", now));
    assert_eq!(refused, Err(CommandError::NotRoot));
    lab.run(SECOND);
    assert!(lab.view(1).own.roles.admin);

    lend(&mut lab, 0, &key);
    let root = RecoveryKey::recover(&key, &lab.view(0).own.network).unwrap();
    let has_key = |file: &Vec<u8>| file.windows(32).any(|it| it == root.as_bytes());
    lab.command(0, |node, now| node.close(now));
    assert!(!lab[0].disk.files.values().any(has_key));
    lab.restart(0);
    assert!(!lab.node(0).membership().can_use_root_key());
}

#[test]
fn a_member_with_the_paper_key_revokes_a_stolen_founder() {
    let (mut lab, key) = with_a_paper_key();
    lend(&mut lab, 1, &key);
    lab.command(1, |node, now| node.membership_mut().promote("b", now))
        .unwrap();
    lab.command(1, |node, now| node.membership_mut().revoke("a", now))
        .unwrap();
    lab.command(1, |node, now| node.end_call(now));
    lab.run(20 * SECOND);

    assert!(!lab.node(1).membership().can_use_root_key());
    assert!(lab.view(0).is_revoked && lab.connected(1, 2) && !lab.connected(2, 0));
    assert_eq!([0, 1, 2].map(|at| lab.view(at).epoch), [1, 2, 2]);
}

#[test]
fn a_returned_root_key_still_serves_an_invite_for_an_admin() {
    let (mut lab, key) = with_a_paper_key();
    let request = InviteRequest {
        role: InviteRole::Admin,
        ..any_member()
    };
    lend(&mut lab, 0, &key);
    let long = InviteRequest {
        life: 7200 * SECOND,
        ..request.clone()
    };
    let refused = lab.command(0, |node, now| node.membership_mut().invite(&long, now));
    assert_eq!(refused, Err(CommandError::LoanTooLong));

    let invite = lab.invite(0, &request);
    lab.command(0, |node, now| node.end_call(now));
    lab.run(2 * ROOT_KEY_LOAN_FOR_DUTIES);
    assert!(!lab.node(0).membership().can_use_root_key());

    let applicant = lab.apply(&invite, "d");
    lab.run(SECOND);
    let d = lab.move_in(applicant);
    lab.run(SECOND);
    assert!(lab.view(d).own.roles.admin);
}

#[test]
fn a_restart_cancels_the_invites_that_a_lent_root_key_has_served() {
    let (mut lab, key) = with_a_paper_key();
    let request = InviteRequest {
        role: InviteRole::Admin,
        ..any_member()
    };
    lend(&mut lab, 0, &key);
    let id = lab.invite(0, &request).id;

    lab.restart(0);
    lab.run(10 * SECOND);

    let invites = lab.command(0, |node, now| node.membership().invites(now));
    let invite = invites.iter().find(|it| it.terms.id == id).unwrap();
    assert_eq!(invite.state, membership::InviteState::Cancelled);
}
