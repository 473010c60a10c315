//! No client or hub can use up the time or the space of the others.

use hub_broker::Settings;
use hub_engine::{Engine, Grants};

use super::client::{Client, Mesh, SECOND, counter, mesh, mesh_with, numbers, packet, text};

const CONNECT_V5: &[u8] = b"\0\x04MQTT\x05\x02\0\0\0\0\0";

fn connect(mesh: &mut Mesh, owner: &str, parts: &[&[u8]]) -> Client {
    let id = mesh.connect(0, owner, Grants::all());
    mesh.send(id, packet(0x10, parts));
    Client(id)
}

#[test]
fn a_long_search_for_retained_messages_takes_several_rounds() {
    for hub in [0, 1] {
        let mesh = &mut mesh(2, 0);
        let [publisher, subscriber] = [0, hub].map(|hub| Client::clean(mesh, hub));
        numbers(1000)
            .iter()
            .for_each(|number| publisher.retain(mesh, &format!("t/{number}"), number));
        mesh.cut(0, 1);
        let filters = (0..100)
            .map(|number| format!("+/n{number}"))
            .chain(["t/7".into()]);
        let filters: Vec<_> = filters
            .flat_map(|filter| [text(&filter), vec![0]].concat())
            .collect();
        let request = packet(0x82, &[&[0, 1], &filters]);
        mesh.with(hub, |broker, now| {
            broker.handle_message(subscriber.0, request.into(), now)
        });
        assert_eq!(counter(mesh, hub, "messages_delivered"), 0);
        mesh.heal();
        assert_eq!(subscriber.collect(mesh), ["7"]);
    }
}

#[test]
fn a_large_fan_out_respects_the_total_queue_limit() {
    let mesh = &mut mesh_with(
        1,
        0,
        Settings {
            disk_limit: 128 << 20,
            ..Settings::default()
        },
    );
    for id in numbers(200) {
        let absent = Client::connect(mesh, 0, "uid:0", &id).request(mesh, "t");
        mesh.close(absent.0);
    }
    let present = Client::clean(mesh, 0).request(mesh, "t");
    present.publish(mesh, "t", &"x".repeat(1_000_000), 1);
    assert_eq!(present.read(mesh).len(), 1);
    assert!(counter(mesh, 0, "queued_bytes") <= 128 << 20);
}

#[test]
fn a_full_retained_quota_blocks_neither_delivery_nor_other_owners() {
    let mesh = &mut mesh(1, 0);
    let large = "x".repeat(1_000_000);
    let greedy = Client::connect(mesh, 0, "uid:1", "");
    let subscriber = Client::clean(mesh, 0).subscribe(mesh, "19");
    numbers(20)
        .iter()
        .for_each(|topic| greedy.retain(mesh, topic, &large));
    assert_eq!(subscriber.read(mesh).len(), 1);
    subscriber.retain(mesh, "other", &large);
    assert_eq!(subscriber.subscribe(mesh, "other").read(mesh).len(), 1);
}

#[test]
fn the_total_size_of_another_hubs_filters_is_limited() {
    let mesh = &mut mesh(2, 0);
    let client = Client::clean(mesh, 1);
    for number in 0..8200 {
        client.request(mesh, &format!("{number:x<1024}"));
    }
    mesh.run(SECOND);
    assert_eq!(counter(mesh, 0, "subscriptions_refused"), 8);
}

#[test]
fn wills_and_subscription_identifiers_count_towards_the_limits() {
    let mesh = &mut mesh(1, 0);
    let mut is_accepted = |owner| {
        let client = connect(
            mesh,
            owner,
            &[
                b"\0\x04MQTT\x04\x06\0\0\0\0",
                &text("w"),
                &text(&"x".repeat(65_000)),
            ],
        );
        !mesh.is_closed(client.0)
    };
    assert_eq!((0..70).filter(|_| is_accepted("uid:1")).count(), 64);
    assert!(is_accepted("uid:2"));
    let subscriber = connect(mesh, "uid:0", &[CONNECT_V5]);
    mesh.send(
        subscriber.0,
        packet(0x82, &[b"\0\x01\x02\x0b\x01", &text("t"), &[1]]),
    );
    Client::clean(mesh, 0).publish(mesh, "t", "", 1);
    assert_eq!(counter(mesh, 0, "queued_bytes"), 200 + 1 + 4);
}

