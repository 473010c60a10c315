//! The number of a service's replicas, their machines, their restarts and their updates.

use anyhow::{Context, Result, bail};
use work_model::{Amount, Job, Labels, Mode, Restart, Strategy, Workload};

use crate::findings::Findings;
use crate::keys::Keys;
use crate::limits::UPDATE_PARALLELISM;
use crate::units;

/// A workload that lacks its template.
pub(crate) fn read(keys: &mut Keys<'_>, deploy: &mut Keys<'_>) -> Workload {
    let replicas = deploy.scalar("replicas", units::count);
    let replicas = replicas.or(keys.scalar("scale", units::count)).unwrap_or(1);
    let mut workload = Workload {
        replicas,
        selector: selector(keys, deploy.section("placement")),
        mode: mode(keys, deploy, replicas),
        // Programs that were written for Compose do not expect a second copy.
        strategy: Some(Strategy::Recreate),
        ..Workload::default()
    };
    if workload.job().is_some() {
        deploy.ignore_because(&["update_config"], "the service lacks `restart: always`");
    } else if deploy.has("update_config") {
        set_updates(&mut workload, deploy.section("update_config"));
    }
    deploy.ignore_because(&["rollback_config"], "a failed update only pauses");
    deploy.ignore(&["labels"]);
    workload
}

/// Whether an update starts a new replica before it stops an old one.
pub(crate) fn starts_first(workload: &Workload) -> bool {
    matches!(
        workload.strategy,
        Some(Strategy::Rolling {
            unavailable: Amount::Count(0),
            ..
        })
    )
}

/// Adds a note if `start-first` is impossible.
pub(crate) fn note_missing_overlap(workload: &Workload, place: &str, findings: &Findings) {
    let is_bound = workload.claims().next().is_some() || workload.mode == Mode::Daemon;
    if starts_first(workload) && is_bound {
        findings.note(format!(
            "{place}.deploy.update_config: the old replica stops first, because the service has \
             volumes or is global."
        ));
    }
}

fn set_updates(workload: &mut Workload, mut keys: Keys<'_>) {
    let none = Amount::Count(0);
    let at_a_time = match keys.scalar("parallelism", units::count) {
        Some(0) => Amount::Percent(100),
        count => Amount::Count(count.unwrap_or(UPDATE_PARALLELISM)),
    };
    let starts_first = keys.scalar("order", |text| {
        units::is_second(text, ["stop-first", "start-first"])
    });
    workload.strategy = Some(if starts_first == Some(true) {
        Strategy::Rolling {
            surge: at_a_time,
            unavailable: none,
        }
    } else {
        Strategy::Rolling {
            surge: none,
            unavailable: at_a_time,
        }
    });

    let delay_s = keys.scalar("delay", units::seconds);
    let monitor_s = keys.scalar("monitor", units::seconds);
    workload.min_ready_s = delay_s.max(monitor_s).unwrap_or(0);

    if keys
        .text("failure_action")
        .is_some_and(|action| action != "pause")
    {
        keys.note("failure_action", "a failed update only pauses");
    }
    keys.ignore_because(&["max_failure_ratio"], "the first failure pauses an update");
    keys.finish();
}

/// A service that does not restart after a success is a job, even if it never ends.
fn mode(keys: &mut Keys<'_>, deploy: &mut Keys<'_>, replicas: u32) -> Mode {
    let short = keys.scalar("restart", |text| match text.split_once(':') {
        Some((text, attempts)) => restart(text, Some(units::count(attempts)?), replicas),
        None => restart(text, None, replicas),
    });
    let long = restart_policy(deploy, replicas);
    let is_global = deploy.scalar("mode", |text| {
        units::is_second(text, ["replicated", "global"])
    });
    if is_global == Some(true) {
        Mode::Daemon
    } else {
        long.or(short).unwrap_or(job(Restart::Never, 0, replicas))
    }
}

fn restart_policy(deploy: &mut Keys<'_>, replicas: u32) -> Option<Mode> {
    if !deploy.has("restart_policy") {
        return None;
    }
    let mut policy = deploy.section("restart_policy");
    let attempts = policy.scalar("max_attempts", units::count);
    let condition = policy.text("condition").unwrap_or("any".into());
    let mode = policy.check("condition", restart(&condition, attempts, replicas));
    // Compose applies these only in a swarm.
    policy.ignore(&["delay", "window"]);
    policy.finish();
    mode
}

fn restart(condition: &str, attempts: Option<u32>, replicas: u32) -> Result<Mode> {
    let attempts = attempts.filter(|count| *count > 0);
    match condition {
        "always" | "unless-stopped" | "any" if attempts.is_none() => Ok(Mode::Replicated),
        "no" | "none" | "false" | "" => Ok(job(Restart::Never, 0, replicas)),
        "on-failure" => Ok(job(
            Restart::OnFailure,
            attempts.unwrap_or(u32::MAX),
            replicas,
        )),
        _ => bail!(
            "write no, always, unless-stopped or on-failure; only the last can have a number of \
             attempts"
        ),
    }
}

fn job(restart: Restart, failures_max: u32, parallelism: u32) -> Mode {
    Mode::Job(Job {
        parallelism,
        restart,
        failures_max,
        ..Job::default()
    })
}

fn selector(keys: &mut Keys<'_>, mut placement: Keys<'_>) -> Labels {
    let constraints = placement.each("constraints", |text: String| constraint(&text));
    if constraints.contains(&None) {
        placement.note(
            "constraints",
            "node.role has no effect, because machines have no roles",
        );
    }
    placement.ignore_because(&["preferences"], "replicas are spread over machines anyway");
    placement.finish();
    let architecture = keys.scalar("platform", architecture).flatten();
    constraints
        .into_iter()
        .flatten()
        .chain(architecture)
        .collect()
}

/// The label that a machine must have. `None` for a role in a swarm.
fn constraint(text: &str) -> Result<Option<(String, String)>> {
    let invalid = || format!("write {text:?} as node.hostname==NAME or node.labels.KEY==VALUE");
    let (name, value) = text.split_once("==").with_context(invalid)?;
    let label = match name.trim() {
        "node.role" => return Ok(None),
        "node.hostname" => "node",
        other => other.strip_prefix("node.labels.").with_context(invalid)?,
    };
    Ok(Some((label.into(), value.trim().into())))
}

/// The label that a machine must have for a platform, if any.
fn architecture(platform: &str) -> Result<Option<(String, String)>> {
    let name = match platform.split('/').collect::<Vec<_>>()[..] {
        ["" | "linux"] => return Ok(None),
        ["linux", "x86_64", ..] => "amd64",
        ["linux", "aarch64", ..] => "arm64",
        ["linux", name, ..] => name,
        _ => bail!("write it as linux/amd64 or linux/arm64"),
    };
    Ok(Some(("kubernetes.io/arch".into(), name.into())))
}
