//! Session handshakes: messages that establish a session, and messages that get no answer.

use crate::lab::{Flight, Lab};
use component::Event;
use fastpath::limits::INITIATIONS_WITHOUT_COOKIE;
use fastpath::session::Role;
use node::DropReason;
use overlay::limits::RESPONSE_PATHS_MAX;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use wire::datagram::{Datagram, INITIATION_LENGTH, UNPROVED_REPLY_LENGTH_MAX, write_initiation};
use wire::handshake::{HandshakeRefusal, Suite};
use wire::mac::{MAC_LENGTH, MacKeys};

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn is_initiation(flight: &Flight) -> bool {
    matches!(
        Datagram::parse(&flight.bytes),
        Some(Datagram::Initiation(_))
    )
}

fn is_response(flight: &Flight) -> bool {
    matches!(Datagram::parse(&flight.bytes), Some(Datagram::Response(_)))
}

fn is_cookie_reply(flight: &Flight) -> bool {
    matches!(
        Datagram::parse(&flight.bytes),
        Some(Datagram::CookieReply(_))
    )
}

/// Two machines, of which `b` has just restarted. The log of earlier datagrams is cleared.
fn restarted_b() -> Lab {
    let mut lab = Lab::with(&["b"]);
    lab.forget_sent();
    lab.restart(1);
    lab
}

/// Floods a machine with a member's initiations until other senders need a cookie.
fn keep_busy(lab: &mut Lab, at: usize) {
    let secret = lab
        .node(at)
        .components()
        .membership
        .members()
        .network()
        .secrets
        .current()
        .clone();
    let keys = MacKeys::of_receiver(&secret, &lab[at].identity.noise_key());
    let from = nat::Remote::udp("198.51.100.1:9".parse().unwrap());
    let to = lab.remote(at);
    for n in 0..INITIATIONS_WITHOUT_COOKIE {
        let bytes = write_initiation(n, b"", &keys, None);
        lab.arrive(&Flight {
            from,
            to,
            bytes,
            ttl: None,
        });
    }
}

fn talk_both_ways(lab: &mut Lab) {
    lab.send(0, 1, b"ping");
    lab.send(1, 0, b"pong");
    lab.run(SECOND);
    assert_eq!(lab.received(1), [b"ping"]);
    assert_eq!(lab.received(0), [b"pong"]);
}

#[test]
fn simultaneous_initiations_agree_on_one_session() {
    // Both members require a cookie first, so their initiations still cross.
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(SECOND);
    lab.pause(0);
    lab.forget_sent();
    // The ML-KEM exchange would replace the session at once. The tests in `secrecy` cover that.
    lab.lose(|flight| {
        let is_control = matches!(Datagram::parse(&flight.bytes), Some(Datagram::Control(_)));
        is_control && flight.bytes.len() > 1000
    });
    lab.restart(1);
    lab.restart(2);
    lab.run(SECOND);
    assert_eq!(
        lab.sent()
            .iter()
            .filter(|flight| is_response(flight))
            .count(),
        2
    );
    let a = lab.control_session(1, 2);
    let b = lab.control_session(2, 1);
    assert_eq!(
        (a.local_index, a.remote_index),
        (b.remote_index, b.local_index),
        "both sides must use the same session"
    );
    let initiators = [a.role, b.role]
        .into_iter()
        .filter(|role| *role == Role::Initiator)
        .count();
    assert_eq!(
        initiators, 1,
        "exactly one side must be the initiator, which starts the rekey"
    );
}

#[test]
fn a_restart_is_noticed_at_once_by_the_other_side() {
    let mut lab = restarted_b();
    lab.run(SECOND / 10);
    assert!(lab.connected(1, 0));
    talk_both_ways(&mut lab);
}

