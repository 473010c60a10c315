//! Prints the figures for `docs/internals/registry.md`: what a node stores and sends in networks of
//! up to 100,000 nodes.
//!
//! `cargo run --release -p hopmesh-sim --example propagation [COUNT…]`

#![expect(
    clippy::disallowed_methods,
    reason = "sizes come from the command line, memory from the kernel"
)]

use sim::large_network::{LargeNetwork, LinkConditions};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
/// Number of nodes that join per second.
const JOINS_PER_S: u32 = 1000;
/// Time before the first measurement. After it, the interval between shuffles has reached its
/// maximum.
const SETTLING: Duration = Duration::from_secs(480);
/// Duration of the measurement of idle traffic: twice the longest interval of frequent tasks.
const IDLING: Duration = Duration::from_secs(240);
/// Larger networks are not tested with killed nodes, because that takes an hour.
const KILLED_MAX: u32 = 10_000;
/// Number of records that are measured, after as many that build the tree.
const NEWS: u64 = 10;

fn main() {
    let counts: Vec<u32> = std::env::args()
        .skip(1)
        .filter_map(|count| count.parse().ok())
        .collect();
    let counts = if counts.is_empty() {
        vec![1000, 10_000, 100_000]
    } else {
        counts
    };
    println!(
        "| nodes | view entries, max | known by, min / median / max | neighbours, mean | memory \
         per node, KiB | idle, B/s per node | handshakes per node and hour | messages per node \
         and record | bytes per node and record | slowest record, s |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    counts.iter().for_each(|count| rest(*count));
    println!(
        "\n| nodes | killed | alive | largest connected part, at once | reconnected after, s | a \
         record reaches |"
    );
    println!("|---|---|---|---|---|---|");
    for count in counts.into_iter().filter(|count| *count <= KILLED_MAX) {
        [500, 800]
            .into_iter()
            .for_each(|per_mille| kill(count, per_mille));
    }
}

fn network(count: u32) -> LargeNetwork {
    let mut network = LargeNetwork::new(LinkConditions::default(), 1);
    network.join(
        count,
        Duration::from_secs(count.div_ceil(JOINS_PER_S).into()),
    );
    network.run(SETTLING);
    network
}

fn is_whole(network: &LargeNetwork) -> bool {
    network.largest_component() == network.alive()
}

fn rest(count: u32) {
    let before = resident_kib();
    let mut network = network(count);
    let memory = resident_kib().saturating_sub(before) as f64 / f64::from(count);
    assert!(
        is_whole(&network),
        "{} of {count}",
        network.largest_component()
    );
    network.take_traffic();
    network.run(IDLING);
    let idle = network.take_traffic();
    assert_eq!(idle.without_session, 0);
    let mut longest = Duration::ZERO;
    for update in 0..NEWS * 2 {
        if update == NEWS {
            network.take_traffic();
        }
        let update = network.publish();
        let took = network.run_until(MINUTE, |network| network.reached(update) == network.alive());
        assert!(took.is_some(), "{} of {count}", network.reached(update));
        longest = longest.max(network.spread_time());
    }
    let costs = network.take_traffic();
    let of_each = |total: u64| total as f64 / f64::from(count);
    let mut known_by = network.known_by();
    known_by.sort_unstable();
    let degrees = network.degrees();
    let links: usize = degrees
        .iter()
        .enumerate()
        .map(|(degree, nodes)| degree * nodes)
        .sum();
    println!(
        "| {count} | {} | {} / {} / {} | {:.2} | {memory:.1} | {:.1} | {:.1} | {:.2} | {:.0} | \
         {:.1} |",
        network.largest_views(),
        known_by[0],
        known_by[known_by.len() / 2],
        known_by[known_by.len() - 1],
        of_each(links as u64),
        of_each(idle.bytes()) / IDLING.as_secs_f64(),
        of_each(idle.handshake_count) * 3600.0 / IDLING.as_secs_f64(),
        of_each(costs.record_count) / NEWS as f64,
        of_each(costs.records + costs.gossip) / NEWS as f64,
        longest.as_secs_f64(),
    );
}

fn kill(count: u32, per_mille: u32) {
    let mut network = network(count);
    network.kill(per_mille);
    let part = network.largest_component();
    let took = network.run_until(MINUTE * 10, is_whole);
    let took = took.map_or("never".to_owned(), |took| took.as_secs().to_string());
    network.run(MINUTE);
    let update = network.publish();
    network.run(MINUTE);
    let share = per_mille / 10;
    let alive = network.alive();
    let reached = network.reached(update);
    println!("| {count} | {share} % | {alive} | {part} | {took} | {reached} |");
}

/// Memory of this process, the simulator's own share included.
fn resident_kib() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    pages
        .split_whitespace()
        .nth(1)
        .and_then(|pages| pages.parse::<u64>().ok())
        .unwrap_or(0)
        * 4
}
