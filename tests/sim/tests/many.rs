//! Many nodes behind all kinds of NATs and firewalls. Some stop and start, the network is
//! partitioned, and 20 % of the datagrams are lost. Half a minute after healing, every node must
//! reach every other node.

use node::Node;
use sim::nat::Kind;
use sim::{Conditions, Home, World, any_member};
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
/// Nodes of a normal run, which takes one core for a minute. `HOPMESH_SIM_NODES` sets a higher
/// number; docs/internals/paths.md states how long that takes.
const NODES: usize = 36;
/// Number of machines with public addresses.
const OPEN: usize = 8;
/// After this time, public nodes know that they are anchors.
const ANCHORS_AFTER: Duration = Duration::from_secs(10);
/// Number of machines that join at the same time.
const JOINERS: usize = 8;
/// Number of seconds for which the network is disturbed.
const TROUBLE_S: usize = 40;
/// Within this time after healing, every node must have received a packet from every other node.
const TOGETHER: Duration = Duration::from_secs(30);
/// Maximum number of failed pairs that are described in detail.
const SHOWN: usize = 12;
/// Number of packets that each machine sends per round. Traffic reveals dead paths.
const TALKS: usize = 3;

fn nodes() -> usize {
    #[expect(
        clippy::disallowed_methods,
        reason = "a person who has time says how many"
    )]
    let wish = std::env::var("HOPMESH_SIM_NODES").ok();
    wish.map_or(NODES, |wish| {
        wish.parse().expect("the value must be a number")
    })
}

/// Creates a network of some public machines, then homes of each kind in turn with one to three
/// machines.
fn settle(world: &mut World, nodes: usize) -> Vec<Home> {
    let mut plan = vec![(Kind::Open, OPEN)];
    let kinds = Kind::ALL
        .into_iter()
        .filter(|kind| *kind != Kind::Open)
        .cycle();
    let mut left = nodes - OPEN;
    for (number, kind) in kinds.enumerate() {
        let machines = (number % 3 + 1).min(left);
        if machines == 0 {
            break;
        }
        plan.push((kind, machines));
        left -= machines;
    }
    let homes = world.homes(&plan);
    let founder = homes[0].machines[0];
    world.found(founder, "10.77.0.0/16");
    let others: Vec<usize> = (0..nodes).filter(|machine| *machine != founder).collect();
    for joiners in others.chunks(JOINERS) {
        for machine in joiners {
            let invite = world
                .invite(founder, &any_member())
                .expect("the founder is an admin");
            world.join(*machine, &invite);
        }
        let are_up = |world: &World| joiners.iter().all(|machine| world.is_up(*machine));
        assert!(
            world
                .run_until(10 * SECOND, are_up)
                .expect("no invariant is violated"),
            "{joiners:?}"
        );
    }
    homes
}

/// Each machine sends packets to some others, which differ in each round. Returns the numbers of
/// the packets.
fn talk(world: &mut World, round: usize) -> Vec<usize> {
    let nodes = world.machines().len();
    let up: Vec<usize> = (0..nodes).filter(|machine| world.is_up(*machine)).collect();
    let mut packets = vec![];
    for (place, from) in up.iter().enumerate() {
        for talk in 0..TALKS {
            let to = up[(place + 1 + (round * TALKS + talk) * 7) % up.len()];
            if to != *from {
                packets.extend(world.send(*from, to, sim::Family::V4));
            }
        }
    }
    packets
}

/// Disturbs the network for one second.
fn disturb(world: &mut World, homes: &[Home], second: usize) {
    let nodes = world.machines().len();
    let victim = 1 + second * 13 % (nodes - 1);
    match second % 8 {
        // Splits the machines into three partitions, which differ each time.
        0 => {
            world.network.groups = (0..nodes)
                .map(|machine| machine * (second + 3) / 5 % 3)
                .collect()
        }
        2 => world.network.heal(),
        4 => {
            let realm = homes[1 + second % (homes.len() - 1)].realm;
            world
                .nat_mut(realm)
                .expect("the home has a router")
                .restart();
        }
        1 | 5 => world.kill(victim),
        3 => world.stop(victim),
        _ => (0..nodes)
            .step_by(2)
            .for_each(|machine| world.start(machine)),
    }
}

