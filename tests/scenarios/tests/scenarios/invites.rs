//! Replicated invites: other admins redeem them, and all nodes count their uses.

mod former_admin;
mod hostile;
mod log;
mod provisional;

use crate::lab::{Disk, Lab, any_member};
use crate::log::{assert_has, log};
use crate::rotation::replacing;
use component::CommandError;
use membership::limits::INVITE_MEMORY_S;
use membership::{InviteRequest, InviteState, JoinError};
use nat::Remote;
use problem::{Problem, VoidCause};
use std::collections::BTreeSet;
use std::time::Duration;
use wire::enrolment::EnrolmentRefusal;
use wire::invite::InviteRole;
use wire::{Chain, Invite, Kind, Name};

const SECOND: Duration = Duration::from_secs(1);
/// Long enough for every enrolment to end.
const JOIN_TIME: Duration = Duration::from_secs(21);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn with_uses(uses: Option<u32>) -> InviteRequest {
    InviteRequest {
        uses,
        ..any_member()
    }
}

/// Makes an invite on the founder, and suspends that machine without a word to its peers.
fn invite_and_sleep(lab: &mut Lab, request: &InviteRequest) -> Invite {
    let invite = lab.invite(0, request);
    lab.run(SECOND);
    lab.pause(0);
    invite
}

/// The same invite with only the address of one machine.
fn through(lab: &Lab, at: usize, invite: &Invite) -> Invite {
    Invite {
        addresses: lab.remote(at).candidate().into_iter().collect(),
        ..invite.clone()
    }
}

/// Runs until these applicants have an outcome.
fn finish(lab: &mut Lab, applicants: &[usize]) {
    let end = lab.now() + JOIN_TIME;
    while lab.now() < end && applicants.iter().any(|at| lab[*at].joined.is_none()) {
        lab.run(SECOND / 10);
    }
}

fn join(lab: &mut Lab, invite: &Invite, name: &str) -> usize {
    let applicant = lab.apply(invite, name);
    finish(lab, &[applicant]);
    let at = lab.move_in(applicant);
    lab.run(3 * SECOND);
    at
}

fn refusal(lab: &mut Lab, invite: &Invite) -> EnrolmentRefusal {
    let applicant = lab.apply(invite, "late");
    finish(lab, &[applicant]);
    let JoinError::Refused(refusal) = lab.refusal_of(applicant) else {
        panic!("the joiner must get an answer")
    };
    refusal
}

fn chain_of(lab: &Lab, applicant: usize) -> Option<Chain> {
    Some(lab.outcome(applicant)?.ok()?.0.chain)
}

/// Separates these machines from the other present ones. Each later machine is on the side that it
/// first sends to.
fn partition(lab: &mut Lab, side: &[usize]) {
    let remotes = lab
        .remotes()
        .into_iter()
        .enumerate()
        .map(|(at, remote)| (remote, side.contains(&at)));
    let mut sides: Vec<(Remote, bool)> = remotes.collect();
    lab.lose(move |flight| {
        let side_of = |remote| {
            sides
                .iter()
                .find(|(known, _)| *known == remote)
                .map(|(_, side)| *side)
        };
        let to = side_of(flight.to);
        let from = side_of(flight.from);
        sides.extend(
            to.filter(|_| from.is_none())
                .map(|side| (flight.from, side)),
        );
        from.is_some() && from != to
    });
}

fn heal(lab: &mut Lab) {
    lab.lose(|_| false);
    lab.run(120 * SECOND);
}

fn is_member(lab: &Lab, at: usize, other: usize) -> bool {
    lab.node(at)
        .membership()
        .members()
        .credentials(&lab.id(other))
        .is_some()
}

/// The number of records about invites that a machine holds.
fn held(lab: &Lab, at: usize) -> usize {
    let registry = lab.node(at).components().directory.registry();
    registry.of_kind(Kind::InviteNote).count()
}

