//! Distinguishes the package's resends from new messages with the same content.
//!
//! The package resends under a new ID if it has not handled the acknowledgement within 100 ms.
//! Nothing in the packet marks it as a resend, so only timing can tell. Probes give reliable bounds
//! on that timing, even on a busy machine:
//!
//! 1. A copy that arrives before the package's timer can have fired is new.
//! 2. A copy that was sent before the program read the acknowledgement is a resend.
//! 3. If the program answers a probe after its timer would have fired, no resend follows. The
//!    message is forgotten.
//! 4. Any other copy gets a trial: the switch withholds the acknowledgement and measures the
//!    package's exponential backoff, which reveals whether the copy was a first attempt.

use std::time::{Duration, Instant};

use crate::limits::{
    ATTEMPT_TIMEOUT, FIRST_BACKOFF, RECENT_LIFETIME, TIMER_SLACK, TRIAL_ATTEMPTS, TRIAL_TOLERANCE,
};

/// The times at which probes were sent to one program. No two are equal.
#[derive(Clone, Copy)]
pub(crate) struct Probes {
    pub(crate) latest: Instant,
    /// The send time of the latest answered probe. Every frame that arrives from now on was sent
    /// after this time.
    pub(crate) answered: Instant,
}

/// An accepted message that the program may resend.
pub(crate) struct Recent {
    pub(crate) seen: Instant,
    attempts: u32,
    /// The probes at the last acknowledgement. `None` if attempts may have been missed, which
    /// leaves only rule 4.
    probes: Option<Probes>,
    /// The time by which the timer for a resend is due.
    due: Option<Instant>,
    trial: Option<Trial>,
}

/// Compares the arrivals of unacknowledged attempts with the schedule of a new message.
struct Trial {
    attempts: u32,
    /// The time of the latest attempt according to that schedule.
    expected: Instant,
    /// The largest amount by which an attempt was early. The first attempt was delayed by at least
    /// this much.
    lead: Duration,
}

pub(crate) enum Verdict {
    New { attempts: u32 },
    Resend,
    Undecided,
}

impl Recent {
    pub(crate) fn new(attempts: u32, probes: Option<Probes>, now: Instant) -> Self {
        Self {
            seen: now,
            attempts,
            probes,
            due: None,
            trial: None,
        }
    }

    /// Classifies another packet with the same content.
    pub(crate) fn classify(&mut self, probes: Option<Probes>, now: Instant) -> Verdict {
        let verdict = match (&mut self.trial, self.probes.zip(probes)) {
            _ if now > self.seen + RECENT_LIFETIME => Verdict::New { attempts: 1 },
            (Some(trial), _) => trial.observe(now),
            (None, Some((then, _)))
                if now + TIMER_SLACK < then.answered + ATTEMPT_TIMEOUT + backoff(self.attempts) =>
            {
                Verdict::New { attempts: 1 }
            }
            (None, Some((then, probes))) if probes.answered < then.latest => Verdict::Resend,
            (None, _) => {
                self.trial = Some(Trial {
                    attempts: 1,
                    expected: now,
                    lead: Duration::ZERO,
                });
                Verdict::Undecided
            }
        };
        self.attempts = self.attempts.saturating_add(1);
        if matches!(verdict, Verdict::Resend) {
            *self = Self::new(self.attempts, self.probes.and(probes), now);
        }
        verdict
    }

    /// Whether probes can rule out a resend.
    pub(crate) fn needs_probes(&self) -> bool {
        self.probes.is_some() && self.trial.is_none()
    }

    /// Handles the answer to a probe. Returns whether a resend is now ruled out.
    pub(crate) fn settle(&mut self, answered: Instant, now: Instant) -> bool {
        let has_read_ack =
            self.trial.is_none() && self.probes.is_some_and(|then| answered > then.latest);
        has_read_ack
            && answered
                >= *self
                    .due
                    .get_or_insert(now + backoff(self.attempts) + TIMER_SLACK)
    }
}

impl Trial {
    fn observe(&mut self, now: Instant) -> Verdict {
        self.expected += ATTEMPT_TIMEOUT + backoff(self.attempts);
        self.attempts += 1;
        self.lead = self.lead.max(self.expected.saturating_duration_since(now));
        if self.lead > TRIAL_TOLERANCE || now + self.lead > self.expected + TRIAL_TOLERANCE {
            Verdict::Resend
        } else if self.attempts < TRIAL_ATTEMPTS {
            Verdict::Undecided
        } else {
            Verdict::New {
                attempts: self.attempts,
            }
        }
    }
}

/// The package's pause after this many attempts.
fn backoff(attempts: u32) -> Duration {
    (FIRST_BACKOFF * 2_u32.saturating_pow(attempts - 1)).min(RECENT_LIFETIME)
}
