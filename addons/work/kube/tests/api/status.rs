//! Rollouts, their history, and jobs, as clients see them.

use serde_json::{Value, json};
use work_model::{Cluster, Content, Kind, Manifest, Phase, Replica, Workload};

use crate::memory::{Memory, key, with_cluster};
use crate::{DEPLOYMENTS, MERGE, STRATEGIC, WEB, deployment, with_container};

const SETS: &str = "apis/apps/v1/replicasets";

fn show(cluster: &Memory, replicas: &[(u32, Phase)]) {
    let replica = |&(ordinal, phase)| Replica {
        workload: "web".into(),
        ordinal,
        phase,
        is_current: true,
        ..Replica::default()
    };
    cluster
        .state
        .send_modify(|state| state.replicas = replicas.iter().map(replica).collect());
}

#[tokio::test]
async fn a_rollout_ends_when_its_surge_is_gone() {
    with_cluster(async |cluster| {
        cluster.ok("POST", DEPLOYMENTS, deployment(json!({}))).await;
        for (replicas, expected) in [
            (
                &[(0, Phase::Ready), (1, Phase::Ready)][..],
                json!([2, 1, "ReplicaSetUpdated"]),
            ),
            (
                &[(0, Phase::Ready)],
                json!([1, 1, "NewReplicaSetAvailable"]),
            ),
        ] {
            show(cluster, replicas);
            let status = &cluster.get(WEB).await["status"];
            assert_eq!(
                json!([
                    status["replicas"],
                    status["updatedReplicas"],
                    status["conditions"][1]["reason"]
                ]),
                expected
            );
        }
    })
    .await;
}

#[tokio::test]
async fn a_rollout_without_progress_exceeds_its_deadline() {
    with_cluster(async |cluster| {
        cluster.ok("POST", DEPLOYMENTS, deployment(json!({}))).await;
        show(cluster, &[(0, Phase::Failing)]);
        cluster
            .ok(MERGE, WEB, json!({"spec": {"progressDeadlineSeconds": 1}}))
            .await;
        while cluster.get(WEB).await["status"]["conditions"][1]["reason"]
            != "ProgressDeadlineExceeded"
        {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn the_history_is_bounded() {
    with_cluster(async |cluster| {
        cluster.ok("POST", DEPLOYMENTS, deployment(json!({}))).await;
        for (padding, expected) in [(0, 11), (100_000, 3)] {
            for number in 0..12 {
                let arguments = json!([number.to_string(), " ".repeat(padding)]);
                cluster
                    .ok(STRATEGIC, WEB, with_container(json!({"args": arguments})))
                    .await;
            }
            assert_eq!(
                cluster.get(SETS).await["items"].as_array().unwrap().len(),
                expected
            );
        }
    })
    .await;
}

#[tokio::test]
async fn undo_restores_the_files_of_work_run() {
    with_cluster(async |cluster| {
        let key = key(Kind::Workload, "web");
        let version = |file: &str| {
            let template =
                json!({"containers": [{"name": "main", "command": ["/a", "$$"], "files": {"/f": file}}]});
            Workload {
                replicas: 1,
                template: serde_json::from_value(template).unwrap(),
                ..Workload::default()
            }
        };
        let manifest = |file| Manifest { content: Content::Workload(version(file).into()), kubernetes: None, reach: None, origin: None };
        let second = work_kube::with_history(&key, Some(&manifest("YQ==")), manifest("Yg=="));
        cluster.put(&key, Some(second)).await.unwrap();
        let sets = cluster.get(SETS).await;
        let revision =
            |object: &Value| object["metadata"]["annotations"]["deployment.kubernetes.io/revision"].clone();
        let first = sets["items"].as_array().unwrap().iter().find(|set| revision(set) == "1").unwrap();
        let mut template = first["spec"]["template"].clone();
        template["metadata"]["labels"].as_object_mut().unwrap().remove("pod-template-hash");
        let undo = json!([{"op": "replace", "path": "/spec/template", "value": template}]);
        assert_eq!(revision(&cluster.ok("json-patch+json", WEB, undo).await), "3");
        assert_eq!(cluster.web(), version("YQ=="));
    })
    .await;
}

#[tokio::test]
async fn each_run_of_a_cron_job_is_a_job_with_a_pod() {
    with_cluster(async |cluster| {
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]});
        let spec =
            json!({"schedule": "* * * * *", "jobTemplate": {"spec": {"template": {"spec": pod}}}});
        let path = "apis/batch/v1/namespaces/default/cronjobs";
        cluster
            .ok(
                "POST",
                path,
                json!({"metadata": {"name": "web"}, "spec": spec}),
            )
            .await;
        show(
            cluster,
            &[(7, Phase::Succeeded), (8, Phase::Failed), (9, Phase::Ready)],
        );
        let jobs = &cluster.get("apis/batch/v1/jobs").await["items"];
        let outcomes = [0, 1, 2].map(|index| &jobs[index]["status"]["conditions"][0]["type"]);
        assert_eq!(json!(outcomes), json!(["Complete", "Failed", null]));
        let pods = cluster
            .get("api/v1/pods?labelSelector=job-name=web-8")
            .await;
        assert_eq!(
            pods["items"][0]["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"],
            1
        );
        assert_eq!(
            cluster.get(path).await["items"][0]["status"]["active"][0]["name"],
            "web-9"
        );
    })
    .await;
}

#[tokio::test]
async fn many_pods_show_only_the_outline_of_a_huge_template() {
    with_cluster(async |cluster| {
        let huge = deployment(json!({"args": [" ".repeat(100_000)]}));
        cluster.ok("POST", DEPLOYMENTS, huge).await;
        for (count, has_arguments) in [(2, true), (100, false)] {
            let pending: Vec<_> = (0..count)
                .map(|ordinal| (ordinal, Phase::Pending))
                .collect();
            show(cluster, &pending);
            let pod = cluster.get("api/v1/namespaces/default/pods/web-1").await;
            let main = &pod["spec"]["containers"][0];
            assert!(pod["metadata"]["labels"]["app"] == "web" && main["image"] == "/bin/web");
            assert_eq!(main["args"].is_array(), has_arguments);
        }
    })
    .await;
}

#[tokio::test]
async fn each_endpoint_slice_has_the_ports_of_its_pods() {
    with_cluster(async |cluster| {
        let mut replicas = vec![];
        for (name, number) in [("a", 1), ("b", 2)] {
            let ports = json!([{"name": "http", "containerPort": number}]);
            let mut object = deployment(json!({"ports": ports}));
            object["metadata"]["name"] = name.into();
            cluster.ok("POST", DEPLOYMENTS, object).await;
            replicas.push(Replica {
                workload: name.into(),
                addresses: vec![[10, 0, 0, number].into()],
                ..Replica::default()
            });
        }
        cluster.state.send_modify(|state| state.replicas = replicas);
        let spec =
            json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": "http"}]});
        let service = json!({"metadata": {"name": "web"}, "spec": spec});
        cluster
            .ok("POST", "api/v1/namespaces/default/services", service)
            .await;

        let slices = cluster.get("apis/discovery.k8s.io/v1/endpointslices").await;
        let target = |slice: &Value| {
            json!([
                slice["endpoints"][0]["addresses"][0],
                slice["ports"][0]["port"]
            ])
        };
        let targets: Value = slices["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(target)
            .collect();
        assert_eq!(targets, json!([["10.0.0.1", 1], ["10.0.0.2", 2]]));
    })
    .await;
}
