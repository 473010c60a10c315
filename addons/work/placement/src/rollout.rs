//! Decides when an outdated replica is replaced. Each machine applies the same rule to its own
//! view.
//!
//! A slot has one pod, which stops before the next one starts. So that the workload stays
//! available, a rollout first adds slots after the last ordinal: the surge. It removes them when
//! all other slots are ready again.

use std::ops::Range;

use crate::holder::Held;
use crate::limits::SETTLE_MS;
use crate::planner::{Round, Timer};
use crate::why::why;
use crate::{Hold, Mode, Planner, Slot, SlotState, Spec};

/// How a new revision replaces the replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Rollout {
    /// One at a time, from ordinal 0.
    #[default]
    Ascending,
    /// One at a time, from the highest ordinal.
    Descending,
    /// Within these bounds, as in a Deployment of Kubernetes.
    Rolling {
        /// The additional slots.
        surge: u32,
        /// The replicas that may be missing.
        unavailable: u32,
    },
    /// With this surge and no replica missing, or [`Self::Ascending`] if no machine has room for
    /// the surge.
    SurgeIfRoom(u32),
    /// All outdated replicas stop before a new one starts.
    Recreate,
    /// A replica is replaced only when it ends for another reason.
    OnDelete,
}

impl Spec {
    /// The ordinals that exist only during a rollout.
    pub fn surge(&self) -> Range<u32> {
        let surge = match self.rollout {
            Rollout::Rolling { surge, .. } | Rollout::SurgeIfRoom(surge) => {
                surge.min(self.replicas)
            }
            Rollout::Ascending | Rollout::Descending | Rollout::Recreate | Rollout::OnDelete => 0,
        };
        self.replicas..self.replicas.saturating_add(surge)
    }
}

impl Planner {
    /// The ordinals of the surge that should be claimed now: at most one for each outdated replica.
    pub(crate) fn wanted_surge(
        &self,
        round: &mut Round<'_>,
        name: &str,
        spec: &Spec,
    ) -> Range<u32> {
        let surge = spec.surge();
        if surge.is_empty() {
            return surge;
        }
        let outdated = count(&self.holders(round, name, spec, None), |held| {
            held.awaits_rollout(spec)
        });
        surge.start..surge.end.min(surge.start.saturating_add(outdated))
    }

    /// Whether a slot beyond the last ordinal is still needed.
    pub(crate) fn keeps_surge(&self, round: &mut Round<'_>, spec: &Spec, slot: &Slot) -> bool {
        if !spec.surge().contains(&slot.ordinal) {
            return false;
        }
        let holders = self.holders(round, &slot.workload, spec, None);
        let available = available(round, &slot.workload, spec, &holders);
        let is_short = available
            .iter()
            .filter(|ordinal| **ordinal < spec.replicas)
            .count()
            < spec.replicas as usize;
        holders.iter().any(|held| held.awaits_rollout(spec))
            || (is_short && (slot.state == SlotState::Ready || spec.is_proven(slot)))
    }

