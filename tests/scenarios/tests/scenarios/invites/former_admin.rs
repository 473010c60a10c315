//! A revoked or demoted admin reaches another admin before the news does.

use super::*;
use membership::limits::SYNC_DELAY;

const FORMER: usize = 1;
const MEMBER: usize = 2;
/// The admin that misses the end of [`FORMER`]. It does not hold the root key.
const UNAWARE: usize = 3;

fn three_admins() -> Lab {
    let mut lab = Lab::with_two_admins();
    lab.enrol_admin("d");
    lab.run(15 * SECOND);
    lab
}

/// The founder removes [`FORMER`], and no other machine learns of it.
fn end_unnoticed(lab: &mut Lab, is_demoted: bool) {
    partition(lab, &[0]);
    if is_demoted {
        lab.command(0, |node, now| node.membership_mut().demote("b", now))
            .unwrap();
    } else {
        lab.command(0, |node, now| node.membership_mut().revoke("b", now))
            .unwrap();
    }
    lab.run(30 * SECOND);
}

fn assert_refused(lab: &Lab, puppet: usize, case: &str) {
    for at in [0, MEMBER, UNAWARE] {
        assert!(
            !is_member(lab, at, puppet) && !lab.connected(at, puppet),
            "{case} at {at}"
        );
    }
}

#[test]
fn a_machine_that_joins_with_the_invite_of_a_former_admin_is_refused() {
    for case in ["revoked", "demoted", "ephemeral", "provisional"] {
        let mut lab = three_admins();
        end_unnoticed(&mut lab, case == "demoted");
        let invite = lab.invite(
            FORMER,
            &InviteRequest {
                is_ephemeral: case == "ephemeral",
                ..with_uses(None)
            },
        );
        lab.run(SECOND);
        lab.pause(FORMER);
        lab.set_running(UNAWARE, case != "provisional");
        let invite = through(&lab, MEMBER, &invite);
        let puppet = join(&mut lab, &invite, "puppet");
        lab.restart(UNAWARE);
        lab.run(60 * SECOND);
        assert!(!lab.view(puppet).own.roles.is_provisional, "{case}");
        // An ephemeral machine can hide until all have forgotten it.
        lab.command(puppet, |node, now| node.close(now));
        lab.pause(puppet);
        lab.run(30 * SECOND);
        heal(&mut lab);
        lab.restart(puppet);
        lab.run(30 * SECOND);
        assert_refused(&lab, puppet, case);
    }
}

#[test]
fn a_new_name_from_another_admin_saves_no_machine_that_a_former_admin_has_admitted() {
    let mut lab = three_admins();
    let invite = lab.invite(FORMER, &with_uses(None));
    let honest = join(&mut lab, &invite, "honest");
    end_unnoticed(&mut lab, false);
    let puppet = join(&mut lab, &invite, "puppet");
    lab.command(FORMER, |node, now| {
        node.membership_mut().rename(Some("c"), name("victim"), now)
    })
    .unwrap();
    lab.run(120 * SECOND);
    lab.pause(FORMER);
    for (at, wish) in [(MEMBER, "c"), (honest, "nas"), (puppet, "harmless")] {
        lab.command(at, |node, now| {
            node.membership_mut().rename(None, name(wish), now)
        })
        .unwrap();
        lab.run(30 * SECOND);
        assert_eq!(lab.view(at).own.name, name(wish));
    }
    heal(&mut lab);
    assert_refused(&lab, puppet, "renamed");
    assert!(is_member(&lab, 0, honest) && is_member(&lab, 0, MEMBER));
}

/// Lets `nas` join through [`UNAWARE`] with an invite of [`FORMER`], which is off afterwards.
fn join_on_its_word(lab: &mut Lab, is_ephemeral: bool) -> usize {
    let invite = lab.invite(
        FORMER,
        &InviteRequest {
            life: 7200 * SECOND,
            is_ephemeral,
            ..any_member()
        },
    );
    lab.run(SECOND);
    lab.pause(FORMER);
    partition(lab, &[0]);
    let invite = through(lab, UNAWARE, &invite);
    join(lab, &invite, "nas")
}

#[test]
fn a_fast_clock_revokes_no_machine_that_the_root_key_knows() {
    for is_ephemeral in [false, true] {
        let mut lab = three_admins();
        lab.set_clock(UNAWARE, 3000);
        let nas = join_on_its_word(&mut lab, is_ephemeral);
        heal(&mut lab);
        lab.command(0, |node, now| node.membership_mut().revoke("b", now))
            .unwrap();
        lab.restart(UNAWARE);
        lab.run(120 * SECOND);
        assert!(is_member(&lab, 0, nas), "ephemeral: {is_ephemeral}");
    }
}

#[test]
fn a_demotion_does_not_count_against_the_invites_of_a_second_term() {
    let mut lab = three_admins();
    lab.command(0, |node, now| node.membership_mut().demote("b", now))
        .unwrap();
    lab.run(15 * SECOND);
    lab.command(0, |node, now| node.membership_mut().promote("b", now))
        .unwrap();
    lab.run(15 * SECOND);
    let nas = join_on_its_word(&mut lab, false);
    heal(&mut lab);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SYNC_DELAY);
    assert!(is_member(&lab, 0, nas));
}

#[test]
fn a_machine_that_the_root_key_has_missed_waits_when_its_invites_maker_ends() {
    let mut lab = three_admins();
    let nas = join_on_its_word(&mut lab, false);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    heal(&mut lab);
    assert_refused(&lab, nas, "before the approval");
    assert!(waits(&lab, "nas", VoidCause::InviteCancelled));

    lab.command(UNAWARE, |node, now| {
        node.membership_mut().approve("nas", now)
    })
    .unwrap();
    lab.run(60 * SECOND);
    assert!(is_member(&lab, 0, nas) && lab.connected(0, nas));
}
