//! Shows a replica as a pod.

use json_patch::merge;
use serde_json::{Value, json};
use work_model::{Phase, Replica, pod_uid};

use super::{Entry, condition};
use crate::content::{POD_INDEX_LABEL, POD_NAME_LABEL};
use crate::json::{Json, timestamp};
use crate::limits::POD_TEMPLATES_BYTES_MAX;
use crate::resource::{Id, Resource};

/// The status of a pod in one word.
pub(crate) fn reason(replica: &Replica) -> &'static str {
    match replica.phase {
        Phase::Pending => "Pending",
        Phase::Starting => "Starting",
        Phase::Ready => "Running",
        Phase::Failing if replica.restarts == 0 => "CannotStart",
        Phase::Failing => "CrashLoopBackOff",
        Phase::Stopping => "Terminating",
        Phase::Lost => "NodeLost",
        Phase::Succeeded => "Completed",
        Phase::Failed => "Error",
    }
}

/// The part of a template that this many pods show. Each has a copy, so they may get only the
/// fields that lists and endpoints need, or none.
pub(super) fn shown(template: &Value, pods: usize) -> Value {
    let fits = |value: &Value| value.to_string().len() * pods <= POD_TEMPLATES_BYTES_MAX;
    if pods <= 1 || fits(template) {
        return template.clone();
    }
    let outline = |one: &Value| {
        json!({"name": one["name"], "image": one["image"], "ports": one["ports"]}).compact()
    };
    let containers: Value = template
        .at("spec.containers")
        .items()
        .iter()
        .map(outline)
        .collect();
    let labels = template.at("metadata.labels").labels();
    let outline = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    if fits(&outline) {
        outline
    } else {
        json!({"spec": {"containers": []}})
    }
}

/// The pod of a replica. `uid` is that of the workload.
pub(super) fn derive(owner: &Entry, uid: u64, template: &Value, replica: &Replica) -> Entry {
    let workload = owner.source.as_ref().unwrap_or(&owner.id);
    let name = format!("{}-{}", workload.name, replica.ordinal);
    let mut object = template.clone();
    if workload.resource == Resource::StatefulSet {
        let labels = json!({POD_NAME_LABEL: name, POD_INDEX_LABEL: replica.ordinal.to_string()});
        merge(&mut object, &json!({"metadata": {"labels": labels}}));
        object.set("spec.hostname", name.as_str());
        object.set("spec.subdomain", owner.object.at("spec.serviceName").word());
    }
    let id = Id::new(Resource::Pod, &workload.namespace, &name);
    let mut entry = Entry::new(
        id,
        object,
        (0, 0),
        replica.started_unix.max(owner.created_unix),
    );
    entry.object.set(
        "metadata.uid",
        pod_uid(uid, replica.ordinal, replica.started_unix),
    );
    add_status(&mut entry, replica.clone());
    owner.adopt(entry)
}

pub(super) fn add_status(pod: &mut Entry, replica: Replica) {
    let is_ready = replica.phase == Phase::Ready;
    let phase = match replica.phase {
        Phase::Starting if replica.is_running => "Running",
        Phase::Pending | Phase::Starting => "Pending",
        Phase::Failing if replica.restarts == 0 => "Pending",
        Phase::Ready | Phase::Failing | Phase::Stopping => "Running",
        Phase::Lost => "Unknown",
        Phase::Succeeded => "Succeeded",
        Phase::Failed => "Failed",
    };
    let main = pod.object.at("spec.containers").items();
    let containers = main
        .iter()
        .enumerate()
        .map(|(index, spec)| container(spec, index, &replica));
    let mut ready = condition("Ready", is_ready);
    ready.set("message", replica.problem.clone());
    let status = json!({
        "phase": phase, "message": replica.problem, "startTime": timestamp(replica.started_unix),
        "podIP": replica.addresses.first(),
        "podIPs": replica.addresses.iter().map(|address| json!({"ip": address})).collect::<Value>(),
        "conditions": [condition("PodScheduled", replica.node.is_some()), ready],
        "containerStatuses": containers.collect::<Value>(),
    });
    pod.object.set("status", status.compact());
    if pod.object.at("spec.nodeName").is_blank() {
        pod.object.set("spec.nodeName", replica.node.clone());
    }
    pod.replica = Some(replica);
}

/// A machine reports one state for all containers of a replica.
fn container(spec: &Value, index: usize, replica: &Replica) -> Value {
    let started = timestamp(replica.started_unix);
    let reason = reason(replica);
    let running = json!({"running": {"startedAt": started}});
    let state = match replica.phase {
        Phase::Ready => running,
        Phase::Starting if replica.is_running => running,
        Phase::Succeeded | Phase::Failed => json!({"terminated": {
            "exitCode": replica.exit_code.unwrap_or((replica.phase == Phase::Failed).into()), "reason": reason,
            "startedAt": started, "finishedAt": timestamp(replica.finished_unix),
        }}),
        Phase::Pending | Phase::Starting | Phase::Failing | Phase::Stopping | Phase::Lost => {
            json!({"waiting": json!({"reason": reason, "message": replica.problem}).compact()})
        }
    };
    json!({
        "name": spec["name"], "image": spec["image"], "imageID": replica.digests.get(index).map_or("", String::as_str),
        "ready": replica.phase == Phase::Ready, "state": state,
        "restartCount": i32::try_from(replica.restarts).unwrap_or(i32::MAX),
    })
}

/// The current problem of a pod. Past events are not kept.
pub(super) fn event(pod: &Entry) -> Option<Entry> {
    let replica = pod.replica.as_ref()?;
    let mut event = json!({
        "type": "Warning", "reason": reason(replica), "message": replica.problem.as_ref()?,
        "involvedObject": pod.reference(), "source": {"component": "hopmesh"},
    });
    event.set("involvedObject.namespace", pod.id.namespace.as_str());
    Some(pod.derive(Resource::Event, event))
}
