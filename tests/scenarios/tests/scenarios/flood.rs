//! Floods: their effect on other nodes, and how much traffic they can make a node send.

use crate::lab::{Flight, Lab, UNIX_S, any_member};
use directory::limits::{REPLY_BURST, REPLY_BYTES_PER_SECOND};
use fastpath::{Inbound, inbound};
use membership::limits::ENROLMENT_LIFE;
use nat::Remote;
use node::DropReason;
use node::fixture::Internals;
use registry::limits::{GOSSIP_BURST, GOSSIP_INTERVAL};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::control::{Message, ROUTE_MAX};
use wire::datagram::{Datagram, write_enrolment};
use wire::record::{Content, Lease, TTL_S_MAX, key_of_claim};
use wire::service::Sharing;
use wire::{Candidate, Dependence, NatProfile, Ports};

const SECOND: Duration = Duration::from_secs(1);
const TURN: Duration = Duration::from_millis(1);
/// Ten thousand updates in ten seconds.
const TURNS: u32 = 10_000;

#[test]
fn a_flood_of_record_updates_is_rate_limited_and_converges() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    lab.run(10 * SECOND);
    let before = lab.sent().len();
    let evil = lab.id(1);
    let name = "web".parse().unwrap();
    let key = key_of_claim(evil, &name);
    let content = Content::Claim {
        node: evil,
        name,
        sharing: Sharing::Owner,
    };
    let signing = lab[1].identity.clone().signing.clone();
    // Send to one neighbour only, so that the other nodes depend on its forwarding.
    let neighbour = lab.id(0);
    let mut sequence = 1 << 40;
    for _ in 0..TURNS {
        lab.command(1, |node, now| {
            // Above the sequence of its own Node, which is honest and withdraws these records when
            // it receives them.
            sequence += 1000;
            let lease = Lease {
                sequence,
                not_before_s: UNIX_S,
                ttl_s: TTL_S_MAX,
                labels: BTreeMap::new(),
            };
            let bytes = content
                .sign_lease(lease, &signing)
                .unwrap()
                .bytes()
                .to_vec();
            node.send(
                &neighbour,
                &Message::Record {
                    bytes: bytes.into(),
                    age_s: Some(0),
                },
                now,
            );
        });
        lab.run(TURN);
    }
    let from = lab.remote(1);
    let others = lab.sent()[before..]
        .iter()
        .filter(|flight| flight.from != from)
        .count();
    let evils = lab.sent()[before..].len() - others;
    // Each forwarded record goes to at most two other nodes. Forwarding all records would more than
    // double the count.
    let passed_on =
        GOSSIP_BURST + (TURN * TURNS).as_millis() as u32 / GOSSIP_INTERVAL.as_millis() as u32;
    assert!(evils >= 10_000, "{evils}");
    assert!(
        others < 2 * passed_on as usize,
        "other nodes sent {others} datagrams, the attacker {evils}"
    );
    lab.run(10 * SECOND);
    let held = |at: usize| {
        lab.node(at)
            .components()
            .directory
            .registry()
            .get(&key)
            .unwrap()
            .body()
            .sequence
    };
    // Its Node receives the record and withdraws it, so the withdrawal is the latest version.
    assert!(held(0) >= sequence && (1..4).all(|at| held(at) == held(0)));
    assert_eq!(
        lab.node(0).components().directory.registry().digest(),
        lab.node(2).components().directory.registry().digest()
    );
}

/// A spoofed address, different for each number.
fn forged(n: u32) -> Remote {
    Remote::udp(
        (
            [198, 51, (n / 250 % 250) as u8, (n % 250) as u8],
            1024 + (n % 60_000) as u16,
        )
            .into(),
    )
}

fn sent_to(lab: &Lab, since: usize, is_target: impl Fn(Remote) -> bool) -> (usize, usize) {
    // Datagrams with a low TTL do not arrive.
    let flights = lab.sent()[since..]
        .iter()
        .filter(|flight| flight.ttl.is_none() && is_target(flight.to));
    flights.fold((0, 0), |(count, bytes), flight| {
        (count + 1, bytes + flight.bytes.len())
    })
}

