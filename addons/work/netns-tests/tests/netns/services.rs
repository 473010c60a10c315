//! The names and addresses of Services, from pods on one booted machine to pods on another.

use std::time::Duration;

use netns_tests::{Booted, Lab, Machine, wait_for};
use serde_json::{Value, json};
use work_netns_tests::{Work, prints};

/// Time for one step on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
const CURL: &str = "curl -4 --silent --show-error --max-time 5";
/// Answers over HTTP and over UDP with `from` and its host name. An error of a client may contain
/// the name alone.
const SERVER: &str = "
import http.server, os, socket, threading
name = 'from ' + os.environ['HOSTNAME']
os.chdir('/tmp'); open('index.html', 'w').write(name)
udp = socket.socket(type=socket.SOCK_DGRAM); udp.bind(('', 8080))
def echo():
    while True: udp.sendto(name.encode(), udp.recvfrom(9)[1])
threading.Thread(target=echo, daemon=True).start()
http.server.ThreadingHTTPServer(('', 8080), http.server.SimpleHTTPRequestHandler).serve_forever()";
/// Prints the answer to a datagram. The source port is fixed, so all runs are one flow.
const UDP_CLIENT: &str = r#"python3 -c "import socket, sys; s = socket.socket(type=socket.SOCK_DGRAM); s.settimeout(2)
s.bind(('', 5000)); s.sendto(b'x', (sys.argv[1], int(sys.argv[2]))); print(s.recv(99).decode())""#;

#[test]
fn pods_reach_services_by_the_names_and_addresses_of_kubernetes() {
    let lab = Lab::new();
    let machines = ["a", "b"].map(|name| lab.machine(name));
    let [a, b] = &Work::start(machines.each_ref());
    install_musl_client(&machines[0], a);
    deploy(a);

    each_resolver_finds_one_pod_and_no_other(a);
    a_namespace_has_its_own_short_names(a);
    a_cluster_address_leads_to_the_current_endpoints(a);
    a_node_port_answers_only_on_the_mesh(a, b, &machines[0]);
    a_refused_name_is_published_when_its_reservation_allows_it(a, b);
    names_outlast_the_agents(a, b);
    b.power_off();
    the_replicas_of_a_dead_machine_leave_dns(a);
}

fn install_musl_client(network: &Machine, machine: &Booted) {
    let source = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../netns-tests/look-up.c"
    );
    let program = network.folder().join("look-up");
    let _ = network
        .run(&[
            "musl-gcc",
            "-static",
            "-o",
            &program.display().to_string(),
            source,
        ])
        .ok();
    machine.put(&program, "/usr/bin/musl-look-up");
}

fn deploy(a: &Booted) {
    send(
        a,
        "POST",
        "api/v1/namespaces",
        &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "lab"}}),
    );
    let http = json!([{"name": "http", "port": 8080}]);
    create_service(
        a,
        "peers",
        json!({"clusterIP": "None", "selector": {"app": "store"}, "ports": http}),
    );
    create_service(
        a,
        "empty",
        json!({"selector": {"app": "nothing"}, "ports": http}),
    );
    create_service(
        a,
        "alias",
        json!({"type": "ExternalName", "externalName": "b.home.internal"}),
    );
    let ports = json!([
        {"name": "http", "port": 80, "targetPort": "web", "nodePort": 30080},
        {"name": "echo", "port": 7, "targetPort": 8080, "nodePort": 30007, "protocol": "UDP"},
    ]);
    create_service(
        a,
        "front",
        json!({"type": "NodePort", "selector": only_pod(0), "ports": ports}),
    );
    let mut store = workload("StatefulSet", "store");
    store["spec"]["serviceName"] = "peers".into();
    store["spec"]["template"]["spec"]["nodeSelector"] = json!({"node": "b"});
    send(
        a,
        "POST",
        "apis/apps/v1/namespaces/default/statefulsets",
        &store,
    );
    a.shell(
        "for name in client client--lab; do hopmesh work run $name --require node=a -- /bin/sleep \
         1d; done",
    );
}

fn each_resolver_finds_one_pod_and_no_other(a: &Booted) {
    for pod in ["store-0", "store-1"] {
        let answer = &format!("from {pod}");
        prints(
            a,
            &inside("client", &format!("{CURL} {pod}.peers:8080")),
            answer,
        );
        prints(a, &format!("{CURL} {pod}.peers.home.internal:8080"), answer);
    }
    let address = a.shell(&inside("client", "musl-look-up store-1.peers"));
    let full = "store-1.peers.default.svc.cluster.local";
    prints(
        a,
        &inside("client", &format!("getent hosts {address}")),
        full,
    );
    prints(
        a,
        &inside("1.store", "getent -s files ahostsv4 store-1"),
        full,
    );
    let go = "env GODEBUG=netdns=go etcdctl --debug --command-timeout 1s get x --endpoints";
    prints(
        a,
        &inside("client", &format!("{go} store-1.peers.default:1")),
        &format!("dial tcp {address}:1"),
    );
    let servers = "busybox nslookup -type=srv _http._tcp.peers.default.svc.cluster.local";
    prints(a, &inside("client", servers), &format!("8080 {full}"));
    assert_unknown(a, "client", "store-7.peers");
    assert_eq!(
        a.shell("getent hosts store-7.peers.home.internal; true"),
        ""
    );
    let machine = a.shell("musl-look-up b.home.internal");
    for name in ["b", "alias"] {
        assert_eq!(
            a.shell(&inside("client", &format!("musl-look-up {name}"))),
            machine,
            "{name}"
        );
    }
}

