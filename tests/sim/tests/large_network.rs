//! Many nodes with only their HyParView and Plumtree state machines: the network stays connected
//! when nodes die.

use sim::large_network::{LargeNetwork, LinkConditions};
use std::time::Duration;

const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn is_whole(network: &LargeNetwork) -> bool {
    network.largest_component() == network.alive()
}

/// A network of `count` nodes that has settled.
fn network(count: u32, conditions: LinkConditions, seed: u64) -> LargeNetwork {
    let mut network = LargeNetwork::new(conditions, seed);
    network.join(count, s(60));
    network.run(s(300));
    assert!(
        is_whole(&network),
        "{} of {count}",
        network.largest_component()
    );
    network
}

fn assert_record_reaches_all(network: &mut LargeNetwork) {
    let update = network.publish();
    network.run(s(10));
    assert_eq!(network.reached(update), network.alive());
}

#[test]
fn a_thousand_nodes_stay_connected_and_receive_every_record() {
    let mut network = network(1000, LinkConditions::default(), 1);
    for _ in 0..20 {
        assert_record_reaches_all(&mut network);
    }
    network.take_traffic();
    assert_record_reaches_all(&mut network);
    let traffic = network.take_traffic();
    assert!(
        traffic.record_count < 2 * 1000,
        "records must spread along a tree, not by flooding: {traffic:?}"
    );
    assert_eq!(traffic.without_session, 0, "{traffic:?}");
}

#[test]
fn the_survivors_stay_connected() {
    for (killed_per_mille, seed) in [(500, 1), (800, 2), (800, 3)] {
        let mut network = network(1000, LinkConditions::default(), seed);
        network.kill(killed_per_mille);
        let took = network.run_until(s(300), is_whole);
        assert!(
            took.is_some(),
            "{} of {}",
            network.largest_component(),
            network.alive()
        );
        network.run(s(120));
        assert!(is_whole(&network));
        assert_record_reaches_all(&mut network);
    }
}

#[test]
fn records_reach_all_nodes_despite_blocked_pairs() {
    let conditions = LinkConditions {
        blocked_per_mille: 300,
        loss_per_mille: 50,
        ..LinkConditions::default()
    };
    let mut network = network(500, conditions, 7);
    for _ in 0..5 {
        assert_record_reaches_all(&mut network);
    }
}

#[test]
fn a_long_partition_heals() {
    let mut network = network(200, LinkConditions::default(), 5);
    network.cut(true);
    network.run(s(3600));
    assert!(
        network.largest_component() <= 100,
        "the halves must be disconnected"
    );
    network.cut(false);
    assert!(
        network.run_until(s(600), is_whole).is_some(),
        "{}",
        network.largest_component()
    );
    assert_record_reaches_all(&mut network);
}

#[test]
fn newcomers_get_neighbours_and_older_nodes_are_better_known() {
    let mut network = network(300, LinkConditions::default(), 6);
    network.run(s(3600));
    network.join(300, s(30));
    network.run(s(600));
    assert!(is_whole(&network));
    // Messages that overtake each other leave a link one-sided until its next confirmation.
    assert!(network.run_until(s(90), |it| it.one_sided() == 0).is_some());
    let degrees = network.degrees();
    assert_eq!(
        degrees[..3],
        [0, 0, 0],
        "every node must have enough neighbours: {degrees:?}"
    );
    let known_by = network.known_by();
    let mean = |counts: &[usize]| counts.iter().sum::<usize>() as f64 / counts.len() as f64;
    let old = mean(&known_by[..300]);
    let new = mean(&known_by[300..]);
    assert!(
        old > new && new > 5.0,
        "older nodes must be better known, and newcomers well enough: {old} {new}"
    );
}

#[test]
fn a_run_is_determined_by_its_seed() {
    let run = |seed| {
        let mut network = network(100, LinkConditions::default(), seed);
        network.publish();
        network.run(s(100));
        (
            network.take_traffic().bytes(),
            network.known_by(),
            network.sessions(),
        )
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
}
