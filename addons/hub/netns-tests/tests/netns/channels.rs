//! Channels between programs of the unmodified npm package `@livestore/webmesh`, in Node.js and in
//! Chromium.

#![cfg(test)]

use std::fs;
use std::process::Command;
use std::time::Duration;

use hub_netns_tests::Hub;
use netns_tests::{Internet, Lab, LinkConditions, Machine, Process, Underlay, wait_until};
use serde_json::{Value, json};

/// Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_secs(120);
const PEER: &str = include_str!("../../clients/webmesh-peer.mjs");

#[test]
fn five_messages_arrive_exactly_once_at_a_round_trip_of_600_ms() {
    let internet = Internet::new();
    let machines = ["a", "b", "c"]
        .map(|name| internet.public_on(name, Underlay::V4, Some(&LinkConditions::delay_ms(0))));
    let [a, b, c] = &machines;
    let hubs = hubs(&machines);
    let urls = [
        hubs[0].token("ana"),
        hubs[1].token("bob"),
        hubs[2].token("tab"),
    ];
    machines
        .iter()
        .for_each(|machine| machine.on_wire(|wire| wire.behave(LinkConditions::delay_ms(150))));
    let ana = node(
        a,
        PEER,
        &json!({"name": "ana", "url": urls[0], "peers": ["bob", "tab"], "count": 5, "survey": true}),
    );
    let bob = node(
        b,
        PEER,
        &json!({"name": "bob", "url": urls[1], "peers": ["ana", "tab"], "count": 5, "stall": 150}),
    );
    await_numbers(&ana, "bob", 5);
    // This peer arrives late.
    let tab = page(
        c,
        PEER,
        &json!({"name": "tab", "url": urls[2], "peers": ["ana", "bob"], "count": 5}),
    );

    let programs = [
        (&ana, ["bob", "tab"]),
        (&bob, ["ana", "tab"]),
        (&tab, ["ana", "bob"]),
    ];
    let pairs = || {
        programs
            .iter()
            .flat_map(|(program, peers)| peers.map(|peer| (*program, peer)))
    };
    pairs().for_each(|(program, peer)| await_text(program, &format!("broadcast {peer}")));
    for edge in [
        "'ana' has edge to: ws",
        "'bob' has edge to: hub:",
        "'tab' has edge to: hub:",
    ] {
        await_text(&ana, edge);
    }
    hubs.iter()
        .for_each(|hub| await_counter(hub, "messages_delivered", 10));
    for (program, peer) in pairs() {
        assert_eq!(await_numbers(program, peer, 5), [0, 1, 2, 3, 4]);
        assert_eq!(program.stdout().matches("broadcast ").count(), 2);
    }
    assert!(
        hubs.iter()
            .all(|hub| hub.status()["channels"]["messages_accepted"] == 10)
    );
}

#[test]
fn a_channel_survives_killed_hubs_roaming_and_a_restarted_peer() {
    let lab = Lab::new();
    let machines = ["a", "b"].map(|name| lab.machine(name));
    let [a, b] = &machines;
    let mut hubs = hubs(&machines);
    let tab = page(
        a,
        PEER,
        &json!({"name": "tab", "url": hubs[0].token("tab"), "peers": ["bob"], "pause": 30}),
    );
    // As the README says, the package does not reconnect with the WebSocket of Node.js.
    let websocket = crate::node_modules().join("ws/wrapper.mjs");
    let options = json!({
        "name": "bob", "url": hubs[1].token("bob"), "peers": ["tab"], "pause": 30,
        "websocket": websocket,
    });
    let bob = node(b, PEER, &options);
    let continues = || {
        for (program, peer) in [(&tab, "bob"), (&bob, "tab")] {
            let received = await_numbers(program, peer, numbers(program, peer).len() + 20);
            assert!(
                received.iter().copied().eq(0..received.len()),
                "from {peer}: {received:?}"
            );
        }
    };
    continues();
    for hub in &mut hubs {
        hub.restart();
        await_counter(hub, "messages_accepted", 5);
        continues();
    }
    b.roam();
    continues();

    drop(bob);
    wait_until("messages wait for bob", PATIENCE, || {
        (counter(&hubs[0], "queued_messages") > 10).then_some(())
    });
    let bob = node(b, PEER, &options);
    let received = await_numbers(&bob, "tab", 20);
    assert!(
        received.windows(2).all(|pair| pair[0] + 1 == pair[1]),
        "{received:?}"
    );
    wait_until("the new bob is heard", PATIENCE, || {
        numbers(&tab, "bob")[1..].contains(&0).then_some(())
    });
    assert_eq!(counter(&hubs[0], "dropped_undeliverable"), 0);
}

