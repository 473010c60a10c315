//! Decides when a machine claims a vacant slot. A better suited machine waits less, so machines
//! need not agree on scores.

use crate::holder::hash;
use crate::limits::{
    PROVEN_MS, REPLICAS_MAX, SETTLE_MS, WAIT_BUSY_MS, WAIT_BUSY_MS_MAX, WAIT_FULL_MS,
    WAIT_LATENCY_MS, WAIT_RANDOM_MS, WAIT_SPREAD_MS, WAIT_UNPROVEN_MS, WAIT_VOLUME_MS,
};
use crate::planner::{Round, Timer};
use crate::why::{active, obstacle};
use crate::{Machine, Mode, Planner, Presence, Resources, Slot, SlotState, Spec, View};

/// This machine's part of a workload.
struct LocalAllocation {
    /// The machines that have replicas or can take one.
    machines: usize,
    /// The position of this machine among them.
    position: usize,
    /// The number of replicas that this machine may take before it leaves slots to others.
    replicas: usize,
    /// How many more replicas of all workloads this machine has than the emptiest machine that can
    /// take one.
    excess: usize,
}

impl Planner {
    pub(crate) fn claim(&mut self, round: &mut Round<'_>, name: &str, spec: &Spec) {
        let mut vacant = self.ordinals(round, name, spec);
        vacant.retain(|&ordinal| spec.home_elsewhere(ordinal, &self.node).is_none());
        vacant.retain(|&ordinal| self.is_vacant(round, name, spec, ordinal));
        if vacant.is_empty() {
            return;
        }
        let share = self.share(round.view, name, spec);
        let view = round.view;
        let is_home =
            |ordinal| spec.is_founder(&self.node, ordinal) || view.has_volume(name, spec, ordinal);
        // A drain does not separate a slot from its volume.
        let open = Machine {
            is_cordoned: false,
            is_drained: false,
            ..round.machine.clone()
        };
        // Each machine prefers different ordinals, so that many slots fill in one round.
        let stride = share.machines.min(spec.replicas as usize).max(1);
        vacant.sort_by_key(|&ordinal| {
            (
                !is_home(ordinal),
                (ordinal as usize + share.position) % stride,
            )
        });
        let busy_ms = (share.excess as u64 * WAIT_BUSY_MS).min(WAIT_BUSY_MS_MAX);
        let wait_ms =
            self.wait_ms(round, name) + busy_ms + if spec.pins() { WAIT_VOLUME_MS } else { 0 };
        for ordinal in vacant {
            let spread_ms = if active(&self.slots, name, spec).count() < share.replicas {
                0
            } else {
                WAIT_SPREAD_MS
            };
            let wait_ms = if is_home(ordinal) || spec.mode == Mode::Daemon {
                0
            } else {
                wait_ms + spread_ms
            };
            let machine = if view.has_volume(name, spec, ordinal) {
                &open
            } else {
                round.machine
            };
            if obstacle(view, name, spec, &self.node, machine, &self.slots).is_some()
                || !round.has_lasted(name, Timer::Vacant, wait_ms)
            {
                return;
            }
            let new = Slot {
                workload: name.to_owned(),
                ordinal,
                uid: spec.uid,
                revision: spec.revision,
                needs: spec.needs,
                ..Slot::default()
            };
            self.slots.push(
                self.results
                    .get(&(spec.uid, ordinal))
                    .cloned()
                    .unwrap_or(new),
            );
            round.has_lasted(name, Timer::Claimed(ordinal), SETTLE_MS);
        }
    }

    /// The ordinals that should have a holder.
    fn ordinals(&self, round: &mut Round<'_>, name: &str, spec: &Spec) -> Vec<u32> {
        match &spec.mode {
            Mode::Replicated => (0..spec.replicas.min(REPLICAS_MAX))
                .chain(self.wanted_surge(round, name, spec))
                .collect(),
            Mode::Daemon => self.daemon_ordinal(round, name, spec).into_iter().collect(),
            Mode::Job(job) => self.open_ordinals(round, name, spec, job),
            Mode::Scheduled(_, runs) => {
                self.open_run(round, name, spec, runs).into_iter().collect()
            }
        }
    }

