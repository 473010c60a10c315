//! The wills of clients that connect to another hub.

use hub_engine::{Action, Grants};

use super::client::{Client, Mesh, SECOND, fetch, mesh, packet, text};

/// A machine without a hub.
const SENSOR: &str = "node:sensor";

/// The parts of a CONNECT that matter here. The will is `offline`.
#[derive(Clone, Copy)]
struct Device {
    owner: &'static str,
    client_id: &'static str,
    topic: &'static str,
    is_retained: bool,
    keepalive_s: u8,
    delay_s: u8,
}

const DEVICE: Device = Device {
    owner: SENSOR,
    client_id: "door",
    topic: "state",
    is_retained: true,
    keepalive_s: 0,
    delay_s: 0,
};

impl Device {
    fn of(owner: &'static str) -> Self {
        Self { owner, ..DEVICE }
    }

    /// Connects with MQTT 5, and publishes `online` on the will's topic.
    fn connect(self, mesh: &mut Mesh, hub: usize) -> Client {
        let retain = u8::from(self.is_retained);
        let connect: [&[u8]; _] = [
            b"\0\x04MQTT\x05",
            &[0x0c | (retain << 5), 0, self.keepalive_s],
            // The session lasts as long as the will's delay.
            &[5, 0x11, 0, 0, 0, self.delay_s],
            &text(self.client_id),
            &[5, 0x18, 0, 0, 0, self.delay_s],
            &text(self.topic),
            &text("offline"),
        ];
        let id = mesh.connect(hub, self.owner, Grants::all());
        mesh.send(id, packet(0x10, &connect));
        let online = packet(0x32 | retain, &[&text(self.topic), b"\0\x01\0online"]);
        mesh.send(id, online);
        mesh.run(SECOND);
        Client(id)
    }
}

/// A subscriber of `state` at each of three hubs.
fn watchers(mesh: &mut Mesh) -> [Client; 3] {
    [0, 1, 2].map(|hub| Client::clean(mesh, hub).subscribe(mesh, "state"))
}

/// The number of wills that each subscriber receives.
fn wills(mesh: &mut Mesh, watchers: &[Client]) -> Vec<usize> {
    let count = |watcher: &Client| {
        let payloads = watcher.collect(mesh);
        payloads.iter().filter(|text| *text == "offline").count()
    };
    watchers.iter().map(count).collect()
}

fn assert_retained(mesh: &mut Mesh, payload: &str) {
    (0..3).for_each(|hub| assert_eq!(fetch(mesh, hub), [payload], "hub {hub}"));
}

#[test]
fn only_the_newest_will_of_a_client_is_published() {
    let owners = [
        (SENSOR, SENSOR),
        ("guest:phone@node2", "guest:phone@node2"),
        ("node:node1", "uid:1000"),
        ("uid:1000", "node:node0"),
    ];
    for (old_owner, new_owner) in owners {
        let mesh = &mut mesh(3, 0);
        let watchers = watchers(mesh);
        let old = Device {
            keepalive_s: 4,
            ..Device::of(old_owner)
        };
        let old = old.connect(mesh, 0);
        let new = Device::of(new_owner).connect(mesh, 1);
        mesh.run(100 * SECOND);
        assert!(mesh.is_closed(old.0));
        assert_eq!(wills(mesh, &watchers), [0; 3], "{old_owner}");
        assert_retained(mesh, "online");

        mesh.close(new.0);
        assert_eq!(wills(mesh, &watchers), [1; 3]);
        assert_retained(mesh, "offline");
    }
}

#[test]
fn different_clients_do_not_suppress_each_others_wills() {
    let other_id = Device {
        client_id: "window",
        ..DEVICE
    };
    let other_topic = Device {
        topic: "other",
        ..DEVICE
    };
    let without_id = Device {
        client_id: "",
        ..DEVICE
    };
    let cases = [
        (DEVICE, Device::of("node:other"), 1),
        (DEVICE, Device::of("uid:0"), 1),
        (DEVICE, other_id, 1),
        (DEVICE, other_topic, 1),
        (without_id, without_id, 1),
        (Device::of("uid:0"), Device::of("uid:0"), 1),
        (Device::of("uid:0"), Device::of("uid:1"), 0),
        (Device::of("uid:0"), Device::of("node:node0"), 1),
    ];
    for (case, (first, second, hub)) in cases.into_iter().enumerate() {
        let mesh = &mut mesh(3, 0);
        let watchers = watchers(mesh);
        let first = first.connect(mesh, 0);
        second.connect(mesh, hub);
        assert!(!mesh.is_closed(first.0));
        mesh.close(first.0);
        assert_eq!(wills(mesh, &watchers), [1; 3], "case {case}");
        assert!(fetch(mesh, 2).contains(&"offline".into()), "case {case}");
    }
}

