//! How the objects of `hopmesh-work` spread between agents. No machine makes an offer, so none
//! needs to boot.

use std::fs;
use std::time::Duration;

use netns_tests::{AddOn, Done, Internet, Lab, Machine, wait_until};
use serde_json::{Value, json};
use work_netns_tests::Work;

/// Covers several retries of a fetch on a busy machine.
const PATIENCE: Duration = Duration::from_secs(90);
const PODS: &str = "api/v1/namespaces/default/pods";

#[test]
fn objects_and_deletions_outlive_their_authors_and_all_restarts() {
    let internet = Internet::new();
    let [a, b, c] = internet.anchors(["a", "b", "c"]);
    Work::allow_all(&a);
    for machine in [&b, &c] {
        await_output(machine, "policy show", "deploy");
    }
    let agents = [&a, &b].map(agent);
    await_names(&b, "machines", &["a", "b"]);
    for name in ["deleted", "kept"] {
        assert_eq!(
            b.json(&["work", "run", name, "--", "/bin/true"])["copies"],
            json!(["a"])
        );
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
    set_policy(
        &a,
        &[("a", "deploy:*"), ("b", "deploy:web"), ("b", "host:web")],
    );
    let [honest, mut hostile] = [&a, &b].map(agent);
    await_names(&a, "machines", &["a", "b"]);
    for (name, value) in [("mine", "bWluZQ=="), ("other", "b3RoZXI=")] {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": {"K": value}});
        create(&a, "api/v1/namespaces/default/secrets", &secret);
    }
    let main =
        json!({"name": "web", "image": "/bin/true", "envFrom": [{"secretRef": {"name": "mine"}}]});
    let labels = json!({"app": "web"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [main]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    let web = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec});
    create(&a, "apis/apps/v1/namespaces/default/deployments", &web);
    wait_until("b has its secret", PATIENCE, || {
        manifest_with(&b, "bWluZQ==")
    });

    hostile.kill();
    forge_workload(
        &b,
        &manifest_with(&b, "envFrom")
            .unwrap()
            .replace("mine", "other"),
    );
    hostile.restart();
    for (agent, refusal) in [
        (&honest, "its author lacks deploy:other"),
        (&hostile, "does not let this machine read other"),
    ] {
        assert!(
            agent
                .process
                .wait_stderr(PATIENCE, |log| log.find(refusal))
                .is_some(),
            "{refusal}"
        );
    }
    assert_eq!(manifest_with(&b, "b3RoZXI="), None);
}

#[test]
fn a_host_erases_the_secrets_that_it_may_no_longer_read() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let grants = [("a", "deploy:*"), ("b", "host:kept"), ("b", "host:web")];
    set_policy(&a, &grants);
    let [mut deployer, host] = [&a, &b].map(agent);
    await_names(&a, "machines", &["a", "b"]);
    let secret = json!({"metadata": {"name": "key"}, "data": {"K": "bWluZQ=="}});
    create(&a, "api/v1/namespaces/default/secrets", &secret);
    let mut web = pod("web", "web");
    web["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "key"}}]);
    create(&a, PODS, &web);
    await_output(&a, "work run kept --env KEY=hunter2 -- /bin/true", "copies");
    let has = |machine| {
        ["bWluZQ==", "envFrom", "hunter2"].map(|text| manifest_with(machine, text).is_some())
    };
    let await_only = |expected| {
        wait_until(&format!("b has {expected:?}"), PATIENCE, || {
            (has(&b) == expected).then_some(())
        });
    };
    await_only([true; 3]);

    // The deployer's signatures outlast it, so they prove no copy.
    deployer.kill();
    set_policy(&a, &grants[..2]);
    let waits = host
        .process
        .wait_stderr(PATIENCE, |log| log.find("keeping key"));
    assert!(waits.is_some() && has(&b) == [true; 3]);
    deployer.restart();
    await_only([false, false, true]);

    // A mistake in the policy must not destroy the last copy.
    set_policy(&a, &[("b", "host:other")]);
    await_output(&a, "work scale kept 2", "does not grant");
    set_policy(&a, &grants);
    await_only([true; 3]);
    assert_eq!(has(&a), [true; 3]);
}

#[test]
fn a_deployer_names_no_other_author_and_joins_no_other_service() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    set_policy(&a, &[("a", "deploy:*"), ("b", "deploy:site")]);
    let [_honest, mut hostile] = [&a, &b].map(agent);
    await_names(&b, "machines", &["a", "b"]);
    await_output(&b, "work run site -- /bin/true", "copies");
    let await_author = |name: &str| {
        wait_until(&format!("the author is {name}"), PATIENCE, || {
            (a.json(&["work", "list"])["workloads"][0]["author"] == name).then_some(())
        });
    };
    await_author("b");

    hostile.kill();
    let manifest = manifest_with(&b, "/bin/true").unwrap();
    forge_workload(&b, &manifest);
    let mut forged = heads(&b);
    let id = a.json(&["work", "list"])["machines"][0]["id"].take();
    forged[0][1]["author"] = id.clone();
    forged[0][2]["author"] = id;
    fs::write(b.state_dir().join("work/heads.json"), forged.to_string()).unwrap();
    hostile.restart();
    await_author("unknown");

    let spec = json!({"selector": {"app": "bank"}, "ports": [{"port": 80}]});
    let service = json!({"metadata": {"name": "front"}, "spec": spec});
    create(&a, "api/v1/namespaces/default/services", &service);
    // A signature for the forged version would have taken the first number.
    await_output(&b, "record get work/head/0 --owner a", "front");
    await_output(&b, "work stop site", "copies");
    let refusal = post(&b, PODS, &pod("site", "bank")).stdout;
    assert!(refusal.contains("does not grant deploy:front"), "{refusal}");
}

