//! Post-quantum secrecy: sessions get an ML-KEM secret without packet loss, despite lost messages,
//! restarts and older peers.

use super::lab::{Flight, Lab};
use super::revision::range;
use crate::DropReason;
use crate::limits::{KEM_ATTEMPTS_MAX, REKEY_AFTER};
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
    2 * rounds as usize - lab.received(0).len() - lab.received(1).len()
}

fn initiations(lab: &Lab) -> usize {
    let is_initiation = |flight: &&Flight| {
        matches!(
            Datagram::parse(&flight.bytes),
            Some(Datagram::Initiation(_))
        )
    };
    lab.sent.iter().filter(is_initiation).count()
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
        let sent = [0, 1].map(|at| lab.machines[at].node.peering().sent().clone());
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
    lab.lose = Box::new(move |flight| flight.bytes.len() > 1000 && rng.draw().is_multiple_of(2));
    lab.restart(1);
    lab.run(240 * SECOND);
    assert!(is_secret(&lab, 0, 1));
    lab.lose = Box::new(|_| false);
    assert_eq!(lost_in(&mut lab, SECOND), 0);
}

#[test]
fn a_blocked_key_exchange_keeps_the_session_and_has_bounded_retries() {
    let mut lab = Lab::with(&["b"]);
    // Ciphertexts are the only control messages of that length.
    lab.lose = Box::new(|flight| (1120..1150).contains(&flight.bytes.len()));
    lab.restart(1);
    lab.run(SECOND);
    lab.sent.clear();
    assert_eq!(lost_in(&mut lab, 3 * REKEY_AFTER), 0);
    assert!(lab.connected(0, 1) && !is_secret(&lab, 0, 1));
    assert!(initiations(&lab) <= 4, "{} initiations", initiations(&lab));
    let asks = lab
        .sent
        .iter()
        .filter(|flight| flight.bytes.len() == 1222)
        .count();
    assert!(
        (8..=4 * KEM_ATTEMPTS_MAX as usize).contains(&asks),
        "{asks} keys"
    );
    lab.lose = Box::new(|_| false);
    assert_eq!(lost_in(&mut lab, REKEY_AFTER + 20 * SECOND), 0);
    assert!(is_secret(&lab, 0, 1));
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
                node.transport
                    .peers
                    .get_mut(&other)
                    .unwrap()
                    .start_handshake(now)
            });
        }
        lab.run(SECOND);
        assert!(is_secret(&lab, 1, 2), "round {round}, crossing");
    }
}

#[test]
fn no_key_exchange_is_sent_to_an_older_revision() {
    let mut lab = Lab::with_one_old(&["b"], 1);
    lab.machines[1].revisions = range(1, 2);
    lab.restart(1);
    lab.run(SECOND);
    assert_eq!(lost_in(&mut lab, REKEY_AFTER + 20 * SECOND), 0);
    assert_eq!(lab.peer(0, 1).unwrap().is_post_quantum, Some(false));
    assert_eq!(
        (
            lab.drops(0, DropReason::Control),
            lab.drops(1, DropReason::Control)
        ),
        (0, 0)
    );
    lab.machines[1].revisions = range(1, 3);
    lab.restart(1);
    lab.run(SECOND);
    assert!(
        is_secret(&lab, 0, 1),
        "the session must be post-quantum after the upgrade"
    );
}

#[test]
fn sessions_stay_post_quantum_across_epochs() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    lab.run(SECOND);
    for revoked in ["c", "d"] {
        lab.command(0, |node, now| node.revoke(revoked, now))
            .unwrap();
        assert_eq!(lost_in(&mut lab, REKEY_AFTER + 2 * SECOND), 0);
        assert!(is_secret(&lab, 0, 1), "after {revoked}");
    }
}