/// Describes how one machine sees another, to explain a missing path.
fn sight(world: &World, from: usize, to: usize) -> String {
    let [Some(node), Some(other)] = [from, to].map(|machine| world.machines()[machine].node())
    else {
        return format!("{from} or {to} does not run\n");
    };
    let now = world.now();
    let netcheck = node.peering().netcheck(now);
    let ways: Vec<String> = anchors(world)
        .into_iter()
        .map(|anchor| way(node, anchor, now))
        .collect();
    format!(
        "{from} to {to}: keeps {:?}, ways to anchors {ways:?}, {:#?}\n",
        netcheck
            .anchors
            .iter()
            .map(|anchor| anchor.name.to_string())
            .collect::<Vec<_>>(),
        node.peering().why(&other.status(now).own.node, now)
    )
}

/// The machines that regard themselves as anchors.
fn anchors(world: &World) -> Vec<&Node> {
    let now = world.now();
    let nodes = world.machines().iter().filter_map(sim::Machine::node);
    nodes
        .filter(|node| node.peering().netcheck(now).is_anchor)
        .collect()
}

/// The path from one node to another, as text.
fn way(from: &Node, to: &Node, now: Instant) -> String {
    let own = to.status(now).own;
    let peer = from
        .status(now)
        .peers
        .into_iter()
        .find(|peer| peer.node == own.node);
    peer.map_or("unknown".to_owned(), |peer| {
        format!("{} {:?} {:?}", peer.name, peer.state, peer.path)
    })
}

/// Sends one packet for each pair, in batches of as many packets as there are nodes. Returns the
/// pairs whose packet did not arrive.
fn unreached(world: &mut World, pairs: &[(usize, usize)]) -> Vec<(usize, usize)> {
    let mut packets = vec![];
    for some in pairs.chunks(world.machines().len()) {
        let numbers = some
            .iter()
            .map(|(from, to)| world.send(*from, *to, sim::Family::V4));
        packets.extend(numbers.map(|number| number.expect("all machines are running")));
        world
            .run_for(SECOND / 20)
            .expect("no invariant is violated");
    }
    world.run_for(SECOND).expect("no invariant is violated");
    let sent = packets.iter().map(|number| world.packets().get(*number));
    sent.filter(|packet| packet.arrived.is_none())
        .map(|packet| (packet.from, packet.to))
        .collect()
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn many_nodes_reconnect_within_half_a_minute() {
        let mut world = World::new(200);
        let nodes = nodes();
        let homes = settle(&mut world, nodes);
        world
            .run_for(ANCHORS_AFTER)
            .expect("no invariant is violated");
        let anchors = anchors(&world).len();
        assert!(
            anchors >= OPEN,
            "only {anchors} are anchors of {OPEN} that everybody can dial"
        );
        world.network.conditions = Conditions {
            delay: SECOND / 50,
            jitter: SECOND / 50,
            loss: 200,
            duplication: 5,
            damage: 1,
        };
        for second in 0..TROUBLE_S {
            disturb(&mut world, &homes, second);
            talk(&mut world, second);
            world.run_for(SECOND).expect("no invariant is violated");
        }
        world.network.heal();
        world.network.conditions = Conditions {
            loss: 0,
            duplication: 0,
            damage: 0,
            ..world.network.conditions
        };
        (0..nodes).for_each(|machine| world.start(machine));
        let healed = world.at();
        let mut missing: Vec<(usize, usize)> = (0..nodes)
            .flat_map(|from| (1..nodes).map(move |distance| (from, (from + distance) % nodes)))
            .collect();
        let pairs = missing.len();
        while !missing.is_empty() && world.at() < healed + TOGETHER {
            missing = unreached(&mut world, &missing);
            println!(
                "{:?} after healing {} of {pairs} pairs are apart",
                world.at() - healed,
                missing.len()
            );
        }
        assert!(
            missing.is_empty(),
            "{} of {pairs} pairs: {missing:?}\n{}",
            missing.len(),
            missing
                .iter()
                .take(SHOWN)
                .map(|(from, to)| sight(&world, *from, *to))
                .collect::<String>()
        );
    }
}
