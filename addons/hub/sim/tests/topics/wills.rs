//! Wills of clients that die together with their hub.

use hub_engine::{Action, Grants};

use super::client::{Client, Mesh, NOTHING, SECOND, fetch, mesh, packet, text};

const RETAINED_QOS_1: u8 = 3;

#[test]
fn a_hub_publishes_the_wills_of_its_last_run() {
    for flags in [0, 2, 4] {
        let mesh = &mut mesh(2, 0);
        Client::connect(mesh, 0, "uid:0", "s").subscribe(mesh, "will");
        let remote = Client::clean(mesh, 1).subscribe(mesh, "will");
        Client::with_will(mesh, 0, "will", "gone", flags);
        mesh.crash(0);
        mesh.run(SECOND);
        mesh.crash(0);
        mesh.heal();
        assert_eq!(remote.collect(mesh), ["gone"], "{flags}");
        assert_eq!(
            Client::connect(mesh, 0, "uid:0", "s").collect(mesh),
            ["gone"],
            "{flags}"
        );
        mesh.run(600 * SECOND);
        assert_eq!(remote.collect(mesh), NOTHING);
    }
}

#[test]
fn other_hubs_publish_a_will_once_after_a_minute_of_silence() {
    for flags in [0, RETAINED_QOS_1] {
        let mesh = &mut mesh(3, 0);
        let subscribers = [1, 2].map(|hub| Client::clean(mesh, hub).subscribe(mesh, "state"));
        let sensor = Client::with_will(mesh, 0, "state", "offline", flags);
        mesh.run(3600 * SECOND);
        sensor.publish(mesh, "state", "online", 1);
        subscribers
            .iter()
            .for_each(|subscriber| assert_eq!(subscriber.collect(mesh), ["online"]));
        mesh.power_off(0);
        mesh.run(55 * SECOND);
        subscribers
            .iter()
            .for_each(|subscriber| assert_eq!(subscriber.read(mesh), NOTHING));
        mesh.run(4 * SECOND);
        subscribers
            .iter()
            .for_each(|subscriber| assert_eq!(subscriber.read(mesh), ["offline"]));
        mesh.run(60 * SECOND);
        assert_eq!(fetch(mesh, 1).len(), usize::from(flags & 1));
        mesh.power_on(0);
        mesh.heal();
        mesh.run(60 * SECOND);
        subscribers
            .iter()
            .for_each(|subscriber| assert_eq!(subscriber.read(mesh), NOTHING));
        assert_eq!(fetch(mesh, 1).len(), usize::from(flags & 1));
    }
}

#[test]
fn a_will_survives_a_restart_of_the_hub_that_holds_it() {
    let mesh = &mut mesh(2, 0);
    Client::with_will(mesh, 0, "state", "offline", RETAINED_QOS_1).retain(mesh, "state", "online");
    mesh.run(SECOND);
    mesh.power_off(0);
    mesh.crash(1);
    mesh.run(60 * SECOND);
    assert_eq!(fetch(mesh, 1), ["offline"]);
}

#[test]
fn a_client_that_was_only_unreachable_is_online_again_afterwards() {
    for is_link_lost in [true, false] {
        let mesh = &mut mesh(3, 0);
        let watcher = Client::clean(mesh, 1).subscribe(mesh, "state");
        let sensor = Client::with_will(mesh, 0, "state", "offline", RETAINED_QOS_1);
        sensor.retain(mesh, "state", "online");
        assert_eq!(watcher.collect(mesh), ["online"]);
        if is_link_lost {
            mesh.cut(0, 1);
            mesh.run(80 * SECOND);
            assert_eq!(
                fetch(mesh, 2),
                ["online"],
                "this hub still hears the sensor's hub"
            );
        } else {
            mesh.delay = 70 * SECOND;
            mesh.run(65 * SECOND);
            mesh.delay = SECOND / 100;
        }
        assert_eq!(watcher.collect(mesh), ["offline"]);
        mesh.heal();
        mesh.run(200 * SECOND);
        assert_eq!(watcher.collect(mesh), ["online"]);
        (0..3).for_each(|hub| assert_eq!(fetch(mesh, hub), ["online"]));
        mesh.close(sensor.0);
        assert_eq!(watcher.collect(mesh), ["offline"]);
    }
}

#[test]
fn a_will_does_not_replace_the_state_of_a_client_that_has_moved_to_another_hub() {
    let mesh = &mut mesh(2, 0);
    Client::with_will(mesh, 0, "state", "offline", RETAINED_QOS_1);
    mesh.run(SECOND);
    mesh.power_off(0);
    mesh.run(10 * SECOND);
    Client::clean(mesh, 1).retain(mesh, "state", "online");
    let watcher = Client::clean(mesh, 1).subscribe(mesh, "state");
    mesh.run(120 * SECOND);
    assert_eq!(watcher.collect(mesh), ["online"]);
    mesh.power_on(0);
    mesh.heal();
    assert_eq!(watcher.collect(mesh), NOTHING);
    (0..2).for_each(|hub| assert_eq!(fetch(mesh, hub), ["online"]));
}

#[test]
fn a_will_beats_its_clients_last_value_even_with_qos_0() {
    let mesh = &mut mesh(2, 0);
    let sensor = Client::with_will(mesh, 0, "state", "offline", RETAINED_QOS_1);
    mesh.run(100 * SECOND);
    mesh.send(sensor.0, packet(0x31, &[&text("state"), b"online"]));
    mesh.run(SECOND / 10);
    mesh.crash(0);
    mesh.heal();
    (0..2).for_each(|hub| assert_eq!(fetch(mesh, hub), ["offline"]));
}