/// Whether the founder reports that this machine waits for an approval.
fn waits(lab: &Lab, name: &str, because: VoidCause) -> bool {
    lab.view(0).problems.iter().any(|problem| {
        matches!(problem, Problem::MachinesWait { machines, cause, .. }
            if *cause == because && machines.iter().any(|it| it == name))
    })
}

fn state(lab: &Lab, at: usize, invite: &Invite) -> (InviteState, u32) {
    let views = lab.node(at).membership().invites(lab.now());
    let view = views
        .iter()
        .find(|view| view.terms.id == invite.id)
        .unwrap();
    (view.state, view.use_count)
}

fn cancel(lab: &mut Lab, at: usize, invite: &Invite) {
    lab.command(at, |node, now| {
        node.membership_mut()
            .cancel_invite(&invite.id.to_string()[..8], now)
    })
    .unwrap();
    lab.run(SECOND);
}

#[test]
fn another_admin_redeems_an_invite_with_its_terms() {
    let mut lab = Lab::with_two_admins();
    let address = Some("10.7.0.77".parse().unwrap());
    let request = InviteRequest {
        name: Some(name("nas")),
        address,
        tags: vec![name("server")],
        ..any_member()
    };
    let invite = invite_and_sleep(&mut lab, &request);
    let taken = lab.command(1, |node, now| node.membership_mut().invite(&request, now));
    assert_eq!(
        taken,
        Err(CommandError::NameTaken(name("nas"))),
        "every admin must respect the reservation"
    );
    let through_member = through(&lab, 2, &invite);
    let nas = join(&mut lab, &through_member, "whatever");
    let own = lab.view(nas).own;
    assert_eq!(
        (own.name, Some(own.ipv4.addr().into()), own.tags),
        (name("nas"), address, request.tags)
    );
    assert!(!own.roles.is_provisional && lab.connected(nas, 1) && lab.connected(nas, 2));
    lab.restart(0);
    lab.run(5 * SECOND);
    assert!(lab.connected(0, nas));
    let at_issuer = through(&lab, 0, &invite);
    assert_eq!(refusal(&mut lab, &at_issuer), EnrolmentRefusal::Used);
}

#[test]
fn a_joiner_whose_answer_was_lost_asks_another_admin_and_counts_once() {
    let mut lab = Lab::with_two_admins();
    let invite = lab.invite(0, &any_member());
    let lost = lab.apply(&invite, "d");
    lab.run(SECOND);
    lab.pause(0);
    let again = lab.apply_as(lab[lost].identity.clone(), &invite, "d", false);
    finish(&mut lab, &[again]);
    let [first, second] = [lost, again].map(|at| chain_of(&lab, at).unwrap().claims().clone());
    assert_eq!((first.name, first.ipv4), (second.name, second.ipv4));
    assert_eq!(state(&lab, 1, &invite), (InviteState::UsedUp, 1));
}

#[test]
fn neither_a_revocation_nor_a_departure_nor_a_restart_gives_a_use_back() {
    let mut lab = Lab::with_two_admins();
    let invite = lab.invite(0, &with_uses(Some(2)));
    let first = join(&mut lab, &invite, "web");
    lab.command(first, |node, now| node.membership_mut().leave(false, now))
        .unwrap();
    lab.pause(0);
    join(&mut lab, &invite, "db");
    lab.command(1, |node, now| node.membership_mut().revoke("db", now))
        .unwrap();
    (0..3).for_each(|at| lab.restart(at));
    lab.run(5 * SECOND);
    (0..3).for_each(|at| assert_eq!(state(&lab, at, &invite), (InviteState::UsedUp, 2)));
    assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::Used);
}

