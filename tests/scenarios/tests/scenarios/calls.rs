//! Calls through the DHT: who gets an answer, and the limits on their effects. The simulator runs
//! them through real NATs.

use super::lab::Store;
use crate::lab::{Lab, UNIX_S, any_member, enter_dht, entered, tell};
use dht::session::{Event as DhtEvent, Request as DhtRequest};
use keys::Identity;
use membership::limits::{
    ENROLMENT_LIFE, ENROLMENT_TIMEOUT, RENDEZVOUS_TIMEOUT, RENDEZVOUS_TIMEOUT_EXPIRED,
};
use membership::{JoinError, RendezvousParams};
use nat::Remote;
use node::limits::MEETING_TIME;
use overlay::limits::{CALL_AGE_MAX_S, CALL_TIME};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;
use wire::address_record::SealKey;
use wire::call::{self, Call};
use wire::{Candidate, Dependence, Invite, NatProfile, Ports, rendezvous};

const STRANGER: Ipv4Addr = Ipv4Addr::new(55, 0, 0, 1);
const SECOND: Duration = Duration::from_secs(1);

/// A founder that is in a DHT, and is no longer at the addresses in its invite.
fn moved() -> (Lab, Invite) {
    let mut lab = Lab::new();
    enter_dht(&mut lab);
    let invite = lab.invite(0, &any_member());
    lab.carry(0, 100);
    (lab, invite)
}

/// Each machine receives only from addresses to which it has sent something.
fn behind_nats(lab: &mut Lab) {
    let mut open: BTreeSet<(Remote, Remote)> = BTreeSet::new();
    lab.lose(move |flight| {
        open.insert((flight.from, flight.to));
        !open.contains(&(flight.to, flight.from))
    });
}

/// Gives an applicant a DHT, which has not answered yet.
fn offer_dht(lab: &mut Lab, applicant: usize) {
    let params = RendezvousParams {
        local: Vec::from_iter(lab.remote(applicant).candidate()),
        unix_s: UNIX_S,
    };
    lab.world
        .with_joiner(applicant, |it, now| it.handle_rendezvous(params, now));
}

/// Starts an applicant that is in the DHT.
fn apply(lab: &mut Lab, invite: &Invite) -> usize {
    let applicant = lab.apply(invite, "new");
    offer_dht(lab, applicant);
    let event = DhtEvent::State(entered());
    lab.world
        .with_joiner(applicant, |it, now| it.handle_dht(event, now));
    applicant
}

fn slot(lab: &Lab, invite: &Invite) -> [u8; 32] {
    call::slot(
        &invite.network,
        &invite.issuer,
        rendezvous::day(lab.unix_s()),
    )
}

/// A call of a machine at [`STRANGER`].
fn call_of(identity: &Identity, id: u64, lab: &Lab) -> Call {
    let address = Candidate::new((STRANGER, 1).into());
    Call {
        node: identity.node(),
        id,
        unix_s: lab.unix_s(),
        profile: NatProfile::default(),
        candidates: Vec::from_iter(address),
        public: address,
        answers: None,
    }
}

/// Lets the founder read a call. Returns its answers.
fn leave(lab: &mut Lab, invite: &Invite, call: &Call, by: &Identity, key: &SealKey) -> Vec<Call> {
    let (seed, bytes) = (
        slot(lab, invite),
        call.seal(&invite.network, &by.signing, key, [4; 12]),
    );
    lab[0].outputs.dht.clear();
    tell(lab, 0, DhtEvent::Value { seed, bytes });
    written(&lab[0].outputs.dht, invite, key)
}

fn written(requests: &[DhtRequest], invite: &Invite, key: &SealKey) -> Vec<Call> {
    let open = |request: &DhtRequest| {
        let DhtRequest::Write { value, .. } = request else {
            return None;
        };
        Some(Call::open(key, &invite.network, value).expect("it must be sealed for the reader"))
    };
    requests.iter().filter_map(open).collect()
}

/// The number of datagrams to [`STRANGER`] within this time.
fn knocks_within(lab: &mut Lab, time: Duration) -> usize {
    lab.run(time);
    let targets = lab.take_sent().into_iter();
    let targets = targets.filter_map(|flight| flight.to.address());
    targets.filter(|to| to.ip() == STRANGER).count()
}

