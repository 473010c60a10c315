//! Decides whether a machine keeps, starts, replaces or gives up one of its slots.

use std::fmt;

use crate::holder::Candidate;
use crate::limits::SETTLE_MS;
use crate::planner::{Round, Timer};
use crate::why::{mismatch, shortage, why};
use crate::{Mode, Planner, Presence, Resources, Rollout, Slot, SlotState, Spec, View};

/// Why a slot waits. It prints as a sentence about the replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hold {
    /// The replica with this lower ordinal is not ready.
    Predecessor(u32),
    /// This workload has not reached this state.
    Dependency(String, SlotState),
    /// Replicas of an earlier revision still run.
    Outdated,
    /// The rollout must start a replica first, and no machine can take it.
    Room,
    /// The volume with this name is being copied or replaced.
    Volume(String),
}

impl Planner {
    /// Returns the slot if the machine keeps it. During the call, `self.slots` holds only the other
    /// slots.
    pub(crate) fn review(
        &self,
        round: &mut Round<'_>,
        slot: Slot,
        pod: Option<&Slot>,
    ) -> Option<Slot> {
        let view = round.view;
        let Some(spec) = view.workloads.get(&slot.workload) else {
            let is_gone = view.gone.contains(&slot.workload);
            round.plan.stop.extend(
                pod.filter(|_| is_gone || round.machine.offer.is_none())
                    .cloned(),
            );
            return (!is_gone && slot.state != SlotState::Claimed).then_some(slot);
        };
        let busy = spec.homes_of(slot.ordinal).find(|home| home.is_busy);
        if let Some(home) = busy {
            return Some(pause(round, spec, slot, pod, &home.volume));
        }
        let is_away = spec.home_elsewhere(slot.ordinal, &self.node).is_some();
        round.plan.stop.extend(pod.filter(|_| is_away).cloned());
        if slot.uid == spec.uid && spec.job().is_some() && !slot.state.is_active() {
            return self.review_finished(round, spec, slot, pod.filter(|_| !is_away));
        }
        if is_away {
            return None;
        }
        if !self.is_wanted(round, spec, &slot)
            || (pod.is_none() && self.is_overtaken(round, spec, &slot))
        {
            round.plan.stop.extend(pod.cloned());
            return has_volume(spec, &slot).then_some(Slot {
                state: SlotState::Parked,
                ..slot
            });
        }
        if self.has_failed(round, spec, &slot) {
            round.plan.stop.extend(pod.cloned());
            return (slot.state != SlotState::Claimed).then_some(Slot {
                state: SlotState::Failed,
                ..slot
            });
        }
        self.review_wanted(round, spec, slot, pod)
    }

    fn is_wanted(&self, round: &mut Round<'_>, spec: &Spec, slot: &Slot) -> bool {
        if slot.uid != spec.uid
            || round.machine.offer.is_none()
            || spec.forbidden.contains(&self.node)
        {
            return false;
        }
        match &spec.mode {
            Mode::Replicated => slot.ordinal < spec.replicas || self.keeps_surge(round, spec, slot),
            Mode::Daemon => mismatch(round.view, spec, &self.node, round.machine).is_none(),
            Mode::Job(job) => self.has_turn(round, spec, job, slot),
            Mode::Scheduled(_, runs) => !runs.is_replaced(slot.ordinal),
        }
    }

