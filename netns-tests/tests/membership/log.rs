//! `hopmesh log`.

use netns_tests::{DEADLINE, Lab, wait_until};

#[test]
fn every_machine_prints_the_same_log_also_after_a_crash() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    a.json(&["tag", "b", "prod"]);
    a.kill();
    a.up();
    let log = a.json(&["log"]);
    let events = log["events"].as_array().expect("the log must have events");
    let actions: Vec<_> = events
        .iter()
        .map(|event| &event["action"])
        .filter(|it| *it != "invited")
        .collect();
    assert_eq!(actions, ["created", "admitted", "tagged"]);
    wait_until("b has the same log", DEADLINE, || {
        (b.json(&["log"]) == log).then_some(())
    });
    let latest = b.json(&["log", "b", "--since", "1h", "-n", "1"]);
    assert_eq!(latest["events"][0]["text"], "tagged b with prod");
    assert_eq!(latest["earlier"], 1);
}
