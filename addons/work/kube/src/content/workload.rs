//! Converts the kinds that run pods: their number, their rollouts, and when they end.

use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use work_model::{Amount, Concurrency, Fact, Job, Mode, Restart, Schedule, Strategy, Workload};

use super::pod::Pod;
use crate::json::Json;
use crate::limits::GRACE_DEFAULT_S;
use crate::report::Report;
use crate::resource::{Id, Resource};
use crate::selector::Selector;

// Annotations for the settings that Kubernetes lacks.
pub(crate) const EXCLUSIVE: &str = "hopmesh/exclusive";
pub(crate) const ETCD_MEMBERS: &str = "hopmesh/etcd-members";
pub(crate) const GRACE: &str = "hopmesh/grace-seconds";
pub(crate) const TOPIC: &str = "hopmesh/topic";
/// A hash of the files that a template cannot show, by which kubectl tells two versions apart.
pub(crate) const FILES: &str = "hopmesh/files";

pub(super) fn convert(id: &Id, object: &Value, report: &mut Report) -> Workload {
    let spec = &object["spec"];
    let pod = Pod::new(id, object);
    check_selector(&pod, spec, report);
    let mut workload = Workload {
        replicas: spec["replicas"]
            .integer()
            .or(spec["completions"].integer())
            .unwrap_or(1),
        template: pod.template(report),
        selector: pod.node_selector(report),
        mode: report.take(mode(&pod, spec)).unwrap_or_default(),
        strategy: report.take(strategy(id.resource, spec)),
        min_ready_s: spec["minReadySeconds"].integer().unwrap_or(0),
        starts_in_order: id.resource == Resource::StatefulSet
            && spec["podManagementPolicy"] != "Parallel",
        is_one_per_machine: pod.is_one_per_machine(report),
        ..Workload::default()
    };
    if id.resource == Resource::StatefulSet {
        workload.template.hostname = None;
        workload.template.subdomain = spec["serviceName"].word().map(str::to_owned);
    }
    if spec["completionMode"] == "Indexed" {
        for container in &mut workload.template.containers {
            container
                .facts
                .insert("JOB_COMPLETION_INDEX".into(), Fact::Ordinal);
        }
    }
    add_settings(&mut workload, object.at("metadata.annotations"), report);
    workload
}

fn check_selector(pod: &Pod<'_>, spec: &Value, report: &mut Report) {
    let selector = if pod.id.resource == Resource::ReplicationController {
        json!({"matchLabels": spec["selector"]})
    } else {
        spec["selector"].clone()
    };
    let is_needed = ![Resource::Pod, Resource::CronJob].contains(&pod.id.resource);
    let is_selected = Selector::from_object(&selector).selects(&pod.metadata["labels"]);
    report.require(
        !is_needed || is_selected,
        "spec.selector must match spec.template.metadata.labels",
    );
}

fn mode(pod: &Pod<'_>, spec: &Value) -> Result<Mode> {
    let restart = match pod.spec["restartPolicy"].text() {
        "Never" => Restart::Never,
        "OnFailure" => Restart::OnFailure,
        _ => Restart::Always,
    };
    Ok(match (pod.id.resource, restart) {
        (Resource::Job | Resource::CronJob, Restart::Always) => {
            bail!("the restartPolicy of a job must be OnFailure or Never")
        }
        (Resource::Job, _) => Mode::Job(job(spec, restart)),
        (Resource::CronJob, _) => {
            Mode::Scheduled(job(spec.at("jobTemplate.spec"), restart), schedule(spec)?)
        }
        (Resource::DaemonSet, Restart::Always) => Mode::Daemon,
        (_, Restart::Always) => Mode::Replicated,
        (Resource::Pod, _) => {
            let failures_max = if restart == Restart::Never {
                0
            } else {
                u32::MAX
            };
            Mode::Job(Job {
                parallelism: 1,
                restart,
                failures_max,
                ..Job::default()
            })
        }
        _ => bail!("restartPolicy must be Always: use a Job for pods that end"),
    })
}

fn job(spec: &Value, restart: Restart) -> Job {
    Job {
        parallelism: if spec["suspend"] == true {
            0
        } else {
            spec["parallelism"].integer().unwrap_or(1)
        },
        restart,
        failures_max: spec["backoffLimit"].integer().unwrap_or(6),
        deadline_s: spec["activeDeadlineSeconds"].integer(),
        ttl_s: spec["ttlSecondsAfterFinished"].integer(),
    }
}

