//! The pauses between the lookups of a slot.
//!
//! While our own link loses packets, a lookup ends with too few nodes or with distant ones, to which
//! no caller writes. So a result counts only if it confirms the one before.

use std::net::SocketAddrV4;
use std::time::Duration;

use crate::limits::{SLOT_LOOKUP_PAUSE, SLOT_LOOKUP_PAUSE_MAX, SLOT_LOOKUP_RETRY, SLOT_POLLED};

#[derive(Default)]
pub(super) struct Pauses {
    /// The result of the latest lookup.
    found: Vec<SocketAddrV4>,
    lookups: u32,
    /// Results in a row that have not counted.
    doubts: u32,
}

impl Pauses {
    /// Whether no lookup has ended yet.
    pub(super) fn is_first(&self) -> bool {
        self.lookups == 0
    }

    /// The pause after a lookup that has found these nodes.
    pub(super) fn after(&mut self, found: &[SocketAddrV4]) -> Duration {
        let is_confirmed = |node: &&SocketAddrV4| self.is_first() || self.found.contains(node);
        let is_doubtful = found.iter().filter(is_confirmed).count() < SLOT_POLLED / 2;
        let (first, doublings) = if is_doubtful {
            (SLOT_LOOKUP_RETRY, self.doubts)
        } else {
            (SLOT_LOOKUP_PAUSE, self.lookups)
        };

        self.found = found.to_vec();
        self.lookups += 1;
        self.doubts = if is_doubtful { self.doubts + 1 } else { 0 };
        let pause = first.saturating_mul(2_u32.saturating_pow(doublings));
        pause.min(SLOT_LOOKUP_PAUSE_MAX)
    }
}