    /// Whether the rollout has reached this outdated slot. If only room is missing, the plan gets
    /// that reason.
    pub(crate) fn is_due(&self, round: &mut Round<'_>, spec: &Spec, slot: &Slot) -> bool {
        if matches!(spec.mode, Mode::Scheduled(..)) {
            return false;
        } else if (slot.state <= SlotState::Waiting && !spec.may_fall_back(slot))
            || spec.job().is_some()
        {
            return true;
        }
        let holders = self.holders(round, &slot.workload, spec, Some(slot));
        let available = available(round, &slot.workload, spec, &holders);
        let follows = |mut earlier: Range<u32>| {
            let is_done = |held: &Held| held.is_current && available.contains(&held.ordinal);
            let is_stuck = holders.iter().any(|held| held.is_current && !held.serves());
            // A replica that is down makes way at once, unless it may recover and the new revision
            // is down too.
            (slot.state != SlotState::Ready && !(is_stuck && spec.is_proven(slot)))
                || earlier.all(|ordinal| {
                    holders
                        .iter()
                        .any(|held| held.ordinal == ordinal && is_done(held))
                })
        };
        let lacks_surge = || {
            holders.iter().all(|held| held.ordinal < spec.replicas)
                && why(round.view, &slot.workload)
                    .iter()
                    .all(|verdict| verdict.obstacle.is_some())
        };
        match spec.rollout {
            Rollout::Ascending => follows(0..slot.ordinal),
            Rollout::Descending => follows(slot.ordinal + 1..spec.replicas),
            Rollout::SurgeIfRoom(_) if lacks_surge() => follows(0..slot.ordinal),
            Rollout::SurgeIfRoom(_) => is_within_budget(spec, slot, &holders, &available, 0),
            Rollout::Rolling { unavailable: 0, .. } if !spec.is_checking && lacks_surge() => {
                round.plan.holds.push((slot.clone(), Hold::Room));
                false
            }
            Rollout::Rolling { unavailable, .. } => {
                is_within_budget(spec, slot, &holders, &available, unavailable)
            }
            Rollout::Recreate => true,
            Rollout::OnDelete => false,
        }
    }
}

/// The ordinals whose replicas clients can rely on. The names of a new replica need time to spread.
fn available(round: &mut Round<'_>, name: &str, spec: &Spec, holders: &[Held]) -> Vec<u32> {
    let settle_ms = if spec.rollout == Rollout::Ascending {
        0
    } else {
        SETTLE_MS
    };
    let wait_ms = spec.min_ready_ms.max(settle_ms);
    let is_available = |held: &&Held| {
        held.serves()
            && (!held.is_current || round.has_lasted(name, Timer::Ready(held.ordinal), wait_ms))
    };
    holders
        .iter()
        .filter(is_available)
        .map(|held| held.ordinal)
        .collect()
}

/// The rule of Kubernetes' Deployment controller. Machines take turns in the same order, so a view
/// that lags allows less.
fn is_within_budget(
    spec: &Spec,
    slot: &Slot,
    holders: &[Held],
    available: &[u32],
    unavailable: u32,
) -> bool {
    let desired = if spec.mode == Mode::Daemon {
        count(holders, |held| held.is_alive)
    } else {
        spec.replicas
    };
    let required = desired.saturating_sub(unavailable);
    let exists = |held: &Held| spec.mode == Mode::Daemon || held.ordinal < spec.surge().end;
    let is_available = |held: &Held| exists(held) && available.contains(&held.ordinal);
    let is_outdated = |held: &Held| exists(held) && held.is_alive && !held.is_current;
    if slot.state == SlotState::Ready {
        let ahead = count(holders, |held| {
            is_outdated(held) && held.serves() && held.ordinal < slot.ordinal
        });
        return count(holders, is_available) > required + ahead;
    }
    // An outdated replica may only be restarting, so it does not make way for a revision that has
    // never been ready.
    let ahead = count(holders, |held| {
        is_outdated(held) && !held.serves() && held.ordinal > slot.ordinal
    });
    count(holders, |held| is_outdated(held) || is_available(held)) > required + ahead
        || (slot.ordinal >= spec.replicas && spec.mode == Mode::Replicated && !spec.is_proven(slot))
}

fn count(holders: &[Held], counts: impl Fn(&Held) -> bool) -> u32 {
    holders
        .iter()
        .filter(|held| counts(held))
        .count()
        .try_into()
        .unwrap_or(u32::MAX)
}

impl Held {
    pub(crate) fn serves(&self) -> bool {
        self.is_alive && self.state == SlotState::Ready
    }

    fn awaits_rollout(&self, spec: &Spec) -> bool {
        self.ordinal < spec.replicas
            && self.is_alive
            && !self.is_current
            && self.state >= SlotState::Waiting
    }
}
