//! Delivery across failures, and the limits of queues.

use hub_broker::Settings;
use hub_engine::{Engine, Grants};

use super::client::{
    Client, NOTHING, SECOND, counter, mesh, mesh_with, numbers, packet, reported, text,
};

#[test]
fn links_carry_only_subscribed_messages() {
    let mesh = &mut mesh(3, 0);
    let publisher = Client::clean(mesh, 0);
    let subscriber = Client::clean(mesh, 1).subscribe(mesh, "a/+");
    subscriber.subscribe(mesh, "a/#");
    publisher.publish(mesh, "a/b", "once", 1);
    assert_eq!(subscriber.collect(mesh), ["once"]);
    mesh.close(subscriber.0);
    mesh.run(SECOND);
    let before = mesh.link_bytes();
    publisher.publish(mesh, "a/b", "unwanted", 1);
    mesh.run(86_400 * SECOND);
    assert_eq!(mesh.link_bytes(), before);
}

#[test]
fn messages_arrive_once_and_in_order_while_links_fail_and_the_receiving_hub_restarts() {
    for seed in 0..30 {
        let mesh = &mut mesh(2, seed);
        let publisher = Client::clean(mesh, 0);
        let mut subscriber = Client::connect(mesh, 1, "uid:0", "s").subscribe(mesh, "t");
        let mut received = vec![];
        for number in numbers(300) {
            publisher.publish(mesh, "t", &number, 1 + seed as u8 % 2);
            mesh.run(SECOND / 200);
            match mesh.below(30) {
                0 | 1 => mesh.cut(0, 1),
                2..8 => mesh.heal(),
                8..12 => received.extend(subscriber.read(mesh)),
                12 => {
                    mesh.restart(1);
                    subscriber = Client::connect(mesh, 1, "uid:0", "s");
                }
                _ => {}
            }
        }
        mesh.heal();
        received.extend(subscriber.collect(mesh));
        assert_eq!(received, numbers(300), "seed {seed}");
        assert_eq!(
            [0, 1].map(|hub| counter(mesh, hub, "queued_bytes")),
            [0, 0],
            "seed {seed}"
        );
    }
}

#[test]
fn messages_for_a_clean_session_wait_ten_minutes_for_its_hub() {
    for (seconds, expected) in [
        (599, &["during", "after"][..]),
        (601, &["after"]),
        (9999, &["after"]),
    ] {
        let mesh = &mut mesh(2, 0);
        let publisher = Client::clean(mesh, 0);
        let subscriber = Client::clean(mesh, 1).subscribe(mesh, "t");
        mesh.cut(0, 1);
        publisher.publish(mesh, "t", "during", 1);
        mesh.run(seconds * SECOND);
        mesh.heal();
        mesh.run(SECOND);
        publisher.publish(mesh, "t", "after", 1);
        assert_eq!(subscriber.collect(mesh), expected);
        assert_eq!(
            counter(mesh, 0, "dropped_hub_unreachable"),
            2 - expected.len() as u64
        );
        assert_eq!(
            reported(mesh, 0, "dropped a message for the hub of node1"),
            2 - expected.len()
        );
    }
}

#[test]
fn an_outage_and_a_restart_of_the_publishing_hub_lose_nothing() {
    for qos in [1, 2] {
        let mesh = &mut mesh(2, 0);
        let subscriber = Client::connect(mesh, 1, "uid:0", "s").subscribe(mesh, "t");
        // The link stays open, but nothing arrives.
        mesh.delay = 60 * SECOND;
        let publisher = Client::clean(mesh, 0);
        numbers(20)
            .iter()
            .for_each(|number| publisher.publish(mesh, "t", number, qos));
        mesh.crash(0);
        mesh.delay = SECOND / 100;
        mesh.heal();
        assert_eq!(subscriber.collect(mesh), numbers(20));
    }
}

