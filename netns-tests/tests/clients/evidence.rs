//! "Healthy", "in use" and "applied" need evidence. Each test breaks the thing behind such a state.

use std::fs;

use netns_tests::{DEADLINE, Echo, Internet, Lab, Machine, await_output, wait_until, words};
use serde_json::Value;

fn await_health(on: &Machine, service: &str, health: &str) -> Value {
    wait_until(&format!("{service} is {health}"), 2 * DEADLINE, || {
        let listed = on.json(&["services"]);
        let mut services = listed["services"].as_array()?.iter();
        let instance = &services.find(|it| it["name"] == service)?["instances"][0];
        (instance["health"] == health).then(|| instance.clone())
    })
}

fn warning_of(on: &Machine, line: &str) -> Value {
    on.json(&words(line))["warning_details"][0]["code"].clone()
}

#[test]
fn a_service_is_healthy_only_after_a_check() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    a.configure("[[service]]\nname = \"declared\"\nport = 81\n");
    a.up();
    b.join(&a.invite(&[]));

    let server = Echo::start(&a, 8080);
    a.json(&words("publish wiki --port 8080 --ttl 10m"));
    a.json(&words(
        "publish snmp --port 161 --protocol udp --to 192.0.2.99:161 --ttl 10m",
    ));
    assert_eq!(
        await_health(&b, "wiki", "healthy")["labels"].get("hopmesh.checked"),
        None
    );
    await_health(&b, "snmp", "not-checked");
    await_health(&b, "declared", "not-checked");

    drop(server);
    await_health(&b, "wiki", "unhealthy");
    let line = "publish printer --port 631 --to nosuch.invalid:631";
    assert_eq!(warning_of(&a, line), "target-unhealthy");
    assert!(await_health(&a, "printer", "unhealthy")["problem"].is_string());
    assert_eq!(
        warning_of(&a, "publish declared --port 82 --health none"),
        "service-configured"
    );

    a.kill();
    let _unanswered = b.hopmesh(&["ping", "a"]);
    await_health(&b, "snmp", "offline");
}

#[test]
fn an_exit_a_route_and_a_name_server_say_when_the_policy_blocks_them() {
    let internet = Internet::new();
    let [a, b, site] = ["a", "b", "site"].map(|name| internet.public(name));
    a.up();
    b.join(&a.invite(&[]));
    for line in [
        "exit offer",
        "route advertise 192.168.9.0/24",
        "route approve a 192.168.9.0/24",
        "dns forward corp.example a",
    ] {
        a.json(&words(line));
    }
    await_output(&b, "exit list", "reachable");
    await_output(&b, "dns list", r#""obstacle":null"#);
    await_output(&b, "route list", r#""state":"active""#);
    assert_eq!(b.json(&["route", "list"])["routes"][0]["is_denied"], false);

    b.json(&["exit", "use", "a"]);
    assert_eq!(
        b.status()["exit"]["is_in_use"],
        false,
        "nothing has passed yet"
    );
    b.await_ping(site.underlay4().unwrap().into(), DEADLINE);
    assert_eq!(b.status()["exit"]["is_in_use"], true);

    let policy = a.folder().join("access.toml");
    fs::write(&policy, "default = \"deny\"\n").unwrap();
    a.json(&["policy", "set", policy.to_str().unwrap()]);
    b.await_problem("does not let this machine reach the internet through a");
    assert_eq!(b.status()["exit"]["is_in_use"], false);
    assert_eq!(b.json(&["route", "list"])["routes"][0]["is_denied"], true);

    b.json(&["exit", "use", "none"]);
    await_output(&b, "dns list", "the access policy does not let");
    assert_eq!(
        b.json(&["exit", "use", "a"])["problem_detail"]["code"],
        "exit-denied"
    );
}
