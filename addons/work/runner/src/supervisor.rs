//! Runs one container by the rules in `health.rs`. Neither systemd 252 nor podman can restart with
//! a growing pause, or knows about fences.

use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::time::{sleep, timeout};
use work_model::Role;

use crate::health::{self, Health};
use crate::limits::{AFTER_HOOK_MIN, KILLED, NOT_STARTED};
use crate::pods::Pods;
use crate::runtime::{Runtime, State, wait};
use crate::task::Task;
use crate::{fence, offer, podman, probe};

/// The end of one run of a container.
struct End {
    code: u8,
    /// The reason, if the process did not end by itself.
    cause: Option<String>,
}

/// Adopts or starts the container, and restarts it until its end or the fence. The holder of the
/// pod's lock may cancel this.
pub(crate) async fn supervise(pods: Rc<Pods>, task: Rc<Task>) {
    if task.container.role != Role::Sidecar {
        return repeat(&pods, &task).await;
    }
    let is_needless = |containers: &health::Containers| {
        let mut later = containers[task.index + 1..]
            .iter()
            .filter(|(role, _)| *role == Role::Sidecar);
        health::outcome(containers).is_some()
            && later.all(|(_, health)| matches!(health, Health::Ended(..)))
    };
    let needless = async {
        pods.until(&task.name, is_needless).await;
        pods.lock(&task.name).await
    };
    // The lock ensures that no start is cancelled halfway.
    tokio::select! {
        () = repeat(&pods, &task) => return,
        _locked = needless => {}
    }
    terminate(&pods, &task, task.grace()).await;
    remove(&pods, &task).await;
    pods.report(&task, Health::Ended(0, None));
}

/// Runs the `pre_stop` hook of a running container, and then ends its processes.
pub(crate) async fn terminate(pods: &Rc<Pods>, task: &Rc<Task>, mut grace: Duration) {
    if !matches!(pods.state(task).await, Ok(State::Running(_))) {
        return;
    }
    if let Some(hook) = task
        .container
        .pre_stop
        .as_ref()
        .filter(|_| !grace.is_zero())
    {
        let began = Instant::now();
        tokio::select! {
            result = timeout(grace, probe::hook(pods, task, hook)) => {
                if let Ok(Err(why)) = result {
                    tracing::warn!("the preStop hook of {} has failed: {why}", task.id());
                }
            }
            _ended = wait(async || pods.state(task).await) => {}
        }
        grace = grace.saturating_sub(began.elapsed()).max(AFTER_HOOK_MIN);
    }
    if let Err(error) = pods.terminate(task, grace).await {
        tracing::warn!("cannot stop {}: {error:#}", task.id());
    }
}

async fn repeat(pods: &Rc<Pods>, task: &Rc<Task>) {
    if pods.health(task) == Health::Waiting {
        pods.until(&task.name, |containers| {
            health::may_start(containers, task.index)
        })
        .await;
        pods.report(task, Health::Starting);
    }
    let mut pause = Duration::ZERO;
    while !matches!(pods.health(task), Health::Ended(..)) {
        let started = Instant::now();
        let ended = run(pods, task).await;
        // A pod that is being stopped has not failed.
        let locked = pods.lock(&task.name).await;
        if let Err(fenced) = fence::require_open(&task.name) {
            pods.report(task, Health::Failed(KILLED, fenced.to_string()));
            break;
        }
        match ended {
            Ok(end) => {
                conclude(pods, task, end.code, end.cause);
                remove(pods, task).await;
            }
            // The runtime does not answer, and the container may well be running.
            Err(error) if pods.health(task).is_running() => {
                tracing::warn!("{}: {error:#}", task.id())
            }
            Err(error) => pods.report(task, Health::Failed(NOT_STARTED, format!("{error:#}"))),
        }
        drop(locked);
        pause = health::pause(pause, started.elapsed());
        sleep(pause).await;
    }
    remove(pods, task).await;
}

/// Records the end of a run. `cause` is the reason, if the process did not end by itself.
pub(crate) fn conclude(pods: &Pods, task: &Task, code: u8, cause: Option<String>) {
    let name = &task.container.name;
    let has_failed = code != 0 || cause.is_some();
    let why = cause.unwrap_or_else(|| match code {
        KILLED => format!("{name} was killed; it may need more memory"),
        code => format!("{name} has ended with exit code {code}; see its log"),
    });
    if health::restarts(task.container.role, task.pod.restart, has_failed) {
        pods.count_restart(&task.name);
        pods.report(task, Health::Failed(code, why));
    } else {
        pods.report(task, Health::Ended(code, has_failed.then_some(why)));
    }
}

async fn run(pods: &Rc<Pods>, task: &Rc<Task>) -> Result<End> {
    if pods.state(task).await? == State::Absent && !pods.health(task).is_running() {
        pods.mount_storage(&task.name.network).await?;
        offer::require_share(&task.name)?;
        podman::prepare(task).await?;
        let _locked = pods.lock(&task.name).await;
        fence::require_open(&task.name)?;
        if let Err(error) = pods.start(task).await {
            return Ok(End {
                code: NOT_STARTED,
                cause: Some(format!("{error:#}")),
            });
        }
    }
    fence::require_open(&task.name)?;
    let ended = || wait(async || pods.state(task).await);
    let (code, cause) = tokio::select! {
        biased;
        cause = probe::monitor(pods, task) => {
            tracing::warn!("stopping {}: {cause}", task.id());
            pods.report(task, Health::Launched(cause.clone()));
            terminate(pods, task, task.grace()).await;
            (ended().await?, Some(cause))
        }
        code = ended() => (code?, None),
    };
    let lost = || {
        code.is_none()
            .then(|| format!("{} was stopped on its machine", task.container.name))
    };
    Ok(End {
        code: code.unwrap_or(KILLED),
        cause: cause.or_else(lost),
    })
}

async fn remove(pods: &Pods, task: &Task) {
    if let Err(error) = pods.stop(task).await {
        tracing::warn!("cannot remove {}: {error:#}", task.id());
    }
}