#[test]
fn a_replayed_initiation_gets_no_answer_and_changes_nothing() {
    let mut lab = restarted_b();
    lab.run(SECOND);
    let old = lab
        .sent()
        .iter()
        .find(|flight| is_initiation(flight))
        .unwrap()
        .clone();
    lab.forget_sent();
    let refused = lab.drops(0, DropReason::Handshake);
    let session = lab.session(0, 1).unwrap();
    lab.arrive(&old);
    lab.arrive(&Flight {
        from: nat::Remote::udp("198.51.100.1:9".parse().unwrap()),
        ..old
    });
    assert_eq!(lab.drops(0, DropReason::Handshake), refused + 2);
    assert!(lab.sent().is_empty());
    assert_eq!(lab.session(0, 1).unwrap().local_index, session.local_index);
    talk_both_ways(&mut lab);
}

#[test]
fn after_an_unused_response_a_few_copies_from_other_paths_are_answered_too() {
    let mut lab = restarted_b();
    let responder = lab.remote(0);
    lab.lose(move |flight| flight.to == responder || flight.from == responder);

    // The copies of each initiation arrive from ten addresses, twice each.
    let mut responses = || {
        let is_next = |flight: &&Flight| flight.to == responder && is_initiation(flight);
        let initiation = loop {
            lab.run(SECOND / 10);
            if let Some(flight) = lab.sent().iter().find(is_next) {
                break flight.clone();
            }
        };
        for port in (1..=10).flat_map(|port| [port; 2]) {
            lab.arrive(&Flight {
                from: nat::Remote::udp(([198, 51, 100, 1], port).into()),
                ..initiation.clone()
            });
        }
        let sent = lab.take_sent();
        sent.iter().filter(|flight| is_response(flight)).count()
    };
    assert_eq!([responses(), responses()], [1, RESPONSE_PATHS_MAX]);
}

#[test]
fn a_late_response_does_not_count_as_a_lost_packet() {
    let mut lab = restarted_b();
    lab.run(SECOND);
    let late = lab
        .sent()
        .iter()
        .find(|flight| is_response(flight))
        .unwrap()
        .clone();
    let count = |lab: &Lab, reason| lab.drops(0, reason) + lab.drops(1, reason);
    let [handshakes, lost] =
        [DropReason::Handshake, DropReason::NoSession].map(|reason| count(&lab, reason));

    lab.arrive(&late);

    assert_eq!(count(&lab, DropReason::Handshake), handshakes + 1);
    assert_eq!(count(&lab, DropReason::NoSession), lost);
}

#[test]
fn a_tampered_response_leaves_the_attempt_alive() {
    let mut lab = restarted_b();
    let caught = Rc::new(RefCell::new(vec![]));
    let catch = caught.clone();
    lab.lose(move |flight| {
        let is_response = is_response(flight);
        if is_response {
            catch.borrow_mut().push(flight.clone());
        }
        is_response
    });
    lab.run(SECOND / 2);
    let truth = caught.borrow()[0].clone();
    let gated = lab.drops(1, DropReason::BadMac1);
    for at in 0..truth.bytes.len() - 2 * MAC_LENGTH {
        let mut bytes = truth.bytes.clone();
        bytes[at] ^= 1;
        let tampered = Flight {
            bytes,
            ..truth.clone()
        };
        lab.arrive(&tampered);
        // The epoch mark and the sender index are outside the Noise message: only the MACs cover
        // them.
        if !(3..8).contains(&at) {
            lab.arrive_unchecked(&tampered);
        }
        assert!(!lab.connected(1, 0), "byte {at}");
    }
    assert!(lab.drops(1, DropReason::BadMac1) > gated);
    lab.lose(|_| false);
    lab.arrive(&truth);
    assert!(lab.connected(1, 0));
    lab.run(SECOND / 4);
    talk_both_ways(&mut lab);
}

#[test]
fn a_corrupted_initiation_from_a_member_gets_no_answer() {
    let mut lab = restarted_b();
    lab.run(SECOND);
    let old = lab
        .sent()
        .iter()
        .find(|flight| is_initiation(flight))
        .unwrap()
        .clone();
    lab.forget_sent();
    for at in (10..400).step_by(3) {
        lab.run(SECOND / 20);
        let mut bytes = old.bytes.clone();
        bytes[at] ^= 1;
        lab.arrive_unchecked(&Flight {
            bytes,
            ..old.clone()
        });
    }
    assert!(
        !lab.sent()
            .iter()
            .any(|flight| is_response(flight) || is_cookie_reply(flight))
    );
}

