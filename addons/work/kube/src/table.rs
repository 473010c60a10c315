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
fn cells(resource: Resource, entry: Option<&Entry>) -> Vec<(&'static str, String)> {
    let object = entry.map_or(&Value::Null, |entry| &entry.object);
    let field = |path| print(object.at(path));
    let each = |path, name| join(object.at(path).items().iter().map(|item| print(item.at(name))));
    let age = ("Age", age(entry.map_or(0, |entry| entry.created_unix)));
    let keys = || object["data"].fields().chain(object["binaryData"].fields()).count().to_string();
    match resource {
        Resource::ConfigMap => vec![("Data", keys()), age],
        Resource::Secret => vec![("Type", field("type")), ("Data", keys()), age],
        Resource::Namespace => vec![("Status", field("status.phase")), age],
        Resource::Event => vec![("Reason", field("reason")), ("Message", field("message"))],
        Resource::EndpointSlice => {
            vec![("Ports", each("ports", "port")), ("Endpoints", each("endpoints", "addresses"))]
        }
        Resource::Deployment | Resource::StatefulSet => vec![
            ("Ready", format!("{}/{}", field("status.readyReplicas"), field("spec.replicas"))),
            ("Up-to-date", field("status.updatedReplicas")),
            ("Available", field("status.availableReplicas")),
            age,
            ("+Containers", each("spec.template.spec.containers", "name")),
            ("+Images", each("spec.template.spec.containers", "image")),
            ("+Selector", field("spec.selector.matchLabels")),
        ],
        Resource::Pod => {
            let replica = entry.and_then(|entry| entry.replica.clone()).unwrap_or_default();
            let count = object.at("spec.containers").items().len();
            vec![
                ("Ready", format!("{}/{count}", if replica.phase == Phase::Ready { count } else { 0 })),
                ("Status", reason(replica.phase).into()),
                ("Restarts", replica.restarts.to_string()),
                age,
                ("+IP", field("status.podIP")),
                ("+Node", field("spec.nodeName")),
            ]
        }
        Resource::Service => {
            let port = |port: &Value| format!("{}/{}", port["port"], port["protocol"].text());
            let ports = join(object.at("spec.ports").items().iter().map(port));
            vec![("Type", field("spec.type")), ("Port(s)", ports), age, ("+Selector", field("spec.selector"))]
        }
        Resource::Node => {
            let cordon = if object.at("spec.unschedulable") == true { ",SchedulingDisabled" } else { "" };
            vec![
                ("Status", each("status.conditions", "reason") + cordon),
                ("CPU", field("status.allocatable.cpu")),
                ("Memory", field("status.allocatable.memory")),
                ("+Internal-IP", print(&object.at("status.addresses")[0]["address"])),
            ]
        }
    }
}

fn print(value: &Value) -> String {
    match value {
        Value::Null | Value::String(_) => value.text().to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::Array(items) => join(items.iter().map(print)),
        Value::Object(fields) => join(fields.iter().map(|(key, value)| format!("{key}={}", print(value)))),
    }
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(",")
}

fn age(created_unix: u64) -> String {
    let seconds = sdk::unix_time().as_secs().saturating_sub(created_unix);
    let units = [(86_400, 'd'), (3600, 'h'), (60, 'm')];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, 's'));
    if created_unix == 0 { "<unknown>".into() } else { format!("{}{unit}", seconds / length) }
}
