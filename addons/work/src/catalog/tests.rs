//! From the pods of a machine, through their instances, to the records and routes of another.

use serde_json::{Value, json};
use work_model::Kind;
use work_placement::Exposure;

use super::*;
use crate::names;
use crate::pod::Context;

const TCP_80: Port = Port {
    number: 80,
    is_udp: false,
};

/// A service for the pods with `app=web`, from port 80 to 8080.
fn service(name: &str, options: Value) -> (Key, Content) {
    let selector = [("app".into(), "web".into())].into();
    let options = serde_json::from_value(options).unwrap();
    let content = Content::Service {
        selector,
        ports: vec![(TCP_80, 8080)],
        options,
    };
    (
        Key {
            kind: Kind::Service,
            name: name.into(),
        },
        content,
    )
}

fn pod(workload: &str, ordinal: u32, app: &str) -> Context {
    let mut context = Context::default();
    context.slot.workload = workload.into();
    context.slot.ordinal = ordinal;
    context.labels.insert("app".into(), app.into());
    context
}

/// The catalog after these pods have published their instances. The first has the address 10.0.0.1.
/// All health checks fail, and the workload `dead` is on a silent machine.
fn catalog(objects: &[(Key, Content)], pods: &[(Context, Exposure)]) -> Vec<Service> {
    let objects = || objects.iter().map(|(key, content)| (key, content));
    let services = build(objects(), &Instances::new());
    let mut instances = Instances::new();
    for ((context, exposure), number) in pods.iter().zip(1..) {
        for request in names::instances(context, "guest-0", *exposure, &services) {
            let instance = api::Instance {
                addresses: vec![format!("10.0.0.{number}")],
                labels: request.labels,
                is_healthy: context.slot.workload != "dead" && request.health == "none",
                ..api::Instance::default()
            };
            instances
                .entry(request.name)
                .or_default()
                .insert((number.to_string(), request.version), instance);
        }
    }
    build(objects(), &instances)
}

/// The values of one type at a name, with the ports of servers.
fn found(services: &[Service], name: &str, kind: ViewRecordKind) -> Vec<String> {
    let matching = records(services)
        .into_iter()
        .filter(|record| record.name == name && record.kind() == kind);
    matching
        .map(|it| {
            if it.port == 0 {
                it.value
            } else {
                format!("{}:{}", it.value, it.port)
            }
        })
        .collect()
}

fn addresses(services: &[Service], name: &str) -> Vec<String> {
    found(
        services,
        &format!("{name}.svc.cluster.local"),
        ViewRecordKind::Address,
    )
}