#[test]
fn expired_messages_make_room_for_fresh_ones() {
    let mesh = &mut mesh_with(
        1,
        0,
        Settings {
            disk_limit: 8 << 20,
            ..Settings::default()
        },
    );
    let large = "x".repeat(1_000_000);
    let subscriber = Client::connect(mesh, 0, "uid:0", "s").subscribe(mesh, "t");
    mesh.close(subscriber.0);
    let publisher = connect(mesh, "uid:0", &[CONNECT_V5]);
    let for_one_second = packet(
        0x32,
        &[&text("t"), b"\0\x01\x05\x02\0\0\0\x01", large.as_bytes()],
    );
    (0..10).for_each(|_| mesh.send(publisher.0, for_one_second.clone()));
    mesh.run(2 * SECOND);
    mesh.send(publisher.0, for_one_second);
    assert_eq!(Client::connect(mesh, 0, "uid:0", "s").read(mesh).len(), 1);
}

#[test]
fn a_moderately_slow_subscriber_does_not_throttle_a_fast_one() {
    let mesh = &mut mesh(1, 0);
    let mut received = 0;
    let [slow, fast] = [(); 2].map(|()| Client::clean(mesh, 0).subscribe(mesh, "t"));
    let publisher = Client::clean(mesh, 0);
    (0..400).for_each(|_| publisher.publish(mesh, "t", &"x".repeat(100_000), 0));
    for step in 0..200 {
        mesh.run(SECOND / 200);
        received += fast.read(mesh).len();
        if step % 5 == 0 {
            slow.packets(mesh);
        }
    }
    assert_eq!(received, 400);
}

#[test]
fn one_owners_sessions_leave_room_for_those_of_others() {
    let mesh = &mut mesh_with(
        1,
        0,
        Settings {
            disk_limit: 8 << 20,
            ..Settings::default()
        },
    );
    for (owner, topic, id) in (0..100)
        .map(|id| ("uid:1", "bulk", id))
        .chain([("uid:2", "t", 0)])
    {
        let absent = Client::connect(mesh, 0, owner, &id.to_string()).request(mesh, topic);
        mesh.close(absent.0);
    }
    let publisher = Client::clean(mesh, 0);
    (0..200).for_each(|_| publisher.publish(mesh, "bulk", &"x".repeat(1000), 1));
    numbers(100)
        .iter()
        .for_each(|number| publisher.publish(mesh, "t", number, 1));
    assert_eq!(
        Client::connect(mesh, 0, "uid:2", "0").read(mesh),
        numbers(100)
    );
}

#[test]
fn a_device_with_a_new_client_id_each_time_replaces_its_oldest_session() {
    let mesh = &mut mesh(1, 0);
    for id in numbers(20) {
        let device = Client::connect(mesh, 0, "device:plug", &id);
        assert!(!mesh.is_closed(device.0));
        mesh.close(device.0);
    }
    assert_eq!(counter(mesh, 0, "sessions"), 8);
}

#[test]
fn abandoned_sessions_leave_room_for_a_connected_client_of_their_owner() {
    let mesh = &mut mesh_with(
        1,
        0,
        Settings {
            disk_limit: 32 << 20,
            ..Settings::default()
        },
    );
    for id in numbers(10) {
        let absent = Client::connect(mesh, 0, "uid:0", &id).request(mesh, "bulk");
        mesh.close(absent.0);
    }
    let publisher = Client::clean(mesh, 0);
    (0..400).for_each(|_| publisher.publish(mesh, "bulk", &"x".repeat(10_000), 1));
    let subscriber = Client::clean(mesh, 0).subscribe(mesh, "t");
    (0..50).for_each(|_| publisher.publish(mesh, "t", &"x".repeat(10_000), 1));
    assert_eq!(subscriber.read(mesh).len(), 50);
}
