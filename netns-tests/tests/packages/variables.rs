//! Settings in the environment of `up` and `join` reach the service.

use netns_tests::{Booted, DEADLINE, Lab, wait_until};
use serde_json::Value;

use super::state::with_package;

/// Keys that apply at the start and at once, with a switch, a number, a list and a password.
const VARIABLES: &str = "HOPMESH_DHT_ENABLED=false HOPMESH_LISTEN_PORT=41999 \
    HOPMESH_DNS_SUFFIX=example HOPMESH_INBOUND_ALLOW=ping,tcp/22 \
    HOPMESH_STREAM_PROXY=http://ann:sesame@127.0.0.1:3128";

#[test]
fn the_service_has_the_settings_of_the_command_also_after_a_reboot() {
    let lab = Lab::new();
    let machines = ["nas", "laptop"].map(|name| lab.machine(name));
    let [nas, mut laptop] = machines.each_ref().map(with_package);

    // Only the invite names the network, and so the configuration.
    nas.shell(&format!("{VARIABLES} hopmesh --network lab up"));
    let invite = nas.shell("hopmesh invite");
    laptop.shell(&format!("{VARIABLES} hopmesh join {invite}"));
    assert_applied(&nas);
    assert_applied(&laptop);
    laptop.reboot();
    assert_applied(&laptop);

    // The node is already running.
    nas.shell("rm /etc/hopmesh/lab.toml && systemctl restart hopmesh@lab");
    assert!(!is_dht_off(&nas));
    for is_changed in [true, false] {
        let started = json(&nas, &format!("{VARIABLES} hopmesh up --json"));
        assert_eq!(started["changed"], is_changed);
        assert_applied(&nas);
    }

    for mistake in ["HOPMESH_DHT_ENABLE=false", "HOPMESH_DHT_ENABLED=never"] {
        nas.shell(&format!("! HOPMESH_LISTEN_PORT=1 {mistake} hopmesh up"));
        assert_applied(&nas);
    }
}

#[track_caller]
fn assert_applied(system: &Booted) {
    wait_until("the node answers", DEADLINE, || {
        (system.run(&["hopmesh", "status"]).code == Some(0)).then_some(())
    });
    let status = json(system, "hopmesh status --json");
    assert!(is_dht_off(system));
    assert!(status["listen"].to_string().contains(":41999"), "{status}");
    assert_eq!(status["dns"]["domain"], "lab.example");
    assert_eq!(system.shell("hopmesh get inbound.allow"), "ping tcp/22\n");
    assert_eq!(system.shell("stat -c %a /etc/hopmesh/lab.toml"), "640\n");
}

fn is_dht_off(system: &Booted) -> bool {
    let report = system.shell("hopmesh netcheck");
    let mut lines = report.lines();
    lines.any(|line| line.split_whitespace().take(2).eq(["DHT", "off"]))
}

fn json(system: &Booted, line: &str) -> Value {
    serde_json::from_str(&system.shell(line)).expect("the output is JSON")
}
