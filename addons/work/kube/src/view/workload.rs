//! Shows the status of a workload, and derives its pods and revisions.

use std::collections::BTreeMap;

use json_patch::merge;
use serde_json::{Value, json};
use work_model::{Amount, Mode, Object, Phase, Replica, Strategy, Workload};

use super::{Entry, condition, job, pod};
use crate::history::{self, CAUSE, Revision};
use crate::json::{Json, items_mut};
use crate::limits::PROGRESS_DEADLINE_S;
use crate::resource::{Id, Resource};

pub(crate) const REVISION: &str = "deployment.kubernetes.io/revision";
const HASH_LABEL: &str = "pod-template-hash";
const UPDATING: &str = "ReplicaSetUpdated";

/// The replicas of a workload, by their state.
struct Counts {
    wanted: usize,
    all: usize,
    ready: usize,
    /// The replicas that stay. Those of a surge do not, so kubectl waits until they are gone.
    updated: usize,
}

/// Returns the objects that are derived from the workload.
pub(super) fn add_status<'a>(
    entry: &mut Entry,
    object: &Object,
    workload: &Workload,
    replicas: impl Iterator<Item = &'a Replica>,
) -> Vec<Entry> {
    let mut ranked: Vec<_> = replicas.collect();
    ranked.sort_by_key(rank);
    if entry.id.resource == Resource::Pod {
        pod::add_status(entry, ranked.pop().cloned().unwrap_or_default());
        return Vec::new();
    }
    let slots: BTreeMap<_, _> = ranked
        .into_iter()
        .map(|replica| (replica.ordinal, replica))
        .collect();
    let slots: Vec<_> = slots.into_values().collect();
    entry.object.set(
        "metadata.generation",
        object.generation.min(i64::MAX.cast_unsigned()),
    );
    match workload.mode {
        Mode::Job(_) => job::add_status(entry, object.uid, &slots),
        Mode::Scheduled(..) => job::add_runs(entry, object.uid, &slots),
        Mode::Replicated | Mode::Daemon => {
            let revisions = history::revisions(&entry.id, &entry.object, &object.manifest);
            let status = status(entry, workload, &slots, &revisions);
            entry.object.set("status", status);
            derive(entry, object.uid, &slots, &revisions)
        }
    }
}

/// The seconds after which a Deployment has stalled if its status does not change.
pub(crate) fn progress_deadline_s(object: &Value) -> Option<u32> {
    let is_updating = object
        .at("status.conditions")
        .items()
        .iter()
        .any(|one| one["reason"] == UPDATING);
    is_updating.then(|| {
        object
            .at("spec.progressDeadlineSeconds")
            .integer()
            .unwrap_or(PROGRESS_DEADLINE_S)
    })
}

pub(crate) fn mark_stalled(object: &mut Value) {
    for progress in items_mut(object, "status.conditions").filter(|one| one["reason"] == UPDATING) {
        merge(
            progress,
            &json!({"status": "False", "reason": "ProgressDeadlineExceeded"}),
        );
    }
}

/// If a slot has two replicas, the one with the higher rank is shown.
fn rank(replica: &&Replica) -> (bool, bool, bool) {
    let is_staying = !matches!(replica.phase, Phase::Stopping | Phase::Lost);
    (
        matches!(replica.phase, Phase::Ready | Phase::Succeeded),
        is_staying,
        replica.is_current,
    )
}

fn status(entry: &Entry, workload: &Workload, slots: &[&Replica], revisions: &[Revision]) -> Value {
    let Counts {
        wanted,
        all,
        ready,
        updated,
    } = Counts::new(workload, slots);
    let generation = entry.object.at("metadata.generation");
    if workload.mode == Mode::Daemon {
        return json!({
            "observedGeneration": generation, "desiredNumberScheduled": wanted, "currentNumberScheduled": all,
            "updatedNumberScheduled": updated, "numberReady": ready, "numberAvailable": ready, "numberMisscheduled": 0,
        });
    }
    let tolerated = match workload.strategy {
        Some(Strategy::Rolling {
            unavailable: Amount::Count(count),
            ..
        }) => count as usize,
        Some(Strategy::Rolling {
            unavailable: Amount::Percent(share),
            ..
        }) => wanted.saturating_mul(share as usize) / 100,
        _ => 0,
    };
    let mut conditions = vec![condition(
        "Available",
        ready >= wanted.saturating_sub(tolerated),
    )];
    let mut status = json!({
        "observedGeneration": generation, "replicas": all, "updatedReplicas": updated, "readyReplicas": ready,
        "availableReplicas": ready,
    });
    if entry.id.resource == Resource::Deployment {
        let reason = if [all, ready, updated] == [wanted; 3] {
            "NewReplicaSetAvailable"
        } else {
            UPDATING
        };
        conditions.push(json!({"type": "Progressing", "status": "True", "reason": reason}));
        status.set("unavailableReplicas", wanted.saturating_sub(ready));
    } else if entry.id.resource == Resource::StatefulSet {
        let name = |index: usize| {
            revisions
                .get(index)
                .map(|revision| revision_name(entry, revision))
        };
        let oldest = slots
            .iter()
            .map(|replica| position(revisions, replica))
            .min();
        let latest = revisions.len().saturating_sub(1);
        status.set("currentRevision", name(oldest.unwrap_or(latest)));
        status.set("updateRevision", name(latest));
        status.set(
            "currentReplicas",
            if updated == all { all } else { all - updated },
        );
    } else {
        status.set("fullyLabeledReplicas", all);
    }
    status.set("conditions", conditions);
    status
}