#[test]
fn the_policy_tokens_origins_and_names_are_enforced_and_bad_frames_are_dropped() {
    let lab = Lab::new();
    let machines = ["a", "b"].map(|name| lab.machine(name));
    let [a, b] = &machines;
    let [at_a, at_b] = hubs(&machines);
    let allow = |name: &str| {
        let path = a.folder().join("policy.toml");
        fs::write(
            &path,
            format!("default = 'deny'\n[[allow]]\nfrom = 'node:b'\nto = 'channel:{name}'\n"),
        )
        .unwrap();
        a.json(&["policy", "set", path.to_str().unwrap()]);
        wait_until("b has the policy", PATIENCE, || {
            (a.json(&["policy", "log"]) == b.json(&["policy", "log"])).then_some(())
        });
    };
    allow("other");
    let url = at_a.token("server");
    let server = node(
        a,
        PEER,
        &json!({"name": "server", "url": url, "peers": ["worker", "eve"], "count": 5}),
    );
    let options = json!({"name": "bob", "url": at_b.token("bob"), "worker": "worker", "peers": ["server"], "count": 5});
    let bob = node(b, PEER, &options);
    await_counter(&at_a, "refused_by_policy", 1);
    await_counter(&at_b, "refused_by_policy", 1);
    assert_eq!(
        [&at_a, &at_b].map(|hub| counter(hub, "messages_accepted")),
        [0, 0]
    );

    assert!(refusal(a, &url, "http://localhost").contains("name"));
    assert!(refusal(a, &at_a.token("free"), "https://evil.example").contains("origin"));
    assert!(
        refusal(
            a,
            "ws://127.0.0.1:8083/0123456789abcdef",
            "http://localhost"
        )
        .contains("token")
    );
    assert_ne!(b.hopmesh(&["hub", "token", "server"]).code, Some(0));

    allow("server");
    assert_eq!(await_numbers(&server, "worker", 5), [0, 1, 2, 3, 4]);
    assert_eq!(await_numbers(&bob, "server", 5), [0, 1, 2, 3, 4]);
    await_counter(&at_a, "messages_delivered", 5);

    let options = json!({"name": "eve", "url": at_b.token("eve"), "peer": "server"});
    let _eve = node(
        b,
        include_str!("../../clients/webmesh-hostile.mjs"),
        &options,
    );
    assert_eq!(await_numbers(&server, "eve", 2), [0, 1]);
    assert_eq!(
        ["dropped_malformed", "dropped_outdated"].map(|name| counter(&at_b, name)),
        [4, 1]
    );
}

#[test]
fn the_documented_example_and_mqtt_js_run_in_chromium() {
    let lab = Lab::new();
    let machines = ["a", "b"].map(|name| lab.machine(name));
    let [a, b] = &machines;
    let [at_a, at_b] = hubs(&machines);
    let example = |hub: &Hub, name: &str| {
        let (_, rest) = include_str!("../../../README.md")
            .split_once(&format!("```js\n// {name}.mjs\n"))
            .unwrap();
        rest.split_once("```")
            .unwrap()
            .0
            .replace("ws://127.0.0.1:8083/TOKEN", &hub.token(name))
    };
    let _server = node(a, &example(&at_a, "server"), &Value::Null);
    let script = include_str!("../../clients/mqtt-page.mjs").to_owned() + &example(&at_b, "page");
    let page = page(b, &script, &Value::Null);
    await_text(&page, "Hello, Ana");

    let _ = a
        .hopmesh(&["topic", "publish", "page/question", "21.5", "--retain"])
        .ok();
    await_text(
        &a.launch(&[], &["topic", "subscribe", "page/answer"], None),
        "seen 21.5",
    );
}