#[test]
fn a_flood_of_replayed_initiations_disturbs_no_session() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    for at in 0..4 {
        lab[at].rekey_after = 4 * SECOND;
        lab.restart(at);
        lab.run(SECOND);
    }
    let a = lab.remote(0);
    let is_initiation = |flight: &&Flight| {
        flight.to == a
            && matches!(
                Datagram::parse(&flight.bytes),
                Some(Datagram::Initiation(_))
            )
    };
    // Replay the latest initiation of a connected peer, from its own address and from spoofed ones.
    let old = lab.sent().iter().rfind(is_initiation).unwrap().clone();
    let mut sessions = BTreeMap::<usize, Vec<u32>>::new();
    for tenth in 0..80 {
        for n in 0..2000 {
            let from = if n % 2 == 0 { old.from } else { forged(n) };
            lab.arrive(&Flight {
                from,
                ..old.clone()
            });
        }
        if tenth == 40 {
            lab.restart(3);
        }
        for other in 1..4 {
            lab.send(other, 0, b"packet");
        }
        lab.run(SECOND / 10);
        for other in 1..4 {
            let session = lab
                .session(0, other)
                .unwrap_or_else(|| panic!("{other} has lost its session"));
            let of_other = sessions.entry(other).or_default();
            if of_other.last() != Some(&session.local_index) {
                of_other.push(session.local_index);
            }
        }
    }
    assert!(
        sessions.values().all(|all| all.len() >= 2),
        "keys are replaced every 4 s: {sessions:?}"
    );
    assert!(
        lab.connected(0, 3) && lab.connected(3, 0),
        "the restarted machine must reconnect"
    );
    assert_eq!(lab.received(0).len(), 3 * 80, "no packet must be lost");
    assert!(lab.drops(0, DropReason::Handshake) >= 159_900);
}

#[test]
fn a_flood_with_a_used_invite_does_not_block_new_invites() {
    let mut lab = Lab::with(&["b"]);
    let invite = lab.invite(0, &any_member());
    lab.apply(&invite, "c");
    lab.run(ENROLMENT_LIFE + SECOND);
    // The invite is used by now. Its holder floods the issuer with first messages and never
    // continues.
    let first = lab.sent().iter().rfind(
        |flight| matches!(Datagram::parse(&flight.bytes), Some(Datagram::Enrolment(e)) if e.stage == 1),
    );
    let first = first.unwrap().clone();
    let Some(Datagram::Enrolment(message)) = Datagram::parse(&first.bytes) else {
        panic!()
    };
    let begin = |lab: &mut Lab, conversation: u32| {
        let bytes = write_enrolment(1, &invite.id, conversation, message.body, &invite.mac_key());
        lab.arrive(&Flight {
            from: forged(conversation),
            to: first.to,
            bytes,
            ttl: None,
        });
    };
    (0..100).for_each(|n| begin(&mut lab, n));
    let d = lab.enrol("d");
    assert_eq!(lab.view(d).own.name.as_str(), "d");
    // A moment after the flood, a joiner with that invite still gets a clear refusal.
    lab.run(SECOND);
    let late = lab.apply(&invite, "e");
    lab.run(SECOND);
    assert_eq!(
        lab.refusal_of(late),
        membership::JoinError::Refused(wire::enrolment::EnrolmentRefusal::Used)
    );
}

#[test]
fn enrolment_replies_are_at_most_half_the_size_of_requests() {
    let mut lab = Lab::with(&["b"]);
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    let before = lab.sent().len();
    lab.apply(&invite, "c");
    lab.run(SECOND);
    let of_joiner = |flight: &&Flight| matches!(Datagram::parse(&flight.bytes), Some(Datagram::Enrolment(e)) if e.stage % 2 == 1);
    let heard: Vec<Flight> = lab.sent()[before..]
        .iter()
        .filter(of_joiner)
        .cloned()
        .collect();
    let to_both: Vec<Flight> = (0..2)
        .flat_map(|at| heard.iter().map(move |flight| (at, flight)))
        .map(|(at, flight)| Flight {
            to: lab.remote(at),
            ..flight.clone()
        })
        .collect();
    assert!(
        to_both.len() >= 4,
        "the first and third messages must be replayed to both machines"
    );
    let since = lab.sent().len();
    let mut came = 0;
    for n in 0..10 {
        for flight in &to_both {
            came += flight.bytes.len();
            lab.arrive(&Flight {
                from: forged(n),
                ..flight.clone()
            });
            lab.run(SECOND / 10);
        }
    }
    let (count, bytes) = sent_to(&lab, since, |to| (0..10).any(|n| to == forged(n)));
    assert!(
        count > 0 && 2 * bytes <= came,
        "{count} datagrams of {bytes} bytes for {came}"
    );
}

