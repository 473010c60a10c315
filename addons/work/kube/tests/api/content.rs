//! Each field must reach the model with the meaning that it has in Kubernetes.

use serde_json::{Value, json};
use work_model::{Cluster, Content, Kind, Manifest, NODE_PORTS, Workload, cluster_address};

use crate::memory::{key, with_cluster};
use crate::{DEPLOYMENTS, MERGE, STRATEGIC, WEB, deployment, with_container, with_pod};

const SERVICES: &str = "api/v1/namespaces/default/services";

/// The template of a deployment with these additions to its container and its pod.
async fn template(container: Value, pod: Value) -> Value {
    let mut template = Value::Null;
    with_cluster(async |cluster| {
        let mut object = deployment(container);
        json_patch::merge(&mut object, &with_pod(pod));
        cluster.ok("POST", DEPLOYMENTS, object).await;
        template = json!(cluster.web().template);
    })
    .await;
    template
}

#[tokio::test]
async fn a_container_overrides_the_security_of_its_pod() {
    let own = json!({"securityContext": {"runAsUser": 2, "capabilities": {"drop": ["all"], "add": ["CAP_KILL"]}}});
    let shared = json!({"runAsUser": 1, "runAsNonRoot": true, "fsGroup": 3});
    let others = json!([{"name": "a", "image": "a:1"}, {"name": "b", "image": "host:1/b", "restartPolicy": "Always"}]);
    let template = template(
        own,
        json!({"securityContext": shared, "initContainers": others}),
    )
    .await;
    let [main, init, sidecar] = [0, 1, 2].map(|index| &template["containers"][index]);
    let rights = ["user", "refuses_root", "volume_group", "dropped", "added"]
        .map(|name| &main["security"][name]);
    assert_eq!(json!(rights), json!([2, true, 3, ["ALL"], ["KILL"]]));
    assert_eq!(
        json!([init["security"]["user"], init["role"], init["pull"]]),
        json!([1, "init", "missing"])
    );
    assert_eq!(
        json!([sidecar["role"], sidecar["pull"]]),
        json!(["sidecar", null])
    );
}

#[tokio::test]
async fn a_variable_sees_only_earlier_variables() {
    let memory = json!({"resourceFieldRef": {"resource": "requests.memory", "divisor": "1Mi"}});
    let variables = json!([
        {"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        {"name": "B", "value": "$(A) $(C) $$(A) $(IMPORTED)"},
        {"name": "C", "value": "$$(A)"},
        {"name": "D", "valueFrom": memory},
    ]);
    let resources = json!({"requests": {"memory": "1.5Mi"}});
    let template = template(
        json!({"env": variables, "args": ["$(B)"], "resources": resources}),
        json!({}),
    )
    .await;
    let main = &template["containers"][0];
    assert_eq!(main["facts"], json!({"A": "pod_name"}));
    assert_eq!(
        main["expansions"],
        json!([["B", "$(A) $$(C) $$(A) $(IMPORTED)"]])
    );
    assert_eq!(main["environment"], json!({"C": "$(A)", "D": "2"}));
    assert_eq!(main["expands_command"], true);
    assert_eq!(
        json!([main["memory_bytes"], main["memory_request_bytes"]]),
        json!([0, 3 << 19])
    );
}

#[tokio::test]
async fn mounts_become_files_and_directories() {
    let sources = json!([
        {"secret": {"name": "s", "items": [{"key": "k", "path": "tls/key", "mode": 256}]}},
        {"downwardAPI": {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
    ]);
    let volumes = json!([
        {"name": "p", "projected": {"sources": sources}}, {"name": "d", "persistentVolumeClaim": {"claimName": "data"}},
    ]);
    let mounts = json!([
        {"name": "p", "mountPath": "/p/"}, {"name": "p", "mountPath": "/key", "subPath": "tls/key"},
        {"name": "d", "mountPath": "/d", "subPath": "./x", "readOnly": true},
    ]);
    let template = template(json!({"volumeMounts": mounts}), json!({"volumes": volumes})).await;
    let main = &template["containers"][0];
    assert_eq!(
        json!([main["imports"][0]["to"], main["imports"][1]["to"]]),
        json!(["/p/tls/key", "/key"])
    );
    assert_eq!(main["files"], json!({"/p/labels": "YXBwPSJ3ZWIi"}));
    assert_eq!(
        json!([main["directories"], main["modes"]]),
        json!([["/p"], {"/key": 256, "/p/tls/key": 256}])
    );
    let volume = ["claim", "sub_path", "is_read_only"].map(|name| &main["volumes"]["/d"][name]);
    assert_eq!(json!(volume), json!(["data", "x", true]));
}

#[tokio::test]
async fn one_reply_names_all_problems() {
    with_cluster(async |cluster| {
        let container = json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}], "ports": [{"containerPort": 0}], "typo": 1});
        let (_, reply) = cluster.send("POST", DEPLOYMENTS, deployment(container)).await;
        assert!(reply["message"].as_str().unwrap().starts_with("3 problems:"), "{reply}");
    })
    .await;
}

