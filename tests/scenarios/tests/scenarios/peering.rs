//! Sessions and paths between two or three machines, from the first packet to their loss.

use std::time::Duration;

use fastpath::SlowInput;
use nat::Remote;
use wire::datagram::Datagram;
use wire::handshake::HandshakeRefusal;
use wire::icmp::Unreachable;

use super::lab::{Flight, LATENCY, Lab};
use node::limits::STAGED_LIFE;
use node::{DropReason, Event, PathView};

const SECOND: Duration = Duration::from_secs(1);

/// Loses all datagrams between the machines of each pair.
fn separate(lab: &mut Lab, pairs: &[[usize; 2]]) {
    let remotes = |pair: &[usize; 2]| pair.map(|at| lab.remote(at));
    let pairs = Vec::from_iter(pairs.iter().map(remotes));
    lab.lose(move |flight| {
        let is_between =
            |pair: &[Remote; 2]| pair.contains(&flight.from) && pair.contains(&flight.to);
        pairs.iter().any(is_between)
    });
}

/// Two machines that know each other, have just restarted, and have no session.
fn restarted() -> Lab {
    let mut lab = Lab::with(&["b"]);
    lab.run(60 * SECOND);
    separate(&mut lab, &[[0, 1]]);
    for at in [0, 1] {
        lab.restart(at);
        lab[at].outputs.events.clear();
    }
    lab
}

fn count(lab: &Lab, at: usize, matches: fn(&Event) -> bool) -> usize {
    lab[at]
        .outputs
        .events
        .iter()
        .filter(|it| matches(it))
        .count()
}

#[test]
fn a_packet_waits_for_a_post_quantum_session() {
    let mut lab = restarted();
    lab.send(0, 1, b"packet");
    separate(&mut lab, &[]);

    let is_post_quantum = |lab: &Lab, at, other| lab.peer(at, other).unwrap().is_post_quantum;
    let mut has_waited = false;
    while lab[1].outputs.tun.is_empty() {
        assert_eq!(lab[0].outputs.unreachable, []);
        has_waited |= is_post_quantum(&lab, 0, 1) == Some(false);
        lab.run(Duration::from_millis(5));
    }
    assert!(has_waited, "the first session has no secret");
    assert_eq!(lab.received(1), [b"packet"]);
    assert_eq!(
        [is_post_quantum(&lab, 0, 1), is_post_quantum(&lab, 1, 0)],
        [Some(true); 2]
    );
}

#[test]
fn a_packet_to_a_silent_peer_is_refused() {
    let mut lab = restarted();
    lab.send(0, 1, b"packet");
    lab.run(STAGED_LIFE - Duration::from_millis(1));
    assert_eq!(lab[0].outputs.unreachable, []);

    lab.run(SECOND);
    let reasons = lab[0].outputs.unreachable.iter().map(|(_, reason)| *reason);
    assert_eq!(Vec::from_iter(reasons), [Unreachable::HostUnreachable]);
}

#[test]
fn a_replayed_initiation_is_dropped_without_an_answer() {
    let mut lab = Lab::with(&["b"]);
    let is_initiation =
        |it: &&Flight| matches!(Datagram::parse(&it.bytes), Some(Datagram::Initiation(_)));
    let latest_to = |to| {
        lab.sent()
            .iter()
            .filter(is_initiation)
            .rfind(|sent| sent.to == to)
            .cloned()
    };
    let initiations = Vec::from_iter(lab.remotes().into_iter().filter_map(latest_to));
    let dropped = |lab: &Lab| -> u64 {
        let of = |at| lab.drops(at, DropReason::Handshake) + lab.drops(at, DropReason::BadMac1);
        of(0) + of(1)
    };
    let (sent, before) = (lab.sent().len(), dropped(&lab));

    let from = Remote::udp(([198, 51, 100, 9], 7).into());
    for initiation in &initiations {
        for at in [0, 1] {
            let input = SlowInput::Datagram(initiation.bytes.clone());
            lab.command(at, |node, now| node.handle_slow(input, from, now));
        }
    }
    assert!(dropped(&lab) > before);
    assert_eq!(lab.sent().len(), sent);
}

#[test]
fn a_revoked_node_learns_why_it_gets_no_session() {
    let mut lab = restarted();
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    separate(&mut lab, &[]);
    lab.run(10 * SECOND);

    let is_refusal =
        |event: &Event| matches!(event, Event::RefusedBy(_, HandshakeRefusal::Revoked));
    assert!(count(&lab, 1, is_refusal) > 0);
    assert!(!lab.connected(1, 0) && lab.node(0).components().peering.peers().is_empty());
}

#[test]
fn a_peer_that_no_longer_answers_is_lost_until_it_is_back() {
    let mut lab = Lab::with(&["b"]);
    let is_loss = |event: &Event| matches!(event, Event::Lost(..));
    assert_eq!(count(&lab, 0, is_loss), 0);

    separate(&mut lab, &[[0, 1]]);
    lab.run(120 * SECOND);
    assert!(!lab.connected(0, 1) && count(&lab, 0, is_loss) > 0);

    lab[0].outputs.events.clear();
    separate(&mut lab, &[]);
    lab.run(60 * SECOND);
    assert!(lab.connected(0, 1));
    assert!(count(&lab, 0, |event| matches!(event, Event::Connected(..))) > 0);
}

#[test]
fn a_hop_connects_machines_that_do_not_reach_each_other() {
    let mut lab = Lab::with(&["b", "c"]);
    separate(&mut lab, &[[0, 2]]);
    lab.run(120 * SECOND);
    for (at, other) in [(0, 2), (2, 0)] {
        let path = PathView::Via {
            hops: vec![(lab.id(1), "b".parse().unwrap())],
            is_established: true,
        };
        assert_eq!(lab.peer(at, other).unwrap().path, path);
    }
    lab.send(0, 2, b"relayed");
    lab.run(SECOND);
    assert_eq!(lab.received(2), [b"relayed"]);

    separate(&mut lab, &[[0, 1], [1, 2], [0, 2]]);
    lab.run(120 * SECOND);
    assert!(!lab.connected(0, 2));
}

#[test]
fn a_ping_reports_its_round_trip_or_that_there_was_no_answer() {
    let mut lab = Lab::with(&["b"]);
    let ping = |lab: &mut Lab| {
        let started = lab.command(0, |node, now| node.peering_mut().ping("b", SECOND, now));
        lab.run(2 * SECOND);
        let (ticket, outcome) = lab[0].outputs.pings.pop().unwrap();
        assert_eq!(ticket, started.unwrap().0);
        outcome.map(|(round_trip, _)| round_trip)
    };
    assert_eq!(ping(&mut lab), Some(2 * LATENCY));
    separate(&mut lab, &[[0, 1]]);
    assert_eq!(ping(&mut lab), None);
}
