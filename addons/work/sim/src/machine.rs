//! One machine: an agent, and a runtime that works without it.

use std::rc::Rc;

use rand_chacha::ChaCha8Rng;
use work_placement::limits::RENEWAL_S;
use work_placement::{Custody, Mode, Planner, Slot};

use crate::etcd::Etcd;
use crate::pod::Pod;
use crate::registry::{Record, Registry};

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

impl Machine {
    /// Renews locks and follows the plan. Returns the records to publish.
    pub(crate) fn step_agent(
        &mut self,
        etcd: &mut Etcd,
        random: &mut ChaCha8Rng,
        now_ms: u64,
    ) -> Vec<Record> {
        self.pods.retain_mut(|pod| {
            if let Some(session) = &mut pod.session {
                session.step(
                    || self.side == 0 && etcd.acquire(self.index, &pod.slot, now_ms),
                    random,
                    now_ms,
                );
            }
            let before = pod.slot.state;
            let remains = pod.step_agent(now_ms);
            self.registry.has_changed |= !remains || pod.slot.state != before;
            remains
        });
        self.registry.expire(now_ms);
        let mut records = vec![];
        if std::mem::take(&mut self.registry.has_changed) || now_ms >= self.deadline_ms {
            let started = self.plan(now_ms);
            records.extend(started.iter().filter_map(|slot| self.take_custody(slot)));
        }
        if now_ms >= self.renewal_ms {
            self.renewal_ms = now_ms + u64::from(RENEWAL_S) * 1000;
            records.push(Record::Machine(self.index, Rc::clone(&self.own), now_ms));
        }
        records
    }

    /// Makes this machine the holder of a new volume. No replica may start on another's volume.
    fn take_custody(&self, slot: &Slot) -> Option<Record> {
        let spec = &self.registry.view.workloads[&slot.workload];
        if !spec.is_pinned || !spec.founders.is_empty() || spec.mode != Mode::Replicated {
            return None;
        }
        let node = &self.own.name;
        let known = self
            .registry
            .custody
            .get(&(slot.workload.clone(), slot.ordinal));
        let custody = match known {
            None => Custody::first(node, node),
            Some(deleted) if deleted.holders.is_empty() => deleted.passed_to(node, node),
            Some(held) => {
                assert!(
                    held.holders.contains_key(node),
                    "{slot:?} must have its data"
                );
                return None;
            }
        };
        Some(Record::Custody(
            slot.workload.clone(),
            slot.ordinal,
            custody,
        ))
    }

    /// Returns the slots that it has started.
    fn plan(&mut self, now_ms: u64) -> Vec<Slot> {
        let view = &mut self.registry.view;
        let plan = self.planner.plan(
            view,
            &Vec::from_iter(self.pods.iter().map(|pod| pod.slot.clone())),
            now_ms,
        );
        assert!(
            plan.deadline_ms > now_ms,
            "the next plan must be in the future, or the agent would spin"
        );
        self.deadline_ms = plan.deadline_ms;
        for slot in plan.start.clone() {
            assert!(
                self.pods.iter().all(|pod| !pod.slot.is_same(&slot)),
                "{slot:?} must not be started twice"
            );
            if view.workloads[&slot.workload].is_pinned {
                view.volumes
                    .insert(format!("{}-{}", slot.workload, slot.ordinal));
            }
            let spec = &view.workloads[&slot.workload];
            for uid in spec.claims.values().flatten() {
                Rc::make_mut(&mut self.own)
                    .claims
                    .entry(*uid)
                    .or_insert(now_ms);
            }
            self.pods.push(Pod::new(slot, spec));
        }
        for pod in self
            .pods
            .iter_mut()
            .filter(|pod| plan.stop.contains(&pod.slot))
        {
            if view.is_served_elsewhere(&self.own.name, &pod.slot) {
                pod.life.handle_drain(now_ms);
            } else {
                pod.life.handle_stop();
            }
        }
        if plan.slots != self.own.slots {
            Rc::make_mut(&mut self.own).slots = plan.slots;
            self.renewal_ms = now_ms;
            self.writes += 1;
        }
        plan.start
    }
}