#[test]
fn a_headless_service_has_the_records_of_its_ready_pods() {
    let mut named = pod("store--lab", 1, "web");
    named.hostname = "second".into();
    named.subdomain = Some("peers".into());
    let pods = [
        (pod("store--lab", 0, "web"), Exposure::Ready),
        (named, Exposure::Ready),
        (pod("store--lab", 2, "web"), Exposure::Started),
        (pod("store--lab", 3, "web"), Exposure::Draining),
        (pod("store", 0, "web"), Exposure::Ready),
    ];
    let objects = [
        service("peers--lab", json!({"ports": [{"name": "http"}]})),
        service("all--lab", json!({"includes_unready": true})),
    ];
    let services = catalog(&objects, &pods);
    assert_eq!(addresses(&services, "peers.lab"), ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(
        addresses(&services, "all.lab"),
        ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
    );
    assert_eq!(addresses(&services, "second.peers.lab"), ["10.0.0.2"]);
    assert_eq!(
        found(
            &services,
            "_http._tcp.peers.lab.svc.cluster.local",
            ViewRecordKind::Server
        ),
        [
            "second.peers.lab.svc.cluster.local:8080",
            "store-0.peers.lab.svc.cluster.local:8080"
        ]
    );
    let pointers = found(&services, "3.0.0.10.in-addr.arpa", ViewRecordKind::Pointer);
    assert_eq!(pointers, ["store-2.all.lab.svc.cluster.local"]);
}

#[test]
fn a_service_with_unready_pods_lacks_those_of_a_dead_machine() {
    let mut failing = pod("web", 0, "web");
    failing.health = Some("tcp".into());
    let pods = [
        (failing, Exposure::Started),
        (pod("dead", 0, "web"), Exposure::Ready),
    ];
    let services = catalog(&[service("web", json!({"includes_unready": true}))], &pods);
    assert_eq!(addresses(&services, "web.default"), ["10.0.0.1"]);
}

#[test]
fn a_cluster_address_exists_without_endpoints_and_never_changes() {
    let services = catalog(
        &[service("my-db", json!({"has_cluster_address": true}))],
        &[],
    );
    assert_eq!(addresses(&services, "my-db.default"), ["245.137.29.207"]);
    assert_eq!(
        services[0]
            .routes()
            .into_iter()
            .map(|route| route.targets.len())
            .collect::<Vec<_>>(),
        [0]
    );
    let variables = variables(&services, "default");
    assert_eq!(variables["MY_DB_SERVICE_HOST"], "245.137.29.207");
    assert_eq!(variables["MY_DB_PORT_80_TCP"], "tcp://245.137.29.207:80");
    assert!(super::variables(&services, "lab").is_empty());
}

#[test]
fn services_with_the_same_address_conflict_and_neither_gets_it() {
    let objects =
        ["s13456", "s28031"].map(|name| service(name, json!({"has_cluster_address": true})));
    let [first, second] = objects
        .each_ref()
        .map(|(key, content)| Service::new(key, content).unwrap());
    assert!(first.conflict(&second).is_some());
    assert!(
        catalog(&objects, &[])
            .iter()
            .all(|service| service.address.is_none())
    );
}

#[test]
fn a_service_does_not_select_a_workload_for_its_name() {
    let pods = [
        (pod("shop", 0, "old"), Exposure::Ready),
        (pod("green", 0, "web"), Exposure::Ready),
    ];
    assert_eq!(
        addresses(
            &catalog(&[service("shop", json!({}))], &pods),
            "shop.default"
        ),
        ["10.0.0.2"]
    );
}

#[test]
fn a_named_target_is_the_port_of_each_pod() {
    let mut pods = [0, 1, 2].map(|ordinal| (pod("web", ordinal, "web"), Exposure::Ready));
    pods[0].0.port_names.insert("http".into(), 3000);
    pods[1].0.port_names.insert("http".into(), 80);
    let services = catalog(
        &[service("web", json!({"ports": [{"target_name": "http"}]}))],
        &pods,
    );
    assert_eq!(
        services[0].targets(0),
        ["10.0.0.1:3000", "10.0.0.2:80"].map(|text| text.parse().unwrap())
    );
    let redirects = pods.map(|(context, _)| names::redirects(&context, &services));
    assert_eq!(redirects, [vec![(TCP_80, 3000)], vec![], vec![]]);
}

#[test]
fn the_runs_of_a_job_reuse_their_instances() {
    let services = catalog(&[service("reports", json!({}))], &[]);
    let [first, second] = [29_000_000, 29_000_001].map(|minute| {
        let mut context = pod("report", minute, "web");
        context.ends = true;
        context.guest = Some("report-0".into());
        let instances = names::instances(&context, "report-0", Exposure::Ready, &services);
        instances
            .into_iter()
            .map(|instance| (instance.name, instance.version))
            .collect::<Vec<_>>()
    });
    assert!(matches!(&first[..], [(name, _)] if name == "reports"));
    assert_eq!(first, second);
}

#[test]
fn a_client_with_affinity_keeps_its_endpoint_while_others_appear() {
    let service = &catalog(&[service("web", json!({"has_affinity": true}))], &[])[0];
    let targets: Vec<_> = (1..=50)
        .map(|host| SocketAddrV4::new([10, 0, 0, host].into(), 80))
        .collect();
    let services = crate::services::Services::new();
    assert_eq!(
        services.choose("client", service, &targets[..1]),
        targets[..1]
    );
    assert_eq!(services.choose("client", service, &targets), targets[..1]);
    assert_eq!(services.choose("client", service, &targets[1..]).len(), 1);
}

#[test]
fn no_service_selects_the_members_of_an_etcd() {
    let selector = [("apps.kubernetes.io/pod-index".into(), "0".into())].into();
    let selects = |workload| names::is_selected(&pod(workload, 0, ""), "thief", &selector);
    assert!(selects("db") && !selects("db-etcd"));
}