#[test]
fn two_machines_behind_nats_meet_by_an_invite_whose_addresses_are_dead() {
    let (mut lab, invite) = moved();
    behind_nats(&mut lab);
    let applicant = apply(&mut lab, &invite);
    let mut store = Store::default();
    store.run(&mut lab, 10);
    let b = lab.move_in(applicant);
    store.run(&mut lab, 40);
    assert!(lab.connected(0, b) && lab.connected(b, 0));
    assert_eq!(store.listeners(), 1, "only the applicant's slot may remain");
}

#[test]
fn one_member_stands_in_for_an_issuer_that_is_off() {
    let mut lab = Lab::with(&["b", "c"]);
    enter_dht(&mut lab);
    let invite = Invite {
        addresses: vec![],
        ..lab.invite(0, &any_member())
    };
    lab.run(SECOND);
    lab.command(0, |node, now| node.close(now));
    lab.pause(0);
    let mut store = Store::default();
    store.run(&mut lab, 20);

    let applicant = apply(&mut lab, &invite);
    store.run(&mut lab, 40);
    let d = lab.move_in(applicant);
    store.run(&mut lab, 3);
    assert!(lab.connected(1, d));
}

#[test]
fn a_joiner_says_how_far_it_has_got() {
    let (mut lab, invite) = moved();
    let without_dht = lab.apply(&invite, "b");
    offer_dht(&mut lab, without_dht);
    let unanswered = apply(&mut lab, &invite);
    lab.run(ENROLMENT_TIMEOUT + SECOND);
    assert_eq!(lab.refusal_of(without_dht), JoinError::NoAnswer);
    assert!(lab[without_dht].outputs.dht.is_empty());
    assert!(lab[unanswered].joined.is_none());
    lab.run(RENDEZVOUS_TIMEOUT - ENROLMENT_TIMEOUT);
    assert_eq!(lab.refusal_of(unanswered), JoinError::NoRendezvous);

    lab.lose(|_| true);
    lab[unanswered].outputs.dht.clear();
    let cut_off = apply(&mut lab, &invite);
    Store::default().run(&mut lab, RENDEZVOUS_TIMEOUT.as_secs() as u32 + 1);
    assert_eq!(lab.refusal_of(cut_off), JoinError::NoPath);
}

#[test]
fn why_says_that_a_whole_call_has_had_no_answer() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(1);
    lab.run(60 * SECOND);
    enter_dht(&mut lab);

    for (time, is_called) in [
        (CALL_TIME / 2, false),
        (CALL_TIME, true),
        (20 * CALL_TIME, true),
    ] {
        lab.run(time);
        let why = lab.node(0).peering().why(&lab.id(1), lab.now());
        let reason = why.unwrap().reason.to_string();
        assert_eq!(
            reason.contains("nor through the DHT"),
            is_called,
            "{reason}"
        );
    }
}

#[test]
fn the_call_of_an_expired_invite_ends_early() {
    let (mut lab, invite) = moved();
    let expires_s = lab.unix_s() - 1;
    let late = apply(
        &mut lab,
        &Invite {
            expires_s,
            ..invite
        },
    );
    lab.run(RENDEZVOUS_TIMEOUT_EXPIRED + SECOND);
    assert_eq!(lab.refusal_of(late), JoinError::NoRendezvous);
}

#[test]
fn only_members_and_holders_of_open_invites_learn_our_addresses() {
    let mut lab = Lab::with(&["member", "former"]);
    enter_dht(&mut lab);
    let [open, used] = [(); 2].map(|()| lab.invite(0, &any_member()));
    lab.apply(&used, "used");
    lab.command(0, |node, now| node.membership_mut().revoke("former", now))
        .unwrap();
    lab.run(2 * ENROLMENT_LIFE);

    let [own, member, former] = [0, 1, 2].map(|at| lab[at].identity.clone());
    let stranger = Identity::generate([9; 32]);
    let pairwise = |it: &Identity| {
        let shared = it.noise.diffie_hellman(&own.noise_key().0.into());
        call::key(shared.as_bytes())
    };
    for (what, by, key, is_answered) in [
        (
            "an open invite",
            &stranger,
            call::key(&open.secret[..]),
            true,
        ),
        (
            "a used invite",
            &stranger,
            call::key(&used.secret[..]),
            false,
        ),
        ("a member", &member, pairwise(&member), true),
        ("a revoked node", &former, pairwise(&former), false),
        ("another's key", &stranger, pairwise(&member), false),
        ("a stranger", &stranger, pairwise(&stranger), false),
    ] {
        let call = call_of(by, 7, &lab);
        let answers = leave(&mut lab, &open, &call, by, &key);
        let answered: Vec<_> = answers.iter().map(|it| (it.node, it.answers)).collect();
        let expected = Vec::from_iter(is_answered.then_some((own.node(), Some(7))));
        assert_eq!(answered, expected, "{what}");
    }
}

