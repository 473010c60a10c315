//! The earlier templates of a workload, for `kubectl rollout history` and `undo`.
//!
//! They are in the field `history` of `Manifest::kubernetes`, oldest first. Other members write it,
//! so nothing in it is trusted.

use serde_json::{Value, json};
use work_model::{Content, Key, Manifest, Workload};

use crate::json::Json;
use crate::limits::{REVISIONS_BYTES_MAX, REVISIONS_MAX};
use crate::resource::{Id, Resource};
use crate::{content, export, schema};

pub(crate) const CAUSE: &str = "kubernetes.io/change-cause";

/// One template of a workload.
pub(crate) struct Revision {
    /// Counts from 1.
    pub(crate) number: u32,
    /// Identifies the template, however it is written.
    pub(crate) hash: String,
    pub(crate) template: Value,
    pub(crate) cause: Option<String>,
    /// The [`Workload::revision`] of its replicas.
    pub(crate) replicas: u64,
    /// The files of each container, which the template cannot show.
    files: Value,
}

/// Gives `next` the history of `previous`, and adds the previous template if it is being replaced.
///
/// Calling this again changes nothing.
#[must_use]
pub fn with_history(key: &Key, previous: Option<&Manifest>, mut next: Manifest) -> Manifest {
    let Some(previous) =
        previous.filter(|previous| matches!(previous.content, Content::Workload(_)))
    else {
        return next;
    };
    let (id, shown) = export::object(key, previous);
    let mut all = revisions(&id, &shown, previous);
    let (next_id, object) = export::object(key, &next);
    let Some(wanted) = current(&next_id, &object, &next, 0).filter(|_| next_id == id) else {
        return next;
    };
    let Some(last) = all.last() else { return next };
    let number = last
        .number
        .saturating_add((last.hash != wanted.hash).into());
    all.retain(|revision| revision.hash != wanted.hash);
    let limit = object
        .at("spec.revisionHistoryLimit")
        .integer()
        .map_or(REVISIONS_MAX, |limit| limit as usize);
    let mut bytes = 0;
    let fits = |entry: &Value| {
        bytes += entry.to_string().len();
        bytes <= REVISIONS_BYTES_MAX
    };
    let entries = all
        .iter()
        .rev()
        .take(limit.min(REVISIONS_MAX))
        .map(Revision::to_json);
    let mut history: Vec<_> = entries.take_while(fits).collect();
    history.reverse();
    if number > 1 {
        let state = next.kubernetes.get_or_insert_default();
        state.set("revision", number);
        state.set("history", history);
    }
    next
}

/// Restores the hidden files of a template that returns from the history.
pub(crate) fn restore_files(id: &Id, object: &Value, previous: &Manifest, workload: &mut Workload) {
    let wanted = hash(id, object);
    let Some(revision) = earlier(previous).find(|revision| Some(&revision.hash) == wanted.as_ref())
    else {
        return;
    };
    for container in &mut workload.template.containers {
        container.files = revision.files[&container.name].labels();
    }
}

/// The earlier revisions, and then the current one. The list is empty for kinds without a history.
pub(crate) fn revisions(id: &Id, object: &Value, manifest: &Manifest) -> Vec<Revision> {
    let number = manifest
        .kubernetes
        .as_ref()
        .and_then(|state| state["revision"].integer())
        .unwrap_or(1);
    let Some(current) = current(id, object, manifest, number) else {
        return Vec::new();
    };
    let mut all: Vec<_> = earlier(manifest)
        .filter(|revision| revision.hash != current.hash)
        .collect();
    all.push(current);
    all
}

fn earlier(manifest: &Manifest) -> impl Iterator<Item = Revision> {
    let entries = manifest
        .kubernetes
        .iter()
        .flat_map(|state| state["history"].items());
    entries.take(REVISIONS_MAX).filter_map(Revision::from_json)
}

fn current(id: &Id, object: &Value, manifest: &Manifest, number: u32) -> Option<Revision> {
    let has_history = matches!(
        id.resource,
        Resource::DaemonSet | Resource::Deployment | Resource::StatefulSet
    );
    let (Content::Workload(workload), true) = (&manifest.content, has_history) else {
        return None;
    };
    let files = workload
        .template
        .containers
        .iter()
        .map(|one| (&one.name, json!(one.files)));
    Some(Revision {
        number,
        hash: hash(id, object)?,
        template: object.at("spec.template").clone(),
        cause: object.at("metadata.annotations")[CAUSE]
            .word()
            .map(str::to_owned),
        replicas: workload.revision(),
        files: files.collect::<Value>().compact(),
    })
}

/// kubectl rewrites a template when it sends it back, for example its quantities. So the hash
/// covers its meaning.
fn hash(id: &Id, object: &Value) -> Option<String> {
    let Content::Workload(workload) = content::convert(id, object, &mut Default::default()) else {
        return None;
    };
    let mut plain = Workload {
        template: workload.template,
        ..Workload::default()
    };
    plain.template.topic = None;
    plain.template.annotations.insert(
        String::new(),
        json!([workload.selector, workload.is_one_per_machine]).to_string(),
    );
    Some(format!("{:010x}", plain.revision() >> 24))
}

impl Revision {
    fn to_json(&self) -> Value {
        let entry = json!({
            "number": self.number, "hash": self.hash, "template": self.template, "cause": self.cause,
            "replicas": self.replicas, "files": self.files,
        });
        entry.compact()
    }

    fn from_json(entry: &Value) -> Option<Self> {
        let hash = u64::from_str_radix(entry["hash"].text(), 16).ok()?;
        schema::is_valid(&entry["template"], "Template").then_some(Self {
            number: entry["number"].integer()?,
            hash: format!("{hash:010x}"),
            template: entry["template"].clone(),
            cause: entry["cause"].word().map(str::to_owned),
            replicas: entry["replicas"].as_u64()?,
            files: entry["files"].clone(),
        })
    }
}
