//! The datagrams of one round. It lasts from a moment until the fate of a datagram that was sent
//! after that moment is known.

use super::loss::Tally;
use crate::limits::{FLIGHT_NEGLIGIBLE, HEAVY_LOSS};
use std::time::Instant;

#[derive(Debug, Clone, Copy)]
pub(super) struct Round {
    pub(super) start: Instant,
    /// The latest departure before the round's datagrams.
    pub(super) sent_after: Instant,
    pub(super) sent_bytes: f64,
    pub(super) arrived_bytes: f64,
    pub(super) flight_max: f64,
    /// Whether segments had to wait.
    pub(super) is_limited: bool,
    /// The bytes of the datagrams that have met no queue.
    pub(super) unqueued_bytes: f64,
    /// The datagrams that neither a queue nor a policer can have dropped.
    pub(super) uncongested: Tally,
    /// The datagrams that were sent after the latest reduction.
    pub(super) recent: Tally,
}

impl Round {
    pub(super) fn new(sent_after: Instant, start: Instant) -> Self {
        Self {
            start,
            sent_after,
            sent_bytes: 0.0,
            arrived_bytes: 0.0,
            flight_max: 0.0,
            is_limited: false,
            unqueued_bytes: 0.0,
            uncongested: Tally::default(),
            recent: Tally::default(),
        }
    }

    pub(super) fn arrived_share(&self) -> f64 {
        self.arrived_bytes / self.sent_bytes
    }

    pub(super) fn has_heavy_loss(&self) -> bool {
        self.sent_bytes - self.arrived_bytes > (HEAVY_LOSS * self.sent_bytes).max(FLIGHT_NEGLIGIBLE)
    }

    /// The bytes per second that have arrived, if the round ends now. `departure` is that of the
    /// first datagram of the next one.
    pub(super) fn delivered_rate(&self, departure: Instant, now: Instant) -> f64 {
        let sending = departure.saturating_duration_since(self.sent_after);
        let delivering = now.saturating_duration_since(self.start);
        self.arrived_bytes / sending.max(delivering).as_secs_f64().max(1e-4)
    }
}