#[test]
fn a_device_on_the_lan_needs_the_same_password_at_both_hubs() {
    for (fingerprint, expected) in [(7, 0), (8, 1)] {
        let mesh = &mut mesh(3, 0);
        let watchers = watchers(mesh);
        let plug = Device::of("device:plug");
        mesh.with(0, |broker, _| broker.set_fingerprint(plug.owner, 7));
        mesh.with(1, |broker, _| {
            broker.set_fingerprint(plug.owner, fingerprint)
        });
        let old = plug.connect(mesh, 0);
        plug.connect(mesh, 1);
        mesh.close(old.0);
        assert_eq!(wills(mesh, &watchers), [expected; 3]);
    }
}

#[test]
fn a_hub_that_may_not_publish_a_will_cannot_suppress_it() {
    let mesh = &mut mesh(3, 0);
    let [first, _, third] = watchers(mesh);
    mesh.set_grants(1, &Grants(vec![(Action::Subscribe, "#".into())]));
    let old = DEVICE.connect(mesh, 0);
    DEVICE.connect(mesh, 1);
    mesh.close(old.0);
    assert_eq!(wills(mesh, &[first, third]), [1; 2]);
}

#[test]
fn an_old_will_stays_cancelled_after_a_short_visit_unless_its_connection_is_alive() {
    for is_alive in [false, true] {
        let mesh = &mut mesh(3, 0);
        let watchers = watchers(mesh);
        let old = DEVICE.connect(mesh, 0);
        let new = DEVICE.connect(mesh, 1);
        mesh.send(new.0, packet(0xe0, &[]));
        mesh.run(SECOND);
        if is_alive {
            mesh.send(old.0, packet(0xc0, &[]));
        }
        mesh.close(old.0);
        assert_eq!(wills(mesh, &watchers), [usize::from(is_alive); 3]);
    }
}

#[test]
fn a_move_cancels_a_delayed_will_for_good() {
    let mesh = &mut mesh(3, 0);
    let [_, second, third] = watchers(mesh);
    let device = Device {
        delay_s: 30,
        is_retained: false,
        ..DEVICE
    };
    let old = device.connect(mesh, 0);
    mesh.close(old.0);
    let new = device.connect(mesh, 1);
    mesh.send(new.0, packet(0xe0, &[]));
    mesh.crash(0);
    mesh.heal();
    mesh.run(100 * SECOND);
    assert_eq!(wills(mesh, &[second, third]), [0; 2]);
}

#[test]
fn a_client_that_leaves_a_dead_hub_gets_no_will_from_any_hub() {
    for is_retained in [false, true] {
        let mesh = &mut mesh(3, 0);
        let [_, second, third] = watchers(mesh);
        Client::connect(mesh, 0, "uid:0", "logger").subscribe(mesh, "state");
        let device = Device {
            is_retained,
            ..DEVICE
        };
        device.connect(mesh, 0);
        mesh.power_off(0);
        device.connect(mesh, 1);
        mesh.run(100 * SECOND);
        assert_eq!(wills(mesh, &[second, third]), [0; 2]);

        mesh.power_on(0);
        mesh.run(3 * SECOND);
        mesh.heal();
        mesh.run(100 * SECOND);
        let logger = Client::connect(mesh, 0, "uid:0", "logger");
        assert_eq!(wills(mesh, &[logger, second, third]), [0; 3]);
    }
}

#[test]
fn a_will_of_the_last_run_waits_only_briefly_for_other_hubs() {
    for (is_linked, wait_s) in [(true, 0), (false, 5)] {
        let mesh = &mut mesh(2, 0);
        DEVICE.connect(mesh, 0);
        mesh.crash(0);
        let watcher = Client::clean(mesh, 0).request(mesh, "state");
        if is_linked {
            mesh.heal();
        }
        mesh.run(wait_s * SECOND);
        assert_eq!(watcher.collect(mesh).pop().as_deref(), Some("offline"));
    }
}

#[test]
fn a_dead_client_is_not_online_while_its_restarted_hub_waits_for_another() {
    let mesh = &mut mesh(3, 0);
    let watcher = Client::clean(mesh, 1).subscribe(mesh, "state");
    DEVICE.connect(mesh, 0);
    mesh.power_off(0);
    mesh.power_off(2);
    mesh.run(100 * SECOND);
    mesh.power_on(0);
    mesh.heal();
    mesh.run(100 * SECOND);
    assert_eq!(watcher.collect(mesh), ["online", "offline"]);
}

#[test]
fn a_will_from_a_partition_does_not_outlast_it() {
    for unreachable in [&[1, 2][..], &[1]] {
        let mesh = &mut mesh(3, 0);
        let [first, second, third] = watchers(mesh);
        let old = DEVICE.connect(mesh, 0);
        unreachable.iter().for_each(|hub| mesh.cut(0, *hub));
        DEVICE.connect(mesh, 1);
        mesh.run(30 * SECOND);
        mesh.close(old.0);
        mesh.run(15 * SECOND);
        mesh.heal();
        mesh.run(100 * SECOND);
        assert_eq!(wills(mesh, &[second, third]), [0; 2]);
        assert_eq!(first.collect(mesh).pop().as_deref(), Some("online"));
        assert_retained(mesh, "online");
    }
}
