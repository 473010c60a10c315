//! Objects outlive their authors, and forged records do not replace them.

use netns_tests::{Internet, Machine};
use serde_json::{Value, json};
use work_netns_tests::Work;

use super::{
    agent, agents, await_manifest, await_names, await_output, heads, list, pair, set_policy, submit,
};

#[test]
fn objects_and_deletions_outlive_their_authors_and_all_restarts() {
    let internet = Internet::new();
    let [a, b, c] = internet.anchors(["a", "b", "c"]);
    Work::allow_all(&a);
    for machine in [&b, &c] {
        await_output(machine, "policy show", "deploy");
    }
    let running = agents([&a, &b]);
    for name in ["deleted", "kept"] {
        let reply = b.json(&["work", "run", name, "--", "/bin/true"]);
        assert_eq!(reply["copies"], json!(["a"]));
    }
    drop(running);
    for machine in [&a, &b, &c] {
        machine.kill();
    }

    a.up();
    c.up();
    let running = [&a, &c].map(agent);
    await_names(&c, "workloads", &["deleted", "kept"]);
    c.json(&["work", "stop", "deleted"]);
    drop(running);
    a.kill();
    c.kill();

    a.up();
    b.up();
    let _running = [&a, &b].map(agent);
    await_names(&b, "workloads", &["kept"]);
    await_names(&a, "workloads", &["kept"]);
}

#[test]
fn a_new_deployer_sees_and_stops_the_work_of_a_revoked_one() {
    let internet = Internet::new();
    let [a, b, c] = internet.anchors(["a", "b", "c"]);
    set_policy(&a, &[("a", "deploy:*"), ("b", "host:*"), ("c", "deploy:*")]);
    let _agents = [&b, &c].map(agent);
    await_output(&b, "work drain b", "does not grant");
    submit(&c, "run web -- /bin/true");
    submit(&c, "scale web 2");
    await_manifest(&b, r#""replicas":2"#);

    a.json(&["revoke", "c"]);
    let _agent = agent(&a);
    await_output(&a, "work list", "may no longer deploy");
    a.json(&["work", "stop", "web"]);
    await_names(&b, "workloads", &[]);
}

#[test]
fn forged_heads_drain_no_machine_and_block_no_workload() {
    let [a, b] = pair(&[("a", "deploy:*"), ("b", "deploy:a deploy:web")]);
    let mut agent = agent(&a);
    let overlapping = "work run web --volume /opt/data -- /bin/true";
    await_output(&a, overlapping, "overlaps /opt");
    submit(&a, "run web -- /bin/true");

    let uid = heads(&a)[0][1]["uid"].take();
    for (kind, name, generation) in [
        ("node", "a", 1),
        ("workload", "web", 1_u64 << 53),
        ("workload", "web", 50),
    ] {
        let head = json!({
            "generation": generation, "uid": uid, "digest": "00", "author": "x", "created_unix": 1,
        });
        let row = json!([{"kind": kind, "name": name}, head]);
        send_record(&b, &a, &format!("work/head/{generation}"), &row);
    }
    await_output(&a, "work list", "waiting for the manifest");

    agent.restart();
    await_output(&a, "work list", "no machine can run it");
    let heads = heads(&a);
    assert_eq!(heads[0][1]["generation"], 50);
    assert_eq!(heads[1], Value::Null);
}

#[test]
fn a_host_without_its_grant_keeps_its_volumes_and_gains_no_slot() {
    let [a, b] = pair(&[("a", "deploy:*"), ("b", "host:*")]);
    let mut agent = agent(&a);
    submit(&a, "run db --replicas 2 --volume /srv/db -- /bin/true");
    let claim = |ordinal: u32| {
        let slot = json!({
            "workload": "db", "ordinal": ordinal, "uid": heads(&a)[0][1]["uid"], "revision": 0,
            "needs": {"memory_bytes": 1, "millicpus": 1}, "state": "ready", "is_leaving": false,
        });
        let claim = json!({"slot": slot, "addresses": [], "started_unix": 0, "restarts": 0});
        send_record(&b, &a, &format!("work/slot/{ordinal}"), &claim);
    };
    claim(0);
    await_output(&a, "work list", "lost");

    agent.kill();
    set_policy(&a, &[("a", "deploy:*")]);
    claim(1);
    agent.restart();
    let replicas = &list(&a)["replicas"];
    assert_eq!(replicas[0]["node"], "b");
    assert_eq!(replicas[1]["node"], Value::Null);
}

/// Puts a record, and waits until another machine has it.
fn send_record(from: &Machine, to: &Machine, name: &str, value: &Value) {
    let put = from.hopmesh(&["record", "put", name, &value.to_string()]);
    let _ = put.ok();
    let get = format!("record get {name} --owner {}", from.name());
    netns_tests::await_output(to, &get, "");
}