#[tokio::test]
async fn node_ports_are_distinct_and_survive_a_replacement() {
    with_cluster(async |cluster| {
        let service = |name: &str, node_port: Option<usize>| {
            let ports = json!([{"port": 80, "targetPort": "http", "nodePort": node_port}]);
            json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "selector": {"a": "b"}, "ports": ports}})
        };
        let first_choice = 30_000 + cluster_address("b").to_bits() as usize % NODE_PORTS.len();
        cluster.ok("POST", SERVICES, service("a", Some(first_choice))).await;
        let created = cluster.ok("POST", SERVICES, service("b", None)).await;
        assert_eq!(created["spec"]["ports"][0]["nodePort"], first_choice + 1);
        assert_eq!(created["spec"]["clusterIP"], cluster_address("b").to_string());
        cluster.ok("DELETE", &format!("{SERVICES}/a"), Value::Null).await;
        let path = format!("{SERVICES}/b");
        assert_eq!(cluster.ok("PUT", &path, service("b", None)).await, created);
        cluster.ok(MERGE, &path, json!({"spec": {"type": "ClusterIP"}})).await;
        let Content::Service { options, .. } = cluster.manifest(Kind::Service, "b").content else { unreachable!() };
        assert_eq!(json!(options.ports), json!([{"name": "", "target_name": "http", "node_port": null}]));
    })
    .await;
}

#[tokio::test]
async fn a_workload_gets_the_pull_secrets_of_a_later_account() {
    with_cluster(async |cluster| {
        cluster
            .ok(
                "POST",
                DEPLOYMENTS,
                deployment(json!({"env": [{"name": "B"}, {"name": "A"}]})),
            )
            .await;
        let account = "api/v1/namespaces/default/serviceaccounts/default";
        cluster
            .ok(
                MERGE,
                account,
                json!({"imagePullSecrets": [{"name": "login"}]}),
            )
            .await;
        assert_eq!(
            cluster.web().template.pull_secrets,
            [key(Kind::Secret, "login")]
        );
        let edited = cluster
            .ok(STRATEGIC, WEB, with_container(json!({"args": ["a"]})))
            .await;
        assert_eq!(
            edited["spec"]["template"]["spec"]["containers"][0]["env"][0]["name"],
            "B"
        );
        assert_eq!(
            cluster.web().template.pull_secrets,
            [key(Kind::Secret, "login")]
        );
    })
    .await;
}

#[tokio::test]
async fn a_network_policy_lists_ports_or_is_refused() {
    with_cluster(async |cluster| {
        let convert = async |spec: Value| {
            let path = "apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
            let (code, _) = cluster
                .send(
                    "POST",
                    path,
                    json!({"metadata": {"name": "a"}, "spec": spec}),
                )
                .await;
            let content = (code < 300).then(|| json!(cluster.manifest(Kind::Policy, "a").content));
            cluster
                .send("DELETE", &format!("{path}/a"), Value::Null)
                .await;
            content
        };
        let open = |ports| Some(json!({"policy": {"selector": {}, "ports": ports}}));
        let dns = json!({"ports": [{"port": 53, "protocol": "UDP"}]});
        assert_eq!(convert(json!({"podSelector": {}})).await, open(json!([])));
        assert_eq!(
            convert(json!({"ingress": [dns, {}]})).await,
            open(Value::Null)
        );
        let both = json!({"ingress": [dns], "egress": [{}]});
        assert_eq!(
            convert(both).await,
            open(json!([{"number": 53, "is_udp": true}]))
        );
        assert_eq!(
            convert(json!({"policyTypes": ["Egress"], "egress": [{}]})).await,
            Some(json!("empty"))
        );
        assert_eq!(convert(json!({"policyTypes": ["Egress"]})).await, None);
        assert_eq!(convert(json!({"egress": [dns]})).await, None);
        assert_eq!(
            convert(json!({"ingress": [{"from": [{"podSelector": {}}]}]})).await,
            None
        );
    })
    .await;
}

