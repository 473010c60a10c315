//! Peering alone: datagrams and messages go in, outputs come out.

mod world;

use crate::Output;
use fastpath::DropReason;
use nat::Remote;
use overlay::PeeringOutput;
use overlay::limits::STAGED_LIFE;
use std::time::Duration;
use wire::datagram::Datagram;
use wire::handshake::HandshakeRefusal;
use wire::icmp::Unreachable;
use world::World;

const SECOND: Duration = Duration::from_secs(1);

/// Gives a machine a packet for another one, which a worker could not send.
fn stage(world: &mut World, at: usize, other: usize) {
    let position = world.peer(at, other).position;
    world.enter(at, |peering, context, now| {
        peering
            .staging
            .handle_packet(Some(position), b"packet".to_vec(), context.transport, now)
    });
}

fn is_released(output: &PeeringOutput) -> bool {
    matches!(output, PeeringOutput::External(Output::Io(Io::Release(packets))) if packets[..] == [b"packet"])
}

#[test]
fn a_packet_waits_for_a_session_and_is_then_released() {
    let mut world = World::new(2);
    stage(&mut world, 0, 1);
    assert!(!world.had(0, is_released));
    world.run(SECOND);
    let other = world.machines[1].id;
    let outputs = &world.machines[0].outputs;
    let connected = |output: &PeeringOutput| matches!(output, PeeringOutput::Established { node, path: Some(_), is_new: true } if *node == other);
    let at = outputs
        .iter()
        .position(connected)
        .expect("a session must be established");
    let released = outputs.iter().position(is_released).unwrap();
    assert!(released > at + 1, "the first session has no secret");
    assert!(
        matches!(outputs[released - 1], PeeringOutput::Established { node, .. } if node == other)
    );
    assert!(matches!(outputs[released + 1], PeeringOutput::Ready(node) if node == other));

    world.machines[0].outputs.clear();
    stage(&mut world, 0, 1);
    assert!(world.had(
        0,
        |output| matches!(output, PeeringOutput::Retry { node, .. } if *node == other)
    ));
}

#[test]
fn a_packet_to_a_silent_peer_is_refused() {
    let mut world = World::new(2);
    world.apart = vec![[0, 1]];
    stage(&mut world, 0, 1);
    world.run(STAGED_LIFE);
    let is_refused = |output: &PeeringOutput| {
        let reason = Unreachable::HostUnreachable;
        matches!(output, PeeringOutput::External(Output::Io(Io::Unreachable { reason: why, .. })) if *why == reason)
    };
    assert!(!world.had(0, is_refused));
    world.run(SECOND);
    assert!(world.had(0, is_refused));
}

#[test]
fn a_session_becomes_post_quantum_secure() {
    let mut world = World::new(2);
    world.run(5 * SECOND);
    assert_eq!(
        [world.peer(0, 1), world.peer(1, 0)].map(|peer| peer.is_post_quantum()),
        [Some(true); 2]
    );
}

#[test]
fn a_replayed_initiation_is_dropped_without_an_answer() {
    let mut world = World::new(2);
    world.run(Duration::from_millis(25));
    let is_initiation =
        |bytes: &&Vec<u8>| matches!(Datagram::parse(bytes), Some(Datagram::Initiation(_)));
    let initiations: Vec<Vec<u8>> = world.sent.iter().filter(is_initiation).cloned().collect();
    let sent = world.sent.len();
    let remote = Remote::udp(([198, 51, 100, 9], 7).into());
    for at in [0, 1] {
        world.machines[at].outputs.clear();
        for initiation in &initiations {
            world.handle_datagram(at, initiation, remote);
        }
        let is_dropped = |output: &PeeringOutput| {
            matches!(
                output,
                PeeringOutput::Dropped(DropReason::Handshake | DropReason::BadMac1)
            )
        };
        assert!(world.machines[at].outputs.iter().all(is_dropped));
    }
    assert_eq!(world.sent.len(), sent);
}

#[test]
fn a_revoked_node_learns_why_it_gets_no_session() {
    let mut world = World::new(2);
    let [admin, node] = [0, 1].map(|at| world.machines[at].id);
    world.revoke(1);
    world.enter(0, |peering, context, now| {
        peering.forget_peer(&node, context.transport, now)
    });
    world.run(SECOND);
    let is_advertised = |output: &PeeringOutput| matches!(output, PeeringOutput::RefusedBy(by, HandshakeRefusal::Revoked) if *by == admin);
    assert!(world.had(1, is_advertised));
    assert!(!world.peer(1, 0).is_connected() && world.machines[0].transport.peers.is_empty());
}

#[test]
fn a_peer_that_no_longer_answers_is_lost_until_it_is_back() {
    let mut world = World::new(2);
    world.run(5 * SECOND);
    let lost = |output: &PeeringOutput| matches!(output, PeeringOutput::Lost(_));
    assert!(world.peer(0, 1).is_connected() && !world.had(0, lost));
    world.apart = vec![[0, 1]];
    world.run(120 * SECOND);
    assert!(!world.peer(0, 1).is_connected() && world.had(0, lost));
    world.apart.clear();
    world.run(60 * SECOND);
    assert!(world.peer(0, 1).is_connected());
    assert!(world.had(0, |output| matches!(
        output,
        PeeringOutput::Established { is_new: true, .. }
    )));
}

#[test]
fn a_hop_connects_machines_that_do_not_reach_each_other() {
    let mut world = World::new(3);
    world.apart = vec![[0, 2]];
    world.run(10 * SECOND);
    let hop = world.machines[1].id;
    for (at, other) in [(0, 2), (2, 0)] {
        let Some(Remote::Circuit(label)) = world.peer(at, other).paths.primary() else {
            panic!("{at}")
        };
        assert_eq!(world.machines[at].transport.circuits.hops_of(label), [hop]);
    }
    assert!(world.machines[1].transport.circuits.relayed_count() > 0);
    // The hop disappears.
    world.apart = vec![[0, 1], [1, 2], [0, 2]];
    world.run(120 * SECOND);
    assert!(!world.peer(0, 2).is_connected());
}

#[test]
fn a_machine_that_two_networks_can_dial_is_an_anchor() {
    let mut world = World::new(3);
    world.run(10 * SECOND);
    let node = world.machines[0].id;
    assert!(
        world.machines[1]
            .peering
            .link_states
            .topology()
            .state(&node)
            .is_some_and(|state| state.is_anchor)
    );
}

#[test]
fn a_ping_reports_its_round_trip_or_that_there_was_no_answer() {
    let mut world = World::new(2);
    let other = world.machines[1].id;
    let ping = |world: &mut World| {
        let ticket = world.enter(0, |peering, context, now| {
            peering.pings.start(other, SECOND, context, now)
        });
        world.run(2 * SECOND);
        let done = |output| {
            let PeeringOutput::External(Output::Io(Io::PingDone { ticket, outcome })) = output
            else {
                return None;
            };
            Some((ticket, outcome))
        };
        let (of, outcome) = world.machines[0].outputs.drain(..).find_map(done).unwrap();
        assert_eq!(Some(of), ticket);
        outcome.map(|(round_trip, _)| round_trip)
    };
    assert_eq!(ping(&mut world), Some(Duration::from_millis(20)));
    world.apart = vec![[0, 1]];
    assert_eq!(ping(&mut world), None);
}