#[test]
fn a_use_that_cannot_be_written_is_refused_and_not_counted() {
    let mut lab = Lab::new();
    let invite = lab.invite(0, &with_uses(Some(2)));
    lab.set_disk(0, Disk::Fails);
    let first = lab.apply(&invite, "b");
    lab.run(SECOND);
    assert_eq!(
        lab.refusal_of(first),
        JoinError::Refused(EnrolmentRefusal::Unable)
    );
    lab.set_disk(0, Disk::Works);
    let again = lab.apply_as(lab[first].identity.clone(), &invite, "b", true);
    lab.run(SECOND);
    assert!(chain_of(&lab, again).is_some());
    assert_eq!(state(&lab, 0, &invite), (InviteState::Open, 1));
}

#[test]
fn a_connected_network_admits_one_of_three_that_race_for_the_last_use() {
    for (admins, is_issuer_up) in [(2, true), (2, false), (0, false)] {
        let mut lab = Lab::new();
        for (at, name) in ["b", "c", "d"].into_iter().enumerate() {
            if at < admins {
                lab.enrol_admin(name)
            } else {
                lab.enrol(name)
            };
        }
        lab.run(5 * SECOND);
        let invite = invite_and_sleep(&mut lab, &any_member());
        lab.set_running(0, is_issuer_up);
        let racers = [1, 2, 3].map(|at| {
            let invite = through(&lab, at, &invite);
            lab.apply(&invite, "racer")
        });
        finish(&mut lab, &racers);
        let losers: Vec<usize> = racers
            .into_iter()
            .filter(|at| chain_of(&lab, *at).is_none())
            .collect();
        assert_eq!(
            losers.len(),
            2,
            "{admins} other admins, issuer up: {is_issuer_up}"
        );
        losers
            .iter()
            .for_each(|at| assert_eq!(lab.refusal_of(*at), EnrolmentRefusal::Used.into()));
    }
}

#[test]
fn the_later_of_two_machines_that_admins_admit_in_a_partition_waits_for_an_approval() {
    let mut lab = Lab::with_two_admins();
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    partition(&mut lab, &[0]);
    let [with_b, with_a] = [1, 0].map(|at| through(&lab, at, &invite));
    let early = join(&mut lab, &with_b, "early");
    let late = join(&mut lab, &with_a, "late");
    heal(&mut lab);
    for at in 0..3 {
        assert!(
            is_member(&lab, at, early) && !is_member(&lab, at, late),
            "at {at}"
        );
    }
    assert!(waits(&lab, "late", VoidCause::InviteUsedUp));

    lab.command(1, |node, now| node.membership_mut().approve("late", now))
        .unwrap();
    lab.run(60 * SECOND);
    assert!((0..3).all(|at| is_member(&lab, at, early) && lab.connected(at, late)));
    assert!(!waits(&lab, "late", VoidCause::InviteUsedUp));
}

#[test]
fn a_surplus_machine_is_refused_while_the_admin_that_admitted_it_is_off() {
    let mut lab = Lab::with_two_admins();
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    partition(&mut lab, &[0]);
    let [with_a, with_b] = [0, 1].map(|at| through(&lab, at, &invite));
    let early = join(&mut lab, &with_a, "early");
    let late = join(&mut lab, &with_b, "late");
    lab.pause(1);
    heal(&mut lab);
    assert!(is_member(&lab, 2, early) && !is_member(&lab, 2, late));
}

#[test]
fn any_admin_cancels_an_invite_and_that_outlasts_its_revocation() {
    let mut lab = Lab::with_two_admins();
    let invite = lab.invite(0, &with_uses(None));
    let member = join(&mut lab, &invite, "web");
    let refused = lab.command(2, |node, now| {
        node.membership_mut()
            .cancel_invite(&invite.id.to_string(), now)
    });
    assert_eq!(refused, Err(CommandError::NotAdmin));
    cancel(&mut lab, 1, &invite);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(30 * SECOND);
    assert_eq!(state(&lab, 2, &invite), (InviteState::Cancelled, 1));
    assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::Cancelled);
    lab.pause(0);
    assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::Cancelled);
    assert!(is_member(&lab, 2, member));
    assert_has(
        &log(&lab, 2),
        &format!("b cancelled the invite {}", &invite.id.to_string()[..8]),
    );
}