#[test]
fn a_cookie_reply_is_answered_at_once() {
    let mut lab = Lab::with(&["b"]);
    lab.run(SECOND);
    lab.pause(1);
    keep_busy(&mut lab, 0);
    lab.forget_sent();
    lab.restart(1);
    lab.run(SECOND / 10);
    let b = lab.remote(1);
    let initiations: Vec<_> = lab
        .sent()
        .iter()
        .filter(|f| f.from == b && is_initiation(f))
        .cloned()
        .collect();
    assert_eq!(
        lab.sent()
            .iter()
            .filter(|flight| is_cookie_reply(flight))
            .count(),
        1
    );
    assert_eq!(initiations.len(), 2);
    let body = INITIATION_LENGTH - 2 * MAC_LENGTH;
    let shown = INITIATION_LENGTH - MAC_LENGTH;
    assert_eq!(
        initiations[0].bytes[..body],
        initiations[1].bytes[..body],
        "the retry must be the same message with a cookie"
    );
    assert_eq!(initiations[0].bytes[shown..], [0; MAC_LENGTH]);
    assert_ne!(initiations[1].bytes[shown..], [0; MAC_LENGTH]);
    assert!(lab.connected(1, 0));
    talk_both_ways(&mut lab);
}

#[test]
fn a_cookie_reply_causes_no_traffic_to_uncontacted_addresses() {
    let mut lab = Lab::with(&["b"]);
    lab.run(SECOND);
    lab.pause(1);
    let b = lab.remote(1);
    keep_busy(&mut lab, 0);
    lab.forget_sent();
    lab.lose(is_cookie_reply);
    lab.restart(1);
    lab.run(SECOND / 10);
    let reply = lab
        .sent()
        .iter()
        .find(|flight| is_cookie_reply(flight))
        .unwrap()
        .clone();
    lab.forget_sent();
    lab.arrive(&Flight {
        from: nat::Remote::udp("203.0.113.9:9".parse().unwrap()),
        ..reply.clone()
    });
    assert!(
        lab.sent().is_empty(),
        "nothing must be sent to an uncontacted address"
    );
    for _ in 0..20 {
        lab.arrive(&reply);
    }
    let answers = lab
        .sent()
        .iter()
        .filter(|flight| flight.from == b && is_initiation(flight))
        .count();
    assert!(
        (1..=8).contains(&answers),
        "{answers} answers to one cookie reply that was copied"
    );
}

#[test]
fn a_forged_cookie_reply_causes_no_traffic() {
    let mut lab = restarted_b();
    let reply = {
        let Some(Datagram::Initiation(initiation)) = Datagram::parse(&lab.sent()[0].bytes) else {
            panic!()
        };
        let receiver = initiation.sender;
        wire::datagram::write_cookie_reply(&wire::datagram::CookieReply {
            mark: 1,
            receiver,
            nonce: [1; 16],
            sealed: [2; 32],
            mac: [3; 16],
        })
    };
    let from = lab.remote(0);
    let to = lab.remote(1);
    lab.forget_sent();
    lab.arrive(&Flight {
        from,
        to,
        bytes: reply,
        ttl: None,
    });
    assert!(lab.sent().is_empty());
    assert_eq!(lab.drops(1, DropReason::BadMac1), 1);
}

#[test]
fn no_reply_to_an_unproved_address_is_longer_than_half_of_the_initiation() {
    let long = |c: &str| c.repeat(63);
    let mut lab = Lab::with(&[&long("b"), &long("c")]);
    for at in 0..3 {
        lab.restart(at);
        lab.run(SECOND);
    }
    let mut asked_for_cookies = 0;
    for (at, reply) in lab
        .sent()
        .iter()
        .enumerate()
        .filter(|(_, f)| is_response(f) || is_cookie_reply(f))
    {
        let initiation = lab.sent()[..at]
            .iter()
            .rfind(|f| is_initiation(f) && f.from == reply.to)
            .unwrap();
        let proved = initiation.bytes[INITIATION_LENGTH - MAC_LENGTH..] != [0; MAC_LENGTH];
        assert!(
            proved || reply.bytes.len() <= UNPROVED_REPLY_LENGTH_MAX,
            "{} bytes",
            reply.bytes.len()
        );
        assert!(reply.bytes.len() < INITIATION_LENGTH);
        asked_for_cookies += usize::from(is_cookie_reply(reply));
    }
    assert!(
        asked_for_cookies > 0,
        "the longest credentials must require a cookie"
    );
}

