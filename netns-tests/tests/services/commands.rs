//! Services on the command line: published on one machine, found on all, watched, checked and
//! removed.

use std::time::{Duration, Instant};

use netns_tests::{DEADLINE, Lab, Machine, Process, Up, wait_until};
use serde_json::Value;

/// Maximum time from the failure of a service until it disappears from the answers: the guaranteed
/// time, and a reserve for a busy machine.
const UNHEALTHY: Duration = Duration::from_secs(15 + 15);

/// Creates a network of the machines a, b and c.
fn three(lab: &Lab) -> [(Machine, Up); 3] {
    let a = lab.machine("a");
    let up = a.up();
    let [b, c] = ["b", "c"].map(|name| {
        let machine = lab.machine(name);
        let up = machine.join(&a.invite(&[]));
        (machine, up)
    });
    [(a, up), b, c]
}

/// The instances in the JSON output of `resolve`; `None` if it fails.
fn resolve(machine: &Machine, arguments: &[&str]) -> Option<Vec<Value>> {
    let done = machine.hopmesh(&[&["services", "resolve"], arguments].concat());
    let answer: Value = serde_json::from_str(&done.stdout).expect("JSON, whatever the end");
    (done.code == Some(0)).then(|| {
        answer["instances"]
            .as_array()
            .expect("the field must be a list")
            .clone()
    })
}

/// Waits until `machine` finds `count` instances.
fn await_instances(
    machine: &Machine,
    arguments: &[&str],
    count: usize,
    patience: Duration,
) -> Vec<Value> {
    let what = format!("{} finds {count} of {arguments:?}", machine.name());
    wait_until(&what, patience, || {
        Some(resolve(machine, arguments).unwrap_or_default()).filter(|found| found.len() == count)
    })
}

fn error_of(machine: &Machine, arguments: &[&str]) -> String {
    let done = machine.hopmesh(arguments);
    assert_eq!(done.code, Some(1), "{done:?}");
    done.stderr
}

/// Starts a web server on all addresses of a machine, and waits until it answers.
fn serve(machine: &Machine, port: &str) -> Process {
    let server = machine.start(&[
        "python3",
        "-u",
        "-m",
        "http.server",
        port,
        "--bind",
        "0.0.0.0",
    ]);
    server
        .wait_stdout(DEADLINE, |text| text.contains("Serving HTTP").then_some(()))
        .expect("the server must start");
    server
}

/// The changes that `watch --json` has printed.
fn changes(text: &str) -> Vec<Value> {
    text.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect()
}

/// Waits until `watch` prints this change of an instance on `node`, with this health.
fn told(watch: &Process, change: &str, node: &str, healthy: bool, patience: Duration) {
    let wanted = |value: &Value| {
        let instance = &value["instance"];
        value["change"] == change && instance["node"] == node && instance["is_healthy"] == healthy
    };
    let found = watch.wait_stdout(patience, |text| {
        changes(text).iter().any(wanted).then_some(())
    });
    assert!(
        found.is_some(),
        "expected {change} of {node}, healthy {healthy}, in\n{}",
        watch.stdout()
    );
}