#[test]
fn a_cancellation_frees_the_name_and_refuses_a_machine_that_joins_later_in_a_partition() {
    let mut lab = Lab::with_two_admins();
    let request = InviteRequest {
        name: Some(name("nas")),
        ..any_member()
    };
    let invite = lab.invite(0, &request);
    lab.run(SECOND);
    partition(&mut lab, &[0]);
    cancel(&mut lab, 1, &invite);
    lab.invite(1, &request);
    let late = join(&mut lab, &invite, "nas");
    heal(&mut lab);
    (0..3).for_each(|at| assert!(!is_member(&lab, at, late), "at {at}"));
}

#[test]
fn the_invites_of_a_revoked_or_demoted_admin_end() {
    for is_demoted in [false, true] {
        let mut lab = Lab::with_two_admins();
        let before = held(&lab, 0);
        let invite = lab.invite(1, &with_uses(None));
        lab.run(SECOND);
        if is_demoted {
            lab.command(0, |node, now| node.membership_mut().demote("b", now))
                .unwrap();
            lab.run(3 * SECOND);
        } else {
            lab.command(0, |node, now| node.membership_mut().revoke("b", now))
                .unwrap();
            lab.pause(1);
        }
        let applicant = lab.apply(&invite, "d");
        finish(&mut lab, &[applicant]);
        assert!(chain_of(&lab, applicant).is_none());
        lab.run(5 * SECOND);
        assert_eq!((held(&lab, 0), held(&lab, 2)), (before, before));
    }
}

#[test]
fn all_nodes_forget_an_invite_some_time_after_its_expiry() {
    let mut lab = Lab::with(&["b"]);
    let invite = lab.invite(0, &with_uses(Some(3)));
    let c = join(&mut lab, &invite, "c");
    cancel(&mut lab, 0, &invite);
    (0..3).for_each(|at| assert_eq!(held(&lab, at), 2));
    (0..3).for_each(|at| lab.set_clock(at, INVITE_MEMORY_S as i64 + 7200));
    lab.run(30 * SECOND);
    (0..3).for_each(|at| assert_eq!(held(&lab, at), 0));
    assert!(lab.connected(1, c));
}

#[test]
fn an_idle_node_reads_the_notes_only_when_one_has_become_obsolete() {
    let mut lab = Lab::with(&["b"]);
    lab.run(Duration::from_secs(60));

    let membership = lab.node(1).components().membership;
    let later_s = lab.unix_s() + wire::invite::MEMORY_S;
    assert!(!membership.may_have_obsolete_notes(later_s - 3600));
    assert!(membership.may_have_obsolete_notes(later_s + any_member().life.as_secs()));
}

#[test]
fn another_admin_neither_replaces_a_machine_nor_makes_an_admin() {
    let mut lab = Lab::with_two_admins();
    let for_admin = lab.invite(
        0,
        &InviteRequest {
            role: InviteRole::Admin,
            ..any_member()
        },
    );
    let replacement = invite_and_sleep(&mut lab, &replacing("c"));
    for invite in [for_admin, replacement] {
        assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::NeedsAdmin);
    }
    assert!(is_member(&lab, 1, 2));
}

#[test]
fn public_members_receive_no_mac_keys() {
    let (mut lab, _) = crate::open::garden();
    let invite = lab.invite(0, &any_member());
    lab.run(60 * SECOND);
    let public = lab.node(1);
    assert!(
        public
            .components()
            .membership
            .invite_keys()
            .all(|(id, _)| id != invite.id)
    );
    assert!(held(&lab, 1) == 0 && public.components().directory.has_agreement());
}

