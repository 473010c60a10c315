//! The decisions of one machine. Each plan has four steps:
//!
//! 1. Note which machines are silent, and whether this one has slept.
//! 2. Update the machine's slots from its pods.
//! 3. Keep, start, replace or give up each slot (`review.rs`).
//! 4. Claim vacant slots (`claim.rs`).

use std::collections::{BTreeMap, BTreeSet};

use crate::holder::{Candidate, Held, holder};
use crate::limits::{CATCH_UP_MS, PLAN_INTERVAL_MS, SLEEP_MS};
use crate::{Hold, Machine, NodeId, Presence, Slot, SlotState, Spec, View};

/// Decides which slots one machine claims, starts and stops.
#[derive(Debug, Clone)]
pub struct Planner {
    pub(crate) node: NodeId,
    pub(crate) seed: u64,
    pub(crate) slots: Vec<Slot>,
    pub(crate) awake_since_ms: u64,
    /// The finished slots of jobs, by `uid` and ordinal.
    pub(crate) results: BTreeMap<(u64, u32), Slot>,
    planned_ms: u64,
    silent_since_ms: BTreeMap<NodeId, u64>,
    timers: Timers,
}

/// The result of [`Planner::plan`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// All claims of this machine. Publish them as permanent records when they change.
    pub slots: Vec<Slot>,
    /// Pods to start with the current template, or with [`Spec::fallback`]. List them in the next
    /// call, even if their start is slow or fails.
    pub start: Vec<Slot>,
    /// Pods to stop. Plan again when a pod is gone: its next revision starts only then.
    pub stop: Vec<Slot>,
    /// Slots that cannot start or be replaced yet, with the reason.
    pub holds: Vec<(Slot, Hold)>,
    /// Plan again at this time, or when an input changes.
    pub deadline_ms: u64,
}

/// A condition that must last for some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Vacant,
    Claimed(u32),
    Beaten(u32),
    Ready(u32),
}

/// The start time of each condition, by workload. A timer is dropped by the first plan that does
/// not query it.
type Timers = BTreeMap<(String, Timer), u64>;

/// The state of one call of [`Planner::plan`].
pub(crate) struct Round<'a> {
    pub(crate) view: &'a View,
    pub(crate) machine: &'a Machine,
    pub(crate) now_ms: u64,
    /// The claims of other machines, ordered by `uid` and ordinal.
    others: Vec<(u64, u32, &'a str, &'a Machine, &'a Slot)>,
    earlier: Timers,
    timers: Timers,
    pub(crate) plan: Plan,
}

impl Planner {
    /// `slots` are the claims that this machine has published before its agent started.
    pub fn new(node: NodeId, slots: Vec<Slot>, seed: u64, now_ms: u64) -> Self {
        Self {
            node,
            seed,
            slots,
            awake_since_ms: now_ms,
            results: BTreeMap::new(),
            planned_ms: now_ms,
            silent_since_ms: BTreeMap::new(),
            timers: Timers::new(),
        }
    }