#[test]
fn a_direct_channel_is_reported_with_the_advice_to_use_proxy() {
    let lab = Lab::new();
    let machines = ["a", "b"].map(|name| lab.machine(name));
    let [a, b] = &machines;
    let hubs = hubs(&machines);
    let direct = |name, peer| json!({"name": name, "url": hubs[0].token(name), "peers": [peer], "mode": "direct"});
    let mut with_worker = direct("tab", "bob");
    with_worker["worker"] = "worker".into();
    let _programs = [
        node(a, PEER, &with_worker),
        node(a, PEER, &direct("ana", "bob")),
        node(a, PEER, &direct("alone", "nobody")),
        node(
            b,
            PEER,
            &json!({"name": "bob", "url": hubs[1].token("bob"), "peers": ["ana"]}),
        ),
    ];
    for words in [
        r#"the channel "numbers" from "worker" to "bob" cannot open"#,
        r#""ana" has not created the channel "numbers" that "bob" waits for"#,
        r#""alone" is connected but has opened no channel"#,
    ] {
        wait_until(words, PATIENCE, || {
            let status = hubs[0].status();
            let lines = ["problems", "hints"]
                .into_iter()
                .filter_map(|list| status[list].as_array())
                .flatten();
            let status = lines
                .filter_map(Value::as_str)
                .collect::<Vec<_>>()
                .join("\n");
            let advises = |text: &str| {
                text.lines()
                    .any(|line| line.contains(words) && line.contains("'proxy'"))
            };
            (advises(&status) && advises(&hubs[0].log())).then_some(())
        });
    }
}

/// Joins the machines into a network and starts their hubs.
fn hubs<const N: usize>(machines: &[Machine; N]) -> [Hub<'_>; N] {
    machines[0].up();
    for machine in &machines[1..] {
        machine.join(&machines[0].invite(&[]));
    }
    Hub::linked(machines.each_ref())
}

fn node(machine: &Machine, script: &str, options: &Value) -> Process {
    machine.start(&["node", &bundle(machine, script), &options.to_string()])
}

fn page(machine: &Machine, script: &str, options: &Value) -> Process {
    machine.await_stable_addresses();
    let browser = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/browser.mjs");
    machine.start(&[
        "node",
        browser,
        &bundle(machine, script),
        &options.to_string(),
    ])
}

/// Returns the path of a script that includes its packages. Node.js also starts much faster from
/// one file.
fn bundle(machine: &Machine, script: &str) -> String {
    let modules = crate::node_modules();
    let [source, bundle] = ["source", "bundle"]
        .map(|kind| format!("{}/{kind}-{}.mjs", machine.folder().display(), script.len()));
    fs::write(&source, script).unwrap();
    let mut esbuild = Command::new(modules.join(".bin/esbuild"));
    esbuild.env("NODE_PATH", &modules).args([
        &source,
        "--bundle",
        "--format=esm",
        "--log-level=error",
    ]);
    assert!(
        esbuild
            .arg(format!("--outfile={bundle}"))
            .status()
            .unwrap()
            .success()
    );
    bundle
}

/// The reason for which the hub refuses a WebSocket.
fn refusal(machine: &Machine, url: &str, origin: &str) -> String {
    let url = url.replace("ws:", "http:");
    let origin = format!("Origin: {origin}");
    let key = "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
    let headers = [
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        key,
        &origin,
    ];
    let curl = [
        &["curl", "-si", "--noproxy", "*", &url],
        headers.map(|header| ["-H", header]).as_flattened(),
    ]
    .concat();
    let response = machine.run(&curl).stdout;
    assert!(response.starts_with("HTTP/1.1 403"), "{response}");
    response
}

fn numbers(program: &Process, peer: &str) -> Vec<usize> {
    let prefix = format!("from {peer} ");
    program
        .stdout()
        .lines()
        .filter_map(|line| line.strip_prefix(&prefix)?.parse().ok())
        .collect()
}

fn await_numbers(program: &Process, peer: &str, count: usize) -> Vec<usize> {
    await_times(program, &format!("from {peer} "), count);
    numbers(program, peer)
}

fn await_text(program: &Process, text: &str) {
    await_times(program, text, 1);
}

fn await_times(program: &Process, text: &str, count: usize) {
    let found = program.wait_stdout(PATIENCE, |output| {
        (output.matches(text).count() >= count).then_some(())
    });
    assert!(
        found.is_some(),
        "expected {count} of {text:?} in:\n{}{}",
        program.stdout(),
        program.stderr()
    );
}

fn counter(hub: &Hub, name: &str) -> u64 {
    hub.status()["channels"][name].as_u64().unwrap_or(0)
}

fn await_counter(hub: &Hub, name: &str, least: u64) {
    wait_until(&format!("{name} reaches {least}"), PATIENCE, || {
        (counter(hub, name) >= least).then_some(())
    });
}
