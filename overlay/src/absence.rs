//! When a missing peer counts as absent. All searches for an absent peer use their cheapest form.
//!
//! ```text
//! missing ──no answer for a minute──▶ absent ──a packet for it, a new address, a sign of life──▶ missing
//! ```

use crate::limits::{ABSENT_AFTER, HANDSHAKE_RETRY};
use crate::peer::{ConnectState, Peer};
use std::time::Instant;

/// What we know about a peer that does not answer.
#[derive(Debug)]
pub(crate) struct Absence {
    /// Until then, we have a reason to expect an answer.
    expected_until: Instant,
    /// Whether the latest attempt was a knock that has not been answered.
    has_knocked: bool,
    /// Whether its latest handshake used TCP, so that knocks may not find it.
    pub(crate) needs_stream: bool,
}

impl Absence {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            expected_until: now,
            has_knocked: false,
            needs_stream: false,
        }
    }

    /// Starts the whole search again.
    pub(crate) fn restart(&mut self, now: Instant) {
        self.expected_until = now + ABSENT_AFTER;
    }

    /// Lets the next attempt be a full one. It is due within [`HANDSHAKE_RETRY`].
    pub(crate) fn interrupt(&mut self, now: Instant) {
        self.expected_until = self.expected_until.max(now + 2 * HANDSHAKE_RETRY);
    }
}

impl Peer {
    /// Whether it has not answered for long, and no program waits for it.
    pub(crate) fn is_absent(&self, now: Instant) -> bool {
        self.is_missing() && now >= self.absence.expected_until && !self.keep_reason.is_used(now)
    }

    /// Whether knocks would find it, if UDP works in our network.
    pub(crate) fn is_left_to_knocks(&self, now: Instant) -> bool {
        self.is_absent(now)
            && !self.absence.needs_stream
            && !self.paths.candidates.remembered().is_empty()
    }

    /// Looks for a circuit again with the next attempt, because links have changed.
    pub(crate) fn handle_link_change(&mut self, now: Instant) {
        if let ConnectState::Handshaking { next, .. } = self.connect_state {
            self.circuit_search.resume_by(next, now);
        }
    }

    /// Notes an attempt while it is absent, and the time of the next one.
    pub(crate) fn note_absent_attempt(&mut self, has_knocked: bool, next_round: Instant) {
        self.absence.has_knocked = has_knocked;
        if let ConnectState::Handshaking { next, .. } = &mut self.connect_state {
            *next = next_round;
        }
    }

    /// Repeats the latest attempt with an initiation, because a node has answered its knock.
    pub(crate) fn handle_knock_answer(&mut self, now: Instant) {
        if std::mem::take(&mut self.absence.has_knocked)
            && let ConnectState::Handshaking { attempts, .. } = &mut self.connect_state
        {
            *attempts = attempts.saturating_sub(1);
            self.retry_now(now);
        }
    }
}
