//! Abandoned sessions lock nobody out, and can be listed and removed.

use std::ops::Range;

use hub_broker::{Broker, SessionSummary, Settings};
use hub_engine::{Engine, Grants};

use super::client::{
    Client, Mesh, NOTHING, SECOND, counter, mesh, mesh_with, numbers, packet, text,
};

/// Leaves persistent sessions behind, with numbers as their client IDs.
fn abandon(mesh: &mut Mesh, owner: &str, ids: Range<usize>) {
    for id in ids {
        let connection = mesh.connect(0, owner, Grants::all());
        let connect = packet(0x10, &[b"\0\x04MQTT\x04\0\0\0", &text(&id.to_string())]);
        // `Mesh::send` would visit all earlier connections each time.
        mesh.with(0, |broker, now| {
            broker.handle_message(connection, connect.into(), now)
        });
        mesh.close(connection);
    }
    mesh.run(SECOND);
}

fn client_ids(mesh: &mut Mesh, owner: &str) -> Vec<String> {
    let sessions = mesh.with(0, Broker::sessions).into_iter();
    let owned = sessions.filter(|session| session.owner == owner);
    owned.map(|session| session.client_id).collect()
}

#[test]
fn the_session_that_was_abandoned_first_makes_room_also_after_a_restart() {
    let mesh = &mut mesh(1, 0);
    abandon(mesh, "uid:2", 0..1);
    abandon(mesh, "uid:1", 0..1024);
    abandon(mesh, "uid:1", 0..1);
    assert_eq!(counter(mesh, 0, "sessions_evicted"), 0);

    mesh.crash(0);
    abandon(mesh, "uid:1", 1024..1025);
    let remaining = client_ids(mesh, "uid:1");
    assert_eq!(remaining.len(), 1024);
    assert_eq!(remaining[..2], ["0", "2"]);
    assert_eq!(client_ids(mesh, "uid:2"), ["0"]);
}

#[test]
fn connected_sessions_and_those_of_others_are_not_evicted_at_an_owners_limit() {
    let mesh = &mut mesh(1, 0);
    abandon(mesh, "uid:1", 0..1);
    for id in 0..9 {
        let client = Client::connect(mesh, 0, "device:plug", &id.to_string());
        assert_eq!(mesh.is_closed(client.0), id == 8);
    }
    assert_eq!(counter(mesh, 0, "sessions"), 9);
}

#[test]
fn a_full_hub_evicts_from_the_owner_with_the_most_abandoned_sessions() {
    let mesh = &mut mesh(1, 0);
    for (owner, count) in [5, 1022, 1024, 1022, 1023].into_iter().enumerate() {
        abandon(mesh, &format!("uid:{owner}"), 0..count);
    }
    abandon(mesh, "uid:9", 0..1);
    assert_eq!(counter(mesh, 0, "sessions"), 4096);
    assert_eq!(client_ids(mesh, "uid:2")[0], "1");
}

#[test]
fn abandoned_subscriptions_make_room() {
    let filters: Vec<_> = numbers(4096)
        .iter()
        .flat_map(|filter| [text(filter), vec![1]].concat())
        .collect();
    // The first case reaches the owner's limit, and the second one the hub's.
    for owners in [0..1, 1..5] {
        let mesh = &mut mesh(1, 0);
        abandon(mesh, "uid:0", 10..11);
        for (owner, id) in owners.flat_map(|owner| (0..4).map(move |id| (owner, id))) {
            let client = Client::connect(mesh, 0, &format!("uid:{owner}"), &id.to_string());
            mesh.send(client.0, packet(0x82, &[&[0, 1], &filters]));
            mesh.close(client.0);
        }
        let subscriber = Client::clean(mesh, 0).subscribe(mesh, "t");
        subscriber.publish(mesh, "t", "heard", 1);
        assert_eq!(subscriber.read(mesh), ["heard"]);
        assert_eq!(counter(mesh, 0, "sessions_evicted"), 1);
    }
}

#[test]
fn delayed_wills_of_abandoned_sessions_are_published_to_make_room() {
    let mesh = &mut mesh(1, 0);
    let watcher = Client::clean(mesh, 0).subscribe(mesh, "w");
    let session_of_an_hour = b"\0\x04MQTT\x05\x04\0\0\x05\x11\0\0\x0e\x10";
    let delay_of_an_hour = b"\x05\x18\0\0\x0e\x10";
    let will = [text("w"), text(&"x".repeat(65_000))].concat();
    for id in numbers(65) {
        let connection = mesh.connect(0, "uid:1", Grants::all());
        let parts = [session_of_an_hour, &text(&id)[..], delay_of_an_hour, &will];
        mesh.send(connection, packet(0x10, &parts));
        assert!(!mesh.is_closed(connection));
        mesh.close(connection);
    }
    assert_eq!(watcher.read(mesh).len(), 1);
}

#[test]
fn long_abandoned_queues_make_room_for_a_client_that_has_just_left() {
    let settings = Settings {
        disk_limit: 8 << 20,
        ..Settings::default()
    };
    let mesh = &mut mesh_with(1, 0, settings);
    for id in numbers(10) {
        let absent = Client::connect(mesh, 0, "uid:0", &id).request(mesh, "bulk");
        mesh.close(absent.0);
    }
    mesh.run(3600 * SECOND);
    let publisher = Client::clean(mesh, 0);
    let payload = "x".repeat(10_000);
    (0..100).for_each(|_| publisher.publish(mesh, "bulk", &payload, 1));
    assert_eq!(counter(mesh, 0, "sessions_evicted"), 0);

    let logger = Client::connect(mesh, 0, "uid:0", "logger").request(mesh, "t");
    mesh.close(logger.0);
    (0..100).for_each(|_| publisher.publish(mesh, "t", &payload, 1));
    let logger = Client::connect(mesh, 0, "uid:0", "logger");
    assert_eq!(logger.read(mesh).len(), 100);
    assert_eq!(counter(mesh, 0, "sessions_evicted"), 2);
}

#[test]
fn a_removed_session_stays_removed_and_gets_no_more_messages() {
    let mesh = &mut mesh(2, 0);
    let logger = Client::connect(mesh, 0, "uid:1", "logger").subscribe(mesh, "t");
    mesh.close(logger.0);
    let publisher = Client::clean(mesh, 1);
    publisher.publish(mesh, "t", "x", 1);
    mesh.run(10 * SECOND);
    let expected = SessionSummary {
        owner: "uid:1".into(),
        client_id: "logger".into(),
        disconnected_s: Some(10),
        subscriptions: 1,
        queued_bytes: 202,
    };
    assert_eq!(mesh.with(0, Broker::sessions), [expected]);

    mesh.with(0, |broker, now| {
        broker.remove_session("uid:1", "logger", now)
    });
    mesh.run(SECOND);
    mesh.crash(0);
    publisher.publish(mesh, "t", "x", 1);
    assert_eq!(client_ids(mesh, "uid:1"), NOTHING);
    (0..2).for_each(|hub| assert_eq!(counter(mesh, hub, "queued_bytes"), 0));
}
