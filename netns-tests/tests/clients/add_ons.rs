//! The services of add-ons in `status`, `doctor` and the node's metrics.

use netns_tests::{AddOn, DEADLINE, Lab, Machine, wait_until};
use serde_json::Value;

const PROGRAMS: [&str; 3] = ["hub", "nsm", "share"];

fn metrics(machine: &Machine) -> String {
    machine.json(&["metrics"])["text"]
        .as_str()
        .expect("the metrics are text")
        .to_owned()
}

fn await_samples(machine: &Machine, samples: &[&str]) {
    wait_until(
        &format!("the metrics contain {samples:?}"),
        DEADLINE,
        || {
            let text = metrics(machine);
            samples
                .iter()
                .all(|sample| text.lines().any(|line| line == *sample))
                .then_some(())
        },
    );
}

/// The check of `doctor` for each of [`PROGRAMS`], or null.
fn checks(machine: &Machine) -> [Value; 3] {
    let found: Value = machine
        .hopmesh(&["doctor"])
        .stdout
        .parse()
        .expect("the output must be JSON");
    let checks = found["checks"]
        .as_array()
        .expect("there is a list of checks");
    PROGRAMS.map(|name| {
        checks
            .iter()
            .find(|check| check["check"] == name)
            .cloned()
            .unwrap_or_default()
    })
}

#[test]
fn status_doctor_and_metrics_follow_the_services_of_add_ons() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    assert!(checks(&a).iter().all(Value::is_null) && !metrics(&a).contains("add_on"));

    let mut hub = AddOn::start(&a, &[], &["hub", "run"]);
    let _manager = AddOn::start(&a, &[], &["nsm", "run"]);
    let _agent = AddOn::start(&a, &[], &["share", "run", "--no-dht"]);
    await_samples(
        &a,
        &[
            "hopmesh_hub_topics_retained 0",
            "hopmesh_nsm_client_ends 0",
            "hopmesh_share_links 0",
        ],
    );
    let [healthy, without_helper, _] = checks(&a);
    assert_eq!(
        [&healthy["outcome"], &without_helper["outcome"]],
        ["ok", "warning"]
    );
    assert!(
        without_helper["reason"]
            .to_string()
            .contains("hopmesh-wire-helper.socket"),
        "{without_helper}"
    );
    let manager = &a.status()["add_ons"][1];
    assert_eq!(manager["problem_codes"][0], "wire-helper-not-running");

    let _helper = AddOn::start(&a, &["unshare", "--net"], &["wire-helper"]);
    let _ = a
        .hopmesh(&["topic", "publish", "--retain", "door", "open"])
        .ok();
    let _ = a.json(&["share", "web", "--port", "80"]);
    let samples = [
        "hopmesh_hub_topics_retained 1",
        "hopmesh_share_links 1",
        r#"hopmesh_add_on_up{program="hub"} 1"#,
        r#"hopmesh_add_on_problems{program="nsm"} 0"#,
    ];
    await_samples(&a, &samples);

    hub.kill();
    await_samples(&a, &[r#"hopmesh_add_on_up{program="hub"} 0"#]);
    assert_eq!(checks(&a)[0]["outcome"], "failed");
    let program = netns_tests::hopmesh().display().to_string();
    let state_dir = a.state_dir().display().to_string();
    let status = a
        .run(&[&program, "--state-dir", &state_dir, "status", "--wide"])
        .ok();
    let words = status.split_whitespace().collect::<Vec<_>>().join(" ");
    for expected in [
        "! hub: the service has crashed",
        "hub down",
        "nsm 0 wire ends",
        "share 1 open link, 0 visitors",
    ] {
        assert!(words.contains(expected), "no {expected:?} in\n{status}");
    }
}
