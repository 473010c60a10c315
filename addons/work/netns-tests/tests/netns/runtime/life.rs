//! Jobs, init containers, sidecars, hooks, probes and streams.

use std::io::Write;

use netns_tests::{Booted, wait_until};
use serde_json::{Value, json};

use super::{
    IDLE, IMAGE, PATIENCE, act, await_sleepers, call, connect, container, exec, finish, frame,
    receive, with_machine,
};

/// Serves `/cache` at port 80. The shell leaves a child, so that a signal can stop it even in a
/// container.
const SERVER: &str = "trap exit TERM; busybox httpd -f -p 80 -h /cache & wait";
/// Serves HTTPS at port 443, and gRPC at port 2379.
const SECURE: &str =
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=x -out c -keyout k
    openssl s_server -accept 443 -cert c -key k -www & ETCD_UNSUPPORTED_ARCH=arm64 exec etcd";

#[test]
fn programs_follow_the_life_cycle_of_a_pod() {
    with_machine(|ada| {
        a_job_runs_its_containers_in_order(ada, None);
        probes_decide_on_readiness_and_restarts(ada, None);
        probes_speak_tls_and_grpc(ada);
        super::volumes::claims_are_shared_and_links_are_refused(ada, None);
    });
}

#[test]
fn images_follow_the_life_cycle_of_a_pod() {
    with_machine(|ada| {
        ada.shell(IMAGE);
        a_job_runs_its_containers_in_order(ada, Some("localhost/box"));
        probes_decide_on_readiness_and_restarts(ada, Some("localhost/box"));
        clients_attach_to_the_main_process(ada);
    });
}

fn a_job_runs_its_containers_in_order(ada: &Booted, image: Option<&str>) {
    let main = with_role(image, "main", "cat /cache/order; exit 3");
    let mut sidecar = with_role(image, "sidecar", "trap exit TERM; sleep 7777 & wait");
    sidecar["post_start"] = json!({"exec": ["sh", "-c", "echo hook >>/cache/order"]});
    sidecar["pre_stop"] = json!({"exec": ["touch", "/srv/data/stopped"]});
    let init = with_role(
        image,
        "init",
        "until [ -e /cache/go ]; do sleep 0.1; done; echo init >>/cache/order",
    );
    start_pod(
        ada,
        "web-0",
        json!({"containers": [main, sidecar, init], "restart": "never"}),
    );
    await_status(ada, "unready", "the init container init has not finished");
    restart_runner(ada);
    ada.shell("cd /var/lib/private/hopmesh-work-runner/home && touch temporary/web-0/cache/go");

    let log = act(ada, "web-0", json!({"attach": {"Logs": {"follow": true}}})).unwrap();
    assert_eq!(finish(log).0, "hook\ninit\n");
    await_status(ada, "exit_code", "3");
    await_sleepers(ada, "7777", 0);
    ada.shell("ls /var/lib/private/hopmesh-work-runner/home/persistent/web-0/data/stopped");
    restart_runner(ada);
    let status = &call(ada, json!("list")).unwrap().0[0];
    assert_eq!([&status["exit_code"], &status["restarts"]], [3, 0]);
    let log = act(
        ada,
        "web-0",
        json!({"attach": {"Logs": {"follow": false, "timestamps": true}}}),
    )
    .unwrap();
    assert!(finish(log).0.ends_with("Z init\n"));
    act(ada, "web-0", json!("stop")).unwrap();
}

fn probes_decide_on_readiness_and_restarts(ada: &Booted, image: Option<&str>) {
    let mut main = container(image, SERVER);
    main["startup"] = probe(json!({"exec": ["ls", "/cache/started"]}), 1000);
    main["readiness"] = probe(
        json!({"http": {"port": 80, "path": "/ready", "headers": [], "is_tls": false}}),
        1,
    );
    main["liveness"] = probe(
        json!({"exec": ["sh", "-c", "! rm /cache/hang || sleep 8888"]}),
        1,
    );
    main["liveness"]["timeout_s"] = 10.into();
    start_pod(
        ada,
        "web-0",
        json!({"containers": [main], "stop_grace_s": 1}),
    );
    await_status(
        ada,
        "unready",
        "the startup probe of main has not passed yet: `ls` has ended with exit code",
    );
    finish(exec(ada, "touch /cache/started", false));
    await_status(
        ada,
        "unready",
        "the readiness probe of main fails: port 80 answers with HTTP status 404",
    );
    finish(exec(ada, "echo hello >/cache/ready", false));
    await_status(ada, "unready", "null");

    let mut port = act(ada, "web-0", json!({"attach": {"Port": 80}})).unwrap();
    port.write_all(b"\0\0\x17GET /ready HTTP/1.0\r\n\r\n")
        .unwrap();
    assert!(finish(port).0.ends_with("hello\n"));
    let (_, mut watch) = call(ada, json!("watch")).unwrap();
    finish(exec(ada, "touch /cache/hang", false));
    while !receive(&mut watch).unwrap()[0]["problem"]
        .to_string()
        .contains("`sh` has not ended in time")
    {}
    await_status(ada, "restarts", "1");
    await_sleepers(ada, "8888", 0);
    act(ada, "web-0", json!("kill")).unwrap();
}