#[test]
fn negotiates_a_cipher_that_is_fast_on_both_sides() {
    let both = vec![Suite::Aes256Gcm, Suite::ChaCha20Poly1305];
    for (suites, agreed) in [
        (both.clone(), Suite::Aes256Gcm),
        (vec![Suite::ChaCha20Poly1305], Suite::ChaCha20Poly1305),
        (vec![], Suite::ChaCha20Poly1305),
    ] {
        for slow in [0, 1] {
            let mut lab = Lab::with(&["b"]);
            lab[slow].suites.clone_from(&suites);
            lab.restart(0);
            lab.restart(1);
            lab.run(SECOND);
            assert_eq!(lab.session(0, 1).unwrap().suite, agreed);
            talk_both_ways(&mut lab);
        }
    }
}

#[test]
fn a_machine_revoked_while_offline_learns_why_it_is_refused() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.pause(1);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    lab.restart(1);
    lab.run(SECOND);
    assert!(!lab.connected(0, 1) && !lab.connected(1, 0));
    let problems = lab.problems(1);
    assert!(
        problems
            .iter()
            .any(|p| p.starts_with("a, c say that this machine was revoked")),
        "{problems:?}"
    );
    let refused = Event::RefusedBy("a".parse().unwrap(), HandshakeRefusal::Revoked);
    assert_eq!(
        lab[1]
            .outputs
            .events
            .iter()
            .filter(|event| **event == refused)
            .count(),
        1
    );
    lab.run(60 * SECOND);
    assert_eq!(
        lab[1]
            .outputs
            .events
            .iter()
            .filter(|event| **event == refused)
            .count(),
        1,
        "the refusal must be reported once"
    );
}

#[test]
fn a_handshake_completes_when_the_round_trip_exceeds_the_first_timeout() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(0);
    lab.run(SECOND);
    lab.set_latency(SECOND * 9 / 10);
    lab.restart(1);
    lab.unpause(0);
    lab.run(15 * SECOND);
    assert!(lab.connected(1, 0) && lab.connected(0, 1));
    let before = lab[1]
        .outputs
        .events
        .iter()
        .filter(|e| matches!(e, Event::Lost(..)))
        .count();
    lab.received(0);
    for n in 0..10u8 {
        lab.send(1, 0, &[n]);
        lab.run(SECOND);
    }
    lab.run(2 * SECOND);
    assert_eq!(lab.received(0).len(), 10);
    let after = lab[1]
        .outputs
        .events
        .iter()
        .filter(|e| matches!(e, Event::Lost(..)))
        .count();
    assert_eq!(after, before, "the session must not be lost");
}

#[test]
fn overloaded_peers_exchange_packets_although_a_round_trip_takes_many_seconds() {
    // At 8 s, the moment of the restart decides whether the post-quantum secret needs a second attempt.
    for (round_trip_s, delay_s, received_min) in [(6, 0, 31), (8, 3, 31), (8, 0, 26), (12, 0, 10)] {
        let mut lab = Lab::with(&["b"]);
        lab.pause(0);
        lab.run(SECOND);
        lab.set_latency(round_trip_s * SECOND / 2);
        lab.run(delay_s * SECOND);
        lab.restart(0);
        lab.restart(1);
        lab.received(0);
        lab.forget_sent();

        for _ in 0..60 {
            lab.send(1, 0, b"hello");
            lab.run(2 * SECOND);
        }
        let is_initiation =
            |it: &&Flight| matches!(Datagram::parse(&it.bytes), Some(Datagram::Initiation(_)));
        let initiations = lab.sent().iter().filter(is_initiation).count();
        let received = lab.received(0).len();
        assert!(received >= received_min, "{received} at {round_trip_s} s");
        assert!(initiations < 25, "{initiations} at {round_trip_s} s");
    }
}
