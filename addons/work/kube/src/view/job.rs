//! Shows the status of a Job, and the runs of a CronJob.

use json_patch::merge;
use serde_json::{Value, json};
use work_model::{Phase, Replica};

use super::{Entry, condition, pod};
use crate::defaults::normalise;
use crate::json::{Json, timestamp};
use crate::resource::{Id, Resource};

/// Returns the pods. `uid` is that of the workload.
pub(super) fn add_status(job: &mut Entry, uid: u64, replicas: &[&Replica]) -> Vec<Entry> {
    let count = |phase| {
        replicas
            .iter()
            .filter(|replica| replica.phase == phase)
            .count()
    };
    let succeeded = count(Phase::Succeeded);
    let failure = replicas
        .iter()
        .find(|replica| replica.phase == Phase::Failed);
    let is_complete =
        succeeded >= job.object.at("spec.completions").integer().unwrap_or(1) as usize;
    let outcome = match failure {
        _ if is_complete => Some(condition("Complete", true)),
        Some(replica) => {
            Some(json!({"type": "Failed", "status": "True", "message": replica.problem}).compact())
        }
        None => (job.object.at("spec.suspend") == true).then(|| condition("Suspended", true)),
    };
    let finished = replicas
        .iter()
        .map(|replica| replica.finished_unix)
        .max()
        .filter(|_| is_complete);
    let status = json!({
        "conditions": outcome.as_slice(), "succeeded": succeeded, "failed": count(Phase::Failed),
        "active": count(Phase::Starting) + count(Phase::Ready) + count(Phase::Failing), "ready": count(Phase::Ready),
        "startTime": timestamp(job.created_unix), "completionTime": finished.and_then(timestamp),
    });
    job.object.set("status", status.compact());
    let template = pod::shown(job.object.at("spec.template"), replicas.len());
    replicas
        .iter()
        .map(|replica| pod::derive(job, uid, &template, replica))
        .collect()
}

/// Returns a Job and a pod for each run. The ordinal of a replica is its scheduled minute.
pub(super) fn add_runs(schedule: &mut Entry, uid: u64, replicas: &[&Replica]) -> Vec<Entry> {
    let mut derived = Vec::new();
    let mut status = json!({});
    let mut active = Vec::new();
    let mut template = schedule.object.at("spec.jobTemplate").clone();
    template.set(
        "spec.template",
        pod::shown(template.at("spec.template"), replicas.len()),
    );
    for replica in replicas {
        let scheduled_unix = u64::from(replica.ordinal) * 60;
        let name = format!("{}-{}", schedule.id.name, replica.ordinal);
        let id = Id::new(Resource::Job, &schedule.id.namespace, &name);
        let object = normalise(&id, template.clone());
        let mut run = schedule.adopt(Entry::new(
            id,
            object,
            (uid, scheduled_unix),
            scheduled_unix,
        ));
        derived.extend(add_status(&mut run, uid, &[replica]));
        status.set("lastScheduleTime", timestamp(scheduled_unix));
        if replica.phase == Phase::Succeeded {
            status.set("lastSuccessfulTime", timestamp(replica.finished_unix));
        } else if replica.phase != Phase::Failed {
            active.push(run.reference());
        }
        derived.push(run);
    }
    merge(
        &mut status,
        &json!({"active": Value::from(active)}).compact(),
    );
    schedule.object.set("status", status);
    derived
}