    fn review_wanted(
        &self,
        round: &mut Round<'_>,
        spec: &Spec,
        mut slot: Slot,
        pod: Option<&Slot>,
    ) -> Option<Slot> {
        let reserved = Resources::reserved(self.slots.iter().filter(|other| !other.is_leaving));
        let fits = shortage(spec.needs, round.machine, reserved).is_none();
        let is_due = slot.revision != spec.revision && self.is_due(round, spec, &slot);
        let has_volume = has_volume(spec, &slot);
        let lacks_capacity = !fits && (is_due || slot.revision == spec.revision);
        let needs_start = is_due || slot.state != SlotState::Ready;
        slot.is_leaving = may_move(round.view, spec, &slot)
            && (lacks_capacity || self.is_misplaced(round, spec, &slot, needs_start));
        let holder = self.holder(round, spec, &slot.workload, slot.ordinal, Some(&slot));
        let rival = holder.filter(|holder| holder.node != self.node);
        // A rival may need the vote of this founder or member in order to join.
        let may_vote = spec.is_founder(&self.node, slot.ordinal) || (spec.is_etcd() && has_volume);
        let may_fall_back = spec.may_fall_back(&slot) && !self.would_mix(round, spec, &slot);
        let has_nothing_to_lose = slot.state == SlotState::Waiting && !may_fall_back;
        let is_replaced =
            is_due && fits && !self.is_unable(spec) && (!spec.lacks_images || has_nothing_to_lose);
        match (pod, rival) {
            (Some(pod), Some(rival)) => {
                if yields(spec, &slot, &rival)
                    && round.has_lasted(&slot.workload, Timer::Beaten(slot.ordinal), SETTLE_MS)
                {
                    round.plan.stop.push(pod.clone());
                    return None;
                }
            }
            (Some(pod), None) if is_replaced && !slot.is_leaving => {
                round.plan.stop.push(pod.clone())
            }
            (Some(_), None) => {}
            (None, Some(_)) if !may_vote => return None,
            (None, None) if may_fall_back && !is_replaced && !slot.is_leaving => {
                round.plan.start.push(slot.clone())
            }
            (None, None) if (slot.is_leaving || !fits) && !may_vote => {
                return has_volume.then_some(Slot {
                    state: SlotState::Parked,
                    ..slot
                });
            }
            (None, _) => self.start(round, spec, &mut slot),
        }
        Some(slot)
    }

    fn is_unable(&self, spec: &Spec) -> bool {
        spec.unable.contains(&self.node) || spec.missing_claim().is_some()
    }

    /// Whether the machine may not have the slot, or cannot start it while another one can.
    fn is_misplaced(&self, round: &Round<'_>, spec: &Spec, slot: &Slot, needs_start: bool) -> bool {
        let is_stuck = needs_start && self.is_unable(spec) && !spec.is_checking;
        mismatch(round.view, spec, &self.node, round.machine).is_some()
            || (is_stuck
                && why(round.view, &slot.workload)
                    .iter()
                    .any(|other| other.obstacle.is_none()))
    }

    /// Whether an outdated replica would run beside a new one although the rollout forbids that.
    fn would_mix(&self, round: &Round<'_>, spec: &Spec, slot: &Slot) -> bool {
        let is_new =
            |other: &Slot| other.revision == spec.revision && other.state > SlotState::Waiting;
        spec.rollout == Rollout::Recreate && self.all_slots(round, &slot.workload, spec).any(is_new)
    }

    fn start(&self, round: &mut Round<'_>, spec: &Spec, slot: &mut Slot) {
        let is_settled = slot.state != SlotState::Claimed
            || round.has_lasted(&slot.workload, Timer::Claimed(slot.ordinal), SETTLE_MS);
        if let Some(hold) = self.hold(round, spec, slot) {
            round.plan.holds.push((slot.clone(), hold));
        } else if is_settled {
            slot.failures = if slot.revision == spec.revision {
                slot.failures
            } else {
                0
            };
            slot.revision = spec.revision;
            slot.needs = spec.needs;
            slot.state = SlotState::Waiting;
            round.plan.start.push(slot.clone());
        }
    }

    /// Order and dependencies apply only to the first start on a machine. After a power failure,
    /// replicas may need each other to become ready.
    fn hold(&self, round: &mut Round<'_>, spec: &Spec, slot: &Slot) -> Option<Hold> {
        let name = &slot.workload;
        if spec.rollout == Rollout::Recreate {
            let others = round
                .others_of(name, spec)
                .filter(|(machine, _)| machine.is_alive);
            let own = self.slots.iter().filter(|other| other.workload == *name);
            let runs =
                |other: &Slot| other.revision != spec.revision && other.state > SlotState::Waiting;
            if others.map(|(_, other)| other).chain(own).any(runs) {
                return Some(Hold::Outdated);
            }
        }
        if slot.state != SlotState::Claimed {
            return None;
        }
        if spec.starts_in_order {
            let holders = self.holders(round, name, spec, None);
            let is_ready = |ordinal| {
                holders
                    .iter()
                    .any(|held| held.ordinal == ordinal && held.serves())
            };
            if let Some(ordinal) = (0..slot.ordinal).find(|ordinal| !is_ready(*ordinal)) {
                return Some(Hold::Predecessor(ordinal));
            }
        }
        let view = round.view;
        let is_unmet = |(other, state): &&(String, SlotState)| {
            let suffices = |reached: SlotState| reached >= *state && reached != SlotState::Failed;
            match view.workloads.get(other) {
                Some(spec) => !self
                    .holders(round, other, spec, None)
                    .iter()
                    .any(|held| suffices(held.state)),
                // A machine that may not host the other workload sees only its slots.
                None => {
                    let mut slots = view.machines.values().flat_map(|machine| &machine.slots);
                    view.gone.contains(other)
                        || !slots.any(|slot| slot.workload == *other && suffices(slot.state))
                }
            }
        };
        spec.dependencies
            .iter()
            .find(is_unmet)
            .map(|(other, state)| Hold::Dependency(other.clone(), *state))
    }
}

