//! Provisional members: a member admits them while no admin is reachable.

use super::*;
use component::Event;
use wire::policy::PolicyFiles;

pub(super) fn is_provisional(lab: &Lab, at: usize) -> bool {
    lab.view(at).own.roles.is_provisional
}

pub(super) fn wake(lab: &mut Lab) {
    lab.restart(0);
    lab.run(30 * SECOND);
}

pub(super) fn set_rules(lab: &mut Lab, rules: &str) {
    let files = PolicyFiles::from([(policy::files::RULES.to_owned(), rules.to_owned())]);
    lab.command(0, |node, now| {
        node.access_mut().set_policy(&files, vec![], now)
    })
    .unwrap();
    lab.run(SECOND);
}

fn may_host(lab: &Lab, at: usize, other: usize) -> bool {
    let table = lab.node(at).access().policy_table();
    let machine = table.position_of(lab.id(other)).unwrap();
    table
        .grants(machine)
        .iter()
        .any(policy::Grant::is_privileged)
}

#[test]
fn a_member_admits_a_machine_and_an_admin_confirms_it_later() {
    let mut lab = Lab::with(&["b", "c"]);
    set_rules(
        &mut lab,
        "default = \"allow\"\n[[allow]]\nfrom = [\"everyone\"]\nto = [\"host:*\"]\n",
    );
    let invite = invite_and_sleep(
        &mut lab,
        &InviteRequest {
            tags: vec![name("server")],
            ..any_member()
        },
    );
    let nas = join(&mut lab, &invite, "nas");
    let before = lab.view(nas).own;
    assert!(before.roles.is_provisional && before.tags == [name("server")]);
    assert!(
        may_host(&lab, 1, 2) && !may_host(&lab, 1, nas),
        "it must receive no secrets of workloads"
    );
    // It stays a member through restarts, and long after the invite has expired.
    (1..=nas).for_each(|at| lab.set_clock(at, 7 * 24 * 3600));
    (1..=nas).for_each(|at| lab.restart(at));
    lab.run(10 * SECOND);
    for peer in [1, 2] {
        lab.send(nas, peer, b"hello");
        lab.run(SECOND);
        assert_eq!(lab.received(peer), [b"hello"]);
    }
    lab.set_clock(0, 7 * 24 * 3600);
    wake(&mut lab);
    let after = lab.view(nas).own;
    assert!(!after.roles.is_provisional && may_host(&lab, 1, nas) && lab.connected(0, nas));
    assert_eq!(
        (after.name, after.ipv4, after.tags),
        (before.name, before.ipv4, before.tags)
    );
    assert_eq!(
        (state(&lab, 0, &invite), lab.view(0).epoch),
        ((InviteState::UsedUp, 1), 1)
    );
}

#[test]
fn a_provisional_member_admits_nobody() {
    let mut lab = Lab::with(&["b"]);
    let invite = invite_and_sleep(&mut lab, &with_uses(None));
    let first = join(&mut lab, &invite, "first");
    let invite = through(&lab, first, &invite);
    let second = lab.apply(&invite, "second");
    finish(&mut lab, &[second]);
    assert_eq!(lab.refusal_of(second), JoinError::NoAnswer);
}

#[test]
fn invites_for_admins_and_replacements_are_never_provisional() {
    let mut lab = Lab::with(&["b"]);
    let for_admin = lab.invite(
        0,
        &InviteRequest {
            role: InviteRole::Admin,
            ..any_member()
        },
    );
    let replacement = invite_and_sleep(&mut lab, &replacing("b"));
    for invite in [for_admin, replacement] {
        assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::NeedsAdmin);
    }
}

#[test]
fn a_joiner_gets_the_secret_of_an_epoch_that_began_after_the_invite() {
    let mut lab = Lab::with(&["b", "c"]);
    let invite = lab.invite(0, &any_member());
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(5 * SECOND);
    lab.pause(0);
    let d = join(&mut lab, &invite, "d");
    assert!(lab.view(d).epoch == 2 && lab.connected(d, 1));
}

#[test]
fn all_nodes_agree_on_who_stays_after_a_partition_and_the_other_waits_for_an_admin() {
    let mut lab = Lab::with(&["b", "c"]);
    let invite = invite_and_sleep(&mut lab, &any_member());
    partition(&mut lab, &[1]);
    let [with_c, with_b] = [2, 1].map(|at| through(&lab, at, &invite));
    let early = join(&mut lab, &with_c, "early");
    let late = join(&mut lab, &with_b, "late");
    assert!(lab.connected(late, 1));
    heal(&mut lab);
    for at in [1, 2, early] {
        assert!(
            is_member(&lab, at, early) && !is_member(&lab, at, late) && !lab.connected(at, late),
            "at {at}"
        );
    }
    assert!(
        lab.problems(late)
            .iter()
            .any(|it| it.contains("hopmesh approve")),
        "{:?}",
        lab.problems(late)
    );

    wake(&mut lab);
    assert!(!is_provisional(&lab, early) && !is_member(&lab, 0, late));
    assert!(waits(&lab, "late", VoidCause::InviteUsedUp));

    lab.command(0, |node, now| node.membership_mut().approve("late", now))
        .unwrap();
    lab.run(60 * SECOND);
    assert!(!is_provisional(&lab, late) && lab.connected(late, 2));
}