#[test]
fn messages_wait_for_a_machine_as_long_as_its_session_lasts() {
    for (hours, expected) in [(1, 64), (3, 0)] {
        let mesh = &mut mesh(2, 0);
        let for_two_hours: [&[u8]; _] = [b"\0\x04MQTT\x05\0\0\0\x05\x11\0\0\x1c\x20", &text("s")];
        let subscriber = Client::open(mesh, 1, &for_two_hours);
        mesh.send(subscriber.0, packet(0x82, &[&[0, 1, 0], &text("t"), &[1]]));
        mesh.run(SECOND);
        mesh.power_off(1);
        mesh.cut(0, 1);
        for number in numbers(64) {
            Client::clean(mesh, 0).publish(mesh, "t", &number, 1);
            mesh.run(20 * SECOND);
        }
        mesh.crash(0);
        mesh.run(hours * 3600 * SECOND);
        mesh.power_on(1);
        mesh.heal();
        assert_eq!(
            Client::open(mesh, 1, &for_two_hours).collect(mesh).len(),
            expected
        );
        assert_eq!(
            counter(mesh, 0, "dropped_hub_unreachable"),
            64 - expected as u64
        );
        assert_eq!(
            reported(mesh, 0, "longer than its subscribers' sessions last"),
            64 - expected
        );
    }
}

#[test]
fn stored_messages_may_fill_most_of_the_disk_limit_and_the_rest_are_reported() {
    for hub in [0, 1] {
        let mesh = &mut mesh_with(
            2,
            0,
            Settings {
                disk_limit: 20 << 20,
                ..Settings::default()
            },
        );
        let subscriber = Client::connect(mesh, hub, "uid:0", "s").subscribe(mesh, "t");
        mesh.close(subscriber.0);
        mesh.cut(0, 1);
        let publisher = Client::clean(mesh, 0);
        (0..300).for_each(|_| publisher.publish(mesh, "t", &"x".repeat(100_000), 1));
        let lost = counter(mesh, 0, "dropped_disk_limit") as usize;
        assert_eq!(reported(mesh, 0, "HOPMESH_HUB_DISK_LIMIT"), lost);
        assert!((16 << 20..20 << 20).contains(&counter(mesh, 0, "queued_bytes")));
        mesh.heal();
        let subscriber = Client::connect(mesh, hub, "uid:0", "s");
        assert_eq!(
            (0..9)
                .map(|_| subscriber.collect(mesh).len())
                .sum::<usize>(),
            300 - lost
        );
    }
}

#[test]
fn a_queue_that_drains_during_a_commit_keeps_its_room_on_a_full_disk() {
    let mesh = &mut mesh(1, 0);
    let subscriber = Client::connect(mesh, 0, "uid:0", "s").subscribe(mesh, "t");
    mesh.close(subscriber.0);
    let publisher = Client::clean(mesh, 0);
    (0..10).for_each(|_| publisher.publish(mesh, "t", "old", 1));

    mesh.with(0, |broker, _| broker.handle_commit_start());
    let subscriber = Client::connect(mesh, 0, "uid:0", "s");
    assert_eq!(subscriber.collect(mesh).len(), 10);
    mesh.close(subscriber.0);
    mesh.with(0, |broker, _| broker.set_disk_room(0));

    publisher.publish(mesh, "t", "new", 1);
    assert_eq!(counter(mesh, 0, "dropped_disk_limit"), 0);
}

#[test]
fn sending_a_stored_message_does_not_write_it_again() {
    for qos in [1, 2] {
        let mesh = &mut mesh(1, 0);
        let subscriber = Client::connect(mesh, 0, "uid:0", "s").subscribe(mesh, "t");
        mesh.close(subscriber.0);
        Client::clean(mesh, 0).publish(mesh, "t", &"x".repeat(10_000), qos);
        let before = mesh.disk(0).clone();

        let subscriber = Client::connect(mesh, 0, "uid:0", "s");
        mesh.run(2 * SECOND);
        let changed = mesh
            .disk(0)
            .iter()
            .filter(|(key, value)| before.get(*key) != Some(value));
        assert!(changed.map(|(_, value)| value.len()).sum::<usize>() < 1000);

        assert_eq!(subscriber.collect(mesh).len(), 1);
        mesh.run(2 * SECOND);
        assert!(
            mesh.disk(0).keys().all(|key| before.contains_key(key)),
            "the packet ID must be deleted"
        );
    }
}

#[test]
fn a_removed_hub_frees_its_queue_and_gets_no_new_one() {
    let mesh = &mut mesh(2, 0);
    Client::connect(mesh, 1, "uid:0", "s").subscribe(mesh, "t");
    mesh.cut(0, 1);
    let publisher = Client::clean(mesh, 0);
    publisher.publish(mesh, "t", "queued", 1);
    mesh.run(86_400 * SECOND);
    mesh.with(0, |broker, now| {
        broker
            .absent_hubs()
            .iter()
            .for_each(|node| broker.remove_hub(node, now))
    });
    publisher.publish(mesh, "t", "unwanted", 1);
    mesh.run(2 * SECOND);
    assert_eq!(reported(mesh, 0, "no longer a member"), 1);
    assert!(mesh.disk(0).is_empty());
}

