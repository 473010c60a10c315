//! Sessions in use: confirmation, rekeys, ends, paths.

use crate::lab::{Flight, Lab, packet};
use component::Event;
use fastpath::{Outbound, Port, SegmentBatches, outbound};
use nat::{Remote, SocketId};
use node::DropReason;
use overlay::fixture;
use overlay::limits::{IDLE_REKEY_AFTER, REJECT_AFTER, REKEY_AFTER, RESPONDER_REKEY_DELAY};
use sample::sample;
use std::time::Duration;
use wire::offload::Offload;

const SECOND: Duration = Duration::from_secs(1);

/// Encrypts a packet with the current session, so that the test can deliver it later.
fn sealed(lab: &Lab, from: usize, to: usize, payload: &[u8]) -> Flight {
    let packet = packet(lab.mesh(from)[0], lab.mesh(to)[0], payload);
    let tables = lab.tables(from);
    let mut batches = SegmentBatches::new();
    let outcome = outbound(
        tables,
        Port::Host,
        Offload::NONE,
        &mut packet.clone(),
        &mut batches,
        &mut |_| {},
    );
    assert_eq!(outcome, Outbound::Sealed, "a session must exist");
    let (to, bytes) = batches.take().pop().unwrap();
    Flight {
        from: lab.remote(from),
        to,
        bytes,
        ttl: None,
    }
}

/// Sends a numbered packet each way every 12 ms. Returns the number of lost packets.
fn lost_in(lab: &mut Lab, duration: Duration) -> usize {
    let rounds = (duration.as_millis() / 12) as u16;
    let a = lab.machines().len() - 2;
    let b = lab.machines().len() - 1;
    for n in 0..rounds {
        lab.send(a, b, &n.to_be_bytes());
        lab.send(b, a, &n.to_be_bytes());
        lab.run(Duration::from_millis(12));
    }
    lab.run(SECOND);
    2 * usize::from(rounds) - lab.received(a).len() - lab.received(b).len()
}

#[test]
fn a_session_that_is_first_used_at_the_test_port_gets_no_path_from_there() {
    // The responder still has a path from the previous session, or has lost it.
    for absence in [SECOND, REJECT_AFTER] {
        let mut lab = Lab::with(&["b"]);
        lab.run(SECOND);
        lab.pause(1);
        lab.run(absence);
        lab.begin_unused_session(1, 0);
        let mut first = sealed(&lab, 1, 0, b"first");
        first.from = Remote::Udp {
            socket: SocketId::TEST,
            address: first.from.address().unwrap(),
        };

        lab.arrive(&first);

        let peer = lab.node(0).components().peering.peers().get(&lab.id(1));
        assert_eq!(peer.unwrap().primary(), Some(lab.remote(1)));
    }
}

#[test]
fn the_responder_seals_once_the_initiator_has_used_the_session() {
    let mut lab = Lab::with(&["b"]);
    lab.run(SECOND);
    lab.pause(1);
    lab.run(REJECT_AFTER);
    lab.begin_unused_session(1, 0);
    assert!(lab.connected(1, 0), "the initiator has the response");
    assert!(
        !lab.connected(0, 1),
        "the responder must wait for the initiator to use the session"
    );
    assert!(matches!(lab.send(0, 1, b"early"), Outbound::Stage(_)));
    lab.send(1, 0, b"first");
    lab.run(SECOND / 4);
    assert!(lab.connected(0, 1));
    assert_eq!(lab.received(0), [b"first"]);
    assert_eq!(
        lab.received(1),
        [b"early"],
        "the staged packet must be delivered"
    );
}

#[test]
fn a_rekey_changes_the_session_on_both_sides_and_loses_nothing() {
    let mut lab = Lab::with(&["b"]);
    let before = lab.session(0, 1).unwrap().local_index;
    assert_eq!(lost_in(&mut lab, REKEY_AFTER + 2 * SECOND), 0);
    let after = lab.session(0, 1).unwrap();
    assert_ne!(after.local_index, before);
    assert_eq!(after.remote_index, lab.session(1, 0).unwrap().local_index);
    let connects = |event: &&Event| matches!(event, Event::Connected(..));
    assert_eq!(
        lab[0].outputs.events.iter().filter(connects).count(),
        1,
        "a rekey must not be reported as a new connection"
    );
}

#[test]
fn a_rekey_after_simultaneous_initiations_loses_no_packet() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.restart(1);
    lab.restart(2);
    lab.run(SECOND);
    assert_eq!(
        lost_in(&mut lab, REKEY_AFTER + RESPONDER_REKEY_DELAY + 2 * SECOND),
        0
    );
}

