//! Measures what idle nodes send, by kind of message. `--nocapture` prints the result.

use sim::nat::Kind;
use sim::{World, any_member};
use std::collections::BTreeMap;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// After this time, nodes no longer search for better paths.
const CALM: Duration = Duration::from_secs(600);
/// Duration of a measurement in seconds: 50 probes.
const MEASUREMENT_S: u32 = 1200;
/// Maximum UDP payload in bytes per second for each peer: probes with their replies, and a rekey
/// every half an hour.
const BYTES_PER_PEER_MAX: f64 = 8.0;

/// Bytes that all nodes have sent, by kind of message.
fn sent(world: &World) -> BTreeMap<&'static str, u64> {
    let mut sum = BTreeMap::new();
    for node in world.machines().iter().filter_map(sim::Machine::node) {
        for (kind, tally) in node.peering().sent().iter() {
            *sum.entry(kind).or_default() += tally.bytes;
        }
    }
    sum
}

/// Maximum UDP payload in bytes per second that a node in a large network sends to all others
/// together: neighbours, anchors, and gossip. When every node kept sessions with all others, probes
/// and rekeys alone took 274, and this grew with the network.
const BYTES_AMONG_MANY_MAX: f64 = 500.0;

/// The same limit for busy machines, which answer late. It was 3,000 when late answers made nodes
/// change their links and broadcast each change.
const BYTES_ON_BUSY_MACHINES_MAX: f64 = 300.0;
/// Maximum additional delay on such machines, in each direction.
const BUSY: Duration = Duration::from_millis(300);

/// A settled network with the machines of some homes.
fn network(homes: &[(Kind, usize)]) -> World {
    let mut world = World::new(11);
    let machines: Vec<usize> = world
        .homes(homes)
        .into_iter()
        .flat_map(|home| home.machines)
        .collect();
    world.found(machines[0], "10.77.0.0/16");
    for machine in &machines[1..] {
        let invite = world
            .invite(machines[0], &any_member())
            .expect("the founder is an admin");
        world.join(*machine, &invite);
        assert!(
            world
                .run_until(10 * SECOND, |world| world.is_up(*machine))
                .expect("no invariant is violated")
        );
    }
    world.run_for(CALM).expect("no invariant is violated");
    world
}

/// Mean number of bytes per second that each node sends, measured over `look_s` seconds.
fn idle_rate(name: &str, homes: &[(Kind, usize)], look_s: u32) -> f64 {
    rate(name, &mut network(homes), look_s)
}

fn rate(name: &str, world: &mut World, look_s: u32) -> f64 {
    let before = sent(world);
    world
        .run_for(SECOND * look_s)
        .expect("no invariant is violated");
    let nodes = world.machines().len() as f64;
    let per_node = |bytes: u64| bytes as f64 / (f64::from(look_s) * nodes);
    let mut total = 0;
    for (kind, bytes) in sent(world) {
        let bytes = bytes - before.get(kind).copied().unwrap_or(0);
        total += bytes;
        let rate = per_node(bytes);
        println!(
            "{name}: {kind:12} {rate:6.2} B/s, {:6.2} for each peer",
            rate / (nodes - 1.0)
        );
    }
    println!("{name}: {:12} {:6.2} B/s", "all", per_node(total));
    per_node(total)
}

#[test]
fn an_idle_node_sends_little_to_each_peer() {
    let rate = idle_rate("open", &[(Kind::Open, 8)], MEASUREMENT_S) / 7.0;
    assert!(rate < BYTES_PER_PEER_MAX, "{rate} B/s for each peer");
}

#[test]
fn an_idle_node_behind_a_nat_sends_little_to_each_peer() {
    let kinds = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Open);
    let homes: Vec<_> = [(Kind::Open, 3)]
        .into_iter()
        .chain(kinds.map(|kind| (kind, 1)))
        .collect();
    let peers = homes.iter().map(|(_, machines)| machines).sum::<usize>() - 1;
    let rate = idle_rate("homes", &homes, MEASUREMENT_S) / peers as f64;
    assert!(rate < BYTES_PER_PEER_MAX, "{rate} B/s for each peer");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn an_idle_node_among_busy_machines_sends_little() {
        let mut world = network(&[(Kind::Open, 60)]);
        world.network.conditions.jitter = BUSY;
        let rate = rate("busy", &mut world, MEASUREMENT_S / 4);
        assert!(rate < BYTES_ON_BUSY_MACHINES_MAX, "{rate} B/s");
    }

    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn an_idle_node_in_a_large_network_sends_little() {
        let kinds = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Open);
        let homes: Vec<_> = [(Kind::Open, 8)]
            .into_iter()
            .chain(kinds.map(|kind| (kind, 3)))
            .collect();
        let rate = idle_rate("many", &homes, MEASUREMENT_S / 2);
        assert!(rate < BYTES_AMONG_MANY_MAX, "{rate} B/s");
    }
}
