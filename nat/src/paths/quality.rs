//! The loss and the round trip of a path, from the answers to its probes.

use crate::limits::{LOSS_COST, LOSSES_BY_CHANCE};
use std::time::Duration;

/// The results of the latest probes of a path.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Quality {
    /// One bit for each probe, set if it was answered, with the latest in the lowest bit; and their
    /// number.
    answers: u64,
    count: u32,
    /// The latest round trips, the newest first.
    round_trips: [Option<Duration>; 8],
}

impl Quality {
    pub(super) fn note(&mut self, is_answered: bool) {
        self.answers = self.answers << 1 | u64::from(is_answered);
        self.count = (self.count + 1).min(u64::BITS);
    }

    pub(super) fn note_round_trip(&mut self, round_trip: Duration) {
        self.round_trips.rotate_right(1);
        self.round_trips[0] = Some(round_trip);
    }

    /// Replaces this path's history of answers with that of `other`.
    pub(super) fn adopt_losses(&mut self, other: Self) {
        (self.answers, self.count) = (other.answers, other.count);
    }

    /// The number of probes.
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// The number of latest probes without an answer.
    pub(super) fn missed(&self) -> u32 {
        self.answers.trailing_zeros().min(self.count)
    }

    /// Whether the latest probe was answered.
    pub(super) fn has_answered(&self) -> bool {
        self.answers & 1 == 1
    }

    pub(super) fn loss_per_mille(&self) -> Option<u16> {
        let lost = self.count - self.answers.count_ones();
        u16::try_from((lost * 1000).checked_div(self.count)?).ok()
    }

    /// The number of runs of unanswered probes. An outage counts once.
    pub(super) fn losses(&self) -> u32 {
        (!self.answers & self.answers >> 1).count_ones()
    }

    pub(super) fn is_lossy(&self) -> bool {
        self.losses() > LOSSES_BY_CHANCE
    }

    /// The shortest of the latest `count` round trips. Longer ones have waited in a queue.
    pub(super) fn round_trip(&self, count: usize) -> Option<Duration> {
        self.round_trips.into_iter().take(count).flatten().min()
    }

    /// The round trip, plus a penalty for the losses beyond [`LOSSES_BY_CHANCE`]; `None` before the
    /// first answer.
    pub(super) fn cost(&self) -> Option<Duration> {
        self.cost_ignoring(LOSSES_BY_CHANCE)
    }

    /// The same with another number of ignored losses.
    pub(super) fn cost_ignoring(&self, losses: u32) -> Option<Duration> {
        let penalty = LOSS_COST * self.losses().saturating_sub(losses) / self.count.max(1);
        Some(self.round_trip(usize::MAX)? + penalty)
    }
}