#[test]
fn a_call_that_has_waited_in_the_dht_is_ignored_until_it_is_repeated() {
    let (mut lab, invite) = moved();
    let (by, key) = (Identity::generate([9; 32]), call::key(&invite.secret[..]));
    let mut call = call_of(&by, 7, &lab);
    call.unix_s -= 2 * CALL_AGE_MAX_S;
    assert_eq!(leave(&mut lab, &invite, &call, &by, &key).len(), 0);
    lab.run(10 * SECOND);
    assert_eq!(leave(&mut lab, &invite, &call, &by, &key).len(), 1);
}

#[test]
fn a_search_for_ports_needs_the_word_of_the_dht() {
    for (seen_at, tag_offset, may_search) in [
        (STRANGER, 0, true),
        (STRANGER, 1, false),
        (Ipv4Addr::new(55, 0, 0, 2), 0, false),
    ] {
        let (mut lab, invite) = moved();
        let (by, key) = (Identity::generate([9; 32]), call::key(&invite.secret[..]));
        let mut call = call_of(&by, 7, &lab);
        call.profile = NatProfile {
            translates: true,
            mapping: Dependence::AddressAndPortDependent,
            filtering: Dependence::AddressAndPortDependent,
            ports: Ports::Random,
        };
        leave(&mut lab, &invite, &call, &by, &key);
        let (tag, ip) = (call.tag().wrapping_add(tag_offset), seen_at);
        tell(&mut lab, 0, DhtEvent::Confirmed { tag, ip });

        let knocks = knocks_within(&mut lab, MEETING_TIME);
        assert!(knocks > 0 && (knocks > 100) == may_search, "{knocks}");
        assert_eq!(knocks_within(&mut lab, MEETING_TIME), 0);
    }
}

#[test]
fn a_flood_of_calls_gets_few_answers_and_no_knocks_into_the_mesh() {
    let (mut lab, invite) = moved();
    let key = call::key(&invite.secret[..]);
    let inside = Candidate::new("10.7.0.9:7".parse().unwrap()).unwrap();
    let mut answers = 0;
    for n in 0..100 {
        let by = Identity::generate([n; 32]);
        let mut call = call_of(&by, n.into(), &lab);
        call.candidates.push(inside);
        answers += leave(&mut lab, &invite, &call, &by, &key).len();
    }
    assert_eq!(answers, 30);

    lab.run(MEETING_TIME);
    let into_mesh = Remote::udp(inside.socket_address());
    assert!(lab.sent().iter().all(|flight| flight.to != into_mesh));
    assert!((1..500).contains(&knocks_within(&mut lab, SECOND)));
}

#[test]
fn a_joiner_follows_only_its_issuers_answer_to_its_own_call() {
    let (mut lab, invite) = moved();
    let applicant = apply(&mut lab, &invite);
    lab.run(4 * SECOND);
    let key = call::key(&invite.secret[..]);
    let call = written(&lab[applicant].outputs.dht, &invite, &key).remove(0);
    assert_eq!(call.node, lab[applicant].identity.clone().node());

    let (issuer, stranger) = (lab[0].identity.clone(), Identity::generate([9; 32]));
    for (by, answers, is_followed) in [
        (&issuer, None, false),
        (&issuer, Some(call.id ^ 1), false),
        (&stranger, Some(call.id), false),
        (&issuer, Some(call.id), true),
    ] {
        let answer = Call {
            answers,
            ..call_of(by, 1, &lab)
        };
        let event = DhtEvent::Value {
            seed: slot(&lab, &invite),
            bytes: answer.seal(&invite.network, &by.signing, &key, [6; 12]),
        };
        lab.world
            .with_joiner(applicant, |it, now| it.handle_dht(event, now));
        assert_eq!(
            knocks_within(&mut lab, SECOND) > 0,
            is_followed,
            "{answers:?}"
        );
    }
}