#[test]
fn a_published_service_is_found_on_all_machines() {
    let lab = Lab::new();
    let [(a, at_a), (b, at_b), (c, _)] = three(&lab);
    let watch = c.launch(&[], &["services", "watch", "web"], None);
    let present = |text: &str| text.contains("\"present\"").then_some(());
    watch
        .wait_stdout(DEADLINE, present)
        .expect("the watch must report an empty list at once");

    let said = a.json(&[
        "publish",
        "web",
        "--port",
        "8080",
        "--health",
        "none",
        "--label",
        "zone=eu",
        "--allow-publisher",
        "b",
    ]);
    assert_eq!(said["addresses"][0], format!("{}:8080", at_a.v4));
    told(&watch, "added", "a", true, DEADLINE);
    // If b had not received the service's record yet, it would claim the name for itself.
    await_instances(&b, &["web"], 1, DEADLINE);
    wait_until("b may publish under the name", DEADLINE, || {
        let done = b.hopmesh(&[
            "publish",
            "web",
            "--port",
            "8081",
            "--health",
            "none",
            "--version",
            "2",
        ]);
        (done.code == Some(0)).then_some(())
    });
    told(&watch, "added", "b", true, DEADLINE);
    let found = await_instances(&c, &["web"], 2, DEADLINE);
    let nodes: Vec<_> = found
        .iter()
        .map(|instance| {
            instance["node"]
                .as_str()
                .expect("the instance must name its node")
        })
        .collect();
    assert!(nodes.contains(&"a") && nodes.contains(&"b"), "{nodes:?}");
    let [only] = &await_instances(&c, &["web", "--label", "zone=eu"], 1, DEADLINE)[..] else {
        unreachable!()
    };
    assert_eq!(
        (&only["node"], &only["port"], &only["version"]),
        (&"a".into(), &8080.into(), &Value::Null)
    );
    assert_eq!(only["addresses"][0], at_a.v4.to_string());
    let [only] = &await_instances(&c, &["web", "--version", "2"], 1, DEADLINE)[..] else {
        unreachable!()
    };
    assert_eq!(only["addresses"][1], at_b.v6.to_string());
    let [nearest, _] = &await_instances(&b, &["web", "--nearest"], 2, DEADLINE)[..] else {
        unreachable!()
    };
    assert_eq!(
        (&nearest["node"], &nearest["rtt_ms"]),
        (&"b".into(), &0.0.into()),
        "the local instance must be the nearest"
    );

    let services = c.json(&["services"]);
    assert_eq!(services["services"][0]["owner"], "a");
    let delegated = a.json(&["delegate", "c", "mail"]);
    assert_eq!(delegated["services"][0], "mail");
    // c has just started and must first learn which names are in use. Until then, b could claim the
    // name and would wait for it.
    wait_until("c publishes what is delegated to it", DEADLINE, || {
        let done = c.hopmesh(&["publish", "mail", "--port", "25", "--health", "none"]);
        (done.code == Some(0)).then_some(())
    });
    await_instances(&b, &["mail"], 1, DEADLINE);
    let refusal = error_of(&b, &["publish", "mail", "--port", "25", "--health", "none"]);
    assert!(
        refusal.contains("mail belongs to c: "),
        "a delegated name must be refused to other nodes: {refusal}"
    );
    let _ = c.json(&["services", "remove", "mail"]);
    let refusal = error_of(&c, &["publish", "web", "--port", "1"]);
    assert!(refusal.contains("web belongs to a: "), "{refusal}");
    assert!(
        error_of(&c, &["services", "resolve", "nothing"]).contains("no service is called nothing")
    );
    let none = error_of(&c, &["services", "resolve", "web", "--label", "zone=mars"]);
    assert!(none.contains("none of the 2 instances of web"), "{none}");
    assert!(
        error_of(&c, &["services", "remove", "web"]).contains("this machine does not publish web")
    );

    assert_eq!(a.json(&["services", "remove", "web"])["withdrawn"], 1);
    told(&watch, "removed", "a", true, DEADLINE);
    let [left] = &await_instances(&c, &["web"], 1, DEADLINE)[..] else {
        unreachable!()
    };
    assert_eq!(
        left["node"], "b",
        "the other publisher of the name must remain"
    );
}

#[test]
fn an_instance_leaves_dns_while_its_health_check_fails() {
    let lab = Lab::new();
    let [(a, _), (b, _), (c, _)] = three(&lab);
    let watch = c.launch(&[], &["services", "watch"], None);
    let _ = b.json(&["publish", "plain", "--port", "9", "--health", "none"]);
    let server = serve(&a, "8080");
    let _ = a.json(&["publish", "web", "--port", "8080", "--health", "http:/"]);
    let _ = a.json(&[
        "publish",
        "lost",
        "--port",
        "8080",
        "--health",
        "http:/not-there",
    ]);
    await_instances(&b, &["web"], 1, DEADLINE);
    assert!(
        server.stderr().contains("GET / HTTP/1.1\" 200"),
        "the name must lead to the healthy instance: {}",
        server.stderr()
    );
    wait_until("a 404 makes the instance unhealthy", DEADLINE, || {
        error_of(&b, &["services", "resolve", "lost"])
            .contains("lost has no healthy instance")
            .then_some(())
    });

    let stopped = Instant::now();
    drop(server);
    told(&watch, "changed", "a", false, UNHEALTHY);
    let took = stopped.elapsed();
    wait_until("b knows it as well", DEADLINE, || {
        resolve(&b, &["web"]).is_none().then_some(())
    });
    eprintln!("unhealthy everywhere after {took:?}");
    assert_eq!(
        resolve(&b, &["plain"]).map(|found| found.len()),
        Some(1),
        "another service must stay healthy"
    );

    let _again = serve(&a, "8080");
    await_instances(&c, &["web"], 1, UNHEALTHY);
}

