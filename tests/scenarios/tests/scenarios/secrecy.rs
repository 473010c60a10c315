//! Post-quantum secrecy: sessions get an ML-KEM secret without packet loss, despite lost messages,
//! restarts and older peers.

use crate::handshake::is_initiation;
use crate::lab::{Flight, Lab};
use node::DropReason;
use overlay::fixture;
use overlay::limits::{KEM_ATTEMPTS_MAX, KEM_OVERDUE, REKEY_AFTER};
use problem::Problem;
use std::time::Duration;
use wire::datagram::Datagram;

const SECOND: Duration = Duration::from_secs(1);

/// Whether both ends encrypt with the same session, and it has an ML-KEM secret.
fn is_secret(lab: &Lab, a: usize, b: usize) -> bool {
    let index = |from, to| {
        lab.session(from, to)
            .map(|session| (session.local_index, session.remote_index))
    };
    let says = |from, to| lab.peer(from, to).unwrap().is_post_quantum == Some(true);
    index(a, b) == index(b, a).map(|(local, remote)| (remote, local)) && says(a, b) && says(b, a)
}

/// Both sides send a packet every 10 ms for this time. Returns the number of lost packets.
fn lost_in(lab: &mut Lab, time: Duration) -> usize {
    let rounds = time.as_millis() / 10;
    for _ in 0..rounds {
        lab.send(0, 1, b"x");
        lab.send(1, 0, b"x");
        lab.run(SECOND / 100);
    }
    lab.run(SECOND / 10);
    // Packets that have waited since an earlier call may arrive too.
    (2 * rounds as usize).saturating_sub(lab.received(0).len() + lab.received(1).len())
}

/// Whether a datagram is the answer to an encapsulation key. No other message has that length.
fn is_ciphertext(flight: &Flight) -> bool {
    (1120..1150).contains(&flight.bytes.len())
}

/// Two machines that have just started, with an attacker between them that drops the exchange.
fn blocked() -> Lab {
    let mut lab = Lab::with(&["b"]);
    lab.lose(is_ciphertext);
    lab.restart(0);
    lab.restart(1);
    lab
}

/// The number of datagrams with packets that the machines have sent.
fn data_on_the_wire(lab: &Lab) -> usize {
    let is_data = |flight: &&Flight| {
        matches!(
            Datagram::parse(&flight.bytes),
            Some(Datagram::Data(_) | Datagram::ChecksumOffloaded(_) | Datagram::Shaped(_))
        )
    };
    lab.sent().iter().filter(is_data).count()
}

fn initiations(lab: &Lab) -> usize {
    let is_initiation = |flight: &&Flight| {
        matches!(
            Datagram::parse(&flight.bytes),
            Some(Datagram::Initiation(_))
        )
    };
    lab.sent().iter().filter(is_initiation).count()
}

#[test]
fn the_second_session_uses_ml_kem_without_packet_loss() {
    let mut lab = Lab::with(&["b"]);
    for at in [0, 1] {
        lab.restart(at);
        lab.run(SECOND / 20);
        assert_eq!(lost_in(&mut lab, SECOND), 0);
        assert!(is_secret(&lab, 0, 1), "after a restart of {at}");
    }
}

#[test]
fn each_rekey_has_a_new_secret() {
    let mut lab = Lab::with(&["b"]);
    let key_exchanges = |lab: &Lab| {
        let sent = [0, 1].map(|at| lab.node(at).peering().sent().clone());
        let tallies = sent.iter().flat_map(|sent| sent.iter().collect::<Vec<_>>());
        tallies
            .filter(|(kind, _)| *kind == "key_exchange")
            .map(|(_, tally)| tally.datagrams)
            .sum::<u64>()
    };
    assert_eq!(lost_in(&mut lab, SECOND), 0);
    for _ in 0..3 {
        let before = key_exchanges(&lab);
        let session = lab.session(0, 1).unwrap().local_index;
        assert_eq!(lost_in(&mut lab, REKEY_AFTER + 2 * SECOND), 0);
        assert_eq!(key_exchanges(&lab), before + 2);
        assert_ne!(lab.session(0, 1).unwrap().local_index, session);
        assert!(is_secret(&lab, 0, 1));
    }
}

