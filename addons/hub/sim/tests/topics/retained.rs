//! Retained messages.

use hub_broker::TopicSummary;
use hub_engine::{Action, Grants};
use hub_sim::UNIX;
use sample::sample;

use super::client::{Client, NOTHING, SECOND, counter, fetch, mesh, packet, text};

#[test]
fn retained_messages_converge_after_partitions_and_restarts() {
    for seed in sample(0..200) {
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
                    last = if other == 0 {
                        String::new()
                    } else {
                        step.to_string()
                    };
                    Client::clean(mesh, hub).retain(mesh, "t", &last);
                }
            }
            mesh.run(SECOND / 200);
        }
        mesh.heal();
        assert_eq!(
            watcher.collect(mesh).pop().unwrap_or_default(),
            last,
            "seed {seed}"
        );
        (0..4)
            .for_each(|hub| assert_eq!(fetch(mesh, hub).concat(), last, "seed {seed}, hub {hub}"));
    }
}

#[test]
fn the_newest_value_or_deletion_survives_its_publishers_machine() {
    let mesh = &mut mesh(3, 0);
    mesh.power_off(2);
    let server = Client::clean(mesh, 0);
    server.retain(mesh, "door", "unlock");
    server.retain(mesh, "old-device", "config");
    mesh.run(SECOND);
    let laptop = Client::clean(mesh, 1);
    laptop.retain(mesh, "door", "lock");
    laptop.retain(mesh, "old-device", "");
    mesh.run(SECOND);
    mesh.power_off(1);
    mesh.run(86_400 * SECOND);
    mesh.crash(0);
    assert_eq!(fetch(mesh, 0), ["lock"]);
    mesh.power_on(2);
    mesh.heal();
    assert_eq!(fetch(mesh, 2), ["lock"]);
}

#[test]
fn a_value_reaches_a_hub_that_has_no_link_to_its_publisher() {
    let mesh = &mut mesh(3, 0);
    let subscriber = Client::clean(mesh, 2).subscribe(mesh, "door");
    mesh.cut(0, 2);
    Client::clean(mesh, 0).retain(mesh, "door", "lock");
    mesh.run(11 * SECOND);
    assert_eq!(subscriber.collect(mesh), ["lock"]);
}

#[test]
fn a_hub_that_returns_does_not_serve_its_outdated_value_first() {
    let mesh = &mut mesh(2, 0);
    Client::clean(mesh, 0).retain(mesh, "door", "unlock");
    mesh.power_off(0);
    mesh.run(SECOND);
    Client::clean(mesh, 1).retain(mesh, "door", "lock");
    mesh.power_on(0);
    let early = Client::clean(mesh, 0).subscribe(mesh, "door");
    assert_eq!(early.read(mesh), NOTHING);
    mesh.heal();
    assert_eq!(early.collect(mesh), ["lock"]);
}

#[test]
fn the_later_value_wins_whatever_the_wall_clocks_show() {
    for wrong in [UNIX * 2, UNIX + 30 * SECOND, UNIX - 30 * SECOND, SECOND] {
        let mesh = &mut mesh(3, 0);
        // The publishers never see each other's values.
        let publish_only = Grants(vec![(Action::Publish, "#".into())]);
        (0..2).for_each(|hub| mesh.set_grants(hub, &publish_only));
        mesh.set_clock(0, wrong);
        mesh.run(SECOND);
        for (step, hub) in [0, 1, 0, 1].into_iter().enumerate() {
            mesh.cut(0, 1);
            Client::clean(mesh, hub).retain(mesh, "t", &step.to_string());
            assert_eq!(fetch(mesh, 2), [step.to_string()], "{wrong:?}");
        }
    }
}

#[test]
fn a_hub_whose_clock_was_reset_still_replaces_the_value_that_it_holds() {
    let mesh = &mut mesh(2, 0);
    Client::clean(mesh, 0).retain(mesh, "door", "unlock");
    mesh.run(SECOND);
    mesh.set_clock(1, SECOND);
    mesh.crash(1);
    Client::clean(mesh, 1).retain(mesh, "door", "lock");
    mesh.heal();
    (0..2).for_each(|hub| assert_eq!(fetch(mesh, hub), ["lock"]));
}