fn a_namespace_has_its_own_short_names(a: &Booted) {
    prints(
        a,
        &inside("client--lab", &format!("{CURL} front.default")),
        "from store-0",
    );
    for name in ["front", "store", "store-0"] {
        assert_unknown(a, "client--lab", name);
    }
}

fn a_cluster_address_leads_to_the_current_endpoints(a: &Booted) {
    prints(
        a,
        &inside("client", &format!("{CURL} empty:8080")),
        "curl: (7)",
    );
    let address = a.shell(&inside("client", "musl-look-up front"));
    prints(
        a,
        &inside("0.store", "printenv FRONT_SERVICE_HOST"),
        &address,
    );
    prints(
        a,
        &inside("0.store", &format!("{CURL} front")),
        "from store-0",
    );
    prints(
        a,
        &inside("client", &format!("{UDP_CLIENT} {address} 7")),
        "from store-0",
    );
    send(
        a,
        "PATCH",
        "api/v1/namespaces/default/services/front",
        &json!({"spec": {"selector": only_pod(1)}}),
    );
    prints(
        a,
        &inside("client", &format!("{CURL} {address}")),
        "from store-1",
    );
    prints(
        a,
        &inside("client", &format!("{UDP_CLIENT} {address} 7")),
        "from store-1",
    );
    prints(a, &format!("{CURL} front.home.internal"), "from store-1");
}

fn a_node_port_answers_only_on_the_mesh(a: &Booted, b: &Booted, network: &Machine) {
    for client in [a, b] {
        prints(
            client,
            &format!("{CURL} a.home.internal:30080"),
            "from store-1",
        );
        prints(
            client,
            "curl -6 --silent --max-time 5 a.home.internal:30080",
            "from store-1",
        );
        prints(
            client,
            &format!("{UDP_CLIENT} a.home.internal 30007"),
            "from store-1",
        );
    }
    let lan = network.underlay4().expect("the lab has IPv4");
    let mesh = a.shell("musl-look-up a.home.internal");
    for address in [lan.to_string(), mesh.clone()] {
        let through_lan =
            format!("ip route replace {mesh} via {lan} metric 9999; {CURL} --interface eth0");
        assert_eq!(
            b.shell(&format!(
                "{through_lan} {address}:30080; ip route delete {mesh} via {lan}"
            )),
            ""
        );
    }
}

/// The reservation that lists a workload may arrive after the service.
fn a_refused_name_is_published_when_its_reservation_allows_it(a: &Booted, b: &Booted) {
    let policy = "default = 'allow'
        [[allow]]\nfrom = 'node:a'\nto = ['deploy:*', 'host:*']
        [[allow]]\nfrom = 'node:b'\nto = 'host:store'";
    a.shell(&format!("echo \"{policy}\" | hopmesh policy set --yes -"));
    let record = "replicas/reserve/test/0";
    let without_workloads = json!({"name": "late", "generation": u32::MAX});
    a.shell(&format!(
        "hopmesh record put {record} '{without_workloads}'"
    ));
    let publish = "hopmesh publish late --port 80 --health none && hopmesh services remove late";
    prints(b, publish, "may not host");

    let spec = json!({"selector": only_pod(0), "ports": [{"port": 8080}]});
    create_service(a, "late", spec);
    let log = "journalctl --unit hopmesh-work@home";
    prints(b, log, "cannot publish the service late yet");

    a.shell(&format!("hopmesh record remove {record}"));
    let request = format!("{CURL} late.home.internal:8080");
    prints(a, &request, "from store-0");
}

fn names_outlast_the_agents(a: &Booted, b: &Booted) {
    b.shell("systemctl stop hopmesh-work@home");
    prints(a, "hopmesh work list | grep '^b '", "silent");
    assert_eq!(
        a.shell(&format!("sleep 1; {CURL} front.home.internal")),
        "from store-1"
    );
    a.shell("systemctl stop hopmesh-work@home");
    let pid = "$(systemctl show --value -p MainPID 'hopmesh_work-home-client-0.*.service')";
    assert_eq!(
        a.shell(&format!(
            "nsenter --target {pid} --net --mount {CURL} front"
        )),
        "from store-1"
    );
    a.shell("systemctl start hopmesh-work@home");
}