#[test]
fn a_change_neither_lends_nor_loses_the_reach_of_an_object() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    set_policy(
        &a,
        &[
            ("a", "deploy:*"),
            ("b", "deploy:front"),
            ("b", "deploy:site"),
        ],
    );
    let [_admin, mut tenant] = [&a, &b].map(agent);
    await_names(&b, "machines", &["a", "b"]);
    await_output(&b, "work run site -- /bin/true", "copies");
    let reach = r#","reach":["front","site"]"#;

    // Version 0.2 states no reach.
    tenant.kill();
    let manifest = manifest_with(&b, reach).unwrap();
    forge_workload(&b, &manifest.replace(reach, ""));
    tenant.restart();
    wait_until("the signer's grants count", PATIENCE, || {
        let version = heads(&a)[0][2].take();
        (version["generation"] == 2 && version["reach"] == json!(["front", "site"])).then_some(())
    });

    for replicas in ["2", "3"] {
        a.json(&["work", "scale", "site", replicas]);
        assert!(
            manifest_with(&a, reach).is_some(),
            "an edit must lend nothing"
        );
    }
    a.json(&["work", "run", "site", "--", "/bin/true"]);
    assert_eq!(manifest_with(&a, reach), None);

    let spec = json!({"selector": {"app": "bank"}, "ports": [{"port": 80}]});
    let service = json!({"metadata": {"name": "front"}, "spec": spec});
    create(&a, PODS, &pod("bank", "bank"));
    create(&a, "api/v1/namespaces/default/services", &service);
    wait_until("b has all heads", PATIENCE, || {
        (heads(&b).as_array()?.len() == 3).then_some(())
    });
    let mut changed = service;
    changed["metadata"]["labels"] = json!({"new": "label"});
    let refusal = wait_until("b has the service", PATIENCE, || {
        let reply = send(
            &b,
            "PUT",
            "api/v1/namespaces/default/services/front",
            &changed,
        );
        Some(reply.stdout)
            .filter(|text| text.contains("Forbidden") || text.contains("creationTimestamp"))
    });
    assert!(
        refusal.contains("may select the workload bank"),
        "{refusal}"
    );
}

#[test]
fn a_machine_stays_the_author_of_its_workloads_with_new_keys() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    Work::allow_all(&a);
    let [_admin, mut author] = [&a, &b].map(agent);
    await_names(&b, "machines", &["a", "b"]);
    await_output(&b, "work run site -- /bin/true", "copies");
    let before = heads(&b)[0][1].take();

    author.kill();
    let invite = a.invite(&["--replace", "b"]);
    let _ = b
        .launch(&[], &["rotate-key"], Some(invite.as_bytes()))
        .done(PATIENCE)
        .ok();
    author.restart();
    let after = wait_until("the new keys sign the workload", PATIENCE, || {
        Some(heads(&a)[0][1].take()).filter(|head| head["generation"] == 2)
    });
    assert!(after["author"] != before["author"] && after["digest"] == before["digest"]);
}

