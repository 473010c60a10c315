//! The life of one replica on this machine, as a task:
//!
//! 1. Join the mesh as a guest (`guest.rs`).
//! 2. Resolve the imports, and wait for the lock or the etcd ([`Guard`]).
//! 3. Start the processes. The runtime restarts them.
//! 4. Withdraw the names, stop the processes and disappear. If the slot remains, the planner starts a new pod.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;

use anyhow::{Result, bail};
use sdk::control::error_text;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use work_consensus::{Assignment, Guard};
use work_model::{Content, Key, Labels, Manifest, PodStatus, Port};
use work_placement::{Exposure, Founder, Head, Slot, SlotState};
use work_runtime::Action;

use crate::agent::{Agent, update};
use crate::limits::{DAEMON_TIMEOUT, PROBLEM_MAX, RETRY, RETRY_MAX, STABLE_AFTER};
use crate::records::{Claim, Problem, WAITING_PREFIX};
use crate::view::Program;
use crate::{guest, imports, jobs};

#[derive(Default)]
pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) context: Context,
    /// The context as stored in the runtime. It distinguishes this pod from an earlier pod with the same
    /// name.
    saved: String,
    pub(crate) exposure: watch::Sender<Exposure>,
    is_started: Cell<bool>,
    is_stopping: watch::Sender<bool>,
    /// The restart count of its running processes, and the time from which they count as stable.
    run: Cell<Option<(u32, Instant)>>,
    is_listed: Cell<bool>,
    problems: RefCell<BTreeMap<Step, String>>,
}

/// The data that the next agent needs to take over the pod, even if the manifest has changed.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Context {
    pub(crate) slot: Slot,
    pub(crate) port: Option<Port>,
    /// The health check, if there is one.
    pub(crate) health: Option<String>,
    pub(crate) labels: Labels,
    #[serde(default)]
    pub(crate) port_names: BTreeMap<String, u16>,
    /// Empty for a pod that the first version of the agent has started.
    #[serde(default)]
    pub(crate) hostname: String,
    #[serde(default)]
    pub(crate) subdomain: Option<String>,
    #[serde(default)]
    pub(crate) annotations: Labels,
    /// The name of its guest, if that is not the name of the pod.
    #[serde(default)]
    pub(crate) guest: Option<String>,
    /// Whether it is the replica of a job.
    #[serde(default)]
    pub(crate) ends: bool,
    head: Head,
    is_exclusive: bool,
    /// The topic filter and the command.
    job: Option<(String, Vec<String>)>,
    started_unix: u64,
}

/// The parts that fail and retry independently.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Guest,
    Runtime,
    Admission,
    Jobs,
}

pub(crate) fn name(workload: &str, ordinal: u32) -> String {
    format!("{workload}-{ordinal}")
}

pub(crate) fn start(agent: &Rc<Agent>, slot: &Slot, program: Rc<Program>) {
    let template = &program.workload.template;
    let port = template.ports.first().copied();
    let main = &template.containers[0];
    let health = if template.health.is_empty() { "tcp" } else { &template.health };
    let context = Context {
        slot: slot.clone(),
        port,
        health: (health != "none" && port.is_some_and(|port| !port.is_udp)).then(|| health.into()),
        labels: template.labels.clone(),
        port_names: template.port_names.clone(),
        hostname: (template.hostname.clone())
            .unwrap_or_else(|| name(Key::split(&slot.workload).0, slot.ordinal)),
        subdomain: template.subdomain.clone(),
        annotations: template.annotations.clone(),
        guest: None,
        ends: program.workload.job().is_some(),
        head: program.head.clone(),
        is_exclusive: program.workload.is_exclusive,
        job: template.topic.clone().map(|topic| (topic, [&main.command[..], &main.arguments].concat())),
        started_unix: sdk::unix_time().as_secs(),
    };
    let name = name(&slot.workload, slot.ordinal);
    let saved = serde_json::json!(context).to_string();
    tracing::info!("starting {name}");
    Pod { name, context, saved, ..Pod::default() }.spawn(agent, Some(program));
}

/// Takes over a pod from the runtime. Returns `None` for a pod that was never started.
pub(crate) fn adopt(agent: &Rc<Agent>, status: &PodStatus) -> Option<()> {
    let context = serde_json::from_str(&status.context).ok()?;
    let pod = Pod { name: status.name.clone(), context, saved: status.context.clone(), ..Pod::default() };
    pod.is_started.set(true);
    pod.run.set(Some((status.restarts, Instant::now())));
    pod.observe(agent);
    pod.spawn(agent, None);
    Some(())
}

impl Pod {
    pub(crate) fn stop(&self) {
        update(&self.is_stopping, true);
    }