#[test]
fn a_hub_that_was_restored_from_a_backup_is_not_taken_for_a_repetition() {
    for seed in 0..10 {
        let mesh = &mut mesh(2, seed);
        let subscriber = Client::clean(mesh, 1).subscribe(mesh, "t");
        let backup = mesh.disk(0).clone();
        for count in [10, 30, 5] {
            mesh.power_off(0);
            *mesh.disk(0) = backup.clone();
            mesh.power_on(0);
            numbers(count)
                .iter()
                .for_each(|number| Client::clean(mesh, 0).publish(mesh, "t", number, 2));
            mesh.heal();
            assert_eq!(subscriber.collect(mesh), numbers(count), "seed {seed}");
        }
    }
}

#[test]
fn a_repeated_qos_2_message_is_delivered_once_even_after_a_restart() {
    let mesh = &mut mesh(1, 0);
    Client::connect(mesh, 0, "uid:0", "s").subscribe(mesh, "t");
    for _ in 0..2 {
        let publisher = Client::connect(mesh, 0, "uid:0", "p");
        mesh.send(publisher.0, packet(0x3c, &[&text("t"), &[0, 7], b"once"]));
        mesh.restart(0);
    }
    assert_eq!(Client::connect(mesh, 0, "uid:0", "s").read(mesh), ["once"]);
}

#[test]
fn a_suback_waits_for_other_hubs_until_a_timeout() {
    let mesh = &mut mesh(2, 0);
    let subscriber = Client::clean(mesh, 1);
    subscriber.read(mesh);
    for (delay, expected_tenths) in [
        (SECOND / 2, 10..=15),
        (60 * SECOND, 30..=31),
        (60 * SECOND, 0..=0),
    ] {
        mesh.delay = delay;
        subscriber.request(mesh, "t");
        let mut tenths = 0;
        while subscriber.packets(mesh).is_empty() && tenths < 100 {
            mesh.run(SECOND / 10);
            tenths += 1;
        }
        assert!(expected_tenths.contains(&tenths), "{tenths}");
    }
}

#[test]
fn a_burst_pauses_its_publisher_and_only_a_slow_subscriber_loses_messages() {
    for hub in [0, 1] {
        let mesh = &mut mesh(2, 0);
        let [_slow, fast] = [(); 2].map(|()| Client::clean(mesh, hub).subscribe(mesh, "t"));
        let publisher = Client::clean(mesh, 0);
        (0..2000).for_each(|_| publisher.publish(mesh, "t", &"x".repeat(10_000), 1));
        assert!(mesh.is_paused(publisher.0));
        assert_eq!(
            (0..4).map(|_| fast.collect(mesh).len()).sum::<usize>(),
            2000
        );
        assert!(!mesh.is_paused(publisher.0));
        assert!(counter(mesh, hub, "dropped_queue_full") > 1000);
        assert!(counter(mesh, hub, "queued_bytes") < 9 << 20);
    }
}

#[test]
fn silent_clients_are_disconnected_and_their_wills_cross_the_mesh() {
    let mesh = &mut mesh(2, 0);
    let subscriber = Client::clean(mesh, 1).subscribe(mesh, "will");
    let [mute, sleepy] = [(); 2].map(|()| mesh.connect(0, "uid:0", Grants::all()));
    for byte in packet(
        0x10,
        &[
            b"\0\x04MQTT\x04\x06\0\x14",
            &text(""),
            &text("will"),
            &text("gone"),
        ],
    ) {
        mesh.send(sleepy, vec![byte]);
    }
    mesh.run(28 * SECOND);
    assert!(mesh.is_closed(mute));
    assert_eq!(subscriber.collect(mesh), NOTHING);
    mesh.run(SECOND);
    assert_eq!(subscriber.collect(mesh), ["gone"]);
}

#[test]
fn the_queue_for_an_unlinked_hub_survives_restarts() {
    let mesh = &mut mesh(2, 0);
    let subscriber = Client::clean(mesh, 1).subscribe(mesh, "t");
    for (number, qos) in numbers(3).iter().zip([1, 2, 1]) {
        Client::clean(mesh, 0).publish(mesh, "t", number, qos);
        mesh.cut(0, 1);
        mesh.restart(0);
    }
    for expected in [numbers(3), vec![]] {
        mesh.heal();
        assert_eq!(subscriber.collect(mesh), expected);
        mesh.restart(0);
    }
}

