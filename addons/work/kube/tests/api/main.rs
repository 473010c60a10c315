//! The cases that are hard to produce with kubectl.
//! `addons/work/netns-tests/tests/netns/kubectl.rs` has the others.
#![cfg(test)]

mod compose;
mod content;
mod ingress;
mod memory;
mod status;

use memory::{key, with_cluster};
use serde_json::{Value, json};
use work_model::{Cluster, Content, Kind, Manifest, Replica, Workload};

const DEPLOYMENTS: &str = "apis/apps/v1/namespaces/default/deployments";
const WEB: &str = "apis/apps/v1/namespaces/default/deployments/web";
const MAPS: &str = "api/v1/namespaces/default/configmaps";
const APPLY: &str = "apply-patch+yaml";
const MERGE: &str = "merge-patch+json";
const STRATEGIC: &str = "strategic-merge-patch+json";

fn with_pod(spec: Value) -> Value {
    json!({"spec": {"template": {"spec": spec}}})
}

fn with_container(mut container: Value) -> Value {
    container["name"] = json!("main");
    with_pod(json!({"containers": [container]}))
}

fn deployment(mut container: Value) -> Value {
    container["image"] = json!("/bin/web");
    let mut object = with_container(container);
    object["metadata"]["name"] = json!("web");
    object["spec"]["selector"]["matchLabels"]["app"] = json!("web");
    object["spec"]["template"]["metadata"]["labels"]["app"] = json!("web");
    object
}

