//! Enrolment through a relaying member, and the limits that the member enforces.

use crate::lab::{Disk, Flight, LATENCY, Lab, any_member};
use membership::limits::{
    ENROLMENT_LIFE, JOINERS_MAX, JOINERS_PER_INVITE_MAX, RELAYED_ENROLMENTS_PER_SECOND,
};
use membership::{InviteRequest, JoinError};
use nat::Remote;
use node::DropReason;
use node::fixture::Internals;
use std::time::Duration;
use wire::control::Message;
use wire::datagram::{Datagram, ENROLMENT_FIRST_LENGTH, OVERHEAD, write_enrolment};
use wire::enrolment::{EnrolmentRefusal, FIRST_LENGTH, Routing};
use wire::invite::{ADDRESSES_MAX, InviteRole};
use wire::{Candidate, Invite, InviteId, cbor};

const SECOND: Duration = Duration::from_secs(1);

/// A lab in which the enrolments of these members are over and forgotten.
fn settled(names: &[&str]) -> Lab {
    let mut lab = Lab::with(names);
    lab.run(ENROLMENT_LIFE + SECOND);
    lab
}

/// Blocks all datagrams between a machine and the joiners.
fn cut_off(lab: &mut Lab, at: usize) {
    let issuer = lab.remote(at);
    let members = lab.remotes();
    lab.lose(move |flight| {
        let other = if flight.from == issuer {
            flight.to
        } else {
            flight.from
        };
        (flight.from == issuer || flight.to == issuer) && !members.contains(&other)
    });
}

fn is_enrolment(flight: &Flight) -> bool {
    matches!(Datagram::parse(&flight.bytes), Some(Datagram::Enrolment(_)))
}

/// Whether a machine accepts the joiners of an invite.
fn knows(lab: &Lab, at: usize, invite: &Invite) -> bool {
    let mut keys = lab.node(at).components().membership.invite_keys();
    keys.any(|(id, _)| id == invite.id)
}

fn conversation(n: u8) -> u32 {
    Routing::Ranked.conversation(&[n; FIRST_LENGTH])
}

fn numbers(lab: &Lab, at: usize) -> Vec<u64> {
    lab.node(at).components().membership.relayed_joiners()
}

/// The first enrolment datagram of a joiner at 198.51.100.`n`, whose invite has this MAC key.
fn first(lab: &Lab, at: usize, n: u8, invite: InviteId, key: [u8; 32]) -> Flight {
    let bytes = write_enrolment(1, &invite, conversation(n), &[n; FIRST_LENGTH], &key);
    Flight {
        from: Remote::udp(([198, 51, 100, n], 9).into()),
        to: lab.remote(at),
        bytes,
        ttl: None,
    }
}

fn sent_to(lab: &Lab, remote: Remote) -> usize {
    lab.sent()
        .iter()
        .filter(|flight| flight.to == remote)
        .count()
}

#[test]
fn a_machine_joins_through_a_member_and_reaches_the_issuer_over_it() {
    let mut lab = settled(&["b"]);
    cut_off(&mut lab, 0);
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    assert!(knows(&lab, 1, &invite));
    let [a, b] = [0, 1].map(|at| lab.remote(at).candidate().unwrap());
    assert_eq!(invite.addresses, [a, b]);
    let applicant = lab.apply(&invite, "c");
    lab.run(SECOND);
    let Some(Ok((_, contacts))) = &lab.outcome(applicant) else {
        panic!("the joiner must be accepted")
    };
    let contacts: Vec<_> = contacts
        .iter()
        .map(|c| (c.node, c.candidates.clone()))
        .collect();
    assert_eq!(contacts, [(lab.id(0), vec![a]), (lab.id(1), vec![b])]);
    let c = lab.move_in(applicant);
    lab.run(5 * SECOND);
    assert!(lab.connected(c, 1) && lab.connected(c, 0) && lab.connected(0, c));
    let remote = lab.peer(c, 0).unwrap().remote;
    assert!(matches!(remote, Some(Remote::Circuit(_))), "{remote:?}");
    lab.send(c, 0, b"thanks");
    lab.run(SECOND);
    assert_eq!(lab.received(0), [b"thanks"]);
}