#[test]
fn only_the_hosts_of_its_workloads_publish_under_the_name_of_a_service() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    set_policy(
        &a,
        &[
            ("a", "deploy:*"),
            ("b", "deploy:front"),
            ("b", "deploy:site"),
            ("b", "host:site"),
        ],
    );
    let [mut author, _other] = [&a, &b].map(agent);
    await_names(&b, "machines", &["a", "b"]);
    let await_publishing = |is_allowed: bool| {
        wait_until(&format!("b may publish: {is_allowed}"), PATIENCE, || {
            let reply = b.hopmesh(&["publish", "front", "--port", "80", "--health", "none"]);
            let _withdrawn = b.hopmesh(&["unpublish", "front"]);
            ((reply.code == Some(0)) == is_allowed).then_some(())
        });
    };
    let spec = json!({"selector": {"app": "bank"}, "ports": [{"port": 80}]});
    let service = json!({"metadata": {"name": "front"}, "spec": spec});
    create(&a, "api/v1/namespaces/default/services", &service);
    create(&a, PODS, &pod("bank", "bank"));
    await_output(&b, "record get replicas/reserve/work/0 --owner a", "front");
    await_publishing(false);

    author.kill();
    create(&b, PODS, &pod("site", "bank"));
    await_publishing(true);
}

#[test]
fn a_grant_for_one_workload_gives_no_role_and_no_other_account() {
    let lab = Lab::new();
    let (a, ..) = lab.pair();
    set_policy(&a, &[("a", "deploy:web"), ("b", "deploy:*")]);
    let _agent = agent(&a);
    await_names(&a, "machines", &["a"]);
    let named = json!({"name": "web"});
    for kind in [
        "namespaces/default/roles",
        "namespaces/default/rolebindings",
        "clusterroles",
        "clusterrolebindings",
    ] {
        let reply = post(
            &a,
            &format!("apis/rbac.authorization.k8s.io/v1/{kind}"),
            &json!({"metadata": named}),
        );
        assert!(
            reply.stdout.contains("does not grant deploy:*"),
            "{kind}: {}",
            reply.stdout
        );
    }
    let run_as = |account| {
        let spec = json!({"serviceAccountName": account, "containers": [{"name": "web", "image": "/bin/true"}]});
        post(
            &a,
            "api/v1/namespaces/default/pods",
            &json!({"metadata": named, "spec": spec}),
        )
    };
    assert!(
        run_as("monitor")
            .stdout
            .contains("does not grant deploy:monitor")
    );
    let _ = run_as("default").ok();
}

#[test]
fn without_a_policy_a_member_neither_deploys_nor_reads_secrets_nor_takes_clients() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let _ = b
        .hopmesh(&[
            "publish",
            "web",
            "--port",
            "8080",
            "--health",
            "none",
            "--allow-publisher",
            "any",
        ])
        .ok();
    await_output(&a, "services", "web");
    let _agents = [&a, &b].map(agent);
    await_names(&a, "machines", &["a", "b"]);
    let reply = a.json(&[
        "work",
        "run",
        "web",
        "--env",
        "KEY=hunter2",
        "--",
        "/bin/true",
    ]);
    assert_eq!(reply["copies"], json!([]));
    wait_until("b's instance no longer counts", PATIENCE, || {
        (!a.hopmesh(&["services"]).ok().contains("8080")).then_some(())
    });
    await_output(
        &b,
        "publish web --port 8081",
        "a workload that this machine may not host",
    );
    await_output(
        &b,
        "work run mine -- /bin/true",
        "does not grant deploy:mine",
    );
    await_output(&b, "can b host:web", "only admins");
    await_output(&a, "work run b -- /bin/true", "name of a machine");
    assert_eq!(manifest_with(&b, "hunter2"), None);
}

#[test]
fn a_job_reads_only_the_topics_of_its_author() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    set_policy(
        &a,
        &[
            ("a", "host:*"),
            ("a", "topic:#"),
            ("b", "deploy:site"),
            ("b", "subscribe:site/#"),
        ],
    );
    let [honest, mut hostile] = [&a, &b].map(agent);
    await_names(&b, "machines", &["a", "b"]);
    await_output(
        &b,
        "work on # --name site -- /bin/cat",
        "does not grant subscribe:#",
    );
    await_output(&b, "work on site/+ --name site -- /bin/cat", "copies");
    wait_until("a has the job", PATIENCE, || manifest_with(&a, "site/+"));
    hostile.kill();
    forge_workload(
        &b,
        &manifest_with(&b, "site/+").unwrap().replace("site/+", "#"),
    );
    hostile.restart();
    assert!(
        honest
            .process
            .wait_stderr(PATIENCE, |log| log.find("its author lacks subscribe:#"))
            .is_some()
    );
}