    /// `pods` lists each pod of this machine until it is gone: its entry from [`Plan::start`], with
    /// the state and the failures of its [`crate::Report`]. A pod that disappears is started again.
    pub fn plan(&mut self, view: &View, pods: &[Slot], now_ms: u64) -> Plan {
        self.observe(view, now_ms);
        self.remember_results(view);
        self.adopt(pods);
        let plan = Plan {
            deadline_ms: now_ms + PLAN_INTERVAL_MS,
            ..Plan::default()
        };
        let Some(machine) = view.machines.get(&self.node) else {
            return Plan {
                slots: self.slots.clone(),
                ..plan
            };
        };
        let mut others = Vec::new();
        for (node, machine) in view.machines.iter().filter(|(node, _)| **node != self.node) {
            others.extend(
                machine
                    .slots
                    .iter()
                    .map(|slot| (slot.uid, slot.ordinal, node.as_str(), machine, slot)),
            );
        }
        others.sort_unstable_by_key(|other| (other.0, other.1));
        let earlier = std::mem::take(&mut self.timers);
        let mut round = Round {
            view,
            machine,
            now_ms,
            others,
            earlier,
            timers: Timers::new(),
            plan,
        };
        if round.has_reached(self.awake_since_ms + CATCH_UP_MS) {
            for index in (0..self.slots.len()).rev() {
                let slot = self.slots.remove(index);
                let pod = pods.iter().find(|pod| pod.is_same(&slot));
                let kept = self.review(&mut round, slot, pod);
                self.slots.extend(kept);
            }
            view.workloads
                .iter()
                .for_each(|(name, spec)| self.claim(&mut round, name, spec));
        }
        self.slots
            .sort_by(|a, b| (&a.workload, a.ordinal).cmp(&(&b.workload, b.ordinal)));
        self.timers = round.timers;
        Plan {
            slots: self.slots.clone(),
            ..round.plan
        }
    }

    /// Whether the claims of a machine to this workload counted in the last plan.
    pub fn presence(&self, view: &View, spec: &Spec, node: &str) -> Presence {
        match view.machines.get(node) {
            Some(machine) if machine.is_alive => Presence::Alive,
            Some(_) if spec.pins() => Presence::Silent,
            _ if self.planned_ms < self.grace_end_ms(spec, node) => Presence::Silent,
            _ => Presence::Expired,
        }
    }

    fn grace_end_ms(&self, spec: &Spec, node: &str) -> u64 {
        self.silent_since_ms.get(node).unwrap_or(&self.planned_ms) + u64::from(spec.grace_s) * 1000
    }

    fn observe(&mut self, view: &View, now_ms: u64) {
        if now_ms >= self.planned_ms + SLEEP_MS {
            // This machine was asleep, so it cannot conclude that the others were silent.
            *self = Self::new(
                self.node.clone(),
                std::mem::take(&mut self.slots),
                self.seed,
                now_ms,
            );
        }
        self.planned_ms = now_ms;
        let founders = view
            .workloads
            .values()
            .flat_map(|spec| &spec.founders)
            .map(|founder| &founder.node);
        let silent = view
            .machines
            .iter()
            .filter(|(_, machine)| !machine.is_alive)
            .map(|(node, _)| node);
        let silent = silent.chain(founders.filter(|node| !view.machines.contains_key(*node)));
        self.silent_since_ms = silent
            .map(|node| {
                (
                    node.clone(),
                    *self.silent_since_ms.get(node).unwrap_or(&now_ms),
                )
            })
            .collect();
    }

    fn adopt(&mut self, pods: &[Slot]) {
        for slot in self
            .slots
            .iter_mut()
            .filter(|slot| !slot.state.is_finished())
        {
            slot.state = slot.state.min(SlotState::Waiting);
        }
        for pod in pods {
            let pod = Slot {
                state: pod.state.max(SlotState::Waiting),
                ..pod.clone()
            };
            match self.slots.iter_mut().find(|slot| slot.is_same(&pod)) {
                Some(slot) if slot.state.is_finished() => {}
                Some(slot) => {
                    *slot = Slot {
                        is_leaving: slot.is_leaving,
                        ..pod
                    }
                }
                None => self.slots.push(pod),
            }
        }
    }

    pub(crate) fn slot(&self, workload: &str, ordinal: u32) -> Option<&Slot> {
        self.slots
            .iter()
            .find(|slot| slot.ordinal == ordinal && slot.workload == workload)
    }