#[test]
fn crossing_handshakes_lose_no_packet_under_random_latency() {
    for seed in sample(0..100) {
        let mut lab = Lab::with(&["b", "c"]);
        let mut random = wire::SplitMix64::new(seed);
        lab.restart(1);
        lab.restart(2);
        let mut sent = 0u16;
        while sent < 100 {
            lab.set_latency(Duration::from_millis(5 + random.draw() % 100));
            lab.send(1, 2, &sent.to_be_bytes());
            lab.send(2, 1, &sent.to_be_bytes());
            lab.run(Duration::from_millis(random.draw() % 20));
            sent += 1;
        }
        lab.run(SECOND);
        assert_eq!(
            (lab.received(1).len(), lab.received(2).len()),
            (100, 100),
            "seed {seed}"
        );
    }
}

#[test]
fn a_datagram_opens_after_one_rekey_but_not_after_two() {
    let mut lab = Lab::with(&["b"]);
    let old = [
        sealed(&lab, 0, 1, b"late"),
        sealed(&lab, 1, 0, b"late"),
        sealed(&lab, 0, 1, b"too late"),
    ];
    lab.run(REKEY_AFTER + SECOND);
    lab.arrive(&old[0]);
    lab.arrive(&old[1]);
    assert_eq!(
        (lab.received(1), lab.received(0)),
        (vec![b"late".to_vec()], vec![b"late".to_vec()])
    );
    lab.arrive(&old[0]);
    assert_eq!(
        lab.drops(1, DropReason::Replayed),
        1,
        "the old session keeps its window"
    );
    lab.run(REKEY_AFTER);
    lab.arrive(&old[2]);
    assert!(lab.received(1).is_empty());
    assert_eq!(lab.drops(1, DropReason::NoSession), 1);
}

#[test]
fn a_shorter_rekey_interval_is_applied() {
    let mut lab = Lab::with(&["b"]);
    for at in [0, 1] {
        lab[at].rekey_after = 5 * SECOND;
        lab.restart(at);
        lab.run(SECOND);
    }
    let before = lab.session(0, 1).unwrap().local_index;
    assert_eq!(lost_in(&mut lab, 30 * SECOND), 0);
    assert_ne!(lab.session(0, 1).unwrap().local_index, before);
}

#[test]
fn a_session_expires_without_a_rekey() {
    let mut lab = Lab::with(&["b"]);
    assert_eq!(lost_in(&mut lab, 3 * SECOND), 0);
    let old = [
        sealed(&lab, 0, 1, b"in time"),
        sealed(&lab, 0, 1, b"too late"),
    ];
    lab.lose(|_| true);
    // The session is some seconds old already.
    lab.run(REJECT_AFTER - 10 * SECOND);
    lab.arrive(&old[0]);
    assert_eq!(lab.received(1), [b"in time"]);
    lab.run(10 * SECOND);
    lab.arrive(&old[1]);
    assert!(lab.received(1).is_empty());
    assert_eq!(lab.drops(1, DropReason::NoSession), 1);
    let sessions = |lab: &Lab| lab.tables(1).sessions.iter().flatten().count();
    assert_eq!(sessions(&lab), 0, "the expired session must be removed");
}

#[test]
fn an_idle_session_postpones_its_rekey() {
    let mut lab = Lab::with(&["b"]);
    // Datagrams from the time of the handshake predate these keys.
    lab.restart(1);
    lab.run(SECOND);
    let before = lab.session(0, 1).unwrap().local_index;
    lab.run(IDLE_REKEY_AFTER - 10 * SECOND);
    assert_eq!(lab.session(0, 1).unwrap().local_index, before);
    assert_eq!(lost_in(&mut lab, RESPONDER_REKEY_DELAY + 4 * SECOND), 0);
    let after = lab.session(0, 1).unwrap().local_index;
    assert_ne!(after, before);
    lab.run(IDLE_REKEY_AFTER + RESPONDER_REKEY_DELAY + SECOND);
    assert_ne!(
        lab.session(0, 1).unwrap().local_index,
        after,
        "an idle session must be rekeyed eventually"
    );
}

#[test]
fn a_silent_peer_is_lost_within_seconds_and_found_again() {
    let mut lab = Lab::with(&["b"]);
    lab.lose(|_| true);
    lab.send(0, 1, b"into the void");
    lab.run(8 * SECOND);
    assert!(!lab.connected(0, 1));
    let id = lab.id(1);
    let name = "b".parse().unwrap();
    assert!(lab[0].outputs.events.contains(&Event::Lost(id, name)));
    lab.run(60 * SECOND);
    lab.lose(|_| false);
    lab.run(40 * SECOND);
    assert!(lab.connected(0, 1) && lab.connected(1, 0));
    assert_eq!(lost_in(&mut lab, SECOND), 0);
}