#[test]
fn a_new_member_is_not_directed_to_addresses_behind_nats() {
    let mut lab = settled(&["b", "c"]);
    let [b, c] = [1, 2].map(|at| lab.id(at));
    lab.command(0, |node, now| {
        let mut state = node
            .components()
            .peering
            .topology()
            .state(&b)
            .expect("b must have advertised its links")
            .clone();
        (state.is_anchor, state.profile.translates) = (false, true);
        node.peering_mut().handle_link_state(b, state, now);
    });
    let invite = lab.invite(0, &any_member());
    let [at_a, at_c] = [0, 2].map(|at| lab.remote(at).candidate().unwrap());
    assert_eq!(invite.addresses, [at_a, at_c]);
    let applicant = lab.apply(&invite, "d");
    lab.run(SECOND);
    let Some(Ok((_, contacts))) = &lab.outcome(applicant) else {
        panic!("the joiner must be accepted")
    };
    let contacts: Vec<_> = contacts
        .iter()
        .map(|contact| (contact.node, &contact.candidates[..]))
        .collect();
    assert_eq!(contacts, [(lab.id(0), &[at_a][..]), (c, &[at_c])]);
}

#[test]
fn a_restarted_member_still_relays() {
    let mut lab = settled(&["b"]);
    cut_off(&mut lab, 0);
    let invite = lab.invite(0, &any_member());
    lab.run(10 * SECOND);
    lab.restart(1);
    lab.run(3 * SECOND);
    let applicant = lab.apply(&invite, "c");
    lab.run(2 * SECOND);
    assert!(matches!(lab[applicant].joined, Some(Ok(_))));
}

#[test]
fn an_invite_that_could_not_be_saved_is_no_longer_relayed() {
    let mut lab = settled(&["b"]);
    cut_off(&mut lab, 0);
    lab.set_disk(0, Disk::Fails);
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    lab.command(0, |node, _| node.membership_mut().forget_invite(&invite.id));
    lab.run(SECOND);
    assert!(!knows(&lab, 1, &invite));
    let applicant = lab.apply(&invite, "c");
    lab.run(21 * SECOND);
    assert_eq!(lab.refusal_of(applicant), JoinError::NoAnswer);
    assert!(
        lab.drops(1, DropReason::BadMac1) > 0,
        "the member's worker must drop the message"
    );
}

#[test]
fn a_used_invite_is_rejected_and_its_joiners_are_forgotten() {
    let mut lab = settled(&["b"]);
    cut_off(&mut lab, 0);
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    let applicants = [lab.apply(&invite, "c"), lab.apply(&invite, "d")];
    lab.run(2 * SECOND);
    let accepted = applicants.map(|a| matches!(lab[a].joined, Some(Ok(_))));
    assert_eq!(accepted.iter().filter(|accepted| **accepted).count(), 1);
    let refused = applicants[usize::from(accepted[0])];
    assert_eq!(
        lab.refusal_of(refused),
        JoinError::Refused(EnrolmentRefusal::Used)
    );
    assert!(
        knows(&lab, 1, &invite),
        "the relay must remain for retries by the accepted joiner"
    );
    lab.run(ENROLMENT_LIFE + SECOND);
    assert!(numbers(&lab, 1).is_empty());
}

#[test]
fn a_lost_answer_is_retried_through_the_relay() {
    let mut lab = settled(&["b"]);
    cut_off(&mut lab, 0);
    let mut cut = std::mem::replace(&mut lab.world.tap.lose, Box::new(|_| false));
    let mut left = 2;
    lab.lose(move |flight| {
        let is_fourth =
            matches!(Datagram::parse(&flight.bytes), Some(Datagram::Enrolment(e)) if e.stage == 4);
        let hit = is_fourth && left > 0;
        left -= usize::from(hit);
        hit || cut(flight)
    });
    let invite = lab.invite(0, &any_member());
    let applicant = lab.apply(&invite, "c");
    lab.run(4 * SECOND);
    assert!(matches!(lab[applicant].joined, Some(Ok(_))));
}

