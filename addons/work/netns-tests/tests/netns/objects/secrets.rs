//! A machine has only the secrets that it may read.

use netns_tests::{Lab, wait_until, words};
use serde_json::{Value, json};

use super::{
    PATIENCE, PODS, SECRETS, agents, await_log, await_manifest, await_output, create, forge,
    manifest_with, pair, pod, set_policy, submit,
};

/// The values of two secrets, in base64.
const MINE: &str = "bWluZQ==";
const OTHER: &str = "b3RoZXI=";

#[test]
fn a_host_receives_only_the_secrets_that_an_authorized_workload_imports() {
    let [a, b] = pair(&[("a", "deploy:*"), ("b", "deploy:web host:web")]);
    let [honest, mut hostile] = agents([&a, &b]);
    create(&a, SECRETS, &secret("mine", MINE));
    create(&a, SECRETS, &secret("other", OTHER));
    create(&a, PODS, &web_with("mine"));
    await_manifest(&b, MINE);

    let manifest = await_manifest(&b, "envFrom").replace("mine", "other");
    forge(&mut hostile, &b, "web", &manifest, |_| {});
    await_log(&honest, "its author lacks deploy:other");
    await_log(&hostile, "does not let this machine read other");
    assert_eq!(manifest_with(&b, OTHER), None);
}

#[test]
fn a_host_erases_the_secrets_that_it_may_no_longer_read() {
    let rules = [("a", "deploy:*"), ("b", "host:kept"), ("b", "host:web")];
    let [a, b] = pair(&rules);
    let [mut deployer, host] = agents([&a, &b]);
    create(&a, SECRETS, &secret("key", MINE));
    create(&a, PODS, &web_with("key"));
    submit(&a, "run kept --env KEY=hunter2 -- /bin/true");
    let has =
        |machine| [MINE, "envFrom", "hunter2"].map(|text| manifest_with(machine, text).is_some());
    let await_only = |expected| {
        wait_until(&format!("b has {expected:?}"), PATIENCE, || {
            (has(&b) == expected).then_some(())
        });
    };
    await_only([true; 3]);

    // The deployer's signatures outlast it, so they prove no copy.
    deployer.kill();
    set_policy(&a, &rules[..2]);
    await_log(&host, "keeping key");
    assert_eq!(has(&b), [true; 3]);
    deployer.restart();
    await_only([false, false, true]);

    // A mistake in the policy must not destroy the last copy.
    set_policy(&a, &[("b", "host:other")]);
    await_output(&a, "work scale kept 2", "does not grant");
    set_policy(&a, &rules);
    await_only([true; 3]);
    assert_eq!(has(&a), [true; 3]);
}

#[test]
fn without_a_policy_a_member_neither_deploys_nor_reads_secrets_nor_takes_clients() {
    let (a, _, b, _) = Lab::new().pair();
    let publish = "publish web --port 8080 --health none --allow-publisher any";
    b.json(&words(publish));
    await_output(&a, "services", "web");
    let _agents = agents([&a, &b]);

    let reply = a.json(&words("work run web --env KEY=hunter2 -- /bin/true"));
    assert_eq!(reply["copies"], json!([]));
    wait_until("b's instance no longer counts", PATIENCE, || {
        (!a.hopmesh(&["services"]).ok().contains("8080")).then_some(())
    });

    for (line, refusal) in [
        ("publish web --port 8081", "this machine may not host"),
        ("work run mine -- /bin/true", "does not grant deploy:mine"),
        ("can b host:web", "only admins"),
    ] {
        await_output(&b, line, refusal);
    }
    await_output(&a, "work run b -- /bin/true", "name of a machine");
    assert_eq!(manifest_with(&b, "hunter2"), None);
}

fn secret(name: &str, value: &str) -> Value {
    json!({"metadata": {"name": name}, "data": {"K": value}})
}

/// The pod `web`, which imports a secret.
fn web_with(secret: &str) -> Value {
    let mut web = pod("web", "web");
    web["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": secret}}]);
    web
}
