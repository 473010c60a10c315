//! How soon traffic continues after a machine, its router or a relay has changed.
//! `netns-tests/tests/paths` causes the same events on real machines, without time limits.

use std::net::SocketAddr;
use std::time::Duration;

use node::PathView;
use sample::sample;
use sim::nat::Kind;
use sim::{Home, World};

use super::homes::{converse, settle_in};
use super::{SECOND, addresses, network};

/// Longest stall after a machine's network has returned, or if the peer can still be reached.
const RESUMED: Duration = SECOND;
/// Longest stall if the peer's NAT rejects the new address, so that another path must take over.
const REPLACED: Duration = Duration::from_secs(2);
/// Longest stall after a relay has failed silently.
const HOP_REPLACED: Duration = Duration::from_secs(3);
/// Longest stall if the shortest route has a dead link that carries no packets.
const IDLE_LINK_AVOIDED: Duration = Duration::from_secs(12);
/// Each event happens in this many worlds.
const SEEDS: u64 = 3;

/// A machine in a home, with two peers. Machine 0 is the anchor.
struct Scene {
    world: World,
    home: Home,
    machine: usize,
    public: usize,
    neighbour: usize,
}

#[test]
fn traffic_continues_when_either_end_roams() {
    for mover in [0, 1] {
        for (from, to) in [(0, 1), (1, 0)] {
            let mut world = network(2, 120 * SECOND);
            for generation in [1, 0] {
                converse(&mut world, from, to, SECOND);
                world.roam(mover, addresses(mover, generation), true);
                let stall = converse(&mut world, from, to, 4 * SECOND);
                assert!(stall <= RESUMED, "{mover} roams, {from} sends: {stall:?}");
            }
        }
    }
}

/// Only the line 0, 1, 2, 3 remains. The path from 0 to 2 is idle, so it still seems to work, and to
/// offer a shorter route.
#[test]
fn a_first_hop_that_does_not_answer_is_avoided() {
    let mut world = network(4, 120 * SECOND);
    converse(&mut world, 0, 2, SECOND);
    converse(&mut world, 0, 3, 3 * SECOND);
    cut_to_a_line(&mut world);

    send_in_vain(&mut world, 1, 3, SECOND);
    let stall = converse(&mut world, 0, 3, 30 * SECOND);
    assert!(stall <= IDLE_LINK_AVOIDED, "{stall:?}");
}

/// Only a line remains. Machine 1 has no traffic with its far end, so it still advertises that
/// link, which offers a shorter route.
#[test]
fn a_hop_notices_that_its_idle_link_is_dead() {
    for machines in [4, 5] {
        // The cut falls on different moments between two probes of the idle link.
        for idle_s in (0..30).step_by(5) {
            let last = machines - 1;
            let mut world = network(machines, 120 * SECOND);
            world.run_for(idle_s * SECOND).unwrap();
            converse(&mut world, 0, last, 3 * SECOND);
            cut_to_a_line(&mut world);

            let stall = converse(&mut world, 0, last, 40 * SECOND);
            assert!(
                stall <= IDLE_LINK_AVOIDED,
                "{machines} machines, after {idle_s} s: {stall:?}"
            );
        }
    }
}

/// Blocks all links except those between machines with consecutive numbers.
fn cut_to_a_line(world: &mut World) {
    let machines = world.machines().len();
    for one in 0..machines {
        for other in one + 2..machines {
            world.network.blocked.extend([(one, other), (other, one)]);
        }
    }
}

#[test]
fn traffic_continues_when_an_interface_returns() {
    after_each_outage(|world, machine, [from, to]| {
        let own = world.machines()[machine].addresses.clone();
        world.roam(machine, vec![], true);
        send_in_vain(world, from, to, 3 * SECOND);
        world.roam(machine, own, true);
    });
}

#[test]
fn traffic_continues_when_a_machine_wakes() {
    after_each_outage(|world, machine, [from, to]| {
        isolate(world, machine);
        send_in_vain(world, from, to, 10 * SECOND);
        world.network.heal();
        let resume = |node: &mut node::Node, now| {
            node.handle_resume(now);
            Ok(())
        };
        world.command(machine, resume).unwrap().unwrap();
    });
}

#[test]
fn traffic_continues_when_a_router_reboots_or_moves() {
    for seed in sample(0..SEEDS) {
        for (moves, is_peer_public) in [(false, false), (false, true), (true, false), (true, true)]
        {
            let Scene {
                mut world,
                home,
                machine,
                public,
                neighbour,
            } = scene(seed);
            let (peer, limit) = if is_peer_public {
                (public, RESUMED)
            } else {
                (neighbour, REPLACED)
            };
            converse(&mut world, machine, peer, 3 * SECOND);
            for _ in 0..2 {
                let wan = world.new_public_address();
                let router = world.nat_mut(home.realm).unwrap();
                if moves {
                    router.readdress(wan);
                } else {
                    router.restart();
                }
                let stall = converse(&mut world, machine, peer, 5 * SECOND);
                assert!(
                    stall <= limit,
                    "seed {seed}, moves: {moves}, peer {peer}: {stall:?}"
                );
            }
        }
    }
}

