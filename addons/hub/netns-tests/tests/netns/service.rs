//! The hub as a service: its commands, its links, and the identity of its clients.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use hub_netns_tests::Hub;
use netns_tests::{DEADLINE, Lab, Machine, wait_until};
use serde_json::json;

fn retain(machine: &Machine, topic: &str, message: &str) {
    drop(
        machine
            .hopmesh(&["topic", "publish", topic, message, "--retain"])
            .ok(),
    );
}

fn first_message(machine: &Machine, filter: &str) -> serde_json::Value {
    machine.json(&["topic", "subscribe", filter, "--count", "1"])["payload"].clone()
}

fn assert_fails(machine: &Machine, command: &[&str], words: &str) {
    let done = machine.hopmesh(command);
    assert!(
        done.code == Some(1) && done.stderr.contains(words),
        "{done:?}"
    );
}

#[test]
fn scripts_publish_subscribe_and_list_across_machines() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let _hubs = Hub::linked([&a, &b]);
    retain(&a, "garden/temperature", "-1.5");
    let retained = json!({ "name": "garden/temperature", "retained_bytes": 4, "subscribers": 0 });
    assert_eq!(b.json(&["topic", "list"])["topics"], json!([retained]));

    let subscriber = b.launch(
        &[],
        &["topic", "subscribe", "garden/#", "--count", "7"],
        None,
    );
    assert!(
        subscriber
            .wait_stdout(DEADLINE, |text| text.find("-1.5"))
            .is_some()
    );
    let subscribed = json!({ "name": "garden/#", "retained_bytes": null, "subscribers": 1 });
    assert_eq!(
        a.json(&["topic", "list"])["topics"],
        json!([subscribed, retained])
    );
    for qos in ["0", "1", "2"] {
        let publish = ["topic", "publish", "garden/rain", "--lines", "--qos", qos];
        drop(
            a.launch(&[], &publish, Some(b"some\nmuch\n"))
                .done(DEADLINE)
                .ok(),
        );
    }
    let received = subscriber.done(DEADLINE).ok();
    assert_eq!(
        ["\"some\"", "\"much\""].map(|payload| received.matches(payload).count()),
        [3, 3]
    );
}

#[test]
fn mistakes_get_an_error_with_the_solution() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    assert_fails(
        &a,
        &["topic", "list"],
        "systemctl enable --now hopmesh-hub@home",
    );
    let other_broker = a.enter(|| TcpListener::bind("0.0.0.0:1883")).unwrap();
    assert_fails(&a, &["hub", "run"], "HOPMESH_HUB_MQTT_PORT");
    drop(other_broker);
    let hub = Hub::start(&a);
    assert_fails(&a, &["hub", "run"], "already running");
    assert_fails(&a, &["topic", "publish", "a/#", "x"], "without + or #");
    assert_fails(
        &a,
        &["topic", "publish", "a\tb", "x", "--qos", "0"],
        "control characters",
    );
    assert_fails(&a, &["topic", "subscribe", "a/#/b"], "must be the last");
    assert_fails(&a, &["hub", "token", "two words"], "letters, digits");
    assert_fails(&a, &["hub", "device", "remove", "plug"], "hub device list");
    assert_fails(&a, &["hub", "revoke", "shop"], "no token");
    let large = a
        .launch(&[], &["topic", "publish", "a"], Some(&vec![0; 5 << 20]))
        .done(DEADLINE);
    assert!(large.stderr.contains("HOPMESH_HUB_SIZE_LIMIT"), "{large:?}");

    let url = hub.token("shop");
    assert_eq!(hub.token("shop"), url);
    a.json(&["hub", "revoke", "shop"]);
    assert_ne!(hub.token("shop"), url);
}

#[test]
fn a_hub_says_that_it_waits_for_its_node() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    drop(a.stop());
    let _hub = a.launch(&[], &["hub", "run"], None);
    wait_until("the hub answers", 2 * DEADLINE, || {
        a.launch(&[], &["hub", "status"], None)
            .done(2 * DEADLINE)
            .stderr
            .find("waiting for the node")
    });
}

#[test]
fn hubs_follow_a_restart_of_the_daemon_and_a_new_mesh_address() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    let mut hubs = Hub::linked([&a, &b]);
    retain(&b, "before", "1");
    b.kill();
    retain(&b, "without-daemon", "2");
    b.up();
    assert_eq!(first_message(&a, "without-daemon"), "2");

    let address = std::net::Ipv4Addr::from_bits(up.v4.to_bits() + 50).to_string();
    a.json(&["assign", "b", &address]);
    let publish = [
        "mosquitto_pub",
        "-h",
        &address,
        "-t",
        "moved",
        "-m",
        "3",
        "-r",
        "-q",
        "1",
    ];
    wait_until("the hub listens on its new address", DEADLINE, || {
        (a.run(&publish).code == Some(0)).then_some(())
    });
    hubs[0].restart();
    assert_eq!(first_message(&a, "moved"), "3");

    a.json(&["revoke", "b"]);
    hubs[0].await_links(0);
}

#[test]
fn another_program_cannot_act_as_its_machines_hub() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    let _hubs = Hub::linked([&a, &b]);
    let mut link = b.enter(|| TcpStream::connect((up.v4, 7883))).unwrap();
    link.set_read_timeout(Some(DEADLINE))
        .and_then(|()| link.write_all(&[0; 16]))
        .unwrap();
    assert_eq!(
        link.read(&mut [0]).unwrap(),
        0,
        "the hub must not answer a false proof"
    );
}

#[test]
fn of_two_simultaneous_registrations_only_one_stays() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let hubs = Hub::linked([&a, &b]);
    let commands = [&a, &b].map(|machine| machine.launch(&[], &["hub", "token", "shop"], None));
    let mut codes = commands.map(|command| command.done(DEADLINE).code);
    codes.sort();
    assert_eq!(codes, [Some(0), Some(1)]);
    wait_until("the hubs agree", DEADLINE, || {
        (hubs[0].status()["names"] == hubs[1].status()["names"]).then_some(())
    });
}

#[test]
fn a_new_hub_follows_the_admins_when_two_machines_claim_a_name() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let liar = lab.machine("liar");
    liar.join(&a.invite(&[]));
    let [at_a, at_b] = Hub::linked([&a, &b]);
    let await_owner = |hub: &Hub<'_>, node: &str| {
        wait_until(&format!("{node} owns the name"), DEADLINE, || {
            (hub.status()["names"][0]["node"] == node).then_some(())
        });
    };
    let _url = at_b.token("shop");
    await_owner(&at_a, "b");

    let own_id = liar.json(&["status"])["node"]["id"].clone();
    liar.json(&["record", "put", "hub/name/shop", "1"]);
    let attestation = format!("shop {}", own_id.as_str().unwrap());
    liar.json(&["record", "put", "hub/owner/0", &attestation]);
    let new = lab.machine("new");
    new.join(&a.invite(&[]));
    wait_until("the new machine has both claims", DEADLINE, || {
        let claims = new.hopmesh(&["record", "get", "hub/name/shop"]).stdout;
        (claims.contains("liar") && claims.contains("\"b\"")).then_some(())
    });
    let at_new = Hub::start(&new);
    await_owner(&at_new, "b");

    a.json(&["delegate", "liar", "shop"]);
    await_owner(&at_new, "liar");
}