#[test]
fn a_withdrawn_will_uncovers_the_value_that_it_has_hidden() {
    for value in ["newer", ""] {
        let mesh = &mut mesh(2, 0);
        mesh.set_grants(0, &Grants(vec![(Action::Publish, "#".into())]));
        let sensor = Client::with_will(mesh, 0, "state", "offline", RETAINED_QOS_1);
        if !value.is_empty() {
            sensor.retain(mesh, "state", "older");
            mesh.run(SECOND);
            Client::clean(mesh, 1).retain(mesh, "state", value);
        }
        mesh.run(30 * SECOND);
        mesh.cut(0, 1);
        mesh.run(70 * SECOND);
        mesh.crash(1);
        mesh.run(5 * SECOND);
        let watcher = Client::clean(mesh, 1).subscribe(mesh, "state");
        mesh.heal();
        assert_eq!(watcher.collect(mesh), ["offline", value]);
    }
}

#[test]
fn a_will_that_has_come_via_a_third_hub_is_not_published_again() {
    let mesh = &mut mesh(3, 0);
    let watcher = Client::clean(mesh, 1).subscribe(mesh, "state");
    let sensor = Client::with_will(mesh, 0, "state", "offline", RETAINED_QOS_1);
    mesh.run(SECOND);
    mesh.cut(0, 1);
    mesh.close(sensor.0);
    mesh.run(100 * SECOND);
    mesh.heal();
    assert_eq!(watcher.collect(mesh), ["offline"]);
}

#[test]
fn a_cancelled_will_is_never_published_and_ends_the_heartbeats() {
    for is_linked in [true, false] {
        let mesh = &mut mesh(2, 0);
        let watcher = Client::clean(mesh, 1).subscribe(mesh, "state");
        let sensor = Client::with_will(mesh, 0, "state", "offline", 2);
        mesh.run(SECOND);
        if !is_linked {
            mesh.cut(0, 1);
        }
        mesh.send(sensor.0, packet(0xe0, &[]));
        mesh.heal();
        mesh.run(SECOND);
        let before = mesh.link_bytes();
        mesh.run(600 * SECOND);
        assert_eq!(mesh.link_bytes(), before);
        mesh.crash(0);
        mesh.run(100 * SECOND);
        mesh.heal();
        assert_eq!(watcher.collect(mesh), NOTHING);
    }
}

/// A client whose retained will `offline` on `state` has a delay of 30 s.
fn with_delayed_will(mesh: &mut Mesh) -> Client {
    let session = b"\0\x04MQTT\x05\x2c\0\0\x05\x11\0\0\x0e\x10\0\x01c";
    Client::open(
        mesh,
        0,
        &[
            session,
            b"\x05\x18\0\0\0\x1e",
            &text("state"),
            &text("offline"),
        ],
    )
}

#[test]
fn the_delay_of_a_will_runs_while_its_hub_is_off() {
    for (downtime, expected) in [(2, &[][..]), (300, &["offline"])] {
        let mesh = &mut mesh(2, 0);
        with_delayed_will(mesh);
        Client::clean(mesh, 0).retain(mesh, "state", "online");
        mesh.run(3600 * SECOND);
        let watcher = Client::clean(mesh, 1).subscribe(mesh, "state");
        watcher.read(mesh);
        mesh.power_off(0);
        mesh.run(downtime * SECOND);
        mesh.power_on(0);
        mesh.heal();
        mesh.run(25 * SECOND);
        assert_eq!(watcher.read(mesh), expected);
        mesh.run(60 * SECOND);
        assert_eq!(watcher.read(mesh).len() + expected.len(), 1);
    }
}

#[test]
fn a_delayed_will_from_the_last_run_does_not_replace_a_newer_value() {
    let mesh = &mut mesh(2, 0);
    with_delayed_will(mesh);
    mesh.crash(0);
    Client::clean(mesh, 1).retain(mesh, "state", "online");
    mesh.heal();
    let watchers = [0, 1].map(|hub| Client::clean(mesh, hub).subscribe(mesh, "state"));
    mesh.run(60 * SECOND);
    for (hub, watcher) in watchers.into_iter().enumerate() {
        assert_eq!(watcher.read(mesh).pop().as_deref(), Some("online"));
        assert_eq!(fetch(mesh, hub), ["online"]);
    }
}

#[test]
fn a_disconnected_session_gets_the_message_after_a_will_even_with_qos_0() {
    let mesh = &mut mesh(1, 0);
    Client::connect(mesh, 0, "uid:0", "s").subscribe(mesh, "state");
    Client::with_will(mesh, 0, "state", "offline", 0);
    (0..2).for_each(|_| mesh.crash(0));
    (0..3).for_each(|_| Client::clean(mesh, 0).publish(mesh, "state", "online", 0));
    assert_eq!(
        Client::connect(mesh, 0, "uid:0", "s").read(mesh),
        ["offline", "online"]
    );
}

#[test]
fn a_will_that_is_no_longer_allowed_uncovers_the_value_below_it() {
    let mesh = &mut mesh(2, 0);
    mesh.set_grants(0, &Grants(vec![(Action::Publish, "#".into())]));
    Client::clean(mesh, 1).retain(mesh, "state", "own");
    Client::with_will(mesh, 0, "state", "offline", RETAINED_QOS_1);
    let watcher = Client::clean(mesh, 1).subscribe(mesh, "state");
    mesh.run(30 * SECOND);
    mesh.cut(0, 1);
    mesh.run(70 * SECOND);
    mesh.set_grants(0, &Grants::default());
    mesh.heal();
    assert_eq!(watcher.collect(mesh), ["own", "offline", "own"]);
}
