//! Get, list and watch.

use std::future::ready;
use std::iter::once;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::header::ACCEPT;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::http::{self, Request, Response, Result, Status};
use crate::json::Json;
use crate::resource::Id;
use crate::selector::Selector;
use crate::store::{Change, Store, VERSION};
use crate::table::table;
use crate::view::Entry;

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
    Ok(http::json(
        &Query::parse(id.clone(), request)?.present(store.get(id)?),
    ))
}

pub(crate) fn list(store: &Store, scope: Id, request: &Request) -> Result<Response> {
    let resource = scope.resource;
    let query = Query::parse(scope, request)?;
    let (version, entries) = store.list(|entry| query.matches(entry));
    if query.wants_table {
        let mut list = table(resource, &entries);
        list.set(VERSION, version.to_string());
        return Ok(http::json(&list));
    }
    // Each item is encoded when the client reads it, so a client that stalls holds no copy of the
    // list.
    let start = format!(
        r#"{{"apiVersion":"{}","kind":"{}List","metadata":{{"resourceVersion":"{version}"}},"items":["#,
        resource.api_version(),
        resource.kind()
    );
    let item = |(index, entry): (usize, Rc<Entry>)| {
        format!("{}{}", if index == 0 { "" } else { "," }, entry.object)
    };
    let parts = once(start)
        .chain(entries.into_iter().enumerate().map(item))
        .chain(once("]}".into()));
    Ok(http::stream(
        http::JSON,
        stream::iter(parts.map(Bytes::from)),
    ))
}

/// The watch ends instead of sending a change once `is_allowed` is false.
pub(crate) fn watch(
    store: Rc<Store>,
    scope: Id,
    request: &Request,
    is_allowed: impl Fn() -> bool + 'static,
) -> Result<Response> {
    if request.flag("sendInitialEvents") {
        return Err(Status::invalid(
            "Hopmesh does not support sendInitialEvents: list, then watch",
        ));
    }
    let query = Rc::new(Query::parse(scope, request)?);
    let duration = request
        .number("timeoutSeconds")?
        .filter(|seconds| *seconds > 0)
        .map(Duration::from_secs);
    let (version, existing) = match request.number("resourceVersion")? {
        None | Some(0) => store.list(|entry| query.matches(entry)),
        Some(version) => (version, Vec::new()),
    };
    let changes = stream::unfold(Some((store, query.clone(), version)), async |position| {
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
    let changes = changes.take_while(move |_| ready(is_allowed()));
    let existing = existing
        .into_iter()
        .map(move |entry| line("ADDED", &query.present(entry)));
    let end = sleep(duration.unwrap_or(Duration::MAX));
    Ok(http::stream(
        http::JSON,
        stream::iter(existing).chain(changes.take_until(end)),
    ))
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
            return Err(Status::invalid(format!(
                "Hopmesh cannot select by the field {key}"
            )));
        }
        Ok(Self {
            scope,
            labels,
            fields,
            wants_table: request.header(ACCEPT).contains("as=Table"),
        })
    }

    fn matches(&self, Entry { id, object, .. }: &Entry) -> bool {
        id.resource == self.scope.resource
            && (self.scope.namespace.is_empty() || id.namespace == self.scope.namespace)
            && (self.scope.name.is_empty() || id.name == self.scope.name)
            && self
                .labels
                .matches(|key| object.at("metadata.labels")[key].clone())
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
        if self.wants_table {
            table(self.scope.resource, &[entry])
        } else {
            entry.object.clone()
        }
    }
}

fn line(kind: &str, object: &Value) -> Bytes {
    format!("{}\n", json!({"type": kind, "object": object})).into()
}
