//! Reloads the configuration of a running node. No packet is lost, an invalid file is rejected, and
//! some keys wait for the next start.

use netns_tests::{DEADLINE, Lab, Machine, stop_ping, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

const PORT: u16 = 9469;

/// The metrics page at the configured port; `None` if the port is closed.
fn scraped(machine: &Machine) -> Option<String> {
    let url = format!("http://127.0.0.1:{PORT}/metrics");
    let done = machine.run(&["curl", "--silent", "--max-time", "2", &url]);
    (done.code == Some(0)).then_some(done.stdout)
}

fn reload(machine: &Machine) -> Value {
    machine.json(&["reload"])
}

fn services(machine: &Machine) -> Vec<String> {
    let services = machine.json(&["services"])["services"].clone();
    let names = services
        .as_array()
        .expect("the field must be a list")
        .iter();
    names
        .filter_map(|service| Some(service["name"].as_str()?.to_owned()))
        .collect()
}

#[test]
fn set_refuses_a_key_that_a_variable_of_the_node_replaces() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.configure("");
    let variables = ["env", "HOPMESH_LOG_LEVEL=debug", "HOPMESH_HOP_ENABLED="];
    a.adopt(a.launch(&variables, &["up", "--machine-name", "a"], None));

    let before = a.json(&["get", "log.level"]);
    a.refused(&["set", "log.level", "error"], &["HOPMESH_LOG_LEVEL"]);
    assert_eq!(a.json(&["get", "log.level"]), before);
    assert_eq!(a.json(&["set", "hop.enabled", "false"])["applied"], "now");
}

#[test]
fn a_running_node_reloads_its_configuration_without_interruption() {
    let lab = Lab::new();
    let (a, up, b, joined) = lab.pair();
    let pid = a.pid();
    let pings = b.ping_on(up.v4.into(), 20);
    assert_eq!(
        reload(&a),
        json!({ "applied": [], "at_start": [], "at_joining": [], "overridden": [], "changed": false })
    );
    assert_eq!(scraped(&a), None);
    a.configure(&format!(
        "[listen]\nport = 4242\n[node]\nname = 'other'\n[log]\nlevel = 'debug'\n[metrics]\nlisten \
         = '127.0.0.1:{PORT}'\n\
         [[service]]\nname = 'web'\nport = 80\n"
    ));
    let told = reload(&a);
    assert_eq!(told["changed"], true);
    assert_eq!(
        told["applied"],
        json!(["log.level", "metrics.listen", "service"])
    );
    assert_eq!(
        (&told["at_start"], &told["at_joining"]),
        (&json!(["listen.port"]), &json!(["node.name"]))
    );
    let text = scraped(&a).expect("the metrics must be served after the reload");
    assert!(
        text.contains("hopmesh_peer_sent_bytes_total{peer=\"b\"}"),
        "{text}"
    );
    // The first message of each kind adds lines.
    wait_until("the command prints the same metrics", DEADLINE, || {
        let printed = a.json(&["metrics"])["text"].clone();
        let printed = printed.as_str().expect("the field must be a string");
        let served = scraped(&a).expect("the metrics must still be served");
        (printed.lines().count() == served.lines().count()).then_some(())
    });
    wait_until("b knows the service", DEADLINE, || {
        services(&b).contains(&"web".to_owned()).then_some(())
    });
    let problems = a.status()["problems"].to_string();
    assert!(problems.contains("listen.port"), "{problems}");

    // An invalid file is reported and changes nothing.
    a.configure("[log]\nlevel = 'loud'\n");
    let refused = a.hopmesh(&["reload"]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    let said = format!("{}{}", refused.stdout, refused.stderr);
    assert!(
        said.contains("keeps its current configuration") && said.contains("line 2"),
        "{said}"
    );
    assert!(scraped(&a).is_some() && services(&a).contains(&"web".to_owned()));

    // Reload with the signal, back to an empty configuration.
    a.configure("");
    a.signal(Signal::HUP);
    wait_until("the port is closed again", DEADLINE, || {
        scraped(&a).is_none().then_some(())
    });
    wait_until("the service is gone", DEADLINE, || {
        (!services(&b).contains(&"web".to_owned())).then_some(())
    });
    assert!(!a.status()["problems"].to_string().contains("listen.port"));

    a.must_ping(joined.v4.into());
    let pings = stop_ping(pings);
    assert_eq!((a.pid(), pings.lost().len()), (pid, 0));
}

#[test]
fn the_debug_log_is_a_problem_until_it_is_off_or_the_node_reloads() {
    let a = Lab::new().machine("a");
    a.up();
    let is_reported = || {
        let problems = a.status()["problem_details"].take();
        let mut problems = problems.as_array().into_iter().flatten();
        problems.any(|problem| problem["code"] == "debug-log-on")
    };

    for ending in [&["debug", "off"][..], &["reload"]] {
        a.json(&["debug", "on"]);
        assert!(is_reported());
        a.json(ending);
        assert!(!is_reported(), "{ending:?}");
    }
}
