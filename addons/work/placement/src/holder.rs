//! The rule that gives a slot to one machine. Machines that see the same records get the same
//! result.

use std::cmp::Reverse;

use crate::{Mode, Slot, SlotState, Spec};

/// A machine with a claim to a slot.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Candidate<'a> {
    /// The ID of its node.
    pub(crate) node: &'a str,
    pub(crate) slot: &'a Slot,
    pub(crate) presence: Presence,
}

/// Whether the claims of a machine count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The machine renews its lease.
    Alive,
    /// The machine is silent, but keeps its slots: its grace period has not ended, or it has their
    /// volumes.
    Silent,
    /// The machine has lost its slots.
    Expired,
}

/// The holder among the candidates for one slot. In this order: finished beats running, staying
/// beats leaving, started beats claimed, alive beats silent, healthy beats unhealthy, and the
/// current revision beats others. The lowest hash breaks a tie.
pub(crate) fn holder<'a>(
    spec: &Spec,
    candidates: impl IntoIterator<Item = Candidate<'a>>,
) -> Option<Candidate<'a>> {
    let rank = |Candidate { slot, presence, .. }: &Candidate<'_>| {
        (
            slot.state.is_finished().then_some(slot.state),
            !slot.is_leaving,
            slot.state != SlotState::Claimed,
            *presence == Presence::Alive,
            slot.state,
            slot.revision == spec.revision,
        )
    };
    let lot = |one: &Candidate<'a>| {
        Reverse((
            hash(spec.uid ^ u64::from(one.slot.ordinal), one.node),
            one.node,
        ))
    };
    candidates
        .into_iter()
        .filter(|one| one.counts(spec))
        .max_by(|a, b| rank(a).cmp(&rank(b)).then_with(|| lot(a).cmp(&lot(b))))
}

/// The holder of one slot, as rollouts and jobs see it.
pub(crate) struct Held {
    pub(crate) ordinal: u32,
    pub(crate) state: SlotState,
    pub(crate) is_alive: bool,
    pub(crate) is_current: bool,
    pub(crate) failures: u32,
}

impl Candidate<'_> {
    fn counts(&self, spec: &Spec) -> bool {
        let is_present = if self.slot.state.is_finished() {
            // A result outlives its machine, but a job whose template has changed runs again.
            self.slot.revision == spec.revision || matches!(spec.mode, Mode::Scheduled(..))
        } else {
            self.presence == Presence::Alive
                || (self.presence == Presence::Silent && self.slot.state != SlotState::Claimed)
        };
        let has_its_data = self.slot.state.is_finished()
            || spec.home_elsewhere(self.slot.ordinal, self.node).is_none();
        is_present
            && has_its_data
            && self.slot.uid == spec.uid
            && (spec.pins() || !spec.forbidden.contains(self.node))
            && (self.slot.state != SlotState::Parked || spec.pins())
    }
}

/// A hash that is part of the protocol, so it must never change. It need not resist attacks: a
/// hostile host can simply claim to be healthy.
pub(crate) fn hash(seed: u64, text: &str) -> u64 {
    text.bytes().chain([0; 2]).fold(seed, |state, byte| {
        let product = (state ^ u64::from(byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ (product >> 32)
    })
}
