//! HTTPS for mesh names, with real clients. None is told to accept anything.

mod closed_port;
mod desktop;
mod protocols;
mod trust;

use std::net::TcpListener;

use desktop::Desktop;
use netns_tests::{DEADLINE, Lab, Machine, Process, wait_until};
use serde_json::Value;

const APP: &str = "https://app.home.internal";

fn application(machine: &Machine, arguments: &[&str]) -> Process {
    let python = [
        "/usr/bin/python3",
        "-c",
        include_str!("https/application.py"),
    ];
    let process = machine.start(&[&python, arguments].concat());
    await_output(&process, "listening");
    process
}

fn await_output(process: &Process, text: &str) {
    assert!(
        process
            .wait_stdout(DEADLINE, |output| output.find(text))
            .is_some(),
        "{}",
        process.stderr()
    );
}

/// Runs a command that waits for an admin.
fn patiently(machine: &Machine, words: &str) -> Value {
    let words: Vec<&str> = words.split(' ').collect();
    serde_json::from_str(&machine.launch(&[], &words, None).done(4 * DEADLINE).ok())
        .expect("the output is JSON")
}

/// Allows only `wiki`, and then `app` too.
fn assert_each_service_needs_its_rule(admin: &Machine, desktop: &Desktop<'_>) {
    let allow = |services: &str| {
        let file = admin.folder().join("access.toml");
        let rules = format!("default = 'deny'\n[[allow]]\nfrom = 'node:c'\nto = [{services}]\n");
        std::fs::write(&file, rules).expect("the test's folder must be writable");
        admin.json(&["policy", "set", &file.to_string_lossy(), "--yes"])
    };
    let can = |service| admin.hopmesh(&["can", "c", service]).code == Some(0);
    let stream = desktop.start(&["curl", "-sSN", &format!("{APP}/stream")]);
    await_output(&stream, "first event");

    allow("'service:wiki'");
    wait_until("app is closed", DEADLINE, || {
        (desktop.curl(APP).code != Some(0)).then_some(())
    });
    assert_ne!(stream.done(DEADLINE).code, Some(0));
    let _ = desktop.curl("https://wiki.home.internal").ok();
    assert_eq!(["wiki", "app"].map(can), [true, false]);

    let preview = allow("'service:wiki', 'service:app'");
    assert_eq!(preview["changes"][0]["ports"], "service:app", "{preview}");
    wait_until("app is open", DEADLINE, || {
        (desktop.curl(APP).code == Some(0)).then_some(())
    });
}

#[test]
#[expect(clippy::too_many_lines, reason = "the steps share one network")]
fn a_service_gets_https_and_no_client_can_forge_its_caller() {
    let lab = Lab::new();
    let (a, _, b, server) = lab.pair();
    let c = lab.machine("c");
    let client = c.join(&a.invite(&[]));
    let desktop = Desktop::new(
        &c,
        &format!(
            "{} app.home.internal app\n{} wiki.home.internal\n",
            server.v4, server.v6
        ),
    );
    let (app, _wiki) = (application(&b, &["3000"]), application(&b, &["3001"]));

    let nginx = b.enter(|| TcpListener::bind("0.0.0.0:443").expect("the port is free"));
    let refused = b.hopmesh(&["publish", "app", "--port", "3000", "--https"]);
    assert!(
        refused.stderr.contains("--https-port"),
        "{}",
        refused.stderr
    );
    drop(nginx);
    // The node's own streams on port 443 are no obstacle.
    b.configure(&format!(
        "[stream]\nurl = 'wss://{}'\n",
        b.underlay4().unwrap()
    ));
    b.json(&["reload"]);
    let published = patiently(&b, "publish app --port 3000 --https");
    assert!(
        published["url"] == APP && published["warning"].is_null(),
        "{published}"
    );
    c.await_ping(server.v4.into(), DEADLINE);
    assert_eq!(
        desktop.curl(APP).code,
        Some(60),
        "the CA must not be trusted without `hopmesh trust`"
    );
    let _ = desktop.trust(&["--system"]).ok();
    assert_eq!(
        desktop.curl("https://app").code,
        Some(60),
        "a short name must get a certificate error"
    );
    let page = desktop.curl(APP).ok();
    let origin = format!("X-Forwarded-For: {}\n", client.v4);
    for line in [
        "port 3000",
        "Hopmesh-Caller: c\n",
        "X-Forwarded-Proto: https\n",
        &origin,
    ] {
        assert!(page.contains(line), "{page}");
    }
    let _ = desktop
        .start(&["/usr/bin/python3", "-c", include_str!("https/forger.py")])
        .done(4 * DEADLINE)
        .ok();
    assert!(!app.stdout().contains("forged"), "{}", app.stdout());

    // A second service shares the port. It has to wait for an admin.
    a.stop();
    let waiting = patiently(&b, "publish wiki --port 3001 --https");
    assert!(
        waiting["warning"]
            .to_string()
            .contains("no admin is online"),
        "{waiting}"
    );
    assert_eq!(waiting["warning_details"][0]["code"], "certificate-pending");
    assert_eq!(waiting["warning_details"][0]["fields"]["cause"], "no-admin");
    assert!(
        b.status()["problems"]
            .to_string()
            .contains("wiki.home.internal has no certificate yet")
    );
    assert_ne!(
        b.hopmesh(&["services", "resolve", "wiki"]).code,
        Some(0),
        "it must be unhealthy without a certificate"
    );
    a.up();
    wait_until("wiki is healthy", 4 * DEADLINE, || {
        (c.hopmesh(&["services", "resolve", "wiki"]).code == Some(0)).then_some(())
    });
    assert!(
        desktop
            .curl("https://wiki.home.internal")
            .ok()
            .contains("port 3001")
    );

    assert_each_service_needs_its_rule(&a, &desktop);

    a.stop();
    b.stop();
    b.up();
    c.await_ping(server.v4.into(), DEADLINE);
    let stream = desktop.start(&["curl", "-sSN", &format!("{APP}/stream")]);
    await_output(&stream, "first event");
    b.json(&["services", "remove", "app"]);
    assert_ne!(
        stream.done(DEADLINE).code,
        Some(0),
        "an interrupted download must fail"
    );
    assert_ne!(desktop.curl(APP).code, Some(0));
    assert!(
        desktop
            .curl("https://wiki.home.internal")
            .ok()
            .contains("Hopmesh-Caller: c\n")
    );
}