    /// Updates the state from the runtime and the health check.
    pub(crate) fn observe(&self, agent: &Rc<Agent>) -> Claim {
        let mirror = agent.mirror.borrow();
        let slot = &self.context.slot;
        let is_own = |status: &&PodStatus| status.name == self.name && status.context == self.saved;
        let status = mirror.pods.iter().find(is_own).filter(|_| self.is_started.get());
        if self.is_listed.replace(status.is_some()) && status.is_none() {
            self.stop();
        }
        let instance = mirror.instances.get(&(slot.workload.clone(), Some(slot.ordinal.to_string())));
        let is_healthy = instance.is_some_and(|instance| instance.is_healthy) && !*self.is_stopping.borrow();
        let problem = self.problems.borrow().values().next().cloned().or_else(|| status?.problem.clone());
        let is_ready =
            |status| self.is_stable(agent, status) && is_healthy && self.problems.borrow().is_empty();
        let state = match status {
            None => SlotState::Waiting,
            Some(status) if is_ready(status) => SlotState::Ready,
            Some(_) => SlotState::Starting,
        };
        let exposure = match state {
            SlotState::Ready => Exposure::Ready,
            SlotState::Starting => Exposure::Started,
            _ => Exposure::Hidden,
        };
        update(&self.exposure, exposure);
        let vwire = mirror.vwires.get(&guest::vwire_id(&self.name));
        Claim {
            slot: Slot { state, ..slot.clone() },
            addresses: vwire
                .iter()
                .flat_map(|vwire| &vwire.addresses)
                .flat_map(|text| text.parse())
                .collect(),
            started_unix: self.context.started_unix,
            restarts: status.map_or(0, |status| status.restarts),
            problem: problem.map(|text| Problem::from(text.chars().take(PROBLEM_MAX).collect::<String>())),
        }
    }

    fn is_stable(&self, agent: &Rc<Agent>, status: &PodStatus) -> bool {
        let begin = || {
            let agent = agent.clone();
            let stable = Instant::now() + STABLE_AFTER;
            spawn_local(async move {
                tokio::time::sleep_until(stable).await;
                agent.wake.notify_one();
            });
            (status.restarts, stable)
        };
        let known = self.run.get().filter(|(restarts, _)| *restarts == status.restarts);
        self.run.set(status.is_running.then(|| known.unwrap_or_else(begin)));
        // After a restart, the health check's result may still be from the earlier process.
        let is_checked = self.context.health.is_some() && status.restarts == 0;
        self.run.get().is_some_and(|(_, stable)| is_checked || Instant::now() >= stable)
    }

    fn spawn(self, agent: &Rc<Agent>, program: Option<Rc<Program>>) {
        let pod = Rc::new(self);
        let agent = agent.clone();
        agent.pods.borrow_mut().insert(pod.name.clone(), pod.clone());
        spawn_local(async move {
            let mut guard = None;
            let mut is_stopping = pod.is_stopping.subscribe();
            let run = async || pod.run(&agent, program.as_deref(), &mut guard).await;
            tokio::select! {
                _ = is_stopping.wait_for(|is_stopping| *is_stopping) => tracing::info!("stopping {}", pod.name),
                reason = pod.retry(&agent, Step::Runtime, run) => tracing::warn!("stopping {}: {reason}", pod.name),
                () = pod.retry(&agent, Step::Guest, async || guest::keep(&agent, &pod, || pod.recover(&agent, Step::Guest)).await) => {}
            }
            pod.remove(&agent, guard).await;
        });
    }

    /// Returns the reason why the processes may no longer run. An adopted pod has no `program`.
    async fn run(
        &self,
        agent: &Agent,
        program: Option<&Program>,
        guard: &mut Option<Guard>,
    ) -> Result<String> {
        let vwire = guest::attached(agent, &self.name).await?;
        let guard = guard.get_or_insert_with(|| Guard::new(self.assignment(agent, &vwire.domain)));
        let mut pod = program.map(|program| self.describe(agent, program, vwire)).transpose()?;
        if let Some(pod) = &mut pod {
            let report = |reason: &str| {
                self.problems.borrow_mut().insert(Step::Admission, format!("{WAITING_PREFIX}{reason}"));
                agent.wake.notify_one();
            };
            guard.admit(pod, report).await;
            self.recover(agent, Step::Admission);
        }
        let serve = async {
            if let Some(pod) = &pod {
                agent.runner.act(&self.name, Action::Start(pod.clone())).await?;
            }
            self.is_started.set(true);
            self.recover(agent, Step::Runtime);
            agent.wake.notify_one();
            self.retry(agent, Step::Jobs, async || self.run_jobs(agent).await).await;
            pending().await
        };
        tokio::select! {
            biased;
            failure = serve => failure,
            reason = guard.hold(async |fence_ms| agent.runner.act(&self.name, Action::Extend(fence_ms)).await) => Ok(reason),
        }
    }

