//! One replica on this machine. Its task feeds a [`Life`] with what happens, and runs the [`steps`]
//! that it asks for.

mod steps;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;
use work_consensus::{now_ms, owner};
use work_kube::Credentials;
use work_model::{Key, Labels, Mode, Phase, PodStatus, Port, Template};
use work_placement::{Exposure, Head, Life, Output, Problem, Report, Slot, Status, Step};

use crate::agent::{Agent, update};
use crate::guest;
use crate::images::Digests;
use crate::mirror::Mirror;
use crate::program::Program;
use crate::records::Claim;
use steps::{Event, Steps};

/// What other tasks see of a replica.
pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) context: Context,
    pub(crate) exposure: watch::Sender<Exposure>,
    /// [`Context::has_image_volumes`], once its images have been pulled.
    has_image_volumes: Cell<bool>,
    progress: watch::Sender<(Report, Digests)>,
    order: watch::Sender<Order>,
}

/// The data that the next agent needs to take over the pod, even if the manifest has changed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Context {
    pub(crate) slot: Slot,
    pub(crate) port: Option<Port>,
    /// The daemon's health check, if there is one.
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
    #[serde(default)]
    pub(crate) credentials: Option<Credentials>,
    /// The name of its guest, if that is not the name of the pod.
    #[serde(default)]
    pub(crate) guest: Option<String>,
    /// Whether it is the replica of a job.
    #[serde(default)]
    pub(crate) ends: bool,
    /// The names of the volume claims that it mounts.
    #[serde(default)]
    pub(crate) claims: Vec<String>,
    #[serde(default)]
    failures_max: u32,
    /// Only the copy in the runtime has them, because the images are pulled after the pod's
    /// creation.
    #[serde(default)]
    digests: Digests,
    /// Whether its images have given it persistent volumes. This too is known only after the pull.
    #[serde(default)]
    has_image_volumes: bool,
    head: Head,
    is_exclusive: bool,
    /// The topic filter and the command.
    #[serde(rename = "job")]
    messages: Option<(String, Vec<String>)>,
    started_unix: u64,
}

/// What should become of a replica. An order is never taken back.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Order {
    #[default]
    Run,
    /// It stops when its clients have moved to other replicas.
    Drain,
    Stop,
}

/// The state of a replica's task.
struct Driver {
    agent: Rc<Agent>,
    pod: Rc<Pod>,
    life: Life,
    /// The context as stored in the runtime. It distinguishes this pod from an earlier one with the
    /// same name.
    saved: Option<String>,
    digests: Digests,
    /// The result of [`Step::Admit`], until the start.
    admitted: Option<Box<work_model::Pod>>,
    /// Each set holds one task. Dropping the set cancels the task.
    running: BTreeMap<Step, JoinSet<()>>,
}

pub(crate) fn name(workload: &str, ordinal: u32) -> String {
    format!("{workload}-{ordinal}")
}

pub(crate) fn start(agent: &Rc<Agent>, slot: &Slot, program: Rc<Program>, started_unix: u64) {
    let workload = &program.workload;
    let template = &workload.template;
    let main = &template.containers[0];
    let hostname = name(Key::split(&slot.workload).0, slot.ordinal);
    let context = Context {
        slot: slot.clone(),
        port: template.ports.first().copied(),
        health: health_check(template).filter(|_| workload.job().is_none()),
        labels: template.labels.clone(),
        port_names: template.port_names.clone(),
        hostname: template.hostname.clone().unwrap_or(hostname),
        subdomain: template.subdomain.clone(),
        annotations: template.annotations.clone(),
        credentials: template
            .account
            .as_deref()
            .filter(|_| template.has_token)
            .map(|wanted| Credentials::new(&agent.account(&slot.workload, wanted))),
        guest: matches!(workload.mode, Mode::Scheduled(..))
            .then(|| free_guest(agent, &slot.workload)),
        ends: workload.job().is_some(),
        claims: template.claims().map(Into::into).collect(),
        failures_max: workload.job().map_or(0, |job| job.failures_max),
        digests: Digests::default(),
        has_image_volumes: false,
        head: program.head.clone(),
        is_exclusive: workload.is_exclusive,
        messages: template
            .topic
            .clone()
            .map(|topic| (topic, [&main.command[..], &main.arguments].concat())),
        started_unix,
    };
    let driver = Driver::new(agent, context);
    tracing::info!("starting {}", driver.pod.name);
    driver.spawn(Some(program));
}

