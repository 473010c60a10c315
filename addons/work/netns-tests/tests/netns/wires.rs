//! A pod with the annotation of Network Service Mesh gets its wire, if its author may open that
//! wire. The objects of an author with few grants also leave other workloads alone.

use std::time::Duration;

use netns_tests::{Booted, Lab, wait_for, wait_until};
use serde_json::{Value, json};
use work_netns_tests::Work;

/// Time for one step on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// The host may open every wire. The deployer's grants follow.
const POLICY: &str = "default = 'deny'
[[allow]]
from = 'node:*'
to = ['everyone', 'work:web', 'work:client', 'deploy:client', 'deploy:thief']
[[allow]]
from = 'node:host'
to = ['deploy:*', 'host:*', 'wire:*', 'offer:*']
[[allow]]
from = 'node:deployer'
to = ";
/// Asks for all secrets with the token of the pod `client`.
const SECRETS: &str = r#"hopmesh work exec client -- /bin/sh -c 'cd /var/run/secrets/kubernetes.io/serviceaccount
curl --silent --cacert ca.crt --oauth2-bearer $(cat token) https://kubernetes.default.svc/api/v1/namespaces/default/secrets'"#;

#[test]
fn a_pod_gets_the_wires_that_its_author_may_open() {
    let lab = Lab::new();
    let machines = ["host", "deployer"].map(|name| lab.machine(name));
    let booted = Work::boot(
        machines.each_ref(),
        &["hopmesh", "hopmesh-work", "hopmesh-nsm"],
    );
    Work::join(&booted, None);
    let [host, deployer] = &booted;
    grant(host, deployer, "db");
    Work::offer(host, "--memory 1G --cpus 2");
    host.shell("systemctl start hopmesh-nsm@home");

    assert!(create(deployer, "kernel://vault/nsm-1").contains("wire:vault"));
    assert!(create(deployer, "kernel://db/nsm-1?app=hop").contains("offer:db"));
    assert!(create(deployer, "kernel://mesh/nsm-1").contains("on the mesh already"));
    create(deployer, "kernel://db/nsm-1");
    await_output(deployer, "hopmesh work list --json", "it has no wire to db");
    host.shell(
        "ip netns add db; hopmesh wire offer db --addresses 10.9.0.0/24 --netns db
        systemd-run --quiet --property NetworkNamespacePath=/run/netns/db python3 -m http.server 80",
    );
    // The process looks only once, so the wire must exist when it starts.
    await_output(deployer, "hopmesh work logs client", "nsm-1:");
    let fetch = "hopmesh work exec client -- /usr/bin/curl --silent --max-time 5 10.9.0.1";
    await_output(deployer, fetch, "Directory listing");

    objects_reach_only_the_workloads_of_their_author(host, deployer);

    let wires = || host.shell("systemctl show --property MainPID 'hopmesh_wire-*'");
    let before = wires();
    host.shell("systemctl restart hopmesh-work-runner hopmesh-work@home");
    await_output(host, fetch, "Directory listing");
    assert_eq!(
        wires(),
        before,
        "a restart of the agent and the runner must keep the wire"
    );

    grant(host, deployer, "other");
    await_output(host, "hopmesh work list --json", "its author lacks wire:db");
    assert!(
        !host
            .shell("hopmesh work exec client -- /bin/cat /proc/net/dev")
            .contains("nsm-1")
    );
    grant(host, deployer, "db");
    await_output(host, fetch, "Directory listing");
    host.shell("hopmesh revoke deployer");
    await_output(host, "hopmesh work list --json", "its author lacks wire:db");
    host.shell("hopmesh work restart client");
    await_output(host, fetch, "Directory listing");
    host.shell("hopmesh work stop client");
    wait_until("the wire ends with its pod", PATIENCE, || {
        wires().trim().is_empty().then_some(())
    });
}

fn objects_reach_only_the_workloads_of_their_author(host: &Booted, deployer: &Booted) {
    host.shell("hopmesh work run web --port 80 -- /usr/bin/python3 -m http.server 80");
    let get = |name| {
        format!("curl --silent --max-time 2 -o /dev/null -w '%{{http_code}}' {name}.home.internal")
    };
    await_output(deployer, &get("web"), "200");
    await_output(deployer, &get("client-0"), "200");

    // Each of these selects both pods.
    let service = |name| {
        let spec =
            json!({"selector": {"apps.kubernetes.io/pod-index": "0"}, "ports": [{"port": 80}]});
        json!({"metadata": {"name": name}, "spec": spec})
    };
    let services = "api/v1/namespaces/default/services";
    post(host, services, &service("front"));
    post(deployer, services, &service("thief"));
    let policies = "apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
    post(
        deployer,
        policies,
        &json!({"metadata": {"name": "thief"}, "spec": {}}),
    );

    await_output(deployer, &get("client-0"), "000");
    let addresses =
        |name| format!("getent ahostsv4 {name}.home.internal | cut -d' ' -f1 | sort -u");
    let pairs = [("front", "web-0"), ("thief", "client-0")];
    for (service, pod) in pairs {
        await_output(host, &addresses(service), &host.shell(&addresses(pod)));
    }
    assert_eq!(deployer.shell(&format!("{}; true", get("web"))), "200");
    for (service, pod) in pairs {
        assert_eq!(host.shell(&addresses(service)), host.shell(&addresses(pod)));
    }

    let rbac = "apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rules = json!([{"apiGroups": [""], "resources": ["secrets"], "verbs": ["list"]}]);
    post(
        host,
        &format!("{rbac}/roles"),
        &json!({"metadata": {"name": "all"}, "rules": rules}),
    );
    let binding = json!({
        "metadata": {"name": "all"}, "subjects": [{"kind": "ServiceAccount", "name": "default"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "all"},
    });
    let reply = post(host, &format!("{rbac}/rolebindings"), &binding);
    assert!(reply.contains("creationTimestamp"), "{reply}");
    let reply = host.shell(SECRETS);
    assert!(reply.contains("may not list secrets"), "{reply}");
    host.shell("hopmesh work stop web");
}

fn grant(admin: &Booted, deployer: &Booted, service: &str) {
    admin.shell(&format!(
        "echo \"{POLICY}'wire:{service}'\" | hopmesh policy set -"
    ));
    await_output(
        deployer,
        &format!(
            "hopmesh can deployer wire:{service} && ! hopmesh can deployer wire:vault && echo \
             arrived"
        ),
        "arrived",
    );
}

/// Returns the answer of the API.
fn create(machine: &Booted, annotation: &str) -> String {
    let container = json!({"name": "main", "image": "/bin/sh", "command": ["sh", "-c", "cat /proc/net/dev; exec python3 -m http.server 80"]});
    let metadata = json!({"name": "client", "annotations": {"networkservicemesh.io": annotation}});
    let spec = json!({"containers": [container], "terminationGracePeriodSeconds": 1});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    post(machine, "api/v1/namespaces/default/pods", &pod)
}

fn post(machine: &Booted, path: &str, object: &Value) -> String {
    machine.shell(&format!(
        "curl --silent --json '{object}' $(hopmesh work kubeconfig | grep -o 'http://[^\" \
         }}]*')/{path}"
    ))
}

fn await_output(machine: &Booted, line: &str, text: &str) {
    let output = || machine.run(&["sh", "-c", line]).stdout;
    let found = wait_for(PATIENCE, || output().find(text));
    assert!(
        found.is_some(),
        "`{line}` must print {text}:\n{}\n{}",
        output(),
        machine.shell("hopmesh work list")
    );
}
