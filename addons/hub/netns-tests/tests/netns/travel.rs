//! The hub of a laptop, which visits other LANs than that of its devices.
#![cfg(test)]

use std::fs;

use hub_netns_tests::Hub;
use netns_tests::{DEADLINE, Lab, Machine, wait_until};
use serde_json::{Value, json};

/// The address of a bridge for containers, which travels with the laptop.
const BRIDGE: &str = "172.17.0.1";
/// The hardware addresses of two routers, which have the same address and prefix.
const HOME: &str = "02:00:00:00:00:01";
const CAFE: &str = "02:00:00:00:00:02";

#[test]
fn a_hub_listens_only_in_the_lan_where_its_device_was_added() {
    let lab = Lab::new();
    let (laptop, router) = laptop_and_router(&lab);
    laptop.ip(&format!(
        "link add docker0 up type bridge\naddr add {BRIDGE}/16 dev docker0"
    ));
    visit(&laptop, &router, HOME, 10);
    let mut hub = Hub::start(&laptop);
    laptop.json(&["hub", "device", "add", "plug"]);
    assert!(answers(&router, "192.168.1.10") && answers(&router, BRIDGE));

    // Neither a change of the device nor a restart opens the port in the cafe.
    visit(&laptop, &router, CAFE, 10);
    await_listeners(&hub, &[BRIDGE]);
    laptop.json(&["hub", "device", "add", "plug", "--new-password"]);
    hub.restart();
    assert!(!answers(&router, "192.168.1.10") && !answers(&router, BRIDGE));
    assert!(
        hub.status()["problems"]
            .to_string()
            .contains("hub device move")
    );

    // At home, DHCP has another address for the laptop.
    visit(&laptop, &router, HOME, 11);
    await_listeners(&hub, &[BRIDGE, "192.168.1.11"]);
    laptop.ip("neighbour flush dev wlan0");
    hub.restart();
    assert!(answers(&router, "192.168.1.11"));

    // A router that fails closes nothing. Each change of a device makes the hub look again.
    router.ip("addr flush dev lan\naddr add 192.168.1.2/24 dev lan");
    laptop.ip("neighbour flush dev wlan0");
    laptop.json(&["hub", "device", "add", "plug"]);
    assert!(answers(&router, "192.168.1.11"));

    visit(&laptop, &router, CAFE, 12);
    let typo = laptop.hopmesh(&["hub", "device", "move", "typo"]);
    assert!(typo.stderr.contains("no device"), "{typo:?}");
    assert_eq!(
        laptop.json(&["hub", "device", "move"])["moved"],
        json!(["plug"])
    );
    assert!(answers(&router, "192.168.1.12"));
}

#[test]
fn a_device_of_version_0_3_belongs_to_the_lan_of_the_upgrade() {
    let lab = Lab::new();
    let (laptop, router) = laptop_and_router(&lab);
    let mut hub = Hub::start(&laptop);
    laptop.json(&["hub", "device", "add", "plug"]);
    hub.kill();
    let path = laptop.state_dir().join("hub/devices.json");
    let mut devices: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    devices["plug"]
        .as_object_mut()
        .unwrap()
        .remove("sites")
        .unwrap();
    fs::write(path, devices.to_string()).unwrap();

    // The hub starts before the network is up.
    hub.restart();
    visit(&laptop, &router, HOME, 10);
    await_listeners(&hub, &["192.168.1.10"]);

    hub.kill();
    visit(&laptop, &router, CAFE, 10);
    hub.restart();
    assert!(!answers(&router, "192.168.1.10"));
}

/// A running laptop, and a router to which it is not connected yet.
fn laptop_and_router(lab: &Lab) -> (Machine, Machine) {
    let laptop = lab.machine("laptop");
    let router = laptop.container("router");
    laptop.up();
    (laptop, router)
}

/// Connects the laptop to a LAN whose router has this hardware address.
fn visit(laptop: &Machine, router: &Machine, hardware: &str, host: u8) {
    laptop.shell("ip link del wlan0 || true");
    laptop.ip(&format!(
        "link add wlan0 up type veth peer lan address {hardware} netns {}
        addr add 192.168.1.{host}/24 dev wlan0
        route add default via 192.168.1.1 metric 600",
        router.namespace()
    ));
    router.ip(&format!(
        "link set lan up
        addr add 192.168.1.1/24 dev lan
        route add {BRIDGE} via 192.168.1.{host}"
    ));
}

/// Whether the hub checks a client's password at this address.
fn answers(client: &Machine, host: &str) -> bool {
    let publish = format!("mosquitto_pub -h {host} -u plug -P wrong -t plug -n 2>&1 || true");
    client.shell(&publish).contains("bad user name or password")
}

fn await_listeners(hub: &Hub, hosts: &[&str]) {
    let listener = |host| json!({"address": format!("{host}:1883"), "has_tls": false});
    let expected = Value::from_iter(hosts.iter().map(listener));
    wait_until(&format!("the hub listens on {hosts:?}"), DEADLINE, || {
        (hub.status()["device_listeners"] == expected).then_some(())
    });
}