#[test]
fn relaying_for_an_admin_ends_with_its_revocation() {
    let mut lab = settled(&["b"]);
    let admin = InviteRequest {
        role: InviteRole::Admin,
        ..any_member()
    };
    let invite = lab.invite(0, &admin);
    let d = lab.apply(&invite, "d");
    lab.run(SECOND);
    let d = lab.move_in(d);
    lab.run(ENROLMENT_LIFE + 3 * SECOND);
    assert!(lab.connected(d, 1));
    let invite = lab.invite(d, &any_member());
    lab.run(SECOND);
    assert!(knows(&lab, 1, &invite));
    let flight = first(&lab, 1, 1, invite.id, invite.mac_key());
    lab.arrive(&flight);
    assert_eq!(
        (numbers(&lab, 1).len(), lab.drops(1, DropReason::BadMac1)),
        (1, 0)
    );
    lab.command(0, |node, now| node.membership_mut().revoke("d", now))
        .unwrap();
    lab.run(ENROLMENT_LIFE + 5 * SECOND);
    assert!(numbers(&lab, 1).is_empty());
    lab.arrive(&flight);
    assert_eq!(lab.drops(1, DropReason::BadMac1), 1);
}

#[test]
fn relayed_joiners_and_messages_are_bounded() {
    let mut lab = settled(&["b"]);
    let mut invite = || {
        let invite = lab.invite(0, &any_member());
        (invite.id, invite.mac_key())
    };
    let invites: Vec<_> = (0..=50).map(|_| invite()).collect();
    lab.run(5 * SECOND);

    // The member would not relay to an issuer that stays silent.
    let (member, (id, mac_key)) = (lab.id(1), invites[0]);
    let bytes = write_enrolment(2, &id, 0, &[1; 96], &mac_key).into();
    let answer = Message::Enrolment { joiner: 0, bytes };
    let run = |lab: &mut Lab, duration| {
        lab.command(0, |node, now| node.send(&member, &answer, now));
        lab.run(duration);
    };

    for n in 0..JOINERS_PER_INVITE_MAX as u8 + 10 {
        lab.arrive(&first(&lab, 1, n, id, mac_key));
        run(&mut lab, SECOND / 40);
    }
    assert_eq!(numbers(&lab, 1).len(), JOINERS_PER_INVITE_MAX);
    let of_others = |lab: &mut Lab, n: u8| {
        let (id, mac_key) = invites[1 + usize::from(n % 50)];
        lab.arrive(&first(lab, 1, n, id, mac_key));
    };
    for n in 0..JOINERS_MAX as u8 {
        of_others(&mut lab, n);
        run(&mut lab, SECOND / 40);
    }
    assert_eq!(numbers(&lab, 1).len(), JOINERS_MAX);
    run(&mut lab, SECOND);
    let before = sent_to(&lab, lab.remote(0));
    (0..200).for_each(|n| of_others(&mut lab, n));
    let passed_on = sent_to(&lab, lab.remote(0)) - before;
    assert_eq!(passed_on, RELAYED_ENROLMENTS_PER_SECOND as usize);
    lab.run(ENROLMENT_LIFE);
    assert_eq!(numbers(&lab, 1).len(), 0);
}

#[test]
fn a_relay_neither_amplifies_nor_misdirects_answers() {
    let mut lab = settled(&["b"]);
    let to = lab.id(1);
    let invite = lab.invite(0, &any_member());
    let (invite, key) = (invite.id, invite.mac_key());
    lab.run(SECOND);
    let forged = first(&lab, 1, 1, invite, [8; 32]);
    lab.arrive(&forged);
    assert!(
        numbers(&lab, 1).is_empty(),
        "a joiner with a wrong MAC must get no entry"
    );
    let flight = first(&lab, 1, 1, invite, key);
    lab.arrive(&flight);
    lab.run(SECOND);
    let [joiner] = numbers(&lab, 1)[..] else {
        panic!("expected one joiner")
    };
    let mut answer = |joiner: u64, n: u8, stage: u8, length: usize, key: &[u8; 32]| {
        let bytes = write_enrolment(stage, &invite, conversation(n), &vec![1; length], key).into();
        lab.command(0, |node, now| {
            node.send(&to, &Message::Enrolment { joiner, bytes }, now)
        });
        lab.run(SECOND);
        sent_to(&lab, flight.from)
    };
    assert_eq!(
        answer(joiner + 1, 1, 2, 96, &key),
        0,
        "an answer for another joiner must be dropped"
    );
    assert_eq!(
        answer(joiner, 2, 2, 96, &key),
        0,
        "an answer for another conversation must be dropped"
    );
    assert_eq!(
        answer(joiner, 1, 2, 96, &[8; 32]),
        0,
        "an answer under another key must be dropped"
    );
    assert_eq!(
        answer(joiner, 1, 2, ENROLMENT_FIRST_LENGTH / 2, &key),
        0,
        "an answer above half the request's size must be dropped"
    );
    assert_eq!(answer(joiner, 1, 2, 96, &key), 1);
    assert_eq!(
        answer(joiner, 1, 2, 96, &key),
        1,
        "each request must get at most one answer"
    );
}