#[test]
fn the_key_exchange_survives_message_loss() {
    let mut lab = Lab::with(&["b"]);
    let mut rng = wire::SplitMix64::new(1);
    // Lose half of the long messages: keys, ciphertexts and initiations.
    lab.lose(move |flight| flight.bytes.len() > 1000 && rng.draw().is_multiple_of(2));
    lab.restart(1);
    lab.run(240 * SECOND);
    assert!(is_secret(&lab, 0, 1));
    lab.lose(|_| false);
    assert_eq!(lost_in(&mut lab, SECOND), 0);
}

#[test]
fn a_blocked_key_exchange_stops_packets_and_is_reported() {
    let mut lab = blocked();
    lab.run(SECOND);
    assert_eq!(lab.view(0).problems, []);

    lab.run(KEM_OVERDUE);
    lab.forget_sent();
    lost_in(&mut lab, 20 * SECOND);
    assert_eq!(data_on_the_wire(&lab), 0);
    assert!(initiations(&lab) <= 22, "{} initiations", initiations(&lab));
    for (at, peer) in [(0, "b"), (1, "a")] {
        let machines = vec![peer.to_owned()];
        let problem = Problem::PostQuantumBlocked { machines };
        assert_eq!(lab.view(at).problems, [problem]);
    }

    lab.lose(|_| false);
    lost_in(&mut lab, 3 * SECOND);
    assert_eq!(lost_in(&mut lab, SECOND), 0);
    assert!(is_secret(&lab, 0, 1));
    assert_eq!(lab.view(0).problems, []);
}

#[test]
fn a_blocked_key_exchange_has_bounded_retries_and_a_packet_of_either_side_restarts_it() {
    for (sender, receiver) in [(0, 1), (1, 0)] {
        let mut lab = blocked();
        lab.run(SECOND);
        lab.forget_sent();
        lab.run(5 * REKEY_AFTER);
        let is_key = |flight: &&Flight| flight.bytes.len() == 1222;
        let keys = lab.sent().iter().filter(is_key).count();
        assert!(
            (4..=KEM_ATTEMPTS_MAX as usize).contains(&keys),
            "{keys} keys"
        );

        lab.lose(|_| false);
        lab.send(sender, receiver, b"x");
        lab.run(SECOND);
        assert_eq!(lab.received(receiver).len(), 1);
        assert!(is_secret(&lab, 0, 1));
    }
}

#[test]
fn a_peer_gets_its_secret_although_a_clone_has_initiated_last() {
    for (at, original) in [(0, 1), (1, 0)] {
        let mut lab = Lab::with(&["b"]);
        lab.run(SECOND);
        lab.lose(is_ciphertext);
        lab.restart(original);
        lab.run(SECOND);

        let (node, now) = (lab.id(original), lab.now());
        let run_of_clone = 7;
        fixture::peer(lab.node_mut(at).components_mut().peering, &node).see_run(run_of_clone, now);

        lab.lose(|_| false);
        lost_in(&mut lab, 3 * KEM_OVERDUE);
        assert!(is_secret(&lab, 0, 1), "at {at}");
    }
}

#[test]
fn a_returning_clone_takes_no_packet_from_a_machine_that_has_only_answered() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(1);
    let clone = lab.clone_machine(1);
    lab.run(5 * SECOND);
    lab.pause(clone);
    lab.unpause(1);
    lab.restart(1);
    lab.run(5 * SECOND);

    // The founder knows both earlier runs, and learns nothing of the next one.
    let remote = lab.remote(1);
    lab.lose(move |flight| flight.from == remote && is_initiation(flight));
    lab.restart(1);
    lost_in(&mut lab, 30 * SECOND);
    assert!(is_secret(&lab, 0, 1));

    lab.unpause(clone);
    lab.send(clone, 0, b"x");
    assert_eq!(lost_in(&mut lab, 30 * SECOND), 0);
    assert!(lab.problems(0).iter().any(|it| it.contains("same keys")));
}

#[test]
fn a_refused_rekey_keeps_the_secret() {
    let mut lab = Lab::with(&["b"]);
    lab.run(SECOND);

    // A clone has sent later timestamps, so the next initiation of each machine is stale.
    for (at, other) in [(0, 1), (1, 0)] {
        let node = lab.id(other);
        fixture::peer(lab.node_mut(at).components_mut().peering, &node).advance_timestamp();
    }
    let key_exchanges = |lab: &Lab| lab.sent().iter().filter(|it| is_ciphertext(it)).count();
    let before = key_exchanges(&lab);

    assert_eq!(lost_in(&mut lab, REKEY_AFTER + 10 * SECOND), 0);
    assert!(is_secret(&lab, 0, 1));
    assert_eq!(key_exchanges(&lab), before + 1, "one for the rekey");
}

