//! Get, list and watch, with their selectors and tables.

use std::iter::once;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::header::ACCEPT;
use serde_json::{Value, json};
use tokio::time::sleep;
use work_model::Phase;

use crate::http::{self, Request, Response, Result, Status};
use crate::json::Json;
use crate::resource::{Id, Resource};
use crate::store::{Change, Store, VERSION};
use crate::view::{Entry, reason};

/// A misspelt field is refused: with `!=`, it would select everything for deletion.
const SELECTABLE: [&str; 10] = [
    "metadata.name",
    "metadata.namespace",
    "spec.nodeName",
    "status.phase",
    "status.podIP",
    "type",
    "involvedObject.kind",
    "involvedObject.name",
    "involvedObject.namespace",
    "involvedObject.uid",
];

pub(crate) fn get(store: &Store, id: &Id, request: &Request) -> Result<Response> {
    Ok(http::json(&Query::parse(id.clone(), request)?.present(store.get(id)?)))
}

pub(crate) fn list(store: &Store, scope: Id, request: &Request) -> Result<Response> {
    let resource = scope.resource;
    let query = Query::parse(scope, request)?;
    let (version, entries) = store.list(|entry| query.matches(entry));
    let mut list = if query.wants_table {
        table(resource, &entries)
    } else {
        let items: Vec<_> = entries.iter().map(|entry| &entry.object).collect();
        json!({"apiVersion": resource.api_version(), "kind": resource.kind() + "List", "items": items})
    };
    list.set(VERSION, version.to_string());
    Ok(http::json(&list))
}

pub(crate) fn watch(store: Rc<Store>, scope: Id, request: &Request) -> Result<Response> {
    if request.flag("sendInitialEvents") {
        return Err(Status::invalid("Hopmesh does not support sendInitialEvents: list, then watch"));
    }
    let query = Query::parse(scope, request)?;
    let duration = request.number("timeoutSeconds")?.filter(|seconds| *seconds > 0).map(Duration::from_secs);
    let (version, existing) = match request.number("resourceVersion")? {
        None | Some(0) => store.list(|entry| query.matches(entry)),
        Some(version) => (version, Vec::new()),
    };
    let existing: Vec<_> = existing.into_iter().map(|entry| line("ADDED", &query.present(entry))).collect();
    let changes = stream::unfold(Some((store, query, version)), async |position| {
        let (store, query, mut version) = position?;
        loop {
            let change = store.change_after(version).await;
            version = version.saturating_add(1);
            match change.map(|change| query.event(change, version)) {
                Ok(Some(event)) => return Some((event, Some((store, query, version)))),
                Ok(None) => {}
                Err(status) => return Some((line("ERROR", &status.to_json()), None)),
            }
        }
    });
    let end = sleep(duration.unwrap_or(Duration::MAX));
    Ok(http::stream(http::JSON, stream::iter(existing).chain(changes.take_until(end))))
}

/// The subresource `scale` of a workload.
pub(crate) fn scale(workload: &Value) -> Value {
    json!({
        "apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": workload["metadata"],
        "spec": {"replicas": workload.at("spec.replicas")}, "status": {"replicas": workload.at("status.replicas")},
    })
}

struct Query {
    scope: Id,
    labels: Selector,
    fields: Selector,
    wants_table: bool,
}

impl Query {
    fn parse(scope: Id, request: &Request) -> Result<Self> {
        let selector = |name| Selector::parse(&request.parameter(name).unwrap_or_default());
        let labels = selector("labelSelector")?;
        let fields = selector("fieldSelector")?;
        if let Some(key) = fields.keys().find(|key| !SELECTABLE.contains(key)) {
            return Err(Status::invalid(format!("Hopmesh cannot select by the field {key}")));
        }
        Ok(Self { scope, labels, fields, wants_table: request.header(ACCEPT).contains("as=Table") })
    }

    fn matches(&self, Entry { id, object, .. }: &Entry) -> bool {
        id.resource == self.scope.resource
            && (self.scope.namespace.is_empty() || id.namespace == self.scope.namespace)
            && (self.scope.name.is_empty() || id.name == self.scope.name)
            && self.labels.matches(|key| object.at("metadata.labels")[key].clone())
            && self.fields.matches(|path| object.at(path).text().into())
    }

    /// An object that starts or stops matching counts as added or deleted.
    fn event(&self, change: Change, version: u64) -> Option<Bytes> {
        let (kind, entry) =
            match [change.old, change.new].map(|entry| entry.filter(|entry| self.matches(entry))) {
                [None, new] => ("ADDED", new?),
                [Some(_), Some(new)] => ("MODIFIED", new),
                [Some(old), None] => ("DELETED", old),
            };
        let mut object = self.present(entry);
        object.set(VERSION, version.to_string());
        Some(line(kind, &object))
    }

    fn present(&self, entry: Rc<Entry>) -> Value {
        if self.wants_table { table(self.scope.resource, &[entry]) } else { entry.object.clone() }
    }
}

fn line(kind: &str, object: &Value) -> Bytes {
    format!("{}\n", json!({"type": kind, "object": object})).into()
}

/// A label selector or field selector: requirements that must all be met.
struct Selector(Vec<Requirement>);

struct Requirement {
    key: String,
    /// `None` accepts any value.
    values: Option<Vec<String>>,
    is_negated: bool,
}

impl Selector {
    /// Parses a list such as `a=1,b!=2,c in (3,4),d notin (5),e,!f`.
    fn parse(text: &str) -> Result<Self> {
        let mut is_in_set = false;
        let parts = text.split(|character| {
            is_in_set = character == '(' || is_in_set && character != ')';
            character == ',' && !is_in_set
        });
        let requirements = parts.filter(|_| !text.is_empty()).map(|part| Requirement::parse(part.trim()));
        let invalid = || Status::invalid(format!("cannot parse the selector {text:?}"));
        requirements.collect::<Option<_>>().map(Self).ok_or_else(invalid)
    }

    fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|requirement| requirement.key.as_str())
    }

    fn matches(&self, value_of: impl Fn(&str) -> Value) -> bool {
        self.0.iter().all(|Requirement { key, values, is_negated }| {
            let value = value_of(key);
            *is_negated
                != values.as_ref().map_or(!value.is_null(), |values| values.iter().any(|one| value == *one))
        })
    }
}

impl Requirement {
    fn parse(text: &str) -> Option<Self> {
        let operators = ["!=", "==", "=", " notin", " in"];
        let found = operators.into_iter().find_map(|operator| Some((operator, text.split_once(operator)?)));
        let (key, values, is_negated) = match found {
            Some((operator, (key, value))) if operator.ends_with('=') => (key, Some(value), operator == "!="),
            Some((operator, (key, set))) => {
                (key, Some(set.trim().strip_prefix('(')?.strip_suffix(')')?), operator == " notin")
            }
            None => (text.strip_prefix('!').unwrap_or(text), None, text.starts_with('!')),
        };
        let key = key.trim().to_owned();
        let values: Option<Vec<_>> =
            values.map(|set| set.split(',').map(|value| value.trim().to_owned()).collect());
        let is_word =
            |word: &String| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte));
        let is_valid = !key.is_empty() && is_word(&key) && values.iter().flatten().all(is_word);
        is_valid.then_some(Self { key, values, is_negated })
    }
}

/// The columns of `kubectl get`.
fn table(resource: Resource, entries: &[Rc<Entry>]) -> Value {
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
