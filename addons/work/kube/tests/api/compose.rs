//! Objects of a Compose project, which have settings that kubectl does not show.

use serde_json::{Value, json};
use work_model::{Cluster, Content, Kind, Manifest, cluster_address};

use crate::memory::{Memory, key, with_cluster};
use crate::{MERGE, STRATEGIC, WEB, with_container, with_pod};

const SERVICE: &str = "api/v1/namespaces/default/services/web";

/// Stores an object called `web`, as `hopmesh work up` does.
async fn store(cluster: &Memory, kind: Kind, content: Value) {
    let manifest = Manifest {
        content: serde_json::from_value(content).unwrap(),
        kubernetes: None,
        reach: None,
        origin: None,
    };
    let key = key(kind, "web");
    cluster.put(&key, Some(manifest)).await.unwrap();
}

fn workload() -> Value {
    let volume = |claim| json!({"name": "claim", "is_persistent": false, "claim": claim});
    let container = json!({
        "name": "main", "image": "web:1", "has_init": true, "stop_signal": 3,
        "ulimits": {"nofile": [1, u64::MAX]}, "has_image_probe": true, "has_host_network": true,
        "folders": {"/media": {"path": "/srv/media", "is_read_only": true}},
        "devices": {"/dev/dri": "/dev/dri"},
        "volumes": {"/cache": volume("cache"), "/data": volume("data")},
    });
    let mut workload = json!(work_model::Workload::default());
    workload["replicas"] = json!(1);
    workload["companions"] = json!(["db"]);
    workload["pulled"] = json!(["web:1@sha256:00"]);
    workload["template"]["containers"] = json!([container]);
    workload["template"]["labels"] = json!({"app": "web"});
    workload["template"]["resolver"] = json!({"machine_names": ["host"]});
    json!({"workload": workload})
}

#[tokio::test]
async fn a_workload_keeps_its_hidden_settings() {
    with_cluster(async |cluster| {
        store(cluster, Kind::Workload, workload()).await;
        let mut expected = cluster.web();

        let scale = json!({"spec": {"replicas": 3}});
        cluster.ok(MERGE, &format!("{WEB}/scale"), scale).await;
        let restart = json!({"spec": {"template": {"metadata": {"annotations": {"at": "now"}}}}});
        cluster.ok(STRATEGIC, WEB, restart).await;
        let image = with_container(json!({"image": "web:2"}));
        cluster.ok(STRATEGIC, WEB, image).await;
        for aliases in [json!([{"ip": "10.0.0.1", "hostnames": ["a"]}]), json!(null)] {
            let change = with_pod(json!({"hostAliases": aliases}));
            cluster.ok(MERGE, WEB, change).await;
        }
        cluster.ok("PUT", WEB, cluster.get(WEB).await).await;

        expected.replicas = 3;
        expected.template.annotations = [("at".into(), "now".into())].into();
        expected.template.containers[0].image = Some("web:2".into());
        assert_eq!(cluster.web(), expected);
    })
    .await;
}

#[tokio::test]
async fn a_readiness_probe_replaces_that_of_the_image() {
    with_cluster(async |cluster| {
        store(cluster, Kind::Workload, workload()).await;
        let probe = with_container(json!({"readinessProbe": {"tcpSocket": {"port": 80}}}));
        cluster.ok(STRATEGIC, WEB, probe).await;
        assert!(!cluster.web().template.containers[0].has_image_probe);
    })
    .await;
}

#[tokio::test]
async fn each_claim_is_shown_as_its_own_volume() {
    with_cluster(async |cluster| {
        store(cluster, Kind::Workload, workload()).await;
        let volume = |name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
        let volumes = &cluster.get(WEB).await["spec"]["template"]["spec"]["volumes"];
        assert_eq!(*volumes, json!([volume("cache"), volume("data")]));
    })
    .await;
}

#[tokio::test]
async fn a_service_keeps_all_ports_while_it_has_an_address() {
    with_cluster(async |cluster| {
        let service = |app: &str| {
            let ports =
                [8080, 30080].map(|number| json!([{"number": number, "is_udp": false}, 80]));
            let ranges = json!([{"numbers": {"start": 1000, "end": 9000}, "is_udp": true}]);
            let options = json!({"has_all_ports": true, "ports": [{}, {"node_port": 30080}], "ranges": ranges});
            json!({"service": {"selector": {"app": app}, "ports": ports, "options": options}})
        };
        let edit = async |spec| {
            cluster.ok(MERGE, SERVICE, json!({"spec": spec})).await;
            cluster.manifest(Kind::Service, "web").content
        };
        store(cluster, Kind::Service, service("old")).await;
        let address = &cluster.get(SERVICE).await["spec"]["clusterIP"];
        assert_eq!(*address, cluster_address("web").to_string());

        let edited = edit(json!({"selector": {"app": "new"}})).await;
        assert_eq!(edited, serde_json::from_value(service("new")).unwrap());

        let headless = edit(json!({"type": "ClusterIP", "clusterIP": "None", "ports": null})).await;
        assert!(matches!(headless, Content::Service { options, .. } if !options.has_all_ports));
    })
    .await;
}

#[tokio::test]
async fn a_backup_is_not_shown() {
    with_cluster(async |cluster| {
        store(cluster, Kind::Workload, workload()).await;
        let before = cluster.get(WEB).await;
        let backup = json!({"machine": "a", "since_unix": 0, "keep_s": 60, "password": "secret"});
        store(cluster, Kind::Backup, json!({"backup": backup})).await;
        assert_eq!(cluster.get(WEB).await, before);
    })
    .await;
}
