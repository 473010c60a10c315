//! The columns of `kubectl get`.

use std::iter::once;
use std::rc::Rc;

use serde_json::{Value, json};
use work_model::Phase;

use crate::json::Json;
use crate::resource::Resource;
use crate::view::{Entry, reason};

pub(crate) fn table(resource: Resource, entries: &[Rc<Entry>]) -> Value {
    let name = json!({"name": "Name", "type": "string", "format": "name"});
    let others = cells(resource, None).into_iter().map(|(title, _)| {
        json!({"name": title.trim_start_matches('+'), "type": "string", "priority": u8::from(title.starts_with('+'))})
    });
    let rows = entries.iter().map(|entry| {
        let cells = cells(resource, Some(entry))
            .into_iter()
            .map(|(_, cell)| if cell.is_empty() { "<none>".into() } else { cell });
        json!({"cells": once(entry.id.name.clone()).chain(cells).collect::<Value>(), "object": entry.object})
    });
    json!({
        "apiVersion": "meta.k8s.io/v1", "kind": "Table",
        "columnDefinitions": once(name).chain(others).collect::<Value>(), "rows": rows.collect::<Value>(),
    })
}

/// Titles and values. A title with `+` appears only with `-o wide`.
#[expect(clippy::too_many_lines, reason = "one arm for each resource")]
fn cells(resource: Resource, entry: Option<&Entry>) -> Vec<(&'static str, String)> {
    let object = entry.map_or(&Value::Null, |entry| &entry.object);
    let field = |(title, path): (&'static str, &str)| (title, print(object.at(path)));
    let fields =
        |columns: &[(&'static str, &str)]| columns.iter().copied().map(field).collect::<Vec<_>>();
    let each = |path: &str, name| {
        join(
            object
                .at(path)
                .items()
                .iter()
                .map(|item| print(item.at(name))),
        )
    };
    let ratio = |part, all| {
        format!(
            "{}/{}",
            object.at(part),
            object.at(all).integer().unwrap_or(1)
        )
    };
    let keys = || {
        (
            "Data",
            object["data"]
                .fields()
                .chain(object["binaryData"].fields())
                .count()
                .to_string(),
        )
    };
    let mut cells = match resource {
        Resource::ConfigMap => vec![keys()],
        Resource::Secret => vec![field(("Type", "type")), keys()],
        Resource::Namespace | Resource::PersistentVolumeClaim => {
            fields(&[("Status", "status.phase")])
        }
        Resource::ClusterRole | Resource::Role | Resource::ServiceAccount => vec![],
        Resource::ClusterRoleBinding | Resource::RoleBinding => fields(&[("Role", "roleRef.name")]),
        Resource::NetworkPolicy => fields(&[("Pod-selector", "spec.podSelector.matchLabels")]),
        Resource::Ingress => vec![
            ("Hosts", each("spec.rules", "host")),
            ("Address", each("status.loadBalancer.ingress", "hostname")),
        ],
        Resource::ControllerRevision => fields(&[("Revision", "revision")]),
        Resource::Event => fields(&[
            ("Reason", "reason"),
            ("Object", "involvedObject.name"),
            ("Message", "message"),
        ]),
        Resource::PodDisruptionBudget => fields(&[
            ("Min available", "spec.minAvailable"),
            ("Max unavailable", "spec.maxUnavailable"),
        ]),
        Resource::Endpoints => {
            let ready = object["subsets"]
                .items()
                .iter()
                .flat_map(|subset| subset["addresses"].items());
            vec![(
                "Endpoints",
                join(ready.map(|address| print(&address["ip"]))),
            )]
        }
        Resource::EndpointSlice => {
            vec![
                ("Ports", each("ports", "port")),
                ("Endpoints", each("endpoints", "addresses")),
            ]
        }
        Resource::Deployment | Resource::StatefulSet => vec![
            ("Ready", ratio("status.readyReplicas", "spec.replicas")),
            field(("Up-to-date", "status.updatedReplicas")),
            field(("Available", "status.availableReplicas")),
        ],
        Resource::ReplicaSet | Resource::ReplicationController => fields(&[
            ("Desired", "spec.replicas"),
            ("Current", "status.replicas"),
            ("Ready", "status.readyReplicas"),
        ]),
        Resource::DaemonSet => fields(&[
            ("Desired", "status.desiredNumberScheduled"),
            ("Ready", "status.numberReady"),
            ("Up-to-date", "status.updatedNumberScheduled"),
        ]),
        Resource::Job => vec![
            (
                "Status",
                object.at("status.conditions")[0]["type"]
                    .word()
                    .unwrap_or("Running")
                    .to_owned(),
            ),
            ("Completions", ratio("status.succeeded", "spec.completions")),
        ],
        Resource::CronJob => vec![
            field(("Schedule", "spec.schedule")),
            field(("Suspend", "spec.suspend")),
            (
                "Active",
                object.at("status.active").items().len().to_string(),
            ),
            field(("Last schedule", "status.lastScheduleTime")),
        ],
        Resource::Pod => pod_cells(entry, object),
        Resource::Service => service_cells(object),
        Resource::Node => return node_cells(object),
    };
    cells.push(("Age", age(entry.map_or(0, |entry| entry.created_unix))));
    if resource == Resource::Pod {
        cells.extend(fields(&[
            ("+IP", "status.podIP"),
            ("+Node", "spec.nodeName"),
        ]));
    } else if resource.is_workload() {
        let containers = resource.in_template("spec.containers");
        cells.extend([
            ("+Containers", each(&containers, "name")),
            ("+Images", each(&containers, "image")),
        ]);
        cells.push(field(("+Selector", "spec.selector.matchLabels")));
    } else if resource == Resource::Service {
        cells.push(field(("+Selector", "spec.selector")));
    }
    cells
}

fn pod_cells(entry: Option<&Entry>, pod: &Value) -> Vec<(&'static str, String)> {
    let replica = entry
        .and_then(|entry| entry.replica.clone())
        .unwrap_or_default();
    let count = pod.at("spec.containers").items().len();
    vec![
        (
            "Ready",
            format!(
                "{}/{count}",
                if replica.phase == Phase::Ready {
                    count
                } else {
                    0
                }
            ),
        ),
        ("Status", reason(&replica).into()),
        ("Restarts", replica.restarts.to_string()),
    ]
}

fn service_cells(service: &Value) -> Vec<(&'static str, String)> {
    let port = |port: &Value| {
        let node_port = port["nodePort"]
            .integer()
            .map(|number| format!(":{number}"))
            .unwrap_or_default();
        format!("{}{node_port}/{}", port["port"], port["protocol"].text())
    };
    let external = service.at("status.loadBalancer.ingress")[0].get("hostname");
    vec![
        ("Type", print(service.at("spec.type"))),
        ("Cluster-IP", print(service.at("spec.clusterIP"))),
        (
            "External-IP",
            print(external.unwrap_or(service.at("spec.externalName"))),
        ),
        (
            "Port(s)",
            join(service.at("spec.ports").items().iter().map(port)),
        ),
    ]
}

fn node_cells(node: &Value) -> Vec<(&'static str, String)> {
    let cordon = if node.at("spec.unschedulable") == true {
        ",SchedulingDisabled"
    } else {
        ""
    };
    vec![
        (
            "Status",
            print(&node.at("status.conditions")[0]["reason"]) + cordon,
        ),
        ("CPU", print(node.at("status.allocatable.cpu"))),
        ("Memory", print(node.at("status.allocatable.memory"))),
        (
            "+Internal-IP",
            print(&node.at("status.addresses")[0]["address"]),
        ),
    ]
}

fn print(value: &Value) -> String {
    match value {
        Value::Null | Value::String(_) => value.text().to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::Array(items) => join(items.iter().map(print)),
        Value::Object(fields) => join(
            fields
                .iter()
                .map(|(key, value)| format!("{key}={}", print(value))),
        ),
    }
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(",")
}

fn age(created_unix: u64) -> String {
    let seconds = sdk::unix_time().as_secs().saturating_sub(created_unix);
    let units = [(86_400, 'd'), (3600, 'h'), (60, 'm')];
    let (length, unit) = units
        .into_iter()
        .find(|(length, _)| seconds >= 2 * length)
        .unwrap_or((1, 's'));
    if created_unix == 0 {
        "<unknown>".into()
    } else {
        format!("{}{unit}", seconds / length)
    }
}
