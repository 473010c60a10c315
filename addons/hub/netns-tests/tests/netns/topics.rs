//! Topics with real MQTT clients: mosquitto's tools, paho and mqtt.js.
#![cfg(test)]

use std::fs;

use hub_netns_tests::Hub;
use netns_tests::{DEADLINE, Lab, Machine, wait_until};
use rustix::process::Signal;

use super::mosquitto::{CLIENTS, payloads, python, subscribe};

/// Denies everything but these rules, and waits until `other` has them.
fn allow(admin: &Machine, other: &Machine, rules: &[(&str, &[&str])]) {
    let rules: Vec<_> = rules
        .iter()
        .map(|(from, to)| format!("[[allow]]\nfrom = {from:?}\nto = {to:?}\n"))
        .collect();
    let path = admin.folder().join("policy.toml");
    fs::write(&path, format!("default = 'deny'\n{}", rules.concat())).unwrap();
    admin.json(&["policy", "set", path.to_str().unwrap()]);
    let log = |machine: &Machine| machine.json(&["policy", "log"]);
    wait_until("the policy has arrived", 3 * DEADLINE, || {
        (log(other) == log(admin)).then_some(())
    });
}

#[test]
fn mosquitto_and_mqtt_js_reach_another_machine() {
    let modules = crate::node_modules();
    let lab = Lab::new();
    let (a, _, b, up) = lab.pair();
    let _hubs = Hub::linked([&a, &b]);
    for (from, to) in [("311", "5"), ("5", "311")] {
        let subscriber = subscribe(&b, &format!("-V {to} -t garden/+ -q 2 -C 3"));
        a.shell(&format!(
            "for q in 0 1 2; do mosquitto_pub -V {from} -t garden/temperature -q $q -m 21.5; done"
        ));
        assert_eq!(payloads(subscriber), ["21.5"; 3]);
    }
    let urls = format!("ws://127.0.0.1:8083/mqtt ws://{}:8083/mqtt", up.v4);
    assert_eq!(
        a.shell(&format!(
            "NODE_PATH={modules:?} exec node '{CLIENTS}/mqtt.cjs' {urls}"
        ))
        .trim(),
        "done"
    );
}

#[test]
fn the_cases_of_pahos_interoperability_suite_pass_on_one_hub_and_across_two() {
    let lab = Lab::new();
    let (a, _, b, up) = lab.pair();
    allow(&a, &b, &[("*", &["topic:+/+/#", "node:b tcp/1883"])]);
    let _hubs = Hub::linked([&a, &b]);
    python(&a, "interoperability.py 127.0.0.1 127.0.0.1");
    python(&a, &format!("interoperability.py 127.0.0.1 {}", up.v4));
}

#[test]
fn home_assistant_discovers_thousands_of_entities_after_a_restart() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let [mut hub, _other] = Hub::linked([&a, &b]);
    python(&a, "discovery.py announce 3000");
    hub.restart();
    hub.await_links(1);
    python(&b, "discovery.py discover 3000");
}

#[test]
fn a_partition_loses_no_qos_1_message_and_retained_messages_converge() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let [hub, mut other] = Hub::linked([&a, &b]);
    let session = "mosquitto_sub -c -i logger -q 1 -t log";
    b.shell(&format!("{session} -E"));
    b.unplug();
    a.shell("seq 100 | mosquitto_pub -t log -q 1 -l");
    for (machine, topic, value) in [
        (&a, "x", "old"),
        (&b, "x", "new"),
        (&b, "y", "old"),
        (&a, "y", "new"),
    ] {
        machine.shell(&format!(
            "mosquitto_pub -r -q 1 -t state/{topic} -m {value}"
        ));
    }
    // The restart ends the TCP connection, so the hub itself has to resend.
    other.restart();
    b.plug();
    assert_eq!(
        b.shell(&format!("exec {session} -C 100")),
        b.shell("seq 100")
    );
    hub.await_links(1);
    for machine in [&a, &b] {
        let has_converged = || payloads(subscribe(machine, "-t state/+ -C 2")) == ["new"; 2];
        wait_until("retained messages converge", DEADLINE, || {
            has_converged().then_some(())
        });
    }
}

#[test]
fn a_stopped_subscriber_affects_nobody_else() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let [_hub, hub] = Hub::linked([&a, &b]);
    let mut stopped = subscribe(&b, "-t bulk -q 1");
    stopped.signal(Signal::STOP);
    // Each round fits into a queue, so that a busy machine cannot make the other subscriber lose
    // messages.
    for _ in 0..3 {
        let other = subscribe(&b, "-t bulk -q 1 -C 100 -F '> %l'");
        a.shell("head -c 50000 /dev/zero | mosquitto_pub -t bulk -q 1 -s --repeat 100");
        assert_eq!(payloads(other), ["50000"; 100]);
    }
    let topics = &hub.status()["topics"];
    assert!(
        topics["dropped_queue_full"].as_u64() > Some(100),
        "{topics}"
    );
    assert!(
        topics["queued_bytes"].as_u64().unwrap() < 10 << 20,
        "{topics}"
    );
}

#[test]
fn the_policy_decides_who_publishes_and_subscribes() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let mut hubs = Hub::linked([&a, &b]);
    let subscriber = subscribe(&b, "-t '#' -q 1 -C 1");
    allow(
        &a,
        &b,
        &[
            ("node:a uid/0", &["topic:#"]),
            ("node:b", &["subscribe:garden/#"]),
        ],
    );
    let is_denied = |machine: &Machine, user| {
        let line = format!("setpriv --reuid {user} mosquitto_pub -V 5 -q 1 -t '$probe' -m x 2>&1");
        machine.shell(&line).contains("Not authorized")
    };
    wait_until("both hubs apply the policy", DEADLINE, || {
        (is_denied(&a, 1000) && is_denied(&b, 0)).then_some(())
    });
    assert!(
        b.shell("mosquitto_sub -t door/code 2>&1")
            .contains("denied")
    );
    b.shell("mosquitto_pub -q 1 -t garden/t -m forged");
    a.shell("mosquitto_pub -q 1 -t door/code -m secret; mosquitto_pub -q 1 -t garden/t -m 21.5");
    assert_eq!(payloads(subscriber), ["21.5"]);

    // Two publishers need no link, and get one when one of them may subscribe.
    allow(&a, &b, &[("*", &["publish:#"])]);
    assert_eq!(a.hopmesh(&["can", "a", "b:7883"]).code, Some(1));
    hubs[1].restart();
    hubs[1].await_links(0);
    allow(
        &a,
        &b,
        &[("*", &["publish:#"]), ("node:b", &["subscribe:t"])],
    );
    hubs[1].await_links(1);
}
