//! The wall clock.

use std::time::Instant;

/// The time that a wall clock showed.
#[derive(Debug, Clone, Copy)]
pub struct ClockReading {
    /// Seconds since 1970.
    pub unix_s: u64,
    /// When we read or received it.
    pub at: Instant,
}

impl ClockReading {
    /// The time that this clock shows now, unless it was set.
    pub fn extrapolate(self, now: Instant) -> u64 {
        self.unix_s
            .saturating_add(now.saturating_duration_since(self.at).as_secs())
    }
}