#[test]
fn a_jump_of_the_wall_clock_does_not_end_a_session_at_the_next_start() {
    let mesh = &mut mesh(1, 0);
    mesh.set_clock(0, hub_sim::UNIX + 8 * 3600 * SECOND);
    let for_an_hour: [&[u8]; _] = [b"\0\x04MQTT\x05\0\0\0\x05\x11\0\0\x0e\x10", &text("s")];
    let subscriber = Client::open(mesh, 0, &for_an_hour);
    mesh.close(subscriber.0);
    for (seconds, sessions) in [(3500, 1), (200, 0)] {
        mesh.run(SECOND);
        mesh.power_off(0);
        mesh.run(seconds * SECOND);
        mesh.power_on(0);
        assert_eq!(counter(mesh, 0, "sessions"), sessions);
    }
}

#[test]
fn a_packet_id_is_released_when_its_message_is_no_longer_allowed() {
    let mesh = &mut mesh(1, 0);
    let subscriber = Client::connect(mesh, 0, "uid:0", "s").subscribe(mesh, "t");
    Client::clean(mesh, 0).publish(mesh, "t", "secret", 2);
    mesh.close(subscriber.0);
    let denied = Client(mesh.connect(0, "uid:0", Grants::default()));
    mesh.send(
        denied.0,
        packet(0x10, &[b"\0\x04MQTT\x04\0\0\0", &text("s")]),
    );
    assert_eq!(
        denied.packets(mesh),
        [(0x20, vec![1, 0]), (0x62, vec![0, 1])]
    );
}

#[test]
fn an_unreadable_stored_entry_is_reported() {
    let mesh = &mut mesh(1, 0);
    mesh.power_off(0);
    mesh.disk(0).insert("key".into(), "value".into());
    mesh.power_on(0);
    assert_eq!(reported(mesh, 0, "cannot read"), 1);
}

#[test]
fn a_clock_that_is_corrected_between_two_runs_ends_no_session() {
    let mesh = &mut mesh(2, 0);
    mesh.power_off(1);
    mesh.disk(1).clear();
    mesh.set_clock(1, hub_sim::UNIX - 30 * 86_400 * SECOND);
    mesh.power_on(1);
    mesh.heal();
    mesh.run(SECOND);
    let subscriber = Client::open(
        mesh,
        1,
        &[b"\0\x04MQTT\x05\0\0\0\x05\x11\0\0\x0e\x10", &text("s")],
    );
    mesh.close(subscriber.0);
    mesh.run(SECOND);
    mesh.power_off(1);
    mesh.set_clock(1, hub_sim::UNIX);
    mesh.power_on(1);
    assert_eq!(counter(mesh, 1, "sessions"), 1);
}

#[test]
fn a_qos_2_message_keeps_its_packet_id_after_a_crash() {
    let mesh = &mut mesh(1, 0);
    let subscriber = Client::connect(mesh, 0, "uid:0", "s").subscribe(mesh, "t");
    let publisher = Client::clean(mesh, 0);
    // The message waits for room among the 256 in flight, so it is sent in a round without any
    // other sync.
    (0..257).for_each(|_| publisher.publish(mesh, "t", "earlier", 1));
    publisher.publish(mesh, "t", "once", 2);
    [1, 2]
        .into_iter()
        .for_each(|id| mesh.send(subscriber.0, packet(0x40, &[&[0, id]])));
    let (_, before) = subscriber
        .packets(mesh)
        .pop()
        .expect("the message was sent");
    mesh.crash(0);
    let (_, after) = Client::connect(mesh, 0, "uid:0", "s")
        .packets(mesh)
        .pop()
        .expect("it is sent again");
    assert!(before.ends_with(b"once"));
    assert_eq!(before, after);
}

#[test]
fn time_passes_between_runs_although_the_mesh_clock_is_far_ahead() {
    let mesh = &mut mesh(1, 0);
    mesh.set_clock(0, hub_sim::UNIX + 30 * 86_400 * SECOND);
    mesh.set_clock(0, hub_sim::UNIX);
    let subscriber = Client::open(
        mesh,
        0,
        &[b"\0\x04MQTT\x05\0\0\0\x05\x11\0\0\x0e\x10", &text("s")],
    );
    mesh.close(subscriber.0);
    for sessions in [1, 0] {
        mesh.run(2000 * SECOND);
        mesh.restart(0);
        assert_eq!(counter(mesh, 0, "sessions"), sessions);
    }
}