fn probes_speak_tls_and_grpc(ada: &Booted) {
    let mut main = container(None, SECURE);
    main["memory_bytes"] = 0.into();
    main["startup"] = probe(
        json!({"http": {"port": 443, "path": "/", "headers": [], "is_tls": true}}),
        1000,
    );
    main["readiness"] = probe(json!({"grpc": {"port": 2379, "service": ""}}), 1);
    let mut other = container(None, IDLE);
    other["name"] = "other".into();
    other["readiness"] = probe(json!({"grpc": {"port": 2379, "service": "missing"}}), 1);
    // The device vanishes with the reply, so the probes use the loopback interface, where etcd
    // listens.
    start_pod(ada, "web-0", json!({"containers": [main, other]}));
    await_status(
        ada,
        "unready",
        "of other fails: port 2379 does not answer gRPC's health check",
    );
    act(ada, "web-0", json!("kill")).unwrap();
}

fn clients_attach_to_the_main_process(ada: &Booted) {
    let attach = || act(ada, "web-0", json!({"attach": {"Main": {}}})).unwrap();
    let start = |input: &str, has_terminal: bool, script| {
        let mut main = container(Some("localhost/box"), script);
        main["input"] = input.into();
        main["has_terminal"] = has_terminal.into();
        start_pod(
            ada,
            "web-0",
            json!({"containers": [main], "restart": "never"}),
        );
    };
    start("once", false, "cat; exit 4");
    let mut client = attach();
    client.write_all(b"\0\0\x02hi\0\0\0").unwrap();
    assert_eq!(finish(client), ("hi".into(), 4));

    start("open", false, "read a; echo $a; read b; echo $b");
    let mut client = attach();
    client.write_all(b"\0\0\x02a\n\0\0\0").unwrap();
    assert_eq!(frame(&mut client).1, b"a\n");
    drop(client);
    let mut client = attach();
    client.write_all(b"\0\0\x02b\n").unwrap();
    assert_eq!(finish(client), ("b\n".into(), 0));

    start("once", true, "read a; stty size");
    let mut client = attach();
    client
        .write_all(&[4, 0, 4, 0, 100, 0, 40, 0, 0, 1, b'\n'])
        .unwrap();
    assert!(finish(client).0.ends_with("40 100\r\n"));
}

pub(super) fn start_pod(ada: &Booted, name: &str, pod: Value) {
    receive(&mut connect(ada, name, "10.9.0.1")).unwrap();
    act(ada, name, json!({"start": pod})).unwrap();
}

/// Waits until a field of the first pod's status, as JSON, contains `text`.
pub(super) fn await_status(ada: &Booted, field: &str, text: &str) {
    let mut last = Value::Null;
    wait_until(text, PATIENCE, || {
        let status = call(ada, json!("list")).unwrap().0[0].take();
        if status != last {
            eprintln!("{status}");
        }
        last = status;
        last[field].to_string().find(text)
    });
}

fn with_role(image: Option<&str>, role: &str, script: &str) -> Value {
    let mut container = container(image, script);
    container["name"] = role.into();
    container["role"] = role.into();
    container
}

fn probe(handler: Value, failures: u32) -> Value {
    json!({"handler": handler, "delay_s": 0, "period_s": 1, "timeout_s": 30, "successes": 1, "failures": failures})
}

fn restart_runner(ada: &Booted) {
    ada.shell(
        "systemctl kill --signal KILL hopmesh-work-runner; systemctl restart hopmesh-work-runner",
    );
}