#[test]
fn services_expire_after_a_crash_and_survive_a_restart() {
    let lab = Lab::new();
    let [(a, _), (b, _), (c, _)] = three(&lab);
    let _ = a.json(&[
        "publish", "web", "--port", "8080", "--health", "none", "--ttl", "10s",
    ]);
    await_instances(&b, &["web"], 1, DEADLINE);
    await_instances(&c, &["web"], 1, DEADLINE);

    a.kill();
    let killed = Instant::now();
    let patience = Duration::from_secs(10) + DEADLINE;
    wait_until("the instance has expired", patience, || {
        resolve(&b, &["web"]).is_none().then_some(())
    });
    eprintln!(
        "forgotten after {:?} with a time to live of 10 s",
        killed.elapsed()
    );
    assert!(
        error_of(&b, &["services", "resolve", "web"]).contains("web has no instances"),
        "the name must still exist"
    );

    let _ = a.up();
    await_instances(&b, &["web"], 1, DEADLINE);
    await_instances(&c, &["web"], 1, DEADLINE);
    let owner = || {
        a.json(&["services"])["services"][0]["owner"]
            .as_str()
            .map(str::to_owned)
    };
    assert_eq!(wait_until("a has its name again", DEADLINE, owner), "a");
}

#[test]
fn services_in_the_configuration_are_published_until_removed() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    a.configure(
        "[[service]]\nname = 'web'\nport = 8080\nversion = '2'\nlabels = { zone = 'eu' }\nwith = \
         ['b']\n",
    );
    let up = a.up();
    let problem = &a.status()["problems"][0];
    assert!(
        problem
            .as_str()
            .is_some_and(|text| text.contains("Service web from the configuration")),
        "{problem}"
    );
    b.join(&a.invite(&[]));
    a.stop();
    // Now a knows the node b.
    a.up();
    let [web] = &await_instances(
        &b,
        &["web", "--version", "2", "--label", "zone=eu"],
        1,
        DEADLINE,
    )[..] else {
        unreachable!()
    };
    assert_eq!(web["addresses"][0], up.v4.to_string());
    assert_eq!(a.status()["problems"], serde_json::json!([]));
    let _ = a.json(&["publish", "run-time", "--port", "9", "--health", "none"]);
    await_instances(&b, &["run-time"], 1, DEADLINE);

    a.stop();
    a.configure("");
    a.up();
    await_instances(&b, &["run-time"], 1, DEADLINE);
    wait_until("the removed service is gone", DEADLINE, || {
        resolve(&b, &["web"]).is_none().then_some(())
    });

    a.stop();
    a.configure("[[service]]\nname = 'run-time'\nport = 10\n");
    a.up();
    wait_until("the configuration takes precedence", DEADLINE, || {
        resolve(&b, &["run-time"])?
            .first()
            .filter(|found| found["port"] == 10)
            .map(|_| ())
    });
    let gone = a.json(&["services", "remove", "run-time"]);
    assert_eq!(
        (&gone["withdrawn"], &gone["is_configured"]),
        (&1.into(), &true.into())
    );
}

#[test]
fn a_machine_that_publishes_never_says_that_there_are_no_services() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    // After a restart, it waits for other machines before it claims a name.
    a.stop();
    b.stop();
    b.up();
    b.json(&["publish", "web", "--port", "80"]);
    wait_until("the service is listed", DEADLINE, || {
        let listed = b.json(&["services"]);
        let is_listed = listed["services"][0]["name"] == "web";
        assert!(is_listed || listed["shards"] == 0, "{listed}");
        is_listed.then_some(())
    });
}