#[test]
fn terms_for_one_machine_exclude_more_uses() {
    let mut lab = Lab::with(&["b"]);
    let mut error = |request: InviteRequest| {
        lab.command(0, |node, now| node.membership_mut().invite(&request, now))
            .unwrap_err()
    };
    assert_eq!(
        [0, 1001].map(|uses| error(with_uses(Some(uses)))),
        [CommandError::Uses, CommandError::Uses]
    );
    for request in [
        InviteRequest {
            name: Some(name("web")),
            ..with_uses(Some(2))
        },
        InviteRequest {
            role: InviteRole::Admin,
            ..with_uses(None)
        },
        InviteRequest {
            uses: None,
            ..replacing("b")
        },
    ] {
        assert_eq!(error(request), CommandError::SingleUse);
    }
}

#[test]
fn fifty_machines_join_at_once_with_their_own_names_and_addresses() {
    for way in ["issuer", "relay", "other admin", "member"] {
        let mut lab = if way == "member" {
            Lab::with(&["b", "c"])
        } else {
            Lab::with_two_admins()
        };
        lab.world.joiners_multicast = way != "relay";
        let mut invite = invite_and_sleep(&mut lab, &with_uses(Some(50)));
        lab.set_running(0, matches!(way, "issuer" | "relay"));
        if way == "relay" {
            invite = through(&lab, 2, &invite);
        }
        let fleet: Vec<usize> = (0..50).map(|_| lab.apply(&invite, "worker")).collect();
        finish(&mut lab, &fleet);
        let chains: Vec<Chain> = fleet.iter().filter_map(|at| chain_of(&lab, *at)).collect();
        let names: BTreeSet<_> = chains.iter().map(|chain| &chain.claims().name).collect();
        let addresses: BTreeSet<_> = chains.iter().map(|chain| chain.claims().ipv4).collect();
        assert_eq!(
            (names.len(), addresses.len()),
            (50, 50),
            "through the {way}"
        );
        assert_eq!(
            refusal(&mut lab, &invite),
            EnrolmentRefusal::Used,
            "through the {way}"
        );
        assert_eq!(state(&lab, 2, &invite), (InviteState::UsedUp, 50));
    }
}

#[test]
fn a_machine_could_return_with_its_own_open_invite_or_with_one_that_replaces_it() {
    let mut lab = Lab::with(&["b"]);
    let reusable = lab.invite(0, &with_uses(None));
    let web = join(&mut lab, &reusable, "web");
    let replacement = lab.invite(0, &replacing("web"));
    lab.invite(0, &any_member());
    let ids = |lab: &Lab, at| -> BTreeSet<_> {
        let views = lab.node(0).membership().invites_of(&lab.id(at), lab.now());
        views.iter().map(|view| view.terms.id).collect()
    };
    assert_eq!(ids(&lab, 1), [].into());

    lab.command(0, |node, now| {
        node.membership_mut().revoke_keeping_invites("web", now)
    })
    .unwrap();
    assert_eq!(ids(&lab, web), [reusable.id, replacement.id].into());
    cancel(&mut lab, 0, &reusable);
    assert_eq!(ids(&lab, web), [replacement.id].into());

    // A former machine can be revoked again for as long as it has a way back.
    lab.command(0, |node, now| node.membership_mut().revoke("web", now))
        .unwrap();
    assert_eq!(ids(&lab, web), [].into());
    lab.command(0, |node, now| node.membership_mut().revoke("web", now))
        .unwrap_err();
}

#[test]
fn a_cancellation_keeps_only_the_ephemeral_machines_that_run() {
    let mut lab = Lab::with(&["b"]);
    let request = InviteRequest {
        is_ephemeral: true,
        ..with_uses(None)
    };
    let invite = lab.invite(0, &request);
    let [running, off] = ["running", "off"].map(|name| join(&mut lab, &invite, name));
    lab.command(off, |node, now| node.close(now));
    lab.pause(off);
    lab.run(30 * SECOND);

    cancel(&mut lab, 0, &invite);
    lab.restart(off);
    lab.run(10 * SECOND);
    assert!(is_member(&lab, 1, running) && lab.connected(1, running));
    assert!(!is_member(&lab, 1, off) && !lab.connected(1, off));
}
