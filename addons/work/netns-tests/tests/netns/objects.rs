//! How the objects of `hopmesh-work` spread between agents, and whose rights they have. No machine
//! makes an offer, so none needs to boot. This file has the steps that the tests share.

mod authors;
mod copies;
mod origins;
mod reach;
mod secrets;

use std::fs;
use std::time::Duration;

use netns_tests::{AddOn, Done, Lab, Machine, wait_until, words};
use serde_json::{Value, json};

/// Covers several retries of a fetch on a busy machine.
const PATIENCE: Duration = Duration::from_secs(90);
const PODS: &str = "api/v1/namespaces/default/pods";
const SECRETS: &str = "api/v1/namespaces/default/secrets";
const SERVICES: &str = "api/v1/namespaces/default/services";

/// The name of a machine, and its grants, separated by spaces.
type Rule<'a> = (&'a str, &'a str);

/// Creates a network of the admin a and the member b, with a policy.
fn pair(rules: &[Rule<'_>]) -> [Machine; 2] {
    let (a, _, b, _) = Lab::new().pair();
    set_policy(&a, rules);
    [a, b]
}

/// Denies everything else.
fn set_policy(admin: &Machine, rules: &[Rule<'_>]) {
    let mut policy = "default = 'deny'\n".to_owned();
    for (node, grants) in rules {
        let grants = words(grants);
        policy += &format!("[[allow]]\nfrom = 'node:{node}'\nto = {grants:?}\n");
    }
    let command = admin.launch(&[], &words("policy set -"), Some(policy.as_bytes()));
    let _ = command.done(PATIENCE).ok();
}

/// Starts agents, and waits until each lists exactly these machines.
fn agents<const N: usize>(machines: [&Machine; N]) -> [AddOn<'_>; N] {
    let agents = machines.map(agent);
    for machine in machines {
        await_names(machine, "machines", &machines.map(Machine::name));
    }
    agents
}

fn agent(machine: &Machine) -> AddOn<'_> {
    AddOn::start(machine, &[], &["work", "agent"])
}

/// Runs a command of `hopmesh work` that changes an object, as soon as the policy allows it.
fn submit(machine: &Machine, line: &str) {
    await_output(machine, &format!("work {line}"), "copies");
}

/// Repeats a command until its output or its error contains a text.
fn await_output(machine: &Machine, line: &str, text: &str) {
    wait_until(&format!("`{line}` prints {text:?}"), PATIENCE, || {
        let output = machine.hopmesh(&words(line));
        (output.stdout.contains(text) || output.stderr.contains(text)).then_some(())
    });
}

fn list(machine: &Machine) -> Value {
    machine.json(&["work", "list"])
}

/// Waits until a part of `work list` has exactly these names.
fn await_names(machine: &Machine, part: &str, names: &[&str]) {
    let what = format!("{} lists the {part} {names:?}", machine.name());
    wait_until(&what, PATIENCE, || {
        let list = list(machine);
        let listed = list[part].as_array()?.iter().map(|one| &one["name"]);
        listed.eq(names).then_some(())
    });
}

fn await_log(agent: &AddOn<'_>, text: &str) {
    let found = agent.process.wait_stderr(PATIENCE, |log| log.find(text));
    assert!(found.is_some(), "the agent must log {text:?}");
}

fn pod(name: &str, app: &str) -> Value {
    let spec = json!({"containers": [{"name": "main", "image": "/bin/true"}]});
    json!({"metadata": {"name": name, "labels": {"app": app}}, "spec": spec})
}

fn service(name: &str, app: &str) -> Value {
    let spec = json!({"selector": {"app": app}, "ports": [{"port": 80}]});
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Creates an object through the Kubernetes API, as soon as the policy allows it.
fn create(machine: &Machine, path: &str, object: &Value) {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let question = format!("can {} deploy:{name}", machine.name());
    netns_tests::await_output(machine, &question, "");
    let _ = send(machine, "POST", path, object).ok();
}

fn assert_refused(machine: &Machine, path: &str, object: &Value, reason: &str) {
    let reply = send(machine, "POST", path, object).stdout;
    assert!(reply.contains(reason), "{path}: {reply}");
}

fn send(machine: &Machine, method: &str, path: &str, object: &Value) -> Done {
    let reply = machine.json(&["work", "kubeconfig"]);
    let mut configuration = reply["kubeconfig"]
        .as_str()
        .expect("the configuration must be a string")
        .split_whitespace();
    let server = configuration
        .find(|word| word.starts_with("http"))
        .expect("the configuration must have a URL");
    let curl = format!("curl --noproxy * --fail-with-body -X {method} {server}/{path} --json");
    machine.run(&[&words(&curl)[..], &[&object.to_string()]].concat())
}

/// The index of the agent's store. Each row has a key, a head, a version, and whether the machine
/// has submitted it.
fn heads(machine: &Machine) -> Value {
    fs::read_to_string(machine.state_dir().join("work/heads.json"))
        .expect("the file must be readable")
        .parse()
        .expect("the file must be JSON")
}

fn await_manifest(machine: &Machine, text: &str) -> String {
    let what = format!("{} has a manifest with {text}", machine.name());
    wait_until(&what, PATIENCE, || manifest_with(machine, text))
}

fn manifest_with(machine: &Machine, text: &str) -> Option<String> {
    let files =
        fs::read_dir(machine.state_dir().join("work/manifests")).expect("the agent has created it");
    files
        .flatten()
        .flat_map(|file| fs::read_to_string(file.path()))
        .find(|manifest| manifest.contains(text))
}

/// Restarts an agent with a new version of an object in its store, so that it skips its own checks.
/// `change` edits the head.
fn forge(
    agent: &mut AddOn<'_>,
    machine: &Machine,
    name: &str,
    manifest: &str,
    change: impl FnOnce(&mut Value),
) {
    let has_name = |row: &Value| row[0]["name"] == name;
    forge_row(agent, machine, has_name, manifest, change);
}

/// Like [`forge`], for the first row of [`heads`] that is wanted.
fn forge_row(
    agent: &mut AddOn<'_>,
    machine: &Machine,
    is_wanted: impl Fn(&Value) -> bool,
    manifest: &str,
    change: impl FnOnce(&mut Value),
) {
    const STORE: &str = r#"cd "$0/manifests"; d=$(printf %s "$1" | sha256sum | head -c 64)
        printf %s "$1" >$d; printf $d"#;
    agent.kill();
    let folder = machine.state_dir().join("work");
    let stored = machine.run(&["sh", "-ec", STORE, &folder.to_string_lossy(), manifest]);

    let mut heads = heads(machine);
    let mut rows = heads.as_array_mut().into_iter().flatten();
    let row = rows.find(|row| is_wanted(row));
    let row = row.expect("the store must have the object");
    row[1]["digest"] = stored.ok().into();
    row[1]["generation"] = 2.into();
    change(&mut row[1]);
    row[2] = row[1].clone();
    row[3] = true.into();

    fs::write(folder.join("heads.json"), heads.to_string()).expect("the folder must be writable");
    agent.restart();
}

/// Like [`forge`], and replaces a text in the manifest.
fn forge_text(agent: &mut AddOn<'_>, machine: &Machine, name: &str, old: &str, new: &str) {
    let manifest = await_manifest(machine, old).replace(old, new);
    forge(agent, machine, name, &manifest, |_| {});
}