/// Takes over a pod from the runtime. Returns `None` for a pod that was never started.
pub(crate) fn adopt(agent: &Rc<Agent>, status: &PodStatus) -> Option<()> {
    let mut driver = Driver::new(agent, serde_json::from_str(&status.context).ok()?);
    let current = driver.pod.status(status, &agent.mirror.borrow());
    driver.life = driver.life.adopt(current, now_ms());
    driver.saved = Some(status.context.clone());
    driver.spawn(None);
    Some(())
}

/// Without an explicit check, the daemon checks the first port, unless the runner has a probe.
fn health_check(template: &Template) -> Option<String> {
    let has_probe = template
        .containers
        .iter()
        .any(|container| container.readiness.is_some());
    template.ports.first().filter(|port| !port.is_udp)?;
    match template.health.as_str() {
        "none" => None,
        "" => (!has_probe).then(|| "tcp".into()),
        check => Some(check.into()),
    }
}

/// The runs of a schedule reuse the names of guests, because a withdrawn name counts against the
/// node's quota for hours.
fn free_guest(agent: &Agent, workload: &str) -> String {
    let pods = agent.pods.borrow();
    let running = pods
        .values()
        .filter(|pod| !pod.progress.borrow().0.state.is_finished());
    let used: Vec<_> = running
        .filter_map(|pod| pod.context.guest.as_ref())
        .collect();
    let free = (0..u32::MAX)
        .map(|number| name(workload, number))
        .find(|guest| !used.contains(&guest));
    free.unwrap_or_default()
}

impl Pod {
    pub(crate) fn give(&self, order: Order) {
        let earlier = *self.order.borrow();
        if update(&self.order, order.max(earlier)) && earlier == Order::Run {
            tracing::info!("stopping {}", self.name);
        }
    }

    /// Whether it mounts a volume that follows the ordinal of its slot.
    pub(crate) fn has_slot_volume(&self, program: &Program) -> bool {
        (program.is_pinned() || self.has_image_volumes.get()) && program.has_lasting_ordinals()
    }

    pub(crate) fn claim(&self, mirror: &Mirror) -> Claim {
        let (report, digests) = self.progress.borrow().clone();
        let slot = &self.context.slot;
        let vwire = mirror.vwires.get(&guest::vwire_id(&self.name));
        let addresses = vwire
            .iter()
            .flat_map(|vwire| &vwire.addresses)
            .flat_map(|text| text.parse());
        // For a member of an etcd, `Stopping` asks for a successor.
        let is_stopping =
            *self.order.borrow() != Order::Run && owner(&slot.workload) == slot.workload;
        let (phase, problem) = match report.problem {
            Some(Problem::Failure(text)) => (Phase::Failing, Some(text)),
            Some(Problem::Waiting(text)) => (Phase::Starting, Some(text)),
            None => (Phase::Starting, None),
        };
        Claim {
            slot: Slot {
                state: report.state,
                failures: report.failures,
                ..slot.clone()
            },
            addresses: addresses.collect(),
            started_unix: self.context.started_unix,
            is_running: report.is_running,
            restarts: report.restarts,
            problem,
            phase: Some(if is_stopping { Phase::Stopping } else { phase }),
            digests,
            exit_code: report.exit_code,
            finished_unix: None,
        }
    }

    /// Combines the runtime's status with the daemon's health check.
    fn status(&self, status: &PodStatus, mirror: &Mirror) -> Status {
        let Context {
            slot,
            port,
            health,
            ends,
            ..
        } = &self.context;
        let instance = mirror
            .instances
            .get(&(slot.workload.clone(), Some(slot.ordinal.to_string())));
        let is_unhealthy =
            status.is_running && !instance.is_some_and(|instance| instance.is_healthy);
        let failed_check =
            port.zip(health.as_ref())
                .filter(|_| is_unhealthy)
                .map(|(port, check)| match check.strip_prefix("http:") {
                    Some(path) => format!(
                        "port {} does not answer GET {path} with success",
                        port.number
                    ),
                    None => format!("port {} does not accept connections", port.number),
                });
        let unready = status
            .unready
            .clone()
            .or(failed_check)
            .map(Problem::Waiting);
        Status {
            is_running: status.is_running,
            restarts: status.restarts,
            exit_code: status.exit_code,
            problem: status.problem.clone().map(Problem::Failure).or(unready),
            is_published: *ends || instance.is_some(),
        }
    }
}