/// A member advertises a victim's addresses and leaves. Returns the number of datagrams that the
/// victim receives in each minute.
fn aimed(others: usize, minutes: usize) -> Vec<usize> {
    let names: Vec<String> = (0..others).map(|n| format!("m{n}")).collect();
    let mut lab = Lab::new();
    for name in &names {
        lab.enrol(name);
    }
    lab.run(10 * SECOND);
    let is_victim = |to: Remote| {
        to.address()
            .is_some_and(|to| to.ip().to_string() == "203.0.113.5")
    };
    let victim = |port: u16| Candidate::new(([203, 0, 113, 5], port).into()).unwrap();
    lab.command(others, |node, now| {
        node.peering_mut()
            .handle_candidates((1..=8).map(victim).collect(), now)
    });
    lab.run(2 * SECOND);
    lab.pause(others);
    let minute = |_| {
        let since = lab.sent().len();
        lab.run(60 * SECOND);
        sent_to(&lab, since, is_victim).0
    };
    (0..minutes).map(minute).collect()
}

#[test]
fn traffic_to_a_falsely_advertised_address_is_bounded() {
    // The tests of `nat::unverified` show that this traffic stops eventually.
    let few = aimed(5, 6);
    assert!(
        few[0] <= 30 && few[1..].iter().all(|minute| *minute <= 10),
        "{few:?}"
    );
    let many = aimed(24, 2);
    assert!(many.iter().all(|minute| *minute <= 120), "{many:?}");
}

#[test]
fn traffic_to_a_victim_named_in_punch_requests_is_bounded() {
    let mut lab = Lab::with(&["b", "c", "d", "e"]);
    let callers = lab.remotes();
    // The attacker reaches the others only through the first node.
    let caller = callers[1];
    let others = callers[2..].to_vec();
    let is_direct = move |one, other| one == caller && others.contains(&other);
    lab.lose(move |flight| is_direct(flight.from, flight.to) || is_direct(flight.to, flight.from));
    lab.run(60 * SECOND);
    assert!((2..5).all(|at| lab.connected(1, at)));
    let victim = |port: u16| Candidate::new(([203, 0, 113, 5], port).into()).unwrap();
    let is_victim = |to: Remote| {
        to.address()
            .is_some_and(|to| to.ip().to_string() == "203.0.113.5")
    };
    let ids: Vec<_> = (2..5).map(|at| lab.id(at)).collect();
    let mut minute = |minute: u64| {
        let since = lab.sent().len();
        for second in 0..60 {
            let nonce = minute * 60 + second;
            let profile = NatProfile {
                mapping: [
                    Dependence::AddressAndPortDependent,
                    Dependence::EndpointIndependent,
                ][second as usize % 2],
                filtering: Dependence::AddressAndPortDependent,
                ports: Ports::Random,
                ..NatProfile::default()
            };
            for id in &ids {
                // With new addresses, the peer begins with the first kind of attempt again.
                let candidates = (1..=8)
                    .map(|port| victim(port + 8 * second as u16))
                    .collect();
                let public = Some(victim(9));
                let last_port = None;
                let level = (second / 2 % 4) as u8;
                let call = Message::PunchRequest {
                    nonce,
                    is_answer: false,
                    level,
                    profile,
                    candidates,
                    public,
                    last_port,
                };
                lab.command(1, |node, now| node.send(id, &call, now));
            }
            lab.run(SECOND);
        }
        sent_to(&lab, since, is_victim).0
    };
    let sent: Vec<usize> = (0..3).map(&mut minute).collect();
    assert!(
        sent[0] > 0 && sent.iter().all(|sent| *sent <= 3 * 5 * 2),
        "{sent:?}"
    );
}

