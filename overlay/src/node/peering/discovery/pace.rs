//! Pace: retries at growing intervals.

use crate::limits::SEARCH_PAUSES;
use crate::random::Random;
use std::time::Instant;

/// The time of the next attempt, and the number of attempts so far.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub(super) next: Instant,
    pub(super) tries: usize,
}

impl Pace {
    /// The first attempt is due now.
    pub(super) fn at_once(now: Instant) -> Self {
        Self { next: now, tries: 0 }
    }

    /// The first attempt is due after the first pause.
    pub(super) fn after_pause(now: Instant) -> Self {
        Self { next: now + SEARCH_PAUSES[0], tries: 1 }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.next
    }

    /// Notes an attempt and schedules the next one.
    pub(super) fn tried(&mut self, random: &mut Random, now: Instant) {
        let pause = SEARCH_PAUSES[self.tries.min(SEARCH_PAUSES.len() - 1)];
        self.tries += 1;
        self.next = now + random.jitter(pause);
    }
}