#[test]
fn a_peer_that_moves_to_another_address_is_followed_within_a_second() {
    let mut lab = Lab::with(&["b"]);
    let moved = Remote::udp("198.51.100.7:9".parse().unwrap());
    lab.world.roam(1, Vec::from_iter(moved.address()), false);
    lab.send(1, 0, b"from elsewhere");
    lab.run(SECOND);
    assert_eq!(lab.received(0), [b"from elsewhere"]);
    assert_eq!(lab.peer(0, 1).unwrap().remote, Some(moved));
    assert_eq!(lost_in(&mut lab, SECOND), 0);
}

#[test]
fn a_copied_datagram_from_another_address_does_not_change_the_path() {
    let mut lab = Lab::with(&["b"]);
    let truth = lab.remote(1);
    let copied = Flight {
        from: Remote::udp("198.51.100.7:9".parse().unwrap()),
        ..sealed(&lab, 1, 0, b"copied")
    };
    lab.arrive(&copied);
    lab.run(3 * SECOND);
    assert_eq!(lab.peer(0, 1).unwrap().remote, Some(truth));
    assert_eq!(
        lab.received(0),
        [b"copied"],
        "the authentic packet must still be delivered"
    );
    assert_eq!(lost_in(&mut lab, SECOND), 0);
}

#[test]
fn a_node_notifies_its_peers_at_shutdown() {
    let mut lab = Lab::with(&["b"]);
    lab.command(1, |node, now| node.close(now));
    lab.pause(1);
    lab.run(SECOND / 10);
    assert!(!lab.connected(0, 1));
    assert!(
        lab[0]
            .outputs
            .events
            .contains(&Event::Closed(lab.id(1), "b".parse().unwrap()))
    );
    lab.restart(1);
    lab.run(SECOND);
    assert_eq!(lost_in(&mut lab, SECOND), 0);
}

#[test]
fn restarted_nodes_reconnect_from_their_stored_state() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(SECOND);
    (0..3).for_each(|at| lab.pause(at));
    (0..3).for_each(|at| lab.restart(at));
    lab.run(3 * SECOND);
    for (i, j) in [(0, 1), (0, 2), (1, 2), (2, 1)] {
        assert!(lab.connected(i, j), "{i} and {j}");
    }
    assert_eq!(lost_in(&mut lab, SECOND), 0);
}

#[test]
fn changed_settings_apply_without_a_restart() {
    let mut lab = Lab::with(&["b"]);
    let is_hop = |lab: &Lab, seen_by: usize| {
        let own = lab.view(0).own.node;
        let mesh = lab.node(seen_by).peering().mesh();
        mesh.nodes
            .iter()
            .find(|node| node.node == own)
            .map(|node| node.is_hop)
    };
    assert_eq!((is_hop(&lab, 0), is_hop(&lab, 1)), (Some(true), Some(true)));
    let age = |lab: &Lab| lab.view(0).peers[0].last_handshake.unwrap();
    assert_eq!(lost_in(&mut lab, 30 * SECOND), 0);
    assert!(age(&lab) > 20 * SECOND, "no rekey is due yet");
    let hop = overlay::HopParams {
        enabled: false,
        rate_max: None,
    };
    let exit = naming::ExitParams::default();
    lab.command(0, |node, now| {
        node.handle_settings(5 * SECOND, hop, exit, now)
    });
    assert_eq!(lost_in(&mut lab, 30 * SECOND), 0);
    assert!(
        age(&lab) < 15 * SECOND,
        "keys are replaced more often: {:?}",
        age(&lab)
    );
    assert_eq!(
        (is_hop(&lab, 0), is_hop(&lab, 1)),
        (Some(false), Some(false)),
        "peers must learn of the change"
    );
}

#[test]
fn shaped_packets_have_a_destination_just_after_a_change_of_the_path() {
    let mut lab = Lab::with(&["b"]);
    lab.run(SECOND);
    let other = lab.id(1);
    lab.command(0, |node, now| {
        let position = node.components().peering.peers()[&other].position();
        fixture::peer(node.components_mut().peering, &other).shape();
        fixture::peer(node.components_mut().peering, &other)
            .paths()
            .handle_handshake(Remote::udp("198.51.100.9:7000".parse().unwrap()), now);
        let tables = node.snapshot();
        let row = tables.peer(position).unwrap();
        assert!(row.destination(row.shaped_paths[0]).is_some());
    });
}