#[test]
fn an_issuer_verifies_the_mac_of_relayed_messages() {
    let mut lab = settled(&["b"]);
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    let sent = lab.sent().len();
    let to = lab.id(0);
    let member = lab.remote(1);
    lab.lose(is_enrolment);
    lab.apply(&invite, "c");
    let good = lab.sent()[sent].bytes.clone();
    let forged = [&good[..good.len() - 1], &[good[good.len() - 1] ^ 1]].concat();
    // The second message, 96 bytes of Noise, inside a session.
    let second = write_enrolment(2, &invite.id, 1, &[0; 96], &[0; 32]).into();
    let length = cbor::encode(&Message::Enrolment {
        joiner: 1,
        bytes: second,
    })
    .len()
        + OVERHEAD;
    lab.forget_sent();
    let mut answers = |bytes: Vec<u8>| {
        let message = Message::Enrolment {
            joiner: 1,
            bytes: bytes.into(),
        };
        lab.command(1, |node, now| node.send(&to, &message, now));
        lab.run(SECOND / 10);
        lab.sent()
            .iter()
            .filter(|flight| flight.to == member && flight.bytes.len() == length)
            .count()
    };
    assert_eq!(answers(forged), 0);
    assert_eq!(answers(good), 1);
    assert_eq!(lab.drops(0, DropReason::Enrolment), 1);
}

#[test]
fn a_joiner_retries_all_addresses_when_the_first_responder_falls_silent() {
    let mut lab = settled(&["b"]);
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    let [issuer, member] = [0, 1].map(|at| lab.remote(at));
    // The member answers first, and then receives nothing.
    let mut has_answered = false;
    lab.lose(move |flight| match Datagram::parse(&flight.bytes) {
        Some(Datagram::Enrolment(message)) => {
            has_answered |= message.stage == 3;
            (flight.to == issuer && !has_answered) || (flight.to == member && has_answered)
        }
        _ => false,
    });
    let applicant = lab.apply(&invite, "c");
    lab.run(SECOND);
    assert_eq!(lab[applicant].joiner().unwrap().answered_by(), Some(member));
    lab.run(2 * SECOND);
    assert!(
        matches!(lab[applicant].joined, Some(Ok(_))),
        "the joiner must fall back to the issuer"
    );
    assert!(
        lab.sent()
            .iter()
            .filter(|flight| is_enrolment(flight))
            .count()
            < 30
    );
}

#[test]
fn a_joiner_restarts_when_the_issuer_has_forgotten_it() {
    let mut lab = settled(&["b"]);
    cut_off(&mut lab, 0);
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    let applicant = lab.apply(&invite, "c");
    lab.run(LATENCY * 4);
    assert!(lab[applicant].joiner().unwrap().answered_by().is_some());
    lab.restart(0);
    lab.run(15 * SECOND);
    assert!(matches!(lab[applicant].joined, Some(Ok(_))));
}

#[test]
fn an_invite_lists_public_addresses_first_and_at_least_two_of_members() {
    let mut lab = settled(&["b"]);
    let list = |texts: &[&str]| -> Vec<Candidate> {
        texts
            .iter()
            .map(|text| Candidate::new(text.parse().unwrap()).unwrap())
            .collect()
    };
    let own: Vec<String> = (1..=6).map(|n| format!("203.0.113.{n}:1")).collect();
    let own = [
        &["192.168.1.1:1", "[fd12::1]:1"][..],
        &own.iter().map(String::as_str).collect::<Vec<_>>(),
    ]
    .concat();
    lab.command(0, |node, now| {
        node.peering_mut().handle_candidates(list(&own), now)
    });
    let theirs = ["10.0.0.1:2", "198.51.100.1:2", "192.168.7.1:2"];
    lab.command(1, |node, now| {
        node.peering_mut().handle_candidates(list(&theirs), now)
    });
    lab.run(SECOND);
    let Invite { addresses, .. } = lab.invite(0, &any_member());
    let expected = [&own[2..], &["198.51.100.1:2", "10.0.0.1:2"]].concat();
    assert_eq!(
        (addresses.len(), addresses),
        (ADDRESSES_MAX, list(&expected))
    );
}
