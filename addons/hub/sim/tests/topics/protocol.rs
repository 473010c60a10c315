//! MQTT 3.1, bridges, `$SYS`, the size limit, and violations of the protocol.

use hub_broker::{Login, NotMqtt, Settings};
use hub_engine::Grants;

use super::client::{Client, NOTHING, SECOND, fetch, mesh, mesh_with, packet, reported, text};

#[test]
fn a_client_of_mqtt_3_1_resumes_its_session_and_may_repeat_any_packet() {
    let mesh = &mut mesh(1, 0);
    for _ in 0..2 {
        let client = Client::open(mesh, 0, &[b"\0\x06MQIsdp\x03\0\0\0", &text("old")]);
        mesh.send(client.0, packet(0x8a, &[&[0, 1], &text("t"), &[1]]));
        assert_eq!(
            client.packets(mesh),
            [(0x20, vec![0, 0]), (0x90, vec![0, 1, 1])]
        );
        client.publish(mesh, "t", "hello", 1);
        assert_eq!(client.read(mesh), ["hello"]);
    }
}

#[test]
fn a_bridge_gets_no_echo_and_sees_the_retain_flag() {
    let mesh = &mut mesh(2, 0);
    let state = "$SYS/broker/connection/lan/state";
    let bridge = Client::open(
        mesh,
        0,
        &[
            b"\0\x04MQTT\x84\x2c\0\0",
            &text("lan"),
            &text(state),
            &text("0"),
        ],
    );
    bridge.subscribe(mesh, "#").retain(mesh, state, "1");
    bridge.publish(mesh, "lamp", "press", 1);
    assert_eq!(bridge.collect(mesh), NOTHING);
    Client::clean(mesh, 1).retain(mesh, "door", "lock");
    mesh.run(SECOND);
    assert_eq!(bridge.packets(mesh)[0].0, 0x33);
    assert!(mesh.reports(0).is_empty());
}

#[test]
fn sys_describes_the_local_hub_and_only_the_hub_publishes_there() {
    let mesh = &mut mesh(2, 0);
    let topic = "$SYS/broker/clients/connected";
    let watcher = Client::clean(mesh, 0).subscribe(mesh, topic);
    assert_eq!(watcher.collect(mesh), ["1"]);
    for hub in [0, 1, 1] {
        Client::clean(mesh, hub).retain(mesh, topic, "forged");
    }
    mesh.run(30 * SECOND);
    assert_eq!(watcher.collect(mesh), ["2"]);
    assert_eq!(reported(mesh, 0, "only the hub publishes below $SYS"), 1);
    assert_eq!(fetch(mesh, 0), NOTHING);
    let forger = Client::with_will(mesh, 0, topic, "forged", 0);
    assert!(mesh.is_closed(forger.0));
}

#[test]
fn the_size_limit_applies_to_local_clients_and_is_reported() {
    let large = "x".repeat(1_200_000);
    let mesh = &mut mesh(2, 0);
    Client::clean(mesh, 0).retain(mesh, "devices", &large);
    assert_eq!(fetch(mesh, 1), [&large[..]]);

    let mesh = &mut mesh_with(
        1,
        0,
        Settings {
            size_limit: 1 << 20,
            ..Settings::default()
        },
    );
    let client = Client::connect(mesh, 0, "uid:0", "zigbee");
    client.retain(mesh, "devices", &large);
    assert!(mesh.is_closed(client.0));
    assert_eq!(
        reported(mesh, 0, "uid:0: its message is larger than the size limit"),
        1
    );
}

#[test]
fn a_violation_closes_the_connection_and_is_reported() {
    let topic = text("t");
    let violations: [(u8, &[&[u8]]); _] = [
        (0x32, &[&topic, &[0, 0]]),
        (0x82, &[&[0, 0], &topic, &[0]]),
        (0xa2, &[&[0, 0], &topic]),
        (0x40, &[&[0, 0]]),
        (0x50, &[&[0, 0]]),
        (0x62, &[&[0, 0]]),
        (0x70, &[&[0, 0]]),
        // Message 1 has QoS 1, and message 2 has QoS 2.
        (0x50, &[&[0, 1]]),
        (0x70, &[&[0, 1]]),
        (0x40, &[&[0, 2]]),
        (0x70, &[&[0, 2]]),
        // DUP with QoS 0; QoS 3; a reason code and an option of MQTT 5; a packet for clients.
        (0x38, &[&topic]),
        (0x36, &[&topic, &[0, 1]]),
        (0x40, &[&[0, 1, 0]]),
        (0x82, &[&[0, 1], &topic, &[4]]),
        (0xd0, &[]),
    ];
    for (header, parts) in violations {
        let mesh = &mut mesh(1, 0);
        let client = Client::clean(mesh, 0).subscribe(mesh, "t");
        [1, 2]
            .into_iter()
            .for_each(|qos| Client::clean(mesh, 0).publish(mesh, "t", "x", qos));
        mesh.send(client.0, packet(header, parts));
        assert!(mesh.is_closed(client.0), "{header:x} {parts:?}");
        assert_eq!(
            reported(mesh, 0, "violates the MQTT protocol"),
            1,
            "{header:x} {parts:?}"
        );
    }
}

#[test]
fn only_a_connect_gets_a_connack() {
    let mesh = &mut mesh(1, 0);
    let early = Client(mesh.connect(0, "uid:0", Grants::all()));
    early.publish(mesh, "t", "x", 0);
    assert!(mesh.is_closed(early.0) && early.packets(mesh).is_empty());
    let future = Client::open(mesh, 0, &[b"\0\x04MQTT\x06\x02\0\0\0\0"]);
    assert_eq!(future.packets(mesh), [(0x20, vec![0, 1])]);
    assert_eq!(reported(mesh, 0, "set it to MQTT 3.1, 3.1.1 or 5"), 1);
}

#[test]
fn a_login_needs_a_whole_connect_of_limited_size() {
    let connect = packet(
        0x10,
        &[
            b"\0\x04MQTT\x04\xc2\0\0\0\0",
            &text("plug"),
            &text("secret"),
        ],
    );
    assert!((0..connect.len()).all(|length| matches!(Login::parse(&connect[..length]), Ok(None))));
    let login = Login::parse(&connect)
        .ok()
        .flatten()
        .expect("the packet is complete");
    assert_eq!(
        (&login.name[..], &login.password[..]),
        ("plug", &b"secret"[..])
    );
    assert_eq!(login.refusal, [0x20, 2, 0, 4]);
    for start in [&b"\x16"[..], b"GET /", b"\x10\xff\xff\x01"] {
        assert_eq!(Login::parse(start).err(), Some(NotMqtt));
    }
}

#[test]
fn mqtt_5_allows_a_password_without_a_user_name() {
    let mesh = &mut mesh(1, 0);
    let client = Client::open(mesh, 0, &[b"\0\x04MQTT\x05\x42\0\0\0\0\0", &text("token")]);
    assert!(!mesh.is_closed(client.0));
}
