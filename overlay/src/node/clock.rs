//! The Node's two clocks: monotonic time for all timers, and the wall clock for dates in credentials and records.

use std::time::Instant;

/// When the Node was started, by both clocks.
pub(super) struct Clock {
    started: Instant,
    started_unix_s: u64,
    last_set_s: u64,
}

impl Clock {
    /// `unix_s` is the wall clock at `now`, in seconds since 1970.
    pub(super) fn new(unix_s: u64, now: Instant) -> Self {
        Self { started: now, started_unix_s: unix_s, last_set_s: unix_s }
    }

    /// Corrects the wall clock.
    pub(super) fn set(&mut self, unix_s: u64, now: Instant) {
        self.last_set_s = unix_s;
        self.started_unix_s = unix_s.saturating_sub(now.saturating_duration_since(self.started).as_secs());
    }

    /// The wall clock when it was last set, for dates that may be some seconds late.
    pub(super) fn last_set_s(&self) -> u64 {
        self.last_set_s
    }

    /// The wall clock, in seconds since 1970.
    pub(super) fn unix_s(&self, now: Instant) -> u64 {
        self.started_unix_s + now.saturating_duration_since(self.started).as_secs()
    }
}
