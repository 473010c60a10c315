//! Retained messages.

use hub_broker::{Broker, TopicSummary};
use hub_engine::{Grants, Start};

use super::client::{Client, Mesh, NOTHING, SECOND, beginning, counter, mesh};

/// The retained messages that a new subscriber receives.
fn fetch(mesh: &mut Mesh, hub: usize) -> Vec<String> {
    let client = Client::clean(mesh, hub).subscribe(mesh, "#");
    let payloads = client.collect(mesh);
    mesh.close(client.0);
    payloads
}

#[test]
fn retained_messages_converge_after_partitions_and_restarts() {
    for seed in 0..200 {
        let mesh = &mut mesh(4, seed);
        let watcher = Client::clean(mesh, 0).subscribe(mesh, "t");
        let mut last = String::new();
        for step in 0..40 {
            let hub = mesh.below(4);
            let other = mesh.below(4);
            match mesh.below(12) {
                0..4 => mesh.cut(hub, other),
                4 => mesh.heal(),
                5 if hub > 0 => mesh.restart(hub),
                6 => drop(fetch(mesh, hub)),
                7 => mesh.run(700 * SECOND),
                _ => {
                    last = if other == 0 { String::new() } else { step.to_string() };
                    Client::clean(mesh, hub).retain(mesh, "t", &last);
                }
            }
            mesh.run(SECOND / 200);
        }
        mesh.heal();
        assert_eq!(watcher.collect(mesh).pop().unwrap_or_default(), last, "seed {seed}");
        (0..4).for_each(|hub| assert_eq!(fetch(mesh, hub).concat(), last, "seed {seed}, hub {hub}"));
    }
}

#[test]
fn an_outdated_copy_is_not_served() {
    let mesh = &mut mesh(2, 0);
    Client::clean(mesh, 0).retain(mesh, "t", "old");
    assert_eq!(fetch(mesh, 1), ["old"]);
    mesh.cut(0, 1);
    Client::clean(mesh, 0).retain(mesh, "t", "new");
    let waiting = Client::clean(mesh, 1).subscribe(mesh, "t");
    assert_eq!(waiting.collect(mesh), NOTHING);
    for expected in [&["new"][..], &[]] {
        mesh.heal();
        assert_eq!(waiting.collect(mesh), expected);
        mesh.cut(0, 1);
    }
    assert_eq!(fetch(mesh, 1), ["new"]);
    mesh.run(600 * SECOND);
    assert_eq!(fetch(mesh, 1), NOTHING);
}

#[test]
fn a_clock_far_in_the_future_does_not_pin_a_topic() {
    let create = |mut start: Start, now| {
        start.unix *= if start.node == hub_sim::node(0) { 2 } else { 1 };
        Broker::new(start, now)
    };
    let mesh = &mut Mesh::new(3, 0, create, beginning());
    for (hub, value) in [(0, "first"), (1, "second"), (0, "third")] {
        Client::clean(mesh, hub).retain(mesh, "t", value);
        (0..3).rev().for_each(|hub| assert_eq!(fetch(mesh, hub), [value]));
    }
}

#[test]
fn a_new_subscriber_gets_retained_messages_beyond_the_queue_limit() {
    let mesh = &mut mesh(2, 0);
    let publishers = ["uid:1", "uid:2"].map(|owner| Client::connect(mesh, 0, owner, ""));
    (0..6000)
        .for_each(|number| publishers[number % 2].retain(mesh, &format!("t/{number}"), &"x".repeat(3000)));
    let kept = 6000 - counter(mesh, 0, "dropped_retained_full") as usize;
    assert!((5000..6000).contains(&kept), "{kept}");
    mesh.restart(0);
    mesh.heal();
    // With the longer delay, most of them arrive after the SUBACK.
    for delay in [SECOND / 1000, SECOND / 10] {
        mesh.delay = delay;
        let subscriber = Client::clean(mesh, 1).subscribe(mesh, "t/+");
        assert_eq!((0..30).map(|_| subscriber.collect(mesh).len()).sum::<usize>(), kept);
        mesh.close(subscriber.0);
    }
}

#[test]
fn lists_retained_topics_and_the_filters_of_all_hubs() {
    let mesh = &mut mesh(2, 0);
    Client::clean(mesh, 0).subscribe(mesh, "a/+").retain(mesh, "a/b", "12");
    Client::clean(mesh, 1).subscribe(mesh, "a/+").subscribe(mesh, "other");
    let topic = |name: &str, retained_bytes, subscribers| TopicSummary {
        name: name.into(),
        retained_bytes,
        subscribers,
    };
    mesh.with(0, |broker, _| {
        assert_eq!(broker.topics("a/#", &Grants::all()), [topic("a/+", None, 2), topic("a/b", Some(2), 0)]);
        assert_eq!(broker.topics("#", &Grants::default()), []);
    });
}

#[test]
fn the_newer_value_wins_after_a_clock_has_jumped() {
    let mesh = &mut mesh(2, 0);
    for (hub, seconds, value) in [(1, 1_800_000_001, "old"), (0, 1_800_000_031, "new")] {
        // Only the wall clock advances, as in a suspend. A tie would go to hub 1.
        let unix = seconds * SECOND;
        mesh.with(hub, |broker, now| hub_engine::Engine::set_wall_clock(broker, unix, now));
        Client::clean(mesh, hub).retain(mesh, "t", value);
    }
    assert_eq!(Client::clean(mesh, 0).subscribe(mesh, "t").collect(mesh), ["new"]);
}
