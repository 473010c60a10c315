//! Many nodes with only their HyParView and Plumtree state machines: the network stays connected when nodes die.

use sim::large_network::{LargeNetwork, LinkConditions};
use std::time::Duration;

const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn is_whole(crowd: &LargeNetwork) -> bool {
    crowd.largest_component() == crowd.alive()
}

/// A network of `count` nodes that has settled.
fn crowd(count: u32, surroundings: LinkConditions, seed: u64) -> LargeNetwork {
    let mut crowd = LargeNetwork::new(surroundings, seed);
    crowd.join(count, s(60));
    crowd.run(s(300));
    assert!(is_whole(&crowd), "{} of {count}", crowd.largest_component());
    crowd
}

fn assert_news_reaches_all(crowd: &mut LargeNetwork) {
    let update = crowd.publish();
    crowd.run(s(10));
    assert_eq!(crowd.reached(update), crowd.alive());
}

#[test]
fn a_thousand_nodes_stay_connected_and_receive_every_record() {
    let mut crowd = crowd(1000, LinkConditions::default(), 1);
    for _ in 0..20 {
        assert_news_reaches_all(&mut crowd);
    }
    crowd.take_traffic();
    assert_news_reaches_all(&mut crowd);
    let traffic = crowd.take_traffic();
    assert!(
        traffic.record_count < 2 * 1000,
        "records must spread along a tree, not by flooding: {traffic:?}"
    );
    assert_eq!(traffic.without_session, 0, "{traffic:?}");
}

#[test]
fn the_survivors_stay_connected() {
    for (killed_per_mille, seed) in [(500, 1), (800, 2), (800, 3)] {
        let mut crowd = crowd(1000, LinkConditions::default(), seed);
        crowd.kill(killed_per_mille);
        let took = crowd.run_until(s(300), is_whole);
        assert!(took.is_some(), "{} of {}", crowd.largest_component(), crowd.alive());
        crowd.run(s(120));
        assert!(is_whole(&crowd));
        assert_news_reaches_all(&mut crowd);
    }
}

#[test]
fn records_reach_all_nodes_despite_blocked_pairs() {
    let surroundings =
        LinkConditions { blocked_per_mille: 300, loss_per_mille: 50, ..LinkConditions::default() };
    let mut crowd = crowd(500, surroundings, 4);
    for _ in 0..5 {
        assert_news_reaches_all(&mut crowd);
    }
}

#[test]
fn a_long_partition_heals() {
    let mut crowd = crowd(200, LinkConditions::default(), 5);
    crowd.cut(true);
    crowd.run(s(3600));
    assert!(crowd.largest_component() <= 100, "the halves must be disconnected");
    crowd.cut(false);
    assert!(crowd.run_until(s(600), is_whole).is_some(), "{}", crowd.largest_component());
    assert_news_reaches_all(&mut crowd);
}

#[test]
fn newcomers_get_neighbours_and_older_nodes_are_better_known() {
    let mut crowd = crowd(300, LinkConditions::default(), 6);
    crowd.run(s(3600));
    crowd.join(300, s(30));
    crowd.run(s(600));
    assert!(is_whole(&crowd));
    assert_eq!(crowd.one_sided(), 0);
    let degrees = crowd.degrees();
    assert_eq!(degrees[..3], [0, 0, 0], "every node must have enough neighbours: {degrees:?}");
    let known_by = crowd.known_by();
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
        let mut crowd = crowd(100, LinkConditions::default(), seed);
        crowd.publish();
        crowd.run(s(100));
        (crowd.take_traffic().bytes(), crowd.known_by(), crowd.sessions())
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
}
