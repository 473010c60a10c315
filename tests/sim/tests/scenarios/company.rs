//! Networks with more machines than each node keeps sessions with.

use super::SECOND;
use node::PeerState;
use sim::nat::Kind;
use sim::{Family, World, any_member};

/// More than a node keeps sessions with.
const MACHINES: usize = 32;
/// Number of machines with public addresses.
const OPEN: usize = 8;
/// Maximum number of sessions of an ordinary node: its neighbours, nodes that have it as a
/// neighbour, its anchors, and one for relaying.
const SESSIONS_MAX: usize = 14;
/// An anchor also keeps sessions with all other anchors, and three in eight of the other nodes use
/// it as their anchor.
const SESSIONS_OF_ANCHOR_MAX: usize = 28;

/// A network that has been idle for so long that unneeded sessions have ended.
pub(super) fn idle() -> World {
    let mut world = World::new(3);
    let homes = [
        &[(Kind::Open, OPEN)][..],
        &[(Kind::PortRestricted, 3); 6],
        &[(Kind::SymRandom, 3); 2],
    ]
    .concat();
    let machines: Vec<usize> = world
        .homes(&homes)
        .into_iter()
        .flat_map(|home| home.machines)
        .collect();
    assert_eq!(machines.len(), MACHINES);
    world.found(machines[0], "10.77.0.0/16");
    for machine in &machines[1..] {
        let invite = world.invite(machines[0], &any_member()).unwrap();
        world.join(*machine, &invite);
        assert!(
            world
                .run_until(10 * SECOND, |world| world.is_up(*machine))
                .unwrap()
        );
    }
    world.run_for(600 * SECOND).unwrap();
    world
}

fn states(world: &World, machine: usize, state: PeerState) -> usize {
    world
        .view(machine)
        .unwrap()
        .peers
        .iter()
        .filter(|peer| peer.state == state)
        .count()
}

#[test]
fn sessions_per_node_are_bounded_and_every_packet_arrives() {
    let mut world = idle();
    for machine in 0..MACHINES {
        let connected = states(&world, machine, PeerState::Connected);
        let is_anchor = world.machines()[machine]
            .node()
            .unwrap()
            .peering()
            .netcheck(world.now())
            .is_anchor;
        assert_eq!(is_anchor, machine < OPEN);
        let most = if is_anchor {
            SESSIONS_OF_ANCHOR_MAX
        } else {
            SESSIONS_MAX
        };
        assert!(
            (1..=most).contains(&connected),
            "{machine} is connected to {connected}"
        );
        let resting = states(&world, machine, PeerState::Idle);
        assert_eq!(
            connected + resting,
            MACHINES - 1,
            "{machine} must not report idle peers as offline"
        );
    }
    for from in 0..MACHINES {
        let to = (from + MACHINES / 2) % MACHINES;
        let number = world.send(from, to, Family::V4).unwrap();
        world.run_for(2 * SECOND).unwrap();
        assert!(
            world.packets().get(number).arrived.is_some(),
            "{from} to {to}"
        );
    }
}

#[test]
fn used_sessions_stay_and_idle_ones_close_at_both_ends() {
    let mut world = idle();
    let is_idle = |world: &World, at: usize, of: usize| {
        let view = world.view(at).unwrap();
        let peer = view
            .peers
            .iter()
            .find(|peer| peer.node == world.machines()[of].id())
            .unwrap();
        peer.state == PeerState::Idle
    };
    let resting = |world: &World, other: usize| is_idle(world, 0, other);
    let others: Vec<usize> = (1..MACHINES)
        .filter(|machine| resting(&world, *machine))
        .take(3)
        .collect();
    // One packet per minute keeps a session.
    for _ in 0..10 {
        let numbers: Vec<usize> = others
            .iter()
            .map(|other| world.send(0, *other, Family::V4).unwrap())
            .collect();
        world.run_for(60 * SECOND).unwrap();
        assert!(
            numbers
                .iter()
                .all(|number| world.packets().get(*number).arrived.is_some())
        );
        assert!(others.iter().all(|other| !resting(&world, *other)));
    }
    // A machine that has become a neighbour in the meantime can remain one for hours.
    let rested = |world: &World| {
        let is_closed = |other: &usize| is_idle(world, 0, *other) && is_idle(world, *other, 0);
        others.iter().copied().find(is_closed)
    };
    assert!(
        world
            .run_until(600 * SECOND, |world| rested(world).is_some())
            .unwrap()
    );
    let other = rested(&world).unwrap();
    let number = world.send(other, 0, Family::V4).unwrap();
    world.run_for(SECOND).unwrap();
    assert!(
        world.packets().get(number).arrived.is_some(),
        "the first packet makes a session"
    );
}
