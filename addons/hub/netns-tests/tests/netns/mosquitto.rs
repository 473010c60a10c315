//! Runs mosquitto's tools and other MQTT clients.

use netns_tests::{DEADLINE, Machine, Process};

pub(super) const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients");

pub(super) fn python(machine: &Machine, script: &str) {
    machine.shell(&format!("exec /usr/bin/python3 -B '{CLIENTS}'/{script}"));
}

/// Starts `mosquitto_sub` and waits for its SUBACK.
pub(super) fn subscribe(machine: &Machine, options: &str) -> Process {
    let process = machine.start(&[
        "sh",
        "-c",
        &format!("exec stdbuf -oL mosquitto_sub -d -F '> %p' {options}"),
    ]);
    let is_subscribed =
        process.wait_stdout(DEADLINE, |text| text.contains("Subscribed").then_some(()));
    assert!(
        is_subscribed.is_some(),
        "{}{}",
        process.stdout(),
        process.stderr()
    );
    process
}

/// The payloads of a subscriber that ends by itself.
pub(super) fn payloads(subscriber: Process) -> Vec<String> {
    subscriber
        .done(6 * DEADLINE)
        .ok()
        .lines()
        .filter_map(|line| Some(line.strip_prefix("> ")?.into()))
        .collect()
}
