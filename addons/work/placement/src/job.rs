//! Replicas that end. A finished slot stays published: it is the only record that the work is done.

use std::collections::BTreeSet;

use crate::holder::Held;
use crate::limits::REPLICAS_MAX;
use crate::planner::Round;
use crate::{Mode, Planner, Slot, SlotState, Spec, View};

/// The rules for the replicas of a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Job {
    /// Replicas that run at a time.
    pub parallelism: u32,
    /// The job, or one scheduled run, fails after more failures than this.
    pub failures_max: u32,
    /// The ordinals below this one have passed their deadline.
    pub overdue_below: u32,
}

/// The runs of a scheduled job. The agent derives them from the wall clock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Runs {
    /// The ordinal of the latest run that may start.
    pub due: Option<u32>,
    /// Runs after this ordinal come from a wrong clock, and say nothing about other runs.
    pub horizon: u32,
    /// What happens if an earlier run has not ended.
    pub concurrency: Concurrency,
    /// The number of successful runs that are kept.
    pub successes_kept: u32,
    /// The number of failed runs that are kept.
    pub failures_kept: u32,
    /// The finished runs whose time to live has passed.
    pub expired: BTreeSet<u32>,
}

/// What happens if a run is due while an earlier one has not ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Concurrency {
    /// Both run.
    #[default]
    Allow,
    /// The new run waits.
    Forbid,
    /// The earlier run stops.
    Replace,
}

impl Runs {
    /// Whether a slot is this run or a later one.
    pub fn is_since(&self, ordinal: u32, slot: &Slot) -> bool {
        (ordinal..=self.horizon).contains(&slot.ordinal)
    }

    pub(crate) fn is_replaced(&self, ordinal: u32) -> bool {
        self.concurrency == Concurrency::Replace && self.due.is_some_and(|due| ordinal < due)
    }
}

impl Planner {
    /// The ordinals of a job that should run now.
    pub(crate) fn open_ordinals(
        &self,
        round: &mut Round<'_>,
        name: &str,
        spec: &Spec,
        job: &Job,
    ) -> Vec<u32> {
        let holders = self.holders(round, name, spec, None);
        if is_failure(job, 0, &holders) {
            return Vec::new();
        }
        let running: Vec<_> = holders
            .iter()
            .filter(|held| held.state.is_active())
            .map(|held| held.ordinal)
            .collect();
        let is_open = |ordinal: &u32| holders.iter().all(|held| held.ordinal != *ordinal);
        let open = (0..spec.replicas.min(REPLICAS_MAX)).filter(is_open);
        open.take((job.parallelism as usize).saturating_sub(running.len()))
            .chain(running)
            .collect()
    }

    /// The ordinal of the scheduled run that should start now.
    pub(crate) fn open_run(
        &self,
        round: &mut Round<'_>,
        name: &str,
        spec: &Spec,
        runs: &Runs,
    ) -> Option<u32> {
        let due = runs.due?;
        let has_happened = self
            .all_slots(round, name, spec)
            .any(|slot| runs.is_since(due, slot) && !slot.state.is_active());
        let is_running = |held: &Held| held.ordinal < due && held.state.is_active();
        let is_blocked = runs.concurrency == Concurrency::Forbid
            && self.holders(round, name, spec, None).iter().any(is_running);
        (!has_happened && !is_blocked).then_some(due)
    }

    /// Whether a run without a pod has been overtaken, as after an outage. A run between two
    /// attempts has not.
    pub(crate) fn is_overtaken(&self, round: &Round<'_>, spec: &Spec, slot: &Slot) -> bool {
        let Mode::Scheduled(_, runs) = &spec.mode else {
            return false;
        };
        let is_later = |other: &Slot| {
            runs.is_since(slot.ordinal.saturating_add(1), other) && other.state > SlotState::Claimed
        };
        (slot.failures == 0 || runs.concurrency != Concurrency::Allow)
            && self.all_slots(round, &slot.workload, spec).any(is_later)
    }