#[tokio::test]
async fn rejects_wrong_secrets_browsers_and_large_bodies() {
    with_cluster(async |cluster| {
        for (path, headers, length, code) in [
            ("secret/version", "Host: 127.0.0.1:1", 0, 200),
            ("version", "Host: localhost", 0, 403),
            ("secre/version", "Host: localhost", 0, 403),
            ("secreT/version", "Host: localhost", 0, 403),
            ("secret/version", "Host: localhost.example", 0, 403),
            ("secret/version", "Host: localhost\r\nOrigin: null", 0, 403),
            (
                "secret/version",
                "Host: localhost:1\r\nOrigin: http://localhost:2",
                0,
                403,
            ),
            ("secret/version", "Host: localhost", (1 << 20) + 1, 413),
        ] {
            assert_eq!(
                cluster
                    .raw(&format!("GET /{path}"), headers, &vec![0; length])
                    .await
                    .0,
                code,
                "{path} {headers}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn unknown_and_truncated_protobuf_is_refused() {
    with_cluster(async |cluster| {
        let post = async |body: &[u8]| {
            cluster
                .raw(&format!("POST /secret/{MAPS}"), "Host: localhost", body)
                .await
                .0
        };
        // A config map named `a` that ends with the tag of field 15. The field's value is missing.
        let start = b"k8s\0\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\x12\x07\x0a\x03\x0a\x01a\x78";
        for length in 0..=start.len() {
            assert_eq!(post(&start[..length]).await, 400);
        }
        assert_eq!(post(&[&start[..], &[1]].concat()).await, 400);
        assert_eq!(post(&[&start[..], &[0]].concat()).await, 201);
    })
    .await;
}

#[tokio::test]
async fn a_watch_resumes_follows_its_selector_and_expires() {
    with_cluster(async |cluster| {
        let first = cluster.ok("POST", MAPS, json!({"metadata": {"name": "a"}})).await;
        for value in ["1", "2", "2", "3"] {
            cluster.ok(MERGE, &format!("{MAPS}/a"), json!({"metadata": {"labels": {"n": value}}})).await;
        }
        let watch = async |version: &str| {
            cluster
                .get(&format!(
                    "{MAPS}?watch=1&timeoutSeconds=2&labelSelector=n+in+(1,2),!x&resourceVersion={version}"
                ))
                .await
        };
        let version = first["metadata"]["resourceVersion"].as_str().unwrap();
        let events = watch(version).await;
        let kinds: Vec<_> = events.as_array().unwrap().iter().map(|event| &event["type"]).collect();
        assert_eq!(kinds, ["ADDED", "MODIFIED", "DELETED"]);
        assert_eq!(cluster.send("PUT", &format!("{MAPS}/a"), first.clone()).await.0, 409);
        for number in 0..1024 {
            let manifest = cluster.manifest(Kind::ConfigMap, "a");
            cluster.put(&key(Kind::ConfigMap, &number.to_string()), Some(manifest)).await.unwrap();
        }
        cluster.get(&format!("{MAPS}/a")).await;
        for version in [version, "1", &u64::MAX.to_string()] {
            assert_eq!(watch(version).await[0]["object"]["code"], 410);
        }
    })
    .await;
}

#[tokio::test]
async fn concurrent_patches_all_apply() {
    with_cluster(async |cluster| {
        cluster
            .ok("POST", MAPS, json!({"metadata": {"name": "a"}}))
            .await;
        let path = format!("{MAPS}/a");
        let add = |name: &str| cluster.ok(MERGE, &path, json!({"data": {name: "1"}}));
        tokio::join!(add("x"), add("y"), add("z"));
        assert_eq!(
            cluster.get(&path).await["data"],
            json!({"x": "1", "y": "1", "z": "1"})
        );
    })
    .await;
}

#[tokio::test]
async fn a_field_manager_removes_only_its_own_fields() {
    with_cluster(async |cluster| {
        let apply = async |manager: &str, names: &str, value: &str| {
            let variables: Value = names
                .chars()
                .map(|name| json!({"name": name, "value": value}))
                .collect();
            let ports = json!([{"containerPort": 53, "protocol": "UDP"}, {"containerPort": 53}]);
            let object = deployment(json!({"env": variables, "ports": ports}));
            cluster
                .send(APPLY, &format!("{WEB}?fieldManager={manager}"), object)
                .await
                .0
        };
        assert_eq!(apply("x", "AB", "1").await, 201);
        assert_eq!(apply("y", "BC", "1").await, 200);
        assert_eq!(apply("x", "C", "2").await, 409);
        assert_eq!(apply("x&force=true", "C", "2").await, 200);
        let template = cluster.web().template;
        assert_eq!(
            json!(template.containers[0].environment),
            json!({"B": "1", "C": "2"})
        );
        assert_eq!(
            template
                .ports
                .iter()
                .map(|port| port.is_udp)
                .collect::<Vec<_>>(),
            [true, false]
        );
        for name in ["old", "new"] {
            let path = "api/v1/namespaces/default/secrets/s?fieldManager=x";
            assert_eq!(
                cluster
                    .ok(APPLY, path, json!({"stringData": {name: "b"}}))
                    .await["data"],
                json!({name: "Yg=="})
            );
        }
    })
    .await;
}

#[tokio::test]
async fn patches_follow_their_directives() {
    with_cluster(async |cluster| {
        let object =
            deployment(json!({"args": ["a", "b"], "env": [{"name": "A"}, {"name": "B", "value": "1"}]}));
        cluster.ok("POST", DEPLOYMENTS, object).await;
        let order = json!([{"name": "C"}, {"name": "B"}]);
        let changes =
            json!([{"name": "A", "$patch": "delete"}, {"name": "B", "$retainKeys": ["name"]}, {"name": "C"}]);
        cluster
            .ok(STRATEGIC, WEB, with_container(json!({"env": changes, "$setElementOrder/env": order})))
            .await;
        let at = |rest: &str| format!("/spec/template/spec/containers/0/{rest}");
        let operations = json!([
            {"op": "test", "path": at("env"), "value": order},
            {"op": "move", "from": at("args/0"), "path": at("args/-")},
            {"op": "copy", "from": at("name"), "path": at("args/1")},
        ]);
        cluster.ok("json-patch+json", WEB, operations).await;
        let bomb =
            (0..64).map(|number| json!({"op": "copy", "from": "", "path": format!("/{number}")})).collect();
        for refused in [
            bomb,
            json!([{"op": "replace", "path": "", "value": 1}]),
            json!([{"op": "remove", "path": at("args/3")}]),
            json!([{"op": "test", "path": "/kind", "value": 1}]),
        ] {
            assert_eq!(cluster.send("json-patch+json", WEB, refused).await.0, 400);
        }
        assert_eq!(cluster.web().template.containers[0].arguments, ["b", "main", "a"]);
    })
    .await;
}

#[tokio::test]
async fn rejects_unsupported_fields() {
    with_cluster(async |cluster| {
        let created = cluster.ok("POST", DEPLOYMENTS, deployment(json!({}))).await;
        for patch in [
            with_pod(json!({"volumes": [{"name": "v", "hostPath": {"path": "/"}}]})),
            with_pod(json!({"hostPID": true})),
            with_pod(json!({"restartPolicy": "Never"})),
            with_pod(json!({"securityContext": {"seccompProfile": {"type": "Unconfined"}}})),
            with_container(json!({"securityContext": {"privileged": true}})),
            with_container(json!({"resources": {"limits": {"memory": "1GB"}}})),
            with_container(json!({"resources": {"limits": {"nvidia.com/gpu": 1}}})),
            with_container(json!({"livenessProbe": {"httpGet": {"port": "missing"}}})),
            with_container(json!({"args": [1]})),
            with_container(json!({"envFrom": [{"secretRef": {"name": "password--other"}}]})),
            json!({"spec": {"paused": true}}),
            json!({"spec": {"replicas": -1}}),
            json!({"metadata": {"annotations": {"hopmesh/exclusiv": "true"}}}),
            json!({"metadata": {"name": "other"}}),
        ] {
            assert_eq!(
                cluster.send(STRATEGIC, WEB, patch.clone()).await.0,
                400,
                "{patch}"
            );
        }
        assert_eq!(cluster.get(WEB).await, created);
    })
    .await;
}

#[tokio::test]
async fn edits_keep_the_settings_of_work_run() {
    with_cluster(async |cluster| {
        let container = json!({
            "name": "main", "command": ["python3", "-m", "web"], "files": {"/a": "Yg=="}, "memory_bytes": 1234, "millicpus": 1,
            "volumes": {"/srv": {"name": "srv", "is_persistent": true}},
            "imports": [{"from": key(Kind::Secret, "s"), "key": "k", "to": "/k", "is_optional": false}],
        });
        let template = json!({"containers": [container], "ports": [{"number": 80, "is_udp": false}], "health": "none", "topic": "t"});
        let template = serde_json::from_value(template).unwrap();
        let selector = [("gpu".into(), "yes".into())].into();
        let mut web = Workload { replicas: 1, template, selector, grace_s: 5, is_exclusive: true, etcd_members: 5, ..Workload::default() };
        let manifest = Manifest { content: Content::Workload(web.clone().into()), kubernetes: None, reach: None, origin: None };
        cluster.put(&key(Kind::Workload, "web"), Some(manifest)).await.unwrap();
        cluster.ok(MERGE, &format!("{WEB}/scale"), json!({"spec": {"replicas": 3}})).await;
        cluster.ok(STRATEGIC, WEB, with_container(json!({"resources": {"limits": {"memory": "1.5Gi"}}}))).await;
        cluster.ok("PUT", WEB, cluster.get(WEB).await).await;
        web.replicas = 3;
        web.template.containers[0].memory_bytes = 3 << 29;
        assert_eq!(cluster.web(), web);
    }).await;
}

#[tokio::test]
async fn a_drain_survives_a_label_and_ends_with_uncordon() {
    with_cluster(async |cluster| {
        let node = |is_drained, labels| Content::Node {
            is_cordoned: is_drained,
            is_drained,
            labels,
        };
        let manifest = Manifest {
            content: node(true, [].into()),
            kubernetes: None,
            reach: None,
            origin: None,
        };
        cluster
            .put(&key(Kind::Node, "a"), Some(manifest))
            .await
            .unwrap();
        for (patch, is_drained) in [
            (json!({"metadata": {"labels": {"k": "v"}}}), true),
            (json!({"spec": null}), false),
        ] {
            cluster.ok(MERGE, "api/v1/nodes/a", patch).await;
            assert_eq!(
                cluster.manifest(Kind::Node, "a").content,
                node(is_drained, [("k".into(), "v".into())].into())
            );
        }
    })
    .await;
}

#[tokio::test]
async fn a_member_cannot_disguise_a_program_or_break_the_list() {
    with_cluster(async |cluster| {
        cluster.ok("POST", DEPLOYMENTS, deployment(json!({}))).await;
        let honest = cluster.manifest(Kind::Workload, "web");
        let replica = Replica {
            workload: "web".into(),
            ordinal: u32::MAX,
            started_unix: u64::MAX,
            ..Replica::default()
        };
        cluster
            .state
            .send_modify(|state| state.replicas.push(replica));
        let image = "/object/spec/template/spec/containers/0/image";
        for end in image
            .match_indices('/')
            .map(|(end, _)| end)
            .chain([image.len()])
        {
            for junk in [
                json!("/bin/harmless"),
                json!(1),
                json!([[]]),
                json!({"metadata": 1}),
                Value::Null,
            ] {
                let mut manifest = honest.clone();
                *manifest
                    .kubernetes
                    .as_mut()
                    .unwrap()
                    .pointer_mut(&image[..end])
                    .unwrap() = junk;
                cluster
                    .put(&key(Kind::Workload, "web"), Some(manifest))
                    .await
                    .unwrap();
                assert_eq!(
                    cluster.get("api/v1/pods").await["items"][0]["spec"]["containers"][0]["image"],
                    "/bin/web"
                );
            }
        }
    })
    .await;
}
