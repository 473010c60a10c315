//! `hopmesh services watch --rtt`: the instances of a service with their round-trip times, as a
//! stream.

use netns_tests::{DEADLINE, Lab, Process, wait_until};
use serde_json::Value;

/// Waits until the last line about `node` is as expected.
fn await_line(swarm: &Process, node: &str, expected: impl Fn(&Value) -> bool) {
    let found = swarm.wait_stdout(DEADLINE, |text| {
        let mut lines = text
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines
            .rfind(|line| line["instance"]["node"] == node)
            .filter(&expected)
    });
    assert!(
        found.is_some(),
        "{node}: {}{}",
        swarm.stdout(),
        swarm.stderr()
    );
}

#[test]
fn a_swarm_reports_instances_that_come_fall_silent_and_go() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let c = lab.machine("c");
    c.join(&a.invite(&[]));
    let _ = a.json(&[
        "publish",
        "chess",
        "--port",
        "5000",
        "--health",
        "none",
        "--allow-publisher",
        "any",
    ]);
    let swarm = b.launch(&[], &["services", "watch", "chess", "--rtt"], None);
    for machine in [&b, &c] {
        // A machine that does not know the name yet would claim it for itself.
        let resolve = || {
            machine
                .hopmesh(&["services", "resolve", "chess"])
                .code
                .filter(|code| *code == 0)
        };
        wait_until("the name is known", DEADLINE, resolve);
        let publish = || {
            machine
                .hopmesh(&["publish", "chess", "--port", "5000", "--health", "none"])
                .code
                .filter(|code| *code == 0)
        };
        wait_until("the instance is published", DEADLINE, publish);
    }
    for node in ["a", "c"] {
        await_line(&swarm, node, |line| {
            line["instance"]["rtt_ms"].as_f64() > Some(0.0)
        });
    }
    await_line(&swarm, "b", |line| line["instance"]["rtt_ms"] == 0.0);

    c.unplug();
    await_line(&swarm, "c", |line| {
        line["change"] == "changed" && line["instance"]["rtt_ms"].is_null()
    });
    let _ = b.json(&["services", "remove", "chess"]);
    await_line(&swarm, "b", |line| line["change"] == "removed");
}
