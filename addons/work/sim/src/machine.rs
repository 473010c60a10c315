//! One machine: an agent, and a runtime that works without it.

use std::rc::Rc;

use rand_chacha::ChaCha8Rng;
use work_placement::limits::RENEWAL_S;
use work_placement::{Planner, Slot, SlotState};

use crate::etcd::{Etcd, Session};
use crate::registry::{Record, Registry};
use crate::{Run, STEP_MS};

/// A revision that never becomes healthy.
pub const BROKEN: u64 = u64::MAX;
/// Time from the start of a process until it is healthy.
const START_MS: u64 = 1000;

/// The state of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// Everything works.
    Up,
    /// The agent or the daemon hangs. Pods continue.
    Hung,
    /// The machine is suspended. Everything resumes when it wakes.
    Asleep,
    /// The machine is off. Only its disk survives.
    Off,
}

pub(crate) struct Machine {
    pub(crate) index: usize,
    pub(crate) condition: Condition,
    pub(crate) side: usize,
    pub(crate) own: Rc<work_placement::Machine>,
    pub(crate) registry: Registry,
    pub(crate) planner: Planner,
    pub(crate) pods: Vec<Pod>,
    pub(crate) renewal_ms: u64,
    pub(crate) deadline_ms: u64,
    /// How often its slots have changed.
    pub(crate) writes: usize,
}

pub(crate) struct Pod {
    pub(crate) slot: Slot,
    session: Option<Session>,
    /// Its position in the history, while it has a process.
    run: Option<usize>,
}

impl Machine {
    /// Runs, starts and fences processes.
    pub(crate) fn step_runtime(&mut self, history: &mut Vec<Run>, now_ms: u64) {
        for pod in &mut self.pods {
            let before = pod.slot.state;
            if pod.session.as_ref().is_some_and(|session| session.lock.fence_ms(now_ms).is_none()) {
                pod.run = None;
                pod.slot.state = SlotState::Waiting;
            } else if let Some(run) =
                pod.run.map(|run| &mut history[run]).filter(|run| run.until_ms + STEP_MS == now_ms)
            {
                run.until_ms = now_ms;
                if now_ms >= run.from_ms + START_MS && pod.slot.revision != BROKEN {
                    pod.slot.state = SlotState::Ready;
                }
            } else {
                pod.run = Some(history.len());
                pod.slot.state = before.max(SlotState::Starting);
                let is_exclusive = pod.session.is_some();
                history.push(Run {
                    machine: self.index,
                    slot: pod.slot.clone(),
                    is_exclusive,
                    from_ms: now_ms,
                    until_ms: now_ms,
                });
            }
            self.registry.has_changed |= pod.slot.state != before;
        }
    }

    /// Renews locks and follows the plan. Returns a record to publish.
    pub(crate) fn step_agent(
        &mut self,
        etcd: &mut Etcd,
        random: &mut ChaCha8Rng,
        now_ms: u64,
    ) -> Option<Record> {
        for pod in &mut self.pods {
            if let Some(session) = &mut pod.session {
                session.step(
                    || self.side == 0 && etcd.acquire(self.index, &pod.slot, now_ms),
                    random,
                    now_ms,
                );
            }
        }
        self.registry.expire(now_ms);
        if std::mem::take(&mut self.registry.has_changed) || now_ms >= self.deadline_ms {
            self.plan(now_ms);
        }
        (now_ms >= self.renewal_ms).then(|| {
            self.renewal_ms = now_ms + u64::from(RENEWAL_S) * 1000;
            Record::Machine(self.index, Rc::clone(&self.own), now_ms)
        })
    }

    fn plan(&mut self, now_ms: u64) {
        let view = &mut self.registry.view;
        let plan =
            self.planner.plan(view, &Vec::from_iter(self.pods.iter().map(|pod| pod.slot.clone())), now_ms);
        assert!(plan.deadline_ms > now_ms, "the next plan must be in the future, or the agent would spin");
        self.deadline_ms = if plan.stop.is_empty() { plan.deadline_ms } else { now_ms };
        for slot in plan.start {
            assert!(
                self.pods.iter().all(|pod| !pod.slot.is_same(&slot)),
                "{slot:?} must not be started twice"
            );
            if view.workloads[&slot.workload].is_pinned {
                view.volumes.insert(format!("{}-{}", slot.workload, slot.ordinal));
            }
            self.pods.push(Pod {
                session: view.workloads[&slot.workload].is_exclusive.then(Session::default),
                slot,
                run: None,
            });
        }
        self.pods.retain(|pod| !plan.stop.contains(&pod.slot));
        if plan.slots != self.own.slots {
            Rc::make_mut(&mut self.own).slots = plan.slots;
            self.renewal_ms = now_ms;
            self.writes += 1;
        }
    }
}