    fn assignment(&self, agent: &Agent, domain: &str) -> Assignment {
        let name = agent.mirror.borrow().node_name.clone();
        Assignment {
            workload: self.context.slot.workload.clone(),
            ordinal: self.context.slot.ordinal,
            head: self.context.head.clone(),
            is_exclusive: self.context.is_exclusive,
            machine: Founder { node: agent.node.id.clone(), name, disk: agent.settings.borrow().disk },
            domain: domain.into(),
            directory: agent.directory.clone(),
            state: agent.state.subscribe(),
        }
    }

    fn describe(&self, agent: &Agent, program: &Program, vwire: api::Wire) -> Result<work_model::Pod> {
        let read = |key: &Key| match agent.manifest(key) {
            Some(Manifest { content: Content::Data(data), .. }) => Ok(Some(data)),
            None if agent.store.borrow().exists(key) => {
                bail!("{} has not arrived: switch on a machine that has it", key.name)
            }
            _ => Ok(None),
        };
        let mut containers = program.workload.template.containers.clone();
        let slot = &self.context.slot;
        let identity = [
            ("HOPMESH_WORKLOAD", slot.workload.clone()),
            ("HOPMESH_ORDINAL", slot.ordinal.to_string()),
            ("HOPMESH_NODE", agent.mirror.borrow().node_name.clone()),
            ("HOPMESH_ADDRESS", vwire.addresses.first().cloned().unwrap_or_default()),
            ("HOPMESH_DOMAIN", vwire.domain.clone()),
        ];
        for container in &mut containers {
            imports::resolve(container, read)?;
            container.environment.extend(identity.clone().map(|(name, value)| (name.into(), value)));
        }
        if self.context.job.is_some() {
            containers[0].command = jobs::IDLE.map(Into::into).into();
            containers[0].arguments = vec![];
        }
        let dns = vwire.dns.iter().flat_map(|text| text.parse()).collect();
        Ok(work_model::Pod {
            name: self.name.clone(),
            containers,
            dns,
            domain: vwire.domain,
            fence_ms: None,
            context: self.saved.clone(),
            ..work_model::Pod::default()
        })
    }

    async fn run_jobs(&self, agent: &Agent) -> Result<()> {
        let Some((filter, command)) = &self.context.job else { return Ok(()) };
        let slot = &self.context.slot;
        agent.require_subscriber(&slot.workload, filter)?;
        let attach = async |request| {
            agent.require_subscriber(&slot.workload, filter)?;
            agent.runner.attach(&self.name, request).await
        };
        let recover = async {
            sleep(STABLE_AFTER).await;
            self.recover(agent, Step::Jobs);
            Ok(())
        };
        let jobs = jobs::run(&agent.options, &slot.workload, slot.ordinal, filter, command, attach);
        tokio::try_join!(jobs, recover).map(drop)
    }

    async fn remove(&self, agent: &Agent, guard: Option<Guard>) {
        self.stop();
        agent.wake.notify_one();
        let _ends_with_the_guest = timeout(DAEMON_TIMEOUT, guest::withdraw(agent, &self.name, &[])).await;
        self.retry(agent, Step::Runtime, async || agent.runner.act(&self.name, Action::Stop).await).await;
        if let Some(mut guard) = guard {
            guard.release().await;
        }
        self.retry(agent, Step::Guest, async || agent.close_guest(&self.name).await).await;
        agent.pods.borrow_mut().remove(&self.name);
        agent.wake.notify_one();
    }

    /// Repeats a step until it succeeds. Its last error is the replica's problem.
    async fn retry<T>(&self, agent: &Agent, step: Step, mut attempt: impl AsyncFnMut() -> Result<T>) -> T {
        let mut pause = RETRY;
        loop {
            let problem = match attempt().await {
                Ok(value) => return value,
                Err(error) => error_text(&error),
            };
            let earlier = self.problems.borrow_mut().insert(step, problem.clone());
            pause = if earlier.is_some() { RETRY_MAX.min(pause * 2) } else { RETRY };
            if earlier.as_ref() != Some(&problem) {
                tracing::warn!("{}: {problem}", self.name);
                agent.wake.notify_one();
            }
            sleep(pause).await;
        }
    }

    fn recover(&self, agent: &Agent, step: Step) {
        if self.problems.borrow_mut().remove(&step).is_some() {
            agent.wake.notify_one();
        }
    }
}