    /// The machines that lack a replica of a daemon take the unused ordinals in the order of their
    /// IDs.
    fn daemon_ordinal(&self, round: &Round<'_>, name: &str, spec: &Spec) -> Option<u32> {
        if active(&self.slots, name, spec).next().is_some() {
            return None;
        }
        let earlier = round
            .view
            .machines
            .iter()
            .filter(|(node, _)| **node < self.node);
        let earlier = earlier.filter(|(node, machine)| {
            obstacle(round.view, name, spec, node, machine, &machine.slots).is_none()
        });
        let used: Vec<_> = self
            .all_slots(round, name, spec)
            .map(|slot| slot.ordinal)
            .collect();
        (0..REPLICAS_MAX)
            .filter(|ordinal| !used.contains(ordinal))
            .nth(earlier.count())
    }

    fn is_vacant(&self, round: &mut Round<'_>, name: &str, spec: &Spec, ordinal: u32) -> bool {
        // A substitute for a late founder may wait for an etcd that does not exist yet.
        let is_open = |slot: &Slot| {
            slot.is_leaving
                || (slot.state <= SlotState::Waiting && spec.is_founder(&self.node, ordinal))
        };
        self.holder(round, spec, name, ordinal, None)
            .is_none_or(|holder| is_open(holder.slot))
            && self.slot(name, ordinal).is_none()
            && !self.is_left_to_founder(round.view, name, spec, ordinal)
    }

    /// Only founders can start a new etcd, so each has the first right to its slot.
    fn is_left_to_founder(&self, view: &View, name: &str, spec: &Spec, ordinal: u32) -> bool {
        let Some(founder) = spec
            .founders
            .get(ordinal as usize)
            .filter(|founder| founder.node != self.node)
        else {
            return false;
        };
        match view
            .machines
            .get(&founder.node)
            .filter(|machine| machine.is_alive)
        {
            Some(machine) => {
                obstacle(view, name, spec, &founder.node, machine, &machine.slots).is_none()
            }
            None => self.presence(view, spec, &founder.node) == Presence::Silent,
        }
    }

    fn share(&self, view: &View, name: &str, spec: &Spec) -> LocalAllocation {
        let mut machines = 1;
        let mut position = 0;
        let mut fewest = usize::MAX;
        let mut emptiest = usize::MAX;
        let load = |slots: &[Slot]| slots.iter().filter(|slot| slot.state.is_active()).count();
        for (node, machine) in view
            .machines
            .iter()
            .filter(|(node, machine)| machine.is_alive && **node != self.node)
        {
            let replicas = active(&machine.slots, name, spec)
                .filter(|slot| !slot.is_leaving)
                .count();
            if obstacle(view, name, spec, node, machine, &machine.slots).is_none() {
                fewest = fewest.min(replicas);
                emptiest = emptiest.min(load(&machine.slots));
            } else if replicas == 0 {
                continue;
            }
            machines += 1;
            position += usize::from(*node < self.node);
        }
        let replicas = (spec.replicas as usize / machines).max(fewest.saturating_add(1));
        LocalAllocation {
            machines,
            position,
            replicas,
            excess: load(&self.slots).saturating_sub(emptiest),
        }
    }

    fn wait_ms(&self, round: &Round<'_>, name: &str) -> u64 {
        let capacity = round
            .machine
            .offer
            .as_ref()
            .map(|offer| offer.capacity)
            .unwrap_or_default();
        let full = WAIT_FULL_MS * Resources::reserved(&self.slots).share_of(capacity) / 1000;
        let far = round.view.latency_ms.saturating_mul(2).min(WAIT_LATENCY_MS);
        let unproven = WAIT_UNPROVEN_MS
            * (self.awake_since_ms + PROVEN_MS).saturating_sub(round.now_ms)
            / PROVEN_MS;
        full + far + unproven + hash(self.seed, name) % WAIT_RANDOM_MS
    }
}