#[test]
fn a_new_subscriber_gets_retained_messages_beyond_the_queue_limit() {
    let mesh = &mut mesh(2, 0);
    let publishers = ["uid:1", "uid:2"].map(|owner| Client::connect(mesh, 0, owner, ""));
    (0..6000).for_each(|number| {
        publishers[number % 2].retain(mesh, &format!("t/{number}"), &"x".repeat(3000))
    });
    let kept = 6000 - counter(mesh, 0, "dropped_retained_full") as usize;
    assert!((5000..6000).contains(&kept), "{kept}");
    mesh.restart(0);
    mesh.heal();
    // With the longer delay, most of them arrive after the SUBACK.
    for delay in [SECOND / 1000, SECOND / 10] {
        mesh.delay = delay;
        mesh.power_off(1);
        mesh.disk(1).clear();
        mesh.power_on(1);
        mesh.heal();
        let subscriber = Client::clean(mesh, 1).subscribe(mesh, "t/+");
        assert_eq!(
            (0..30)
                .map(|_| subscriber.collect(mesh).len())
                .sum::<usize>(),
            kept
        );
        mesh.close(subscriber.0);
    }
}

#[test]
fn lists_retained_topics_and_the_filters_of_all_hubs() {
    let mesh = &mut mesh(2, 0);
    Client::clean(mesh, 0)
        .subscribe(mesh, "a/+")
        .retain(mesh, "a/b", "12");
    Client::clean(mesh, 1)
        .subscribe(mesh, "a/+")
        .subscribe(mesh, "other");
    let topic = |name: &str, retained_bytes, subscribers| TopicSummary {
        name: name.into(),
        retained_bytes,
        subscribers,
    };
    mesh.with(0, |broker, _| {
        assert_eq!(
            broker.topics("a/#", &Grants::all()),
            [topic("a/+", None, 2), topic("a/b", Some(2), 0)]
        );
        assert_eq!(broker.topics("#", &Grants::default()), []);
    });
}

#[test]
fn a_late_queue_of_values_ends_with_the_newest_one() {
    for (newest, expected) in [
        (None, &["3", "1", "2", "3"][..]),
        (Some(""), &["3", "", "1", "2", "3", ""]),
    ] {
        let mesh = &mut mesh(3, 0);
        let subscriber = Client::clean(mesh, 2).subscribe(mesh, "t");
        mesh.cut(0, 2);
        ["1", "2", "3"]
            .iter()
            .for_each(|value| Client::clean(mesh, 0).retain(mesh, "t", value));
        mesh.run(11 * SECOND);
        newest
            .iter()
            .for_each(|value| Client::clean(mesh, 1).retain(mesh, "t", value));
        mesh.run(SECOND);
        mesh.heal();
        assert_eq!(subscriber.collect(mesh), expected);
    }
}

#[test]
fn a_value_returns_from_its_origin_when_its_supplier_loses_the_topic() {
    let mesh = &mut mesh(3, 0);
    mesh.cut(0, 2);
    Client::clean(mesh, 0).retain(mesh, "t", "valid");
    mesh.run(11 * SECOND);
    mesh.heal();
    mesh.run(SECOND);
    mesh.set_grants(1, &Grants::default());
    assert_eq!(fetch(mesh, 2), ["valid"]);
}

#[test]
fn an_owner_at_its_quota_does_not_erase_the_deletions_of_others() {
    let mesh = &mut mesh(2, 0);
    Client::clean(mesh, 0).retain(mesh, "door", "unlock");
    mesh.run(SECOND);
    mesh.cut(0, 1);
    Client::clean(mesh, 0).retain(mesh, "door", "");
    let greedy = Client::connect(mesh, 0, "uid:1", "");
    (0..14).for_each(|number| greedy.retain(mesh, &format!("${number}"), &"x".repeat(1_000_000)));
    mesh.heal();
    mesh.run(5 * SECOND);
    assert_eq!(fetch(mesh, 0), NOTHING);
}

#[test]
fn the_mesh_clock_keeps_its_lead_while_a_hub_is_off() {
    let mesh = &mut mesh(2, 0);
    mesh.set_clock(0, UNIX + 365 * 86_400 * SECOND);
    mesh.set_clock(0, UNIX);
    mesh.run(SECOND);
    mesh.power_off(1);
    mesh.run(18 * SECOND);
    Client::clean(mesh, 0).retain(mesh, "t", "older");
    mesh.run(SECOND);
    mesh.power_on(1);
    Client::clean(mesh, 1).retain(mesh, "t", "newer");
    mesh.heal();
    assert_eq!(fetch(mesh, 0), ["newer"]);
}

#[test]
fn an_acknowledgement_also_covers_the_clients_earlier_retained_messages() {
    let mesh = &mut mesh(1, 0);
    let client = Client::clean(mesh, 0);
    for topic in ["a", "b"] {
        mesh.send(client.0, packet(0x31, &[&text(topic), b"with QoS 0"]));
    }
    client.publish(mesh, "other", "x", 1);
    mesh.crash(0);
    assert_eq!(fetch(mesh, 0).len(), 2);
}