    /// Notes the results of other machines. If such a machine is revoked, the next holder publishes
    /// the result again instead of repeating the work.
    pub(crate) fn remember_results(&mut self, view: &View) {
        let is_relevant = |slot: &Slot| {
            let spec = view
                .workloads
                .get(&slot.workload)
                .filter(|spec| spec.uid == slot.uid);
            spec.is_some_and(|spec| match &spec.mode {
                Mode::Job(_) => {
                    slot.state.is_finished()
                        && slot.revision == spec.revision
                        && slot.ordinal < spec.replicas
                }
                Mode::Scheduled(_, runs) => {
                    !slot.state.is_active() && runs.due == Some(slot.ordinal)
                }
                Mode::Replicated | Mode::Daemon => false,
            })
        };
        self.results.retain(|_, slot| is_relevant(slot));
        let slots = view
            .machines
            .values()
            .flat_map(|machine| &machine.slots)
            .filter(|slot| !slot.state.is_active());
        self.results.extend(
            slots
                .filter(|slot| is_relevant(slot))
                .map(|slot| ((slot.uid, slot.ordinal), slot.clone())),
        );
    }

    /// Whether an unfinished slot is among those that the job may run at a time.
    pub(crate) fn has_turn(
        &self,
        round: &mut Round<'_>,
        spec: &Spec,
        job: &Job,
        slot: &Slot,
    ) -> bool {
        let holders = self.holders(round, &slot.workload, spec, None);
        // Started replicas come first, so that a claim displaces none.
        let position = |state, ordinal| (state == SlotState::Claimed, ordinal);
        let is_ahead = |held: &&Held| {
            held.state.is_active()
                && held.ordinal != slot.ordinal
                && position(held.state, held.ordinal) < position(slot.state, slot.ordinal)
        };
        slot.ordinal < spec.replicas
            && holders.iter().filter(is_ahead).count() < job.parallelism as usize
    }

    /// Whether the job of an unfinished slot has failed.
    pub(crate) fn has_failed(&self, round: &mut Round<'_>, spec: &Spec, slot: &Slot) -> bool {
        let Some(job) = spec.job() else { return false };
        let mut holders = self.holders(round, &slot.workload, spec, Some(slot));
        match spec.mode {
            Mode::Scheduled(..) => holders.retain(|held| held.ordinal == slot.ordinal),
            Mode::Job(_) | Mode::Replicated | Mode::Daemon => {
                holders.retain(|held| held.is_current)
            }
        }
        is_failure(job, slot.ordinal, &holders)
    }

    /// Returns the slot if the machine keeps it. A pod that has ended by itself stays too, for its
    /// log.
    pub(crate) fn review_finished(
        &self,
        round: &mut Round<'_>,
        spec: &Spec,
        slot: Slot,
        pod: Option<&Slot>,
    ) -> Option<Slot> {
        if pod.is_some_and(|pod| !pod.state.is_finished()) && slot.state.is_finished() {
            // Without its slot, the pod would look like a new run until it has stopped.
            round.plan.stop.extend(pod.cloned());
            return Some(slot);
        }
        let mut kept = Some(slot.clone())
            .filter(|slot| slot.revision == spec.revision && slot.state.is_finished());
        if let Mode::Scheduled(_, runs) = &spec.mode {
            let later = || {
                self.all_slots(round, &slot.workload, spec)
                    .filter(|other| runs.is_since(slot.ordinal.saturating_add(1), other))
            };
            let kept_max = if slot.state == SlotState::Succeeded {
                runs.successes_kept
            } else {
                runs.failures_kept
            };
            let is_history = slot.state.is_finished()
                && later().filter(|other| other.state == slot.state).count() < kept_max as usize
                && !runs.expired.contains(&slot.ordinal);
            // Without its slot, the latest run would start again.
            let marker = later().next().is_none().then(|| Slot {
                state: SlotState::Parked,
                ..slot.clone()
            });
            kept = is_history.then_some(slot).or(marker);
        }
        let keeps_pod = kept.as_ref().is_some_and(|slot| slot.state.is_finished())
            && round.machine.offer.is_some();
        round.plan.stop.extend(pod.filter(|_| !keeps_pod).cloned());
        kept
    }
}

fn is_failure(job: &Job, ordinal: u32, holders: &[Held]) -> bool {
    let failures = holders.iter().map(|held| u64::from(held.failures));
    ordinal < job.overdue_below
        || holders.iter().any(|held| held.state == SlotState::Failed)
        || failures.sum::<u64>() > job.failures_max.into()
}
