//! Packets that wait for a session.

use crate::lab::Lab;
use fastpath::Outbound;
use node::DropReason;
use overlay::limits::{REJECT_AFTER, STAGED_LIFE, STAGED_PACKETS_MAX, STAGED_PACKETS_TOTAL_MAX};
use std::time::Duration;
use wire::datagram::Datagram;
use wire::icmp::Unreachable;

const SECOND: Duration = Duration::from_secs(1);

/// `a` and peers whose addresses it knows, but which have not answered for a while.
fn silent(names: &[&str]) -> Lab {
    let mut lab = Lab::with(names);
    lab.lose(|_| true);
    (1..lab.machines().len()).for_each(|at| lab.pause(at));
    lab.send(0, 1, b"lost");
    lab.run(60 * SECOND);
    lab[0].outputs.unreachable.clear();
    lab
}

fn heal(lab: &mut Lab) {
    lab.lose(|_| false);
    (1..lab.machines().len()).for_each(|at| lab.unpause(at));
}

#[test]
fn packets_wait_for_the_session_and_leave_in_order() {
    let mut lab = silent(&["b"]);
    heal(&mut lab);
    for n in 0..10u8 {
        assert!(matches!(lab.send(0, 1, &[n]), Outbound::Stage(_)), "{n}");
    }
    lab.run(SECOND / 4);
    assert_eq!(
        lab.received(1),
        (0..10u8).map(|n| vec![n]).collect::<Vec<_>>()
    );
    assert!(lab[0].outputs.unreachable.is_empty());
}

#[test]
fn the_first_packet_triggers_a_handshake_despite_backoff() {
    let mut lab = silent(&["b"]);
    let sent = lab.sent().len();
    lab.send(0, 1, b"hurry");
    assert!(
        lab.sent().len() > sent,
        "the first packet must trigger an initiation"
    );
    let sent = lab.sent().len();
    lab.send(0, 1, b"hurry");
    assert_eq!(
        lab.sent().len(),
        sent,
        "the second packet must not trigger another"
    );
}

#[test]
fn a_lost_initiation_is_sent_again_while_packets_wait() {
    let mut lab = silent(&["b"]);
    lab.run(REJECT_AFTER);
    lab.unpause(1);
    let a = lab.remote(0);
    let mut left = 1;
    lab.lose(move |flight| {
        let is_initiation = matches!(
            Datagram::parse(&flight.bytes),
            Some(Datagram::Initiation(_))
        );
        let is_first = is_initiation && flight.from == a && left > 0;
        left -= usize::from(is_first);
        is_first || is_initiation && flight.from != a
    });
    lab.send(0, 1, b"in spite of it");
    lab.run(STAGED_LIFE);
    assert_eq!(lab.received(1), [b"in spite of it"]);
}

#[test]
fn the_oldest_staged_packet_is_dropped_at_the_limit() {
    let mut lab = silent(&["b"]);
    for n in 0..STAGED_PACKETS_MAX as u8 + 2 {
        lab.send(0, 1, &[n]);
    }
    let refused = std::mem::take(&mut lab[0].outputs.unreachable);
    assert_eq!(
        refused
            .iter()
            .map(|(packet, _)| packet[20])
            .collect::<Vec<_>>(),
        [0, 1]
    );
    assert!(
        refused
            .iter()
            .all(|(_, reason)| *reason == Unreachable::HostUnreachable)
    );
    assert_eq!(lab.drops(0, DropReason::StagedFull), 2);
    heal(&mut lab);
    lab.run(2 * SECOND);
    assert_eq!(lab.received(1).len(), STAGED_PACKETS_MAX);
}

#[test]
fn the_sender_of_an_expired_staged_packet_is_notified() {
    let mut lab = silent(&["b"]);
    let offline = lab.drops(0, DropReason::PeerOffline);
    lab.send(0, 1, b"patient");
    lab.run(STAGED_LIFE - SECOND / 100);
    assert!(lab[0].outputs.unreachable.is_empty());
    lab.run(SECOND / 50);
    let (packet, reason) = &lab[0].outputs.unreachable[0];
    assert_eq!(
        (&packet[20..], *reason),
        (&b"patient"[..], Unreachable::HostUnreachable)
    );
    assert_eq!(lab.drops(0, DropReason::PeerOffline), offline + 1);
    heal(&mut lab);
    lab.run(60 * SECOND);
    assert!(
        lab.received(1).is_empty(),
        "the expired packet must not be delivered"
    );
}

#[test]
fn staged_packets_have_a_limit_across_all_peers() {
    let names: Vec<String> = (0..STAGED_PACKETS_TOTAL_MAX / STAGED_PACKETS_MAX + 1)
        .map(|n| format!("n{n}"))
        .collect();
    let mut lab = silent(&names.iter().map(String::as_str).collect::<Vec<_>>());
    for to in 1..lab.machines().len() {
        for n in 0..STAGED_PACKETS_MAX as u8 {
            lab.send(0, to, &[n]);
        }
    }
    assert_eq!(
        lab.drops(0, DropReason::StagedFull),
        STAGED_PACKETS_MAX as u64
    );
    assert_eq!(lab[0].outputs.unreachable.len(), STAGED_PACKETS_MAX);
    lab.run(STAGED_LIFE);
    assert_eq!(
        lab[0].outputs.unreachable.len(),
        names.len() * STAGED_PACKETS_MAX,
        "each sender must be notified"
    );
    assert!(matches!(lab.send(0, 1, b"room again"), Outbound::Stage(_)));
    assert_eq!(
        lab[0].outputs.unreachable.len(),
        names.len() * STAGED_PACKETS_MAX
    );
}

#[test]
fn staged_packets_are_refused_when_their_peer_is_revoked() {
    let mut lab = silent(&["b"]);
    lab.send(0, 1, b"waiting");
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    assert_eq!(lab[0].outputs.unreachable.len(), 1);
    assert_eq!(lab[0].outputs.unreachable[0].1, Unreachable::NoRoute);
}