#[test]
fn no_deployer_signs_a_job_whose_author_has_lost_its_topic() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let grants = [
        ("a", "deploy:*"),
        ("a", "topic:#"),
        ("b", "deploy:site"),
        ("b", "subscribe:site/#"),
    ];
    set_policy(&a, &grants);
    let _agents = [&a, &b].map(agent);
    await_names(&b, "machines", &["a", "b"]);
    await_output(&b, "work on site/+ --name site -- /bin/cat", "copies");
    wait_until("a has the job", PATIENCE, || manifest_with(&a, "site/+"));
    set_policy(&a, &grants[..3]);
    await_output(&a, "work run other -- /bin/true", "copies");
    // A signature for the job would have taken the first number.
    await_output(&b, "record get work/head/0 --owner a", "other");
}

#[test]
fn a_new_deployer_sees_and_stops_the_work_of_a_revoked_one() {
    let internet = Internet::new();
    let [a, b, c] = internet.anchors(["a", "b", "c"]);
    set_policy(&a, &[("a", "deploy:*"), ("b", "host:*"), ("c", "deploy:*")]);
    let _agents = [&b, &c].map(agent);
    await_output(&b, "work drain b", "does not grant");
    await_output(&c, "work run web -- /bin/true", "copies");
    await_output(&c, "work scale web 2", "copies");
    wait_until("b has the change", PATIENCE, || {
        manifest_with(&b, r#""replicas":2"#)
    });
    let _ = a.hopmesh(&["revoke", "c"]).ok();
    let _agent = agent(&a);
    await_output(&a, "work list", "may no longer deploy");
    let _ = a.hopmesh(&["work", "stop", "web"]).ok();
    await_names(&b, "workloads", &[]);
}

#[test]
fn forged_heads_drain_no_machine_and_block_no_workload() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    set_policy(
        &a,
        &[("a", "deploy:*"), ("b", "deploy:a"), ("b", "deploy:web")],
    );
    let mut agent = agent(&a);
    await_output(
        &a,
        "work run web --volume /opt/data -- /bin/true",
        "overlaps /opt",
    );
    await_output(&a, "work run web -- /bin/true", "copies");
    let uid = heads(&a)[0][1]["uid"].clone();
    for (kind, name, generation) in [
        ("node", "a", 1),
        ("workload", "web", 1_u64 << 53),
        ("workload", "web", 50),
    ] {
        let head = json!({"generation": generation, "uid": uid, "digest": "00", "author": "x", "created_unix": 1});
        put(
            &b,
            &format!("work/head/{generation}"),
            &json!([{"kind": kind, "name": name}, head]),
        );
        await_output(
            &a,
            &format!("record get work/head/{generation} --owner b"),
            "digest",
        );
    }
    await_output(&a, "work list", "waiting for the manifest");
    agent.kill();
    agent.restart();
    await_output(&a, "work list", "no machine can run it");
    assert_eq!(
        (&heads(&a)[0][1]["generation"], &heads(&a)[1]),
        (&json!(50), &Value::Null)
    );
}

#[test]
fn a_host_without_its_grant_keeps_its_volumes_and_gains_no_slot() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    Work::allow_all(&a);
    let mut agent = agent(&a);
    await_output(
        &a,
        "work run db --replicas 2 --volume /srv/db -- /bin/true",
        "copies",
    );
    let claim = |ordinal: u32| {
        let uid = &heads(&a)[0][1]["uid"];
        let needs = json!({"memory_bytes": 1, "millicpus": 1});
        let slot = json!({"workload": "db", "ordinal": ordinal, "uid": uid, "revision": 0, "needs": needs,
            "state": "ready", "is_leaving": false});
        put(
            &b,
            &format!("work/slot/{ordinal}"),
            &json!({"slot": slot, "addresses": [], "started_unix": 0, "restarts": 0}),
        );
        await_output(
            &a,
            &format!("record get work/slot/{ordinal} --owner b"),
            "ready",
        );
    };
    claim(0);
    await_output(&a, "work list", "lost");
    agent.kill();
    set_policy(&a, &[("a", "deploy:*")]);
    claim(1);
    agent.restart();
    let replicas = &a.json(&["work", "list"])["replicas"];
    assert_eq!(
        [&replicas[0]["node"], &replicas[1]["node"]],
        [&json!("b"), &Value::Null]
    );
}