impl Counts {
    fn new(workload: &Workload, slots: &[&Replica]) -> Self {
        let is_daemon = workload.mode == Mode::Daemon;
        let count = |holds: &dyn Fn(&Replica) -> bool| {
            slots.iter().filter(|replica| holds(replica)).count()
        };
        let stays = |one: &Replica| {
            one.phase != Phase::Stopping && (is_daemon || one.ordinal < workload.replicas)
        };
        Self {
            wanted: if is_daemon {
                slots.len()
            } else {
                workload.replicas as usize
            },
            all: slots.len(),
            ready: count(&|replica| replica.phase == Phase::Ready),
            updated: count(&|replica| replica.is_current && stays(replica)),
        }
    }
}

/// The pods, and a ReplicaSet or ControllerRevision for each revision.
fn derive(
    workload: &mut Entry,
    uid: u64,
    slots: &[&Replica],
    revisions: &[Revision],
) -> Vec<Entry> {
    let Some(latest) = revisions.last() else {
        let template = &pod::shown(workload.object.at("spec.template"), slots.len());
        return slots
            .iter()
            .map(|replica| pod::derive(workload, uid, template, replica))
            .collect();
    };
    let is_deployment = workload.id.resource == Resource::Deployment;
    if is_deployment {
        merge(
            &mut workload.object,
            &json!({"metadata": {"annotations": {REVISION: latest.number.to_string()}}}),
        );
    }
    let mut derived = Vec::new();
    for (index, revision) in revisions.iter().enumerate() {
        let own: Vec<_> = slots
            .iter()
            .copied()
            .filter(|replica| position(revisions, replica) == index)
            .collect();
        let (resource, object) = if is_deployment {
            let wanted =
                (revision.hash == latest.hash).then(|| workload.object.at("spec.replicas").clone());
            (
                Resource::ReplicaSet,
                replica_set(workload, revision, wanted, &own),
            )
        } else {
            (Resource::ControllerRevision, controller_revision(revision))
        };
        let id = Id::new(
            resource,
            &workload.id.namespace,
            &revision_name(workload, revision),
        );
        let hash = u64::from_str_radix(&revision.hash, 16).unwrap_or_default();
        let entry = workload.adopt(Entry::new(id, object, (uid, hash), workload.created_unix));
        let (owner, template) = if is_deployment {
            (&entry, entry.object.at("spec.template"))
        } else {
            (&*workload, &revision.template)
        };
        let template = &pod::shown(template, own.len());
        derived.extend(
            own.into_iter()
                .map(|replica| pod::derive(owner, uid, template, replica)),
        );
        derived.push(entry);
    }
    derived
}

/// The revision that a replica runs. If that is no longer known, it is the one before the current
/// one.
fn position(revisions: &[Revision], replica: &Replica) -> usize {
    let known = revisions
        .iter()
        .rposition(|revision| revision.replicas == replica.revision);
    let guess = revisions
        .len()
        .saturating_sub(if replica.is_current { 1 } else { 2 });
    known.filter(|_| !replica.is_current).unwrap_or(guess)
}

fn revision_name(workload: &Entry, revision: &Revision) -> String {
    format!("{}-{}", workload.id.name, revision.hash)
}

fn replica_set(
    workload: &Entry,
    revision: &Revision,
    wanted: Option<Value>,
    replicas: &[&Replica],
) -> Value {
    let ready = replicas
        .iter()
        .filter(|replica| replica.phase == Phase::Ready)
        .count();
    let labels = json!({HASH_LABEL: revision.hash});
    let annotations =
        json!({REVISION: revision.number.to_string(), CAUSE: revision.cause}).compact();
    let mut spec = json!({
        "replicas": wanted.unwrap_or(replicas.len().into()), "template": revision.template,
        "selector": workload.object.at("spec.selector"),
    });
    merge(
        &mut spec,
        &json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}}),
    );
    json!({
        "metadata": {"labels": spec.at("template.metadata.labels"), "annotations": annotations, "generation": 1},
        "spec": spec,
        "status": {
            "observedGeneration": 1, "replicas": replicas.len(), "fullyLabeledReplicas": replicas.len(),
            "readyReplicas": ready, "availableReplicas": ready,
        },
    })
}

/// `data` is the patch with which kubectl returns to the revision.
fn controller_revision(revision: &Revision) -> Value {
    let mut template = revision.template.clone();
    template.set("$patch", "replace");
    let annotations = json!({CAUSE: revision.cause}).compact();
    json!({
        "metadata": json!({"labels": template.at("metadata.labels"), "annotations": annotations}).compact(),
        "revision": revision.number, "data": {"spec": {"template": template}},
    })
}
