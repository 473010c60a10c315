//! The clients of a real home: devices on the LAN, a mosquitto bridge, old devices and large
//! messages.
#![cfg(test)]

use std::fs;

use hub_netns_tests::Hub;
use netns_tests::{DEADLINE, Lab, Machine, wait_until};
use serde_json::{Value, json};

use super::mosquitto::{payloads, python, subscribe};

/// The private address of the hub's machine.
const HOST: &str = "192.168.9.1";

const IDLE_STRANGERS: &str = "import socket, sys, time
idle = [socket.create_connection((sys.argv[1], 1883), source_address=(f'192.168.9.{10 + n % 10}', 0)) for n in range(600)]
print('connected')
time.sleep(600)";

/// A machine that shares a private subnet with the hub's.
fn device(lab: &Lab, name: &str, hub: &Machine) -> Machine {
    let device = lab.machine(name);
    hub.ip(&format!("addr add {HOST}/24 dev eth0"));
    device.ip("addr add 192.168.9.2/24 dev eth0");
    device
}

/// Publishes a reading to the hub's LAN address, and returns the client's errors.
fn publish(device: &Machine, options: &str) -> String {
    device.shell(&format!(
        "mosquitto_pub -h {HOST} -q 1 -m 17 {options} 2>&1 || true"
    ))
}

fn await_problem(hub: &Hub, words: &str) {
    wait_until(
        &format!("the status and the log name {words:?}"),
        DEADLINE,
        || {
            (hub.status()["problems"].to_string().contains(words) && hub.log().contains(words))
                .then_some(())
        },
    );
}

#[test]
fn a_device_needs_its_password_and_stays_within_its_topics() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let plug = device(&lab, "plug", &a);
    let [mut hub, _other] = Hub::linked([&a, &b]);
    assert!(
        publish(&plug, "-t tele/plug/power").contains("Connection refused"),
        "the port must be closed"
    );

    let settings = a.json(&["hub", "device", "add", "plug"]);
    assert_eq!(
        settings["hosts"],
        json!([HOST]),
        "neither the public address nor the mesh address is for devices"
    );
    let login = format!("-u plug -P {}", settings["password"].as_str().unwrap());
    hub.restart();
    hub.await_links(1);
    let subscriber = subscribe(&b, "-t '#' -F '> %t' -C 3");
    for wrong in ["", "-u plug -P guess", "-V 5 -u other -P guess"] {
        let refusal = publish(&plug, &format!("{wrong} -t tele/plug/forged"));
        assert!(
            refusal.to_lowercase().contains("bad user name or password"),
            "{refusal}"
        );
    }
    // More strangers than may wait at once.
    plug.ip(&(10..20)
        .map(|host| format!("addr add 192.168.9.{host}/24 dev eth0\n"))
        .collect::<String>());
    let idle = plug.start(&["/usr/bin/python3", "-uc", IDLE_STRANGERS, HOST]);
    assert!(
        idle.wait_stdout(DEADLINE, |text| text.find("connected"))
            .is_some(),
        "{}",
        idle.stderr()
    );
    await_problem(&hub, "refused the device plug: the password is wrong");
    assert!(publish(&plug, &format!("{login} -V 5 -t door/open")).contains("Not authorized"));
    for version in ["31", "311", "5"] {
        assert_eq!(
            publish(
                &plug,
                &format!("{login} -V {version} -t tele/plug/{version}")
            ),
            ""
        );
    }
    assert_eq!(
        payloads(subscriber),
        ["tele/plug/31", "tele/plug/311", "tele/plug/5"]
    );

    let listening = subscribe(&plug, &format!("-h {HOST} {login} -c -i plug -q 1 -t '#'"));
    b.shell(
        "mosquitto_pub -q 1 -t door/code -m secret; mosquitto_pub -q 1 -t cmnd/plug/power -m on",
    );
    assert!(
        listening
            .wait_stdout(DEADLINE, |text| text.find("> on"))
            .is_some()
    );
    assert!(!listening.stdout().contains("secret"));
    a.json(&["hub", "device", "remove", "plug"]);
    assert_eq!(hub.status()["topics"]["sessions"], 0);
    assert!(publish(&plug, &format!("{login} -t tele/plug/power")).contains("Connection refused"));
}