fn set_policy(admin: &Machine, grants: &[(&str, &str)]) {
    let add = |text, (node, grant): &(&str, &str)| {
        format!("{text}[[allow]]\nfrom = ['node:{node}']\nto = ['{grant}']\n")
    };
    let policy = grants.iter().fold("default = 'deny'\n".to_owned(), add);
    let _ = admin
        .launch(&[], &["policy", "set", "-"], Some(policy.as_bytes()))
        .done(PATIENCE)
        .ok();
}

fn pod(name: &str, app: &str) -> Value {
    let spec = json!({"containers": [{"name": "main", "image": "/bin/true"}]});
    json!({"metadata": {"name": name, "labels": {"app": app}}, "spec": spec})
}

fn put(machine: &Machine, name: &str, value: &Value) {
    let _ = machine
        .hopmesh(&["record", "put", name, &value.to_string()])
        .ok();
}

fn heads(machine: &Machine) -> Value {
    fs::read_to_string(machine.state_dir().join("work/heads.json"))
        .expect("the file must be readable")
        .parse()
        .expect("the file must be JSON")
}

fn await_output(machine: &Machine, line: &str, text: &str) {
    wait_until(&format!("`{line}` prints {text:?}"), PATIENCE, || {
        let output = machine.hopmesh(&Vec::from_iter(line.split(' ')));
        (output.stdout.contains(text) || output.stderr.contains(text)).then_some(())
    });
}

fn agent(machine: &Machine) -> AddOn<'_> {
    AddOn::start(machine, &[], &["work", "agent"])
}

fn await_names(machine: &Machine, part: &str, names: &[&str]) {
    wait_until(
        &format!("{} lists the {part} {names:?}", machine.name()),
        PATIENCE,
        || {
            machine.json(&["work", "list"])[part]
                .as_array()?
                .iter()
                .map(|one| &one["name"])
                .eq(names)
                .then_some(())
        },
    );
}

fn create(machine: &Machine, path: &str, object: &Value) {
    let _ = post(machine, path, object).ok();
}

fn post(machine: &Machine, path: &str, object: &Value) -> Done {
    send(machine, "POST", path, object)
}

fn send(machine: &Machine, method: &str, path: &str, object: &Value) -> Done {
    let reply = machine.json(&["work", "kubeconfig"]);
    let configuration = reply["kubeconfig"]
        .as_str()
        .expect("the configuration must be a string");
    let server = configuration
        .split_whitespace()
        .find(|word| word.starts_with("http"))
        .expect("the configuration must have a URL");
    let body = object.to_string();
    let url = format!("{server}/{path}");
    machine.run(&[
        "curl",
        "--noproxy",
        "*",
        "--fail-with-body",
        "--request",
        method,
        "--json",
        &body,
        &url,
    ])
}

fn manifest_with(machine: &Machine, text: &str) -> Option<String> {
    let files =
        fs::read_dir(machine.state_dir().join("work/manifests")).expect("the agent has created it");
    files
        .flatten()
        .flat_map(|file| fs::read_to_string(file.path()))
        .find(|manifest| manifest.contains(text))
}

/// Writes the next version of the only workload into the store of an agent, which skips its own
/// checks.
fn forge_workload(machine: &Machine, manifest: &str) {
    let store = r#"cd "$0/work/manifests"; d=$(printf %s "$1" | sha256sum | head -c 64); printf %s "$1" > $d; printf $d"#;
    let digest = machine
        .run(&[
            "sh",
            "-ec",
            store,
            &machine.state_dir().to_string_lossy(),
            manifest,
        ])
        .ok();
    let index = machine.state_dir().join("work/heads.json");
    let mut heads = heads(machine);
    heads[0][1]["digest"] = digest.into();
    heads[0][1]["generation"] = 2.into();
    heads[0][2] = heads[0][1].clone();
    heads[0][3] = true.into();
    fs::write(index, heads.to_string()).expect("the test's folder must be writable");
}