#[test]
fn a_restarted_peer_that_was_dialled_loses_no_packet_at_its_first_initiation() {
    for (at, restarted) in [(0, 1), (1, 0)] {
        let mut lab = Lab::with(&["b"]);
        lab.restart(restarted);
        lab.run(SECOND);

        // The other machine knows the previous run, and learns nothing of the next one.
        let remote = lab.remote(restarted);
        lab.lose(move |flight| flight.from == remote && is_initiation(flight));
        lab.restart(restarted);
        lost_in(&mut lab, 15 * SECOND);
        assert!(lab.connected(restarted, at));

        lab.lose(|_| false);
        let (node, now) = (lab.id(at), lab.now());
        fixture::peer(lab.node_mut(restarted).components_mut().peering, &node).retry_now(now);
        lab.poll(restarted);

        let dropped = lab.drops(at, DropReason::NoSession);
        lost_in(&mut lab, 3 * SECOND);
        assert!(is_secret(&lab, 0, 1));
        assert_eq!(lab.drops(at, DropReason::NoSession), dropped, "at {at}");
    }
}

#[test]
fn a_first_initiation_that_arrives_after_the_key_exchange_loses_no_packet() {
    for late in [0, 1] {
        let mut lab = Lab::with(&["b"]);
        let remote = lab.remote(late);
        let is_late = move |flight: &Flight| flight.from == remote && is_initiation(flight);
        lab.lose(is_late);
        lab.forget_sent();
        lab.restart(0);
        lab.restart(1);
        lab.run(SECOND / 100);

        lab.lose(|_| false);
        lost_in(&mut lab, SECOND / 2);
        assert!(is_secret(&lab, 0, 1));

        // For example, it has waited for IPv6's neighbour discovery.
        let initiation = lab.sent().iter().find(|it| is_late(it)).unwrap().clone();
        lab.fly(initiation);
        assert_eq!(lost_in(&mut lab, SECOND), 0, "from {late}");
    }
}

#[test]
fn a_peer_that_has_lost_its_secret_gets_no_packets() {
    let mut lab = Lab::with(&["b"]);
    assert_eq!(lost_in(&mut lab, SECOND), 0);
    lab.lose(is_ciphertext);
    lab.restart(1);
    lab.run(SECOND);
    lab.forget_sent();
    lab.send(0, 1, b"x");
    lab.run(SECOND);
    assert!(lab.connected(0, 1));
    assert_eq!(data_on_the_wire(&lab), 0);
}

#[test]
fn even_the_first_packet_waits_for_the_secret() {
    let mut lab = blocked();
    lab.forget_sent();
    lab.send(0, 1, b"x");
    lab.run(SECOND / 2);
    assert!(lab.connected(0, 1));
    assert_eq!(data_on_the_wire(&lab), 0);

    lab.lose(|_| false);
    lab.run(2 * SECOND);
    assert_eq!(lab.received(1).len(), 1);
}

#[test]
fn simultaneous_key_exchanges_agree_on_one_secret() {
    let mut lab = Lab::with(&["b", "c"]);
    for round in 0..5 {
        lab.restart(1);
        lab.restart(2);
        lab.run(SECOND);
        assert!(is_secret(&lab, 1, 2), "round {round}");
        // Both sides rekey at the same time, with the existing secret.
        for (at, other) in [(1, 2), (2, 1)] {
            let other = lab.id(other);
            lab.command(at, |node, now| {
                fixture::peer(node.components_mut().peering, &other).start_handshake(now)
            });
        }
        lab.run(SECOND);
        assert!(is_secret(&lab, 1, 2), "round {round}, crossing");
    }
}

#[test]
fn sessions_stay_post_quantum_across_epochs() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    lab.run(SECOND);
    for revoked in ["c", "d"] {
        lab.command(0, |node, now| node.membership_mut().revoke(revoked, now))
            .unwrap();
        assert_eq!(lost_in(&mut lab, REKEY_AFTER + 2 * SECOND), 0);
        assert!(is_secret(&lab, 0, 1), "after {revoked}");
    }
}