#[tokio::test]
async fn only_roles_for_reading_are_accepted() {
    with_cluster(async |cluster| {
        let is_accepted = async |resource: &str, name: &str, mut object: Value| {
            object["metadata"] = json!({"name": name});
            cluster
                .send(
                    "POST",
                    &format!("apis/rbac.authorization.k8s.io/v1/{resource}"),
                    object,
                )
                .await
                .0
                < 300
        };
        let binding = |name| json!({"roleRef": {"kind": "ClusterRole", "name": name}});
        let role = |verb, resource| json!({"rules": [{"verbs": [verb], "resources": [resource]}]});
        assert!(is_accepted("clusterroles", "a", role("watch", "pods")).await);
        assert!(is_accepted("clusterroles", "c", role("create", "events")).await);
        assert!(!is_accepted("clusterroles", "b", role("get", "pods/exec")).await);
        assert!(is_accepted("clusterrolebindings", "a", binding("a")).await);
        assert!(!is_accepted("clusterroles", "b", role("*", "pods")).await);
        assert!(!is_accepted("clusterrolebindings", "b", binding("view")).await);
    })
    .await;
}

#[tokio::test]
async fn an_account_withholds_its_token_unless_the_pod_asks_for_it() {
    with_cluster(async |cluster| {
        let accounts = "api/v1/namespaces/default/serviceaccounts";
        cluster
            .ok(
                "POST",
                DEPLOYMENTS,
                deployment(json!({"securityContext": {"runAsUser": 7}})),
            )
            .await;
        let before = cluster
            .ok(
                STRATEGIC,
                WEB,
                with_pod(json!({"serviceAccountName": "app"})),
            )
            .await;
        assert!(cluster.web().template.has_token);
        cluster
            .ok(
                "POST",
                accounts,
                json!({"metadata": {"name": "app"}, "automountServiceAccountToken": false}),
            )
            .await;
        assert!(!cluster.web().template.has_token);
        assert_eq!(cluster.get(WEB).await["spec"], before["spec"]);
        cluster
            .ok(
                STRATEGIC,
                WEB,
                with_pod(json!({"automountServiceAccountToken": true})),
            )
            .await;
        assert!(cluster.web().template.has_token);
    })
    .await;
}

#[tokio::test]
async fn an_anti_affinity_between_two_workloads_is_refused() {
    with_cluster(async |cluster| {
        let term = json!({"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"});
        let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
        let mut object = deployment(json!({}));
        cluster.ok("POST", DEPLOYMENTS, object.clone()).await;
        cluster.ok(STRATEGIC, WEB, with_pod(json!({"affinity": affinity}))).await;
        object["metadata"]["name"] = json!("twin");
        let (_, refusal) = cluster.send("POST", DEPLOYMENTS, object).await;
        assert!(refusal.to_string().contains("cannot keep it away"), "{refusal}");
    })
    .await;
}

#[tokio::test]
async fn a_file_that_the_first_agent_has_stored_gets_the_new_defaults_with_its_next_rollout() {
    with_cluster(async |cluster| {
        let mut object = deployment(json!({}));
        object["metadata"]["annotations"] =
            json!({"kubectl.kubernetes.io/last-applied-configuration": "{}"});
        let mut first = Workload {
            replicas: 1,
            grace_s: 60,
            ..Workload::default()
        };
        first.template.containers =
            serde_json::from_value(json!([{"name": "main", "command": ["/bin/web"]}])).unwrap();
        let manifest = Manifest {
            content: Content::Workload(first.into()),
            kubernetes: Some(json!({"object": object})),
            reach: None,
            origin: None,
        };
        cluster
            .put(&key(Kind::Workload, "web"), Some(manifest))
            .await
            .unwrap();
        cluster
            .ok(MERGE, WEB, json!({"spec": {"replicas": 2}}))
            .await;
        assert_eq!(cluster.web().version(), 0);
        cluster
            .ok(STRATEGIC, WEB, with_container(json!({"args": ["a"]})))
            .await;
        assert!(cluster.web().template.has_token);
    })
    .await;
}
