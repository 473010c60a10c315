//! Workers preempt other programs only while their load is light.

use std::time::Duration;

use netns_tests::{DEADLINE, Lab, Machine, iperf_server, stop_ping, wait_until};

/// Time for a busy machine to saturate a worker, or to send some hundred pings.
const PATIENCE: Duration = Duration::from_secs(60);

/// The names of the node's threads with real-time priority.
fn realtime_threads(machine: &Machine) -> Vec<String> {
    let threads = machine
        .run(&[
            "ps",
            "-L",
            "-o",
            "class=,comm=",
            "-p",
            &machine.pid().to_string(),
        ])
        .ok();
    threads
        .lines()
        .filter_map(|line| line.trim().strip_prefix("RR "))
        .map(|name| name.trim().to_owned())
        .collect()
}

#[test]
fn a_worker_has_real_time_priority_except_under_heavy_load() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    a.configure("[interface]\nworkers = 1\n");
    b.configure("[interface]\nrealtime = false\n");
    a.up();
    let target = b.join(&a.invite(&[])).v4.into();
    a.await_ping(target, DEADLINE);
    assert_eq!(realtime_threads(&a), ["worker-0"]);
    assert!(realtime_threads(&b).is_empty());

    let _server = iperf_server(&b, target);
    let stream = a.start(&[
        "iperf3",
        "-c",
        &target.to_string(),
        "-t",
        "90",
        "-C",
        "cubic",
    ]);
    wait_until("the worker gives way", PATIENCE, || {
        realtime_threads(&a).is_empty().then_some(())
    });
    drop(stream);

    let pings = a.ping_on(target, 20);
    wait_until("the worker has its priority again", PATIENCE, || {
        realtime_threads(&a).pop()
    });
    let _answers = stop_ping(pings);
}

#[test]
fn a_stranger_gets_little_real_time_priority() {
    let lab = Lab::new();
    let node = lab.machine("node");
    let stranger = lab.machine("stranger");
    node.configure("[interface]\nworkers = 1\n[listen]\nport = 4000\n");
    node.up();
    wait_until("the worker has its priority", DEADLINE, || {
        realtime_threads(&node).pop()
    });
    let address = node.underlay4().expect("the lab has IPv4");
    let _flood = stranger.start(&[
        "bash",
        "-c",
        &format!("while :; do echo; done >/dev/udp/{address}/4000"),
    ]);
    wait_until("the worker gives way", PATIENCE, || {
        realtime_threads(&node).is_empty().then_some(())
    });
}
