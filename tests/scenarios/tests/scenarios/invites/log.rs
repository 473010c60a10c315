//! Invites in the event log.

use super::{JOIN_TIME, SECOND, cancel, heal, invite_and_sleep, join, through, with_uses};
use crate::lab::{Lab, any_member};
use crate::log::{agreed, sentences};
use membership::InviteRequest;
use membership::limits::SYNC_DELAY;
use wire::Invite;
use wire::invite::MEMORY_S;

fn short_id(invite: &Invite) -> String {
    invite.id.to_string()[..8].to_owned()
}

/// The events that mention an invite, with `X` in place of its id.
fn history(lab: &Lab, machines: &[usize], invite: &Invite) -> Vec<String> {
    let log = agreed(lab, machines);
    let id = short_id(invite);
    sentences(&log)
        .iter()
        .filter(|line| line.contains(&id))
        .map(|line| line.replace(&id, "X"))
        .collect()
}

/// Moves all clocks to this many seconds after the expiry of an invite.
fn outlive(lab: &mut Lab, invite: &Invite, after_s: u64) {
    let ahead_s = invite.expires_s + after_s - lab.unix_s();
    (0..lab.machines().len()).for_each(|at| lab.set_clock(at, ahead_s as i64));
    lab.run(JOIN_TIME);
}

#[test]
fn the_log_shows_who_made_used_and_cancelled_an_invite() {
    let mut lab = Lab::with_two_admins();
    let invite = lab.invite(1, &with_uses(Some(5)));
    lab.run(SECOND);
    let with_b = through(&lab, 1, &invite);
    join(&mut lab, &with_b, "d");
    cancel(&mut lab, 0, &invite);
    let expected = [
        "b created the invite X (uses 5)",
        "b admitted d (address 10.7.0.4, invite X)",
        "a cancelled the invite X",
    ];
    assert_eq!(history(&lab, &[0, 1, 2], &invite), expected);
}

#[test]
fn the_log_names_the_invite_of_a_provisional_member_after_it_is_forgotten() {
    let mut lab = Lab::with(&["b"]);
    let invite = invite_and_sleep(&mut lab, &any_member());
    join(&mut lab, &invite, "c");
    lab.restart(0);
    heal(&mut lab);
    outlive(&mut lab, &invite, MEMORY_S + 1);
    let lasting = history(&lab, &[0, 1, 2], &invite);
    let is_admission = |line: &String| line.starts_with("a admitted c");
    assert!(lasting.iter().any(is_admission), "{lasting:#?}");
}

#[test]
fn the_log_keeps_only_a_count_of_ephemeral_machines() {
    let mut lab = Lab::with(&["b"]);
    let invite = lab.invite(
        0,
        &InviteRequest {
            is_ephemeral: true,
            ..with_uses(None)
        },
    );
    lab.run(SECOND);
    let entries = |lab: &Lab| lab.ledger(0).len();
    let before = entries(&lab);
    let with_a = through(&lab, 0, &invite);
    for name in ["x", "y", "z"] {
        join(&mut lab, &with_a, name);
    }
    let created = "a created the invite X (machines ephemeral, uses any)";
    assert_eq!(history(&lab, &[0, 1], &invite), [created]);
    assert_eq!(entries(&lab), before);
    outlive(&mut lab, &invite, 1);
    lab.restart(0);
    lab.run(SYNC_DELAY + JOIN_TIME);
    outlive(&mut lab, &invite, MEMORY_S + 1);
    assert_eq!(
        history(&lab, &[0, 1], &invite),
        [
            created,
            "a closed the expired invite X",
            "a counted ephemeral machines of the invite X: 3"
        ]
    );
}
