//! When the control loop wakes for routine work. Wake-ups drain a battery, so it has two rules:
//!
//! * No part has a periodic timer of its own. All routine work follows the Node's regular review.
//! * Without a network, all deadlines wait for one rare wake-up, unless something has just happened.

use std::time::{Duration, Instant};

/// Time between two wake-ups without a network. It is shorter than the interval of systemd's
/// watchdog messages, which then need no wake-up of their own.
const OFFLINE_INTERVAL: Duration = Duration::from_secs(25);
/// Deadlines are kept for this long after an input: longer than commands, lookups and staged
/// packets wait for their result.
const ATTENTION: Duration = Duration::from_secs(15);

/// The routine work that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Upkeep {
    /// The work of every review.
    Quick,
    /// Also the work of every second review.
    Full,
}

/// The times of the latest upkeep and input.
pub(super) struct Pace {
    /// The Node's next review, as of the latest upkeep.
    review: Option<Instant>,
    latest: Upkeep,
    upkeep_at: Instant,
    input_at: Instant,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            review: None,
            latest: Upkeep::Quick,
            upkeep_at: now,
            input_at: now,
        }
    }

    /// Notes an input from a program or from the system, whose effects must not wait.
    pub(super) fn note_input(&mut self, now: Instant) {
        self.input_at = now;
    }

    /// The work that is due: at the start, and after each review of the Node.
    pub(super) fn take_upkeep(&mut self, next_review: Instant, now: Instant) -> Option<Upkeep> {
        if self.review.replace(next_review) == Some(next_review) {
            return None;
        }
        self.upkeep_at = now;
        self.latest = match self.latest {
            Upkeep::Quick => Upkeep::Full,
            Upkeep::Full => Upkeep::Quick,
        };
        Some(self.latest)
    }

    /// When to wake for a deadline while the machine has no network.
    pub(super) fn defer(&self, deadline: Instant) -> Instant {
        if deadline <= self.input_at + ATTENTION {
            return deadline;
        }
        deadline.max(self.upkeep_at + OFFLINE_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn upkeep_follows_each_review_once() {
        let now = platform::clock::now();
        let mut pace = Pace::new(now);
        let due = [5, 5, 10, 10, 15].map(|review_s| pace.take_upkeep(now + review_s * SECOND, now));
        let (full, quick) = (Some(Upkeep::Full), Some(Upkeep::Quick));
        assert_eq!(due, [full, None, quick, None, full]);
    }

    #[test]
    fn without_a_network_only_the_deadlines_soon_after_an_input_are_kept() {
        let start = platform::clock::now();
        let mut pace = Pace::new(start);
        let mut now = start + ATTENTION;
        let mut wake_ups = 0;
        while now < start + 1000 * SECOND {
            pace.take_upkeep(now + 5 * SECOND, now);
            now = pace.defer(now + SECOND);
            wake_ups += 1;
        }
        assert!(wake_ups <= 50, "{wake_ups} in 1000 s");

        pace.note_input(now);
        assert_eq!(pace.defer(now + 3 * SECOND), now + 3 * SECOND);
    }
}