#[test]
fn traffic_continues_when_a_public_machine_gets_another_address() {
    for seed in sample(0..SEEDS) {
        let Scene {
            mut world,
            machine,
            public,
            ..
        } = scene(seed);
        for (from, to) in [(public, machine), (machine, public)] {
            converse(&mut world, from, to, 3 * SECOND);
            let address = SocketAddr::new(world.new_public_address(), 41641);
            world.roam(public, vec![address], true);
            let stall = converse(&mut world, from, to, 4 * SECOND);
            assert!(stall <= RESUMED, "seed {seed}, {from} sends: {stall:?}");
        }
    }
}

#[test]
fn traffic_continues_when_a_machine_moves_to_another_home() {
    for seed in sample(0..SEEDS) {
        let kinds = [
            (Kind::Open, 1),
            (Kind::PortRestricted, 1),
            (Kind::FullCone, 1),
            (Kind::SymRandom, 0),
        ];
        let (mut world, homes) = settle(seed, &kinds);
        let [laptop, peer] = [1, 2].map(|home| homes[home].machines[0]);
        converse(&mut world, laptop, peer, 3 * SECOND);
        for (home, host) in [(3, 77), (1, 78)] {
            let address = SocketAddr::from(([192, 168, 1, host], 41641));
            world.carry_to(laptop, homes[home].realm, vec![address]);
            let stall = converse(&mut world, laptop, peer, 5 * SECOND);
            assert!(stall <= REPLACED, "seed {seed}, home {home}: {stall:?}");
        }
    }
}

#[test]
fn traffic_continues_when_a_hop_fails() {
    // The relay is killed, unplugged, or cut off from only one of the two machines.
    let failures: [fn(&mut World, usize, usize); 3] = [
        |world, hop, _| world.kill(hop),
        |world, hop, _| isolate(world, hop),
        |world, hop, end| world.network.blocked.extend([(hop, end), (end, hop)]),
    ];
    for seed in sample(0..SEEDS) {
        for (number, fail) in failures.into_iter().enumerate() {
            let (mut world, homes) = settle(
                seed,
                &[(Kind::Open, 3), (Kind::SymRandom, 1), (Kind::SymRandom, 1)],
            );
            let [a, b] = [1, 2].map(|home| homes[home].machines[0]);
            converse(&mut world, a, b, 3 * SECOND);
            let hop = last_hop(&world, a, b);
            fail(&mut world, hop, b);
            let stall = converse(&mut world, a, b, 6 * SECOND);
            assert!(
                stall <= HOP_REPLACED,
                "seed {seed}, failure {number}: {stall:?}"
            );
            assert_ne!(last_hop(&world, a, b), hop);
        }
    }
}

/// Causes an outage of the machine in the home for each peer, once with traffic from the machine
/// and once with traffic to it. `outage` gets the machine, and the sender and the receiver of that
/// traffic.
fn after_each_outage(outage: fn(&mut World, usize, [usize; 2])) {
    for seed in sample(0..SEEDS) {
        let Scene {
            mut world,
            machine,
            public,
            neighbour,
            ..
        } = scene(seed);
        for [from, to] in [
            [machine, public],
            [public, machine],
            [machine, neighbour],
            [neighbour, machine],
        ] {
            converse(&mut world, from, to, 3 * SECOND);
            outage(&mut world, machine, [from, to]);
            let stall = converse(&mut world, from, to, 4 * SECOND);
            assert!(
                stall <= RESUMED,
                "seed {seed}, from {from} to {to}: {stall:?}"
            );
        }
    }
}

fn scene(seed: u64) -> Scene {
    let (world, mut homes) = settle(
        seed,
        &[
            (Kind::Open, 2),
            (Kind::PortRestrictedX, 1),
            (Kind::PortRestricted, 1),
        ],
    );
    let home = homes.pop().unwrap();
    Scene {
        world,
        machine: home.machines[0],
        home,
        public: homes[0].machines[1],
        neighbour: homes[1].machines[0],
    }
}

fn settle(seed: u64, homes: &[(Kind, usize)]) -> (World, Vec<Home>) {
    let mut world = World::new(seed);
    world.shapes = true;
    world.network.conditions.delay = Duration::from_millis(20);
    settle_in(world, homes)
}

fn isolate(world: &mut World, machine: usize) {
    world.network.groups = vec![0; world.machines().len()];
    world.network.groups[machine] = 1;
}

/// Sends a packet every 100 ms, none of which can arrive.
fn send_in_vain(world: &mut World, from: usize, to: usize, duration: Duration) {
    let end = world.at() + duration;
    while world.at() < end {
        world.send(from, to, sim::Family::V4);
        world.run_for(SECOND / 10).unwrap();
    }
}

/// The relay from which `to` receives the packets of `from`.
fn last_hop(world: &World, from: usize, to: usize) -> usize {
    let id = world.machines()[to].id();
    let peer = world
        .view(from)
        .unwrap()
        .peers
        .into_iter()
        .find(|peer| peer.node == id)
        .unwrap();
    let PathView::Via { hops, .. } = peer.path else {
        panic!("the path is not relayed")
    };
    world.machine_of(&hops.last().unwrap().0).unwrap()
}
