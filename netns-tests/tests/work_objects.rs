//! How the objects of `hopmesh-work` spread between agents. No machine makes an offer, so none needs to boot.

use std::fs;
use std::time::Duration;

use netns_tests::{AddOn, Internet, Lab, Machine, wait_until};
use serde_json::{Value, json};

/// Covers several retries of a fetch on a busy machine.
const PATIENCE: Duration = Duration::from_secs(90);
const POLICY: &str = r#"default = "deny"
[[allow]]
from = ["node:a"]
to = ["deploy:*"]
[[allow]]
from = ["node:b"]
to = ["deploy:web", "host:web"]
"#;

#[test]
fn objects_and_deletions_outlive_their_authors_and_all_restarts() {
    let internet = Internet::new();
    let [a, b, c] = internet.anchors(["a", "b", "c"]);
    let agents = [&a, &b].map(agent);
    await_names(&b, "machines", &["a", "b"]);
    for name in ["deleted", "kept"] {
        assert_eq!(b.json(&["work", "run", name, "--", "/bin/true"])["copies"], json!(["a"]));
    }
    drop(agents);
    for machine in [&a, &b, &c] {
        machine.kill();
    }

    a.up();
    c.up();
    let agents = [&a, &c].map(agent);
    await_names(&c, "workloads", &["deleted", "kept"]);
    let _ = c.hopmesh(&["work", "stop", "deleted"]).ok();
    drop(agents);
    a.kill();
    c.kill();

    a.up();
    b.up();
    let _agents = [&a, &b].map(agent);
    await_names(&b, "workloads", &["kept"]);
    await_names(&a, "workloads", &["kept"]);
}

#[test]
fn a_host_receives_only_the_secrets_that_an_authorized_workload_imports() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let _ = a.launch(&[], &["policy", "set", "-"], Some(POLICY.as_bytes())).done(PATIENCE).ok();
    let [honest, mut hostile] = [&a, &b].map(agent);
    await_names(&a, "machines", &["a", "b"]);
    for (name, value) in [("mine", "bWluZQ=="), ("other", "b3RoZXI=")] {
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": {"K": value}});
        create(&a, "api/v1/namespaces/default/secrets", &secret);
    }
    let (main, labels) = (
        json!({"name": "web", "image": "/bin/true", "envFrom": [{"secretRef": {"name": "mine"}}]}),
        json!({"app": "web"}),
    );
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [main]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    let web =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec});
    create(&a, "apis/apps/v1/namespaces/default/deployments", &web);
    wait_until("b has its secret", PATIENCE, || manifest_with(&b, "bWluZQ=="));

    hostile.kill();
    forge_workload(&b, &manifest_with(&b, "envFrom").unwrap().replace("mine", "other"));
    hostile.restart();
    for (agent, refusal) in
        [(&honest, "its author lacks deploy:other"), (&hostile, "does not let this machine read other")]
    {
        assert!(agent.process.wait_stderr(PATIENCE, |log| log.find(refusal)).is_some(), "{refusal}");
    }
    assert_eq!(manifest_with(&b, "b3RoZXI="), None);
}

fn agent(machine: &Machine) -> AddOn<'_> {
    AddOn::start(machine, &[], &["work", "agent"])
}

fn await_names(machine: &Machine, part: &str, names: &[&str]) {
    wait_until(&format!("{} lists the {part} {names:?}", machine.name()), PATIENCE, || {
        machine.json(&["work", "list"])[part]
            .as_array()?
            .iter()
            .map(|one| &one["name"])
            .eq(names)
            .then_some(())
    });
}

fn create(machine: &Machine, path: &str, object: &Value) {
    let reply = machine.json(&["work", "kubeconfig"]);
    let configuration = reply["kubeconfig"].as_str().expect("it is text");
    let server =
        configuration.split_whitespace().find(|word| word.starts_with("http")).expect("it has a URL");
    let (body, url) = (object.to_string(), format!("{server}/{path}"));
    let _ = machine.run(&["curl", "--noproxy", "*", "--fail-with-body", "--json", &body, &url]).ok();
}

fn manifest_with(machine: &Machine, text: &str) -> Option<String> {
    let files = fs::read_dir(machine.state_dir().join("work/manifests")).expect("the agent has created it");
    files.flatten().flat_map(|file| fs::read_to_string(file.path())).find(|manifest| manifest.contains(text))
}

/// Writes the next version of the only workload into the store of an agent, which skips its own checks.
fn forge_workload(machine: &Machine, manifest: &str) {
    let store = r#"cd "$0/work/manifests"; d=$(printf %s "$1" | sha256sum | head -c 64); printf %s "$1" > $d; printf $d"#;
    let digest = machine.run(&["sh", "-ec", store, &machine.state_dir().to_string_lossy(), manifest]).ok();
    let index = machine.state_dir().join("work/heads.json");
    let mut heads: Value = fs::read_to_string(&index).expect("it exists").parse().expect("it is JSON");
    heads[0][1]["digest"] = digest.into();
    heads[0][1]["generation"] = 2.into();
    fs::write(index, heads.to_string()).expect("the folder is ours");
}