#[test]
fn empty_summaries_trigger_a_bounded_stream_of_records() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(10 * SECOND);
    let a = lab.id(0);
    let b = lab.remote(1);
    let signing = lab[2].identity.clone().signing.clone();
    let owner = lab.id(2);
    for n in 0..100 {
        let name: wire::Name = format!("service-{n}").parse().unwrap();
        let content = Content::Claim {
            node: owner,
            name,
            sharing: Sharing::Owner,
        };
        let labels = BTreeMap::new();
        let lease = Lease {
            sequence: 1 << 40,
            not_before_s: UNIX_S,
            ttl_s: TTL_S_MAX,
            labels,
        };
        let record = content.sign_lease(lease, &signing).unwrap();
        lab.command(0, |node, now| {
            node.consume_record(record.bytes(), Some(0), None, now)
        });
    }
    lab.pause(2);
    lab.run(SECOND);
    let since = lab.sent().len();
    let seconds = 20;
    for _ in 0..seconds * 50 {
        let everything = Message::Have {
            from: 0,
            to: u64::MAX,
            entries: vec![],
        };
        lab.command(1, |node, now| node.send(&a, &everything, now));
        lab.run(SECOND / 50);
    }
    let (_, bytes) = sent_to(&lab, since, |to| to == b);
    let most = REPLY_BYTES_PER_SECOND * (seconds + REPLY_BURST.as_secs() + 1);
    assert!(bytes as u64 <= most, "{bytes} of {most}");
}

#[test]
fn an_oversized_circuit_route_is_dropped_before_parsing() {
    let mut lab = Lab::with(&["b"]);
    let a = lab.id(0);
    let origin = lab.id(1);
    lab.lose(|_| true);
    for (hops, is_read) in [(ROUTE_MAX, true), (1900, false)] {
        let route = (0..hops).map(|n| wire::NodeId([n as u8; 32])).collect();
        let open = Message::CircuitOpen {
            label: 1,
            route,
            origin,
            passed: vec![],
        };
        lab.command(1, |node, now| node.send(&a, &open, now));
        let Flight {
            from, mut bytes, ..
        } = lab.sent().last().unwrap().clone();
        // The worker drops the message, so the Node never sees it.
        let verdict = inbound(lab.tables(0), &mut bytes, from);
        assert_eq!(matches!(verdict, Inbound::Slow(..)), is_read, "{hops} hops");
        assert!(is_read || verdict == Inbound::Drop(DropReason::Control));
    }
}

#[test]
fn an_overstated_lease_age_does_not_end_another_nodes_service() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(10 * SECOND);
    let a = lab.id(0);
    let owner = lab.id(1);
    let signing = lab[1].identity.clone().signing.clone();
    lab.pause(1);
    let name: wire::Name = "web".parse().unwrap();
    let key = key_of_claim(owner, &name);
    let content = Content::Claim {
        node: owner,
        name,
        sharing: Sharing::Owner,
    };
    let signed_s = lab.node(0).membership().clock().network_s(lab.now());
    let lease = Lease {
        sequence: 1 << 40,
        not_before_s: signed_s,
        ttl_s: 60,
        labels: BTreeMap::new(),
    };
    let bytes = content
        .sign_lease(lease, &signing)
        .unwrap()
        .bytes()
        .to_vec();
    let lie = Message::Record {
        bytes: bytes.into(),
        age_s: Some(59),
    };
    lab.command(2, |node, now| node.send(&a, &lie, now));
    lab.run(45 * SECOND);
    assert!(
        lab.node(0)
            .components()
            .directory
            .registry()
            .get(&key)
            .is_some(),
        "the lease must last until its owner would renew it"
    );
    lab.run(20 * SECOND);
    assert!(
        lab.node(0)
            .components()
            .directory
            .registry()
            .get(&key)
            .is_none(),
        "the lease must still expire"
    );
}