fn schedule(spec: &Value) -> Result<Schedule> {
    let is_single = |field: &str| {
        spec.at("jobTemplate.spec")[field]
            .integer()
            .is_none_or(|count| count == 1)
    };
    ensure!(
        is_single("completions") && is_single("parallelism"),
        "each run of a CronJob has one pod: omit completions and parallelism"
    );
    Ok(Schedule {
        cron: spec["schedule"]
            .word()
            .context("spec.schedule needs five fields, as in crontab")?
            .to_owned(),
        time_zone: spec["timeZone"].word().map(str::to_owned),
        concurrency: match spec["concurrencyPolicy"].text() {
            "Forbid" => Concurrency::Forbid,
            "Replace" => Concurrency::Replace,
            _ => Concurrency::Allow,
        },
        start_deadline_s: spec["startingDeadlineSeconds"].integer(),
        is_suspended: spec["suspend"] == true,
        successes_kept: spec["successfulJobsHistoryLimit"]
            .integer()
            .unwrap_or_default(),
        failures_kept: spec["failedJobsHistoryLimit"].integer().unwrap_or_default(),
    })
}

fn strategy(resource: Resource, spec: &Value) -> Result<Strategy> {
    let strategy = spec.get("strategy").unwrap_or(&spec["updateStrategy"]);
    match (resource, strategy["type"].text()) {
        (Resource::Pod, _) | (_, "Recreate") => return Ok(Strategy::Recreate),
        (Resource::StatefulSet, "RollingUpdate") => return Ok(Strategy::Descending),
        (_, "RollingUpdate") => {}
        _ => return Ok(Strategy::OnDelete),
    }
    let surge = amount(strategy, "maxSurge")?;
    let unavailable = amount(strategy, "maxUnavailable")?;
    let is_zero = |amount| matches!(amount, Amount::Count(0) | Amount::Percent(0));
    ensure!(
        !is_zero(surge) || !is_zero(unavailable),
        "maxSurge and maxUnavailable cannot both be 0"
    );
    ensure!(
        resource != Resource::DaemonSet || !is_zero(unavailable),
        "a machine runs one pod of a DaemonSet at a time: set maxUnavailable instead of maxSurge"
    );
    Ok(Strategy::Rolling { surge, unavailable })
}

fn amount(strategy: &Value, field: &str) -> Result<Amount> {
    let value = &strategy["rollingUpdate"][field];
    let percent = value
        .text()
        .strip_suffix('%')
        .and_then(|number| number.parse().ok());
    let amount = value
        .integer()
        .map(Amount::Count)
        .or(percent.map(Amount::Percent));
    amount.with_context(|| format!("{field} must be a number or a percentage, not {value}"))
}

fn add_settings(workload: &mut Workload, annotations: &Value, report: &mut Report) {
    let keys = annotations.fields().map(|(key, _)| key);
    let unknown =
        keys.filter(|key| ![EXCLUSIVE, ETCD_MEMBERS, GRACE, TOPIC].contains(&key.as_str()));
    let misplaced = workload
        .template
        .annotations
        .keys()
        .filter(|key| *key != FILES);
    for key in unknown
        .chain(misplaced)
        .filter(|key| key.starts_with("hopmesh/"))
    {
        report.refuse(format!(
            "the annotation {key} is misspelt, or belongs in the top-level metadata"
        ));
    }
    workload.is_exclusive = setting(annotations, EXCLUSIVE, report).unwrap_or(false);
    workload.template.topic = setting(annotations, TOPIC, report);
    workload.grace_s = setting(annotations, GRACE, report).unwrap_or(GRACE_DEFAULT_S);
    let members_default = if workload.is_exclusive { 3 } else { 0 };
    workload.etcd_members = setting(annotations, ETCD_MEMBERS, report).unwrap_or(members_default);
}

fn setting<T: FromStr>(annotations: &Value, key: &str, report: &mut Report) -> Option<T> {
    let value = annotations[key].as_str()?.parse().ok();
    report
        .take(value.with_context(|| format!("the annotation {key} cannot be {}", annotations[key])))
}