#[test]
fn a_device_with_tls_verifies_the_hub_and_cannot_connect_without_it() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let door = device(&lab, "door", &a);
    a.up();
    let mut hub = Hub::start(&a);
    let add = [
        "hub",
        "device",
        "add",
        "door",
        "--tls",
        "--publish",
        "door/state",
        "--password-stdin",
    ];
    let settings: Value =
        serde_json::from_str(&a.launch(&[], &add, Some(b"example\n")).done(DEADLINE).ok()).unwrap();
    assert_eq!(settings["port"], 8883);
    let authority = door.folder().join("authority.pem");
    fs::write(&authority, settings["certificate"].as_str().unwrap()).unwrap();
    a.json(&["hub", "device", "add", "plug"]);
    hub.restart();

    let subscriber = subscribe(&a, "-t door/state -C 2");
    for version in ["tlsv1.2", "tlsv1.3"] {
        let options = format!(
            "-p 8883 --cafile {authority:?} --tls-version {version} -u door -P example -t \
             door/state"
        );
        assert_eq!(publish(&door, &options), "");
    }
    assert_eq!(payloads(subscriber), ["17"; 2]);
    assert_ne!(publish(&door, "-u door -P example -t door/state"), "");
    await_problem(&hub, "connect it to the port for TLS");
}

#[test]
fn a_mosquitto_bridge_with_default_settings_has_no_echoes() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let hubs = Hub::linked([&a, &b]);
    let bridge = "listener 1884 127.0.0.1\nconnection mesh\naddress 127.0.0.1:1883\ntopic # both 1";
    let _mosquitto = Hub::mosquitto(&a, bridge);
    wait_until("the bridge has subscribed", DEADLINE, || {
        b.json(&["topic", "list"])["topics"]
            .as_array()?
            .first()
            .map(drop)
    });
    let local = subscribe(&a, "-p 1884 -t 'lamp/#' -q 1 -C 2");
    let remote = subscribe(&b, "-t lamp/toggle -q 1 -C 1");
    a.shell("mosquitto_pub -p 1884 -q 1 -t lamp/toggle -m press");
    assert_eq!(payloads(remote), ["press"]);
    // An echo would arrive before this message.
    b.shell("mosquitto_pub -r -q 1 -t lamp/state -m on");
    assert_eq!(payloads(local), ["press", "on"]);
    assert_eq!(
        payloads(subscribe(&a, "-p 1884 -t lamp/state -C 1")),
        ["on"]
    );
    assert_eq!(hubs[0].status()["problems"], json!([]));
}

#[test]
fn paho_connects_over_a_websocket_from_another_machine() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    let _hub = Hub::start(&a);
    wait_until("the hub listens on its mesh address", DEADLINE, || {
        (b.run(&["nc", "-z", &up.v4.to_string(), "8083"]).code == Some(0)).then_some(())
    });
    python(&b, &format!("paho_websocket.py {}", up.v4));
}

#[test]
fn a_large_message_crosses_or_is_refused_with_the_reason() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let hubs = [Hub::start(&a), Hub::start_with(&b, &["--size-limit", "1M"])];
    hubs.iter().for_each(|hub| hub.await_links(1));
    let publish = "head -c 1200000 /dev/zero | mosquitto_pub -i zigbee -r -q 1 -t devices -s";
    a.shell(publish);
    assert_eq!(
        payloads(subscribe(&b, "-t devices -F '> %l' -C 1")),
        ["1200000"]
    );
    b.shell(&format!("! ({publish})"));
    await_problem(
        &hubs[1],
        "larger than the size limit of 1048576 bytes; raise HOPMESH_HUB_SIZE_LIMIT",
    );
    assert_eq!(
        payloads(subscribe(
            &b,
            "-t '$SYS/broker/retained messages/count' -C 1"
        )),
        ["1"]
    );
}