    /// The holders of all slots of a workload, by ordinal. `reviewed` is the slot that `self.slots`
    /// lacks.
    pub(crate) fn holders(
        &self,
        round: &mut Round<'_>,
        name: &str,
        spec: &Spec,
        reviewed: Option<&Slot>,
    ) -> Vec<Held> {
        let own = self
            .slots
            .iter()
            .chain(reviewed)
            .filter(|slot| slot.workload == name);
        let mut ordinals = BTreeSet::from_iter(own.clone().map(|slot| slot.ordinal));
        ordinals.extend(round.others_of(name, spec).map(|(_, slot)| slot.ordinal));
        let held = |ordinal| {
            let holder = self.holder(
                round,
                spec,
                name,
                ordinal,
                own.clone().find(|slot| slot.ordinal == ordinal),
            )?;
            Some(Held {
                ordinal,
                state: holder.slot.state,
                is_alive: holder.presence == Presence::Alive,
                is_current: holder.slot.revision == spec.revision,
                failures: holder.slot.failures,
            })
        };
        ordinals.into_iter().filter_map(held).collect()
    }

    /// All slots of a workload, including duplicates and those of machines that are gone.
    pub(crate) fn all_slots<'a>(
        &'a self,
        round: &'a Round<'_>,
        name: &'a str,
        spec: &'a Spec,
    ) -> impl Iterator<Item = &'a Slot> {
        let own = self
            .slots
            .iter()
            .filter(move |slot| slot.uid == spec.uid && slot.workload == name);
        round.others_of(name, spec).map(|(_, slot)| slot).chain(own)
    }

    /// The holder among the other machines and `own`. If the holder is silent, the next plan is due
    /// when its grace period ends.
    pub(crate) fn holder<'a, 'v: 'a>(
        &'a self,
        round: &mut Round<'v>,
        spec: &Spec,
        name: &str,
        ordinal: u32,
        own: Option<&'a Slot>,
    ) -> Option<Candidate<'a>> {
        let first = round
            .others
            .partition_point(|other| (other.0, other.1) < (spec.uid, ordinal));
        let others = round.others[first..]
            .iter()
            .take_while(|other| (other.0, other.1) == (spec.uid, ordinal));
        let view = round.view;
        let candidate =
            |&(_, _, node, machine, slot): &(u64, u32, &'v str, &'v Machine, &'v Slot)| {
                let presence = if machine.is_alive {
                    Presence::Alive
                } else {
                    self.presence(view, spec, node)
                };
                Candidate {
                    node,
                    slot,
                    presence,
                }
            };
        let own = own.map(|slot| Candidate {
            node: &self.node,
            slot,
            presence: Presence::Alive,
        });
        let holder = holder(
            spec,
            others
                .filter(|(.., slot)| slot.workload == name)
                .map(candidate)
                .chain(own),
        )?;
        if holder.presence == Presence::Silent {
            round.has_reached(self.grace_end_ms(spec, holder.node));
        }
        Some(holder)
    }
}

impl Round<'_> {
    /// The slots that other machines have of a workload.
    pub(crate) fn others_of(
        &self,
        name: &str,
        spec: &Spec,
    ) -> impl Iterator<Item = (&Machine, &Slot)> {
        let first = self.others.partition_point(|other| other.0 < spec.uid);
        let others = self.others[first..]
            .iter()
            .take_while(move |other| other.0 == spec.uid);
        others
            .map(|(.., machine, slot)| (*machine, *slot))
            .filter(move |(_, slot)| slot.workload == name)
    }

    /// Whether a condition has held in all plans for `duration_ms`. If not, schedules a plan for
    /// that time.
    pub(crate) fn has_lasted(&mut self, workload: &str, timer: Timer, duration_ms: u64) -> bool {
        let key = (workload.to_owned(), timer);
        let since_ms = *self.earlier.get(&key).unwrap_or(&self.now_ms);
        self.timers.insert(key, since_ms);
        self.has_reached(since_ms + duration_ms)
    }

    fn has_reached(&mut self, time_ms: u64) -> bool {
        if self.now_ms < time_ms {
            self.plan.deadline_ms = self.plan.deadline_ms.min(time_ms);
        }
        self.now_ms >= time_ms
    }
}