#[test]
fn a_cancellation_in_another_partition_ends_a_provisional_membership() {
    let mut lab = Lab::with(&["b", "c"]);
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    partition(&mut lab, &[1]);
    cancel(&mut lab, 0, &invite);
    lab.pause(0);
    let with_b = through(&lab, 1, &invite);
    let d = join(&mut lab, &with_b, "d");
    heal(&mut lab);
    assert!(
        !is_member(&lab, 1, d) && !is_member(&lab, 2, d),
        "members must not need an admin for this"
    );
    wake(&mut lab);
    assert!(!is_member(&lab, 0, d) && waits(&lab, "d", VoidCause::InviteCancelled));
}

#[test]
fn a_provisional_member_gives_way_to_a_machine_that_an_admin_has_named() {
    let mut lab = Lab::with(&["b"]);
    let invite = lab.invite(0, &with_uses(Some(2)));
    lab.run(SECOND);
    partition(&mut lab, &[0]);
    let [with_b, with_a] = [1, 0].map(|at| through(&lab, at, &invite));
    let provisional = join(&mut lab, &with_b, "nas");
    let admitted = join(&mut lab, &with_a, "nas");
    heal(&mut lab);
    assert_eq!(
        [admitted, provisional].map(|at| lab.view(at).own.name),
        [name("nas"), name("nas-2")]
    );
    assert!(lab.connected(provisional, admitted));
}

#[test]
fn a_network_switches_provisional_admission_off_and_on() {
    let mut lab = Lab::with(&["b"]);
    lab.command(0, |node, now| {
        node.access_mut().allow_provisional(false, now)
    })
    .unwrap();
    let invite = invite_and_sleep(&mut lab, &any_member());
    assert_eq!(lab.node(1).membership().allows_provisional(), Ok(false));
    assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::NeedsAdmin);
    wake(&mut lab);
    lab.command(0, |node, now| {
        node.access_mut().allow_provisional(true, now)
    })
    .unwrap();
    lab.run(SECOND);
    lab.pause(0);
    let c = join(&mut lab, &invite, "c");
    lab.send(1, c, b"hello");
    lab.run(SECOND);
    assert_eq!(lab.received(c), [b"hello"]);
}

#[test]
fn a_provisional_member_leaves_and_keeps_its_use() {
    let mut lab = Lab::with(&["b"]);
    let invite = invite_and_sleep(&mut lab, &any_member());
    let c = join(&mut lab, &invite, "c");
    lab.command(c, |node, now| node.membership_mut().leave(false, now))
        .unwrap();
    lab.run(SECOND);
    lab.pause(c);
    assert!(!is_member(&lab, 1, c));
    assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::Used);
    wake(&mut lab);
    assert!(!is_member(&lab, 0, c) && lab.view(1).epoch == 2);
    assert_eq!(state(&lab, 0, &invite), (InviteState::UsedUp, 1));
}

#[test]
fn ephemeral_machines_with_a_reusable_invite_leave_only_counts() {
    let mut lab = Lab::with(&["b"]);
    let invite = lab.invite(
        0,
        &InviteRequest {
            is_ephemeral: true,
            ..with_uses(None)
        },
    );
    let before = held(&lab, 0);
    for number in 0..6 {
        lab.set_running(0, number < 3);
        let runner = join(&mut lab, &invite, "ci");
        assert!(lab.connected(runner, 1) && lab.view(runner).own.roles.is_ephemeral);
        assert_eq!(is_provisional(&lab, runner), number >= 3);
        lab.command(runner, |node, now| node.close(now));
        lab.pause(runner);
        lab.run(30 * SECOND);
        assert!(lab.peer(1, runner).is_none(), "runner {number}");
    }
    let runner = join(&mut lab, &invite, "ci");
    wake(&mut lab);
    assert!(!is_provisional(&lab, runner) && lab.view(runner).own.roles.is_ephemeral);

    // Admins count only the machines to which they have given a lease.
    assert_eq!(
        (state(&lab, 0, &invite), held(&lab, 0)),
        ((InviteState::Open, 4), before)
    );
    assert!(
        !lab[1]
            .outputs
            .events
            .iter()
            .any(|event| matches!(event, Event::Epoch(_)))
    );
}

#[test]
fn peers_with_wrong_clocks_do_not_end_a_provisional_membership() {
    const YEAR_S: i64 = 365 * 24 * 3600;
    for ahead_s in [-50 * YEAR_S, YEAR_S] {
        let mut lab = Lab::with(&["b", "c", "d"]);
        let invite = invite_and_sleep(&mut lab, &with_uses(None));
        let nas = join(&mut lab, &invite, "nas");
        for ahead_s in [ahead_s, 0] {
            [2, 3].into_iter().for_each(|at| lab.set_clock(at, ahead_s));
            lab.run(120 * SECOND);
        }
        wake(&mut lab);
        assert!(!is_provisional(&lab, nas), "clocks were {ahead_s} s ahead");
    }
}