impl Driver {
    fn new(agent: &Rc<Agent>, context: Context) -> Self {
        let life = Life::new(
            context.ends.then_some(context.failures_max),
            context.slot.failures,
        );
        let digests = context.digests.clone();
        let pod = Rc::new(Pod {
            name: name(&context.slot.workload, context.slot.ordinal),
            has_image_volumes: context.has_image_volumes.into(),
            context,
            exposure: watch::Sender::default(),
            progress: watch::Sender::default(),
            order: watch::Sender::default(),
        });
        Self {
            agent: agent.clone(),
            pod,
            life,
            saved: None,
            digests,
            admitted: None,
            running: BTreeMap::new(),
        }
    }

    /// An adopted pod has no `program`.
    fn spawn(self, program: Option<Rc<Program>>) {
        self.publish(now_ms());
        self.agent
            .pods
            .borrow_mut()
            .insert(self.pod.name.clone(), self.pod.clone());
        spawn_local(self.run(program));
    }

    async fn run(mut self, program: Option<Rc<Program>>) {
        // A step waits for something between two events, and each round of the loop takes all
        // events.
        let (sender, mut events) = mpsc::unbounded_channel();
        let steps = Rc::new(Steps::new(
            self.agent.clone(),
            self.pod.clone(),
            program,
            sender,
        ));
        let mut mirror = self.agent.mirror.subscribe();
        let mut order = self.pod.order.subscribe();
        loop {
            let now_ms = now_ms();
            while let Ok((step, event)) = events.try_recv() {
                self.handle(step, event, now_ms);
            }
            self.observe(
                &mirror.borrow_and_update(),
                *order.borrow_and_update(),
                now_ms,
            );
            let Output::Wait(deadline_ms) = self.act(&steps, now_ms) else {
                break;
            };
            self.publish(now_ms);
            let pause = Duration::from_millis(deadline_ms.unwrap_or(now_ms).saturating_sub(now_ms));
            tokio::select! {
                Some((step, event)) = events.recv() => self.handle(step, event, work_consensus::now_ms()),
                _ = mirror.changed() => {}
                _ = order.changed() => {}
                () = sleep(pause), if deadline_ms.is_some() => {}
            }
        }
        self.agent.pods.borrow_mut().remove(&self.pod.name);
        self.agent.wake.notify_one();
    }

    fn handle(&mut self, step: Step, event: Event, now_ms: u64) {
        match event {
            Event::Succeeded => self.life.handle_success(step),
            Event::Waiting(reason) => self.life.handle_waiting(step, reason),
            Event::Pulled(digests) => self.digests = digests,
            Event::Admitted(pod) => {
                self.saved = Some(pod.context.clone());
                self.admitted = Some(pod);
            }
            Event::Failed(error) => {
                if self.life.report(now_ms).problem != Some(Problem::Failure(error.clone())) {
                    tracing::warn!("{}: {error}", self.pod.name);
                }
                self.life.handle_failure(step, error, now_ms);
            }
        }
    }

    fn observe(&mut self, mirror: &Mirror, order: Order, now_ms: u64) {
        let is_own = |one: &&PodStatus| {
            one.name == self.pod.name && Some(&one.context) == self.saved.as_ref()
        };
        let status = mirror
            .pods
            .iter()
            .find(is_own)
            .map(|status| self.pod.status(status, mirror));
        self.life.handle_status(status, now_ms);
        match order {
            Order::Run => {}
            Order::Drain => self.life.handle_drain(now_ms),
            Order::Stop => self.life.handle_stop(),
        }
    }

    /// Begins and cancels steps, and returns the first other output.
    fn act(&mut self, steps: &Rc<Steps>, now_ms: u64) -> Output {
        loop {
            match self.life.poll_output(now_ms) {
                Output::Begin(step) => {
                    let mut task = JoinSet::new();
                    let admitted = self.admitted.take_if(|_| step == Step::Start);
                    task.spawn_local(steps.clone().perform(step, admitted));
                    self.running.insert(step, task);
                }
                Output::Cancel(step) => drop(self.running.remove(&step)),
                output @ (Output::Wait(_) | Output::Gone) => return output,
            }
        }
    }

    fn publish(&self, now_ms: u64) {
        let report = self.life.report(now_ms);
        update(&self.pod.exposure, report.exposure);
        if update(&self.pod.progress, (report, self.digests.clone())) {
            self.agent.wake.notify_one();
        }
    }
}