/// Stops the pod of a slot whose volume is busy, and keeps the slot. If its dependencies pause too,
/// it lets them start first.
fn pause(
    round: &mut Round<'_>,
    spec: &Spec,
    mut slot: Slot,
    pod: Option<&Slot>,
    volume: &str,
) -> Slot {
    round.plan.stop.extend(pod.cloned());
    if slot.state.is_active() {
        let hold = Hold::Volume(volume.into());
        round.plan.holds.push((slot.clone(), hold));
    }
    // Only a waiting slot can return to an earlier revision while its update is stuck.
    let has_stopped = pod.is_none() && slot.state == SlotState::Waiting;
    if has_stopped && slot.revision == spec.revision && follows_paused(round.view, spec) {
        slot.state = SlotState::Claimed;
    }
    slot
}

/// Whether a dependency pauses, and all others are met. A dependency that has ended since the first
/// start must not keep a replica from returning.
fn follows_paused(view: &View, spec: &Spec) -> bool {
    let has_slot = |name: &String, is_wanted: &dyn Fn(SlotState) -> bool| {
        let alive = view.machines.values().filter(|machine| machine.is_alive);
        let mut slots = alive.flat_map(|machine| &machine.slots);
        slots.any(|slot| slot.workload == *name && is_wanted(slot.state))
    };
    let pauses = |name: &String| {
        let mut homes = view
            .workloads
            .get(name)
            .into_iter()
            .flat_map(|it| &it.homes);
        homes.any(|home| home.is_busy) && has_slot(name, &SlotState::is_active)
    };
    let is_met = |name: &String, needed: SlotState| {
        has_slot(name, &|state| state >= needed && state != SlotState::Failed)
    };
    let dependencies = || spec.dependencies.iter();
    dependencies().any(|(name, _)| pauses(name))
        && dependencies().all(|(name, state)| pauses(name) || is_met(name, *state))
}

fn may_move(view: &View, spec: &Spec, slot: &Slot) -> bool {
    let is_home = has_volume(spec, slot) || view.has_volume(&slot.workload, spec, slot.ordinal);
    (!is_home || spec.is_etcd()) && spec.mode != Mode::Daemon
}

fn has_volume(spec: &Spec, slot: &Slot) -> bool {
    spec.is_pinned && slot.uid == spec.uid && slot.state != SlotState::Claimed
}

/// Whether a pod must stop in favour of the holder of its slot. A healthy pod serves until the
/// holder is healthy, unless the holder needs the pod's lock.
fn yields(spec: &Spec, slot: &Slot, holder: &Candidate<'_>) -> bool {
    let needed = match slot.state {
        // Only etcd knows its members. A healthy pod is still a member, and any other pod may be
        // one until its rival is healthy.
        SlotState::Ready if spec.is_etcd() => return false,
        SlotState::Waiting | SlotState::Starting if spec.is_etcd() => SlotState::Ready,
        SlotState::Ready if !spec.is_exclusive => SlotState::Ready,
        SlotState::Claimed
        | SlotState::Parked
        | SlotState::Waiting
        | SlotState::Starting
        | SlotState::Ready
        | SlotState::Failed
        | SlotState::Succeeded => SlotState::Waiting,
    };
    holder.slot.state.is_finished()
        || (holder.presence == Presence::Alive && holder.slot.state >= needed)
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Predecessor(ordinal) => write!(f, "it starts when replica {ordinal} is ready"),
            Self::Dependency(name, SlotState::Succeeded) => {
                write!(f, "it starts when {name} has succeeded")
            }
            Self::Dependency(name, SlotState::Ready) => write!(f, "it starts when {name} is ready"),
            Self::Dependency(name, _) => write!(f, "it starts when {name} has started"),
            Self::Outdated => write!(f, "it starts when all outdated replicas have stopped"),
            Self::Volume(name) => {
                write!(f, "it pauses while the volume {name} is copied or replaced")
            }
            Self::Room => write!(
                f,
                "no machine can take its successor: see `hopmesh work why`, or raise maxUnavailable"
            ),
        }
    }
}