fn the_replicas_of_a_dead_machine_leave_dns(a: &Booted) {
    let began = std::time::Instant::now();
    prints(a, "getent hosts store.home.internal || echo gone", "gone");
    println!("out of DNS after {:.1?}", began.elapsed());
    let services = a.shell("hopmesh services --json");
    assert!(
        services.contains("store-1"),
        "the instances must leave DNS before they expire: {services}"
    );
    assert_eq!(a.shell("getent hosts store-0.home.internal; true"), "");
    prints(a, &inside("client", &format!("{CURL} front")), "curl: (7)");
}

mod long {
    use super::*;

    #[test]
    fn no_request_fails_while_a_deployment_is_updated() {
        let lab = Lab::new();
        let machines = ["a", "b"].map(|name| lab.machine(name));
        let [a, _b] = &Work::start(machines.each_ref());
        let deployments = "apis/apps/v1/namespaces/default/deployments";
        create_service(
            a,
            "web",
            json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}),
        );
        send(a, "POST", deployments, &workload("Deployment", "web"));
        a.shell("hopmesh work run client --require node=a -- /bin/sleep 1d");
        let current =
            "hopmesh work list --json | tr -d ' \n' | grep -o '\"phase\":\"[a-z]*\"' | xargs";
        let settled = "phase:ready phase:ready phase:ready";
        prints(a, current, settled);
        prints(a, &inside("client", &format!("{CURL} web")), "from web-");
        let load = |name| {
            format!("sh -c 'until [ -e /tmp/stop ]; do {CURL} {name} 2>&1; echo; sleep 0.05; done'")
        };
        let clients = [
            inside("client", &load("web")),
            load("web.home.internal:8080"),
        ]
        .map(|line| {
            a.spawn(&["sh", "-c", &line])
                .expect("the machine must be running")
        });

        let change = json!({"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}});
        send(a, "PATCH", &format!("{deployments}/web"), &change);
        let status = format!("curl --silent {API}/{deployments}/web");
        let is_done = || {
            let status = a.shell(&status).parse::<Value>().ok()?["status"].take();
            ["replicas", "updatedReplicas", "readyReplicas"]
                .iter()
                .all(|count| status[count] == 2)
                .then_some(())
        };
        assert!(
            wait_for(PATIENCE, is_done).is_some(),
            "{}",
            a.shell("hopmesh work list")
        );
        prints(
            a,
            &format!("echo \"<$({current})>\""),
            &format!("<{settled}>"),
        );
        a.shell(&format!(
            "touch /tmp/stop; {}",
            inside("client", "touch /tmp/stop")
        ));
        for client in clients {
            let answers = client.done(PATIENCE).ok();
            let failures: Vec<_> = answers
                .lines()
                .filter(|line| !line.starts_with("from web-"))
                .collect();
            println!("{} requests", answers.lines().count());
            assert!(failures.is_empty() && !answers.is_empty(), "{failures:?}");
        }
    }
}

/// The URL of the Kubernetes API, in a shell.
const API: &str = "$(hopmesh work kubeconfig | grep -o 'http:.*')";

fn only_pod(ordinal: u32) -> Value {
    json!({"statefulset.kubernetes.io/pod-name": format!("store-{ordinal}")})
}

fn workload(kind: &str, name: &str) -> Value {
    let container = json!({
        "name": "main",
        "image": "/usr/bin/python3",
        "args": ["-c", SERVER],
        "ports": [{"name": "web", "containerPort": 8080}],
        "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
    });
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let spec = json!({"replicas": 2, "selector": {"matchLabels": labels}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn create_service(machine: &Booted, name: &str, spec: Value) {
    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
    send(
        machine,
        "POST",
        "api/v1/namespaces/default/services",
        &service,
    );
}

fn send(machine: &Booted, method: &str, path: &str, body: &Value) {
    let kind = if method == "PATCH" {
        "merge-patch+json"
    } else {
        "json"
    };
    let line = format!(
        "curl --fail-with-body -X {method} -H 'Content-Type: application/{kind}' -d \"$0\" \
         {API}/{path}"
    );
    let _ = machine.run(&["sh", "-c", &line, &body.to_string()]).ok();
}

/// The line that runs a command in a replica.
fn inside(replica: &str, command: &str) -> String {
    format!("hopmesh work exec {replica} -- {command}")
}

fn assert_unknown(machine: &Booted, replica: &str, name: &str) {
    let both = format!("sh -c 'getent hosts {name}; musl-look-up {name}; echo none'");
    assert_eq!(
        machine.shell(&inside(replica, &both)),
        "none\n",
        "{name} in {replica}"
    );
}
