//! When a missing peer counts as absent. All searches for an absent peer use their cheapest form.
//!
//! ```text
//! missing ──no answer for a minute──▶ absent ──a packet for it, a new address, a sign of life──▶ missing
//! ```

use crate::calls::meetings::LastMeeting;
use crate::limits::{ABSENT_AFTER, HANDSHAKE_RETRY, MEETING_MEMORY};
use crate::peer::Peer;
use component::ConnectState;
use nat::Remote;
use std::time::Instant;

/// The state of the search for a peer that does not answer.
#[derive(Debug)]
pub(crate) struct Absence {
    /// Until then, we have a reason to expect an answer.
    expected_until: Instant,
    /// The addresses whose knock of this round has no answer.
    pub(crate) knocked: Vec<Remote>,
    /// Those that have answered, and wait for their initiation.
    pub(crate) answered: Vec<Remote>,
    /// Whether its latest handshake used TCP, so that knocks may not find it.
    pub(crate) needs_stream: bool,
}

impl Absence {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            expected_until: now,
            knocked: vec![],
            answered: vec![],
            needs_stream: false,
        }
    }

    /// Starts the whole search again.
    pub(crate) fn restart_search(&mut self, now: Instant) {
        self.expected_until = now + ABSENT_AFTER;
        self.knocked.clear();
        self.answered.clear();
    }

    /// Lets the next attempt be a full one. It is due within [`HANDSHAKE_RETRY`].
    pub(crate) fn allow_full_attempt(&mut self, now: Instant) {
        self.expected_until = self.expected_until.max(now + 2 * HANDSHAKE_RETRY);
        self.answered.clear();
    }
}

impl Peer {
    /// Whether it has not answered for long, and no program waits for it.
    pub(crate) fn is_absent(&self, now: Instant) -> bool {
        self.is_missing() && now >= self.absence.expected_until && !self.keep_reason.is_used(now)
    }

    /// Our latest meeting with it, while it is missing and the meeting is recent.
    pub(crate) fn meeting(&self, now: Instant) -> Option<&LastMeeting> {
        let last = self.last_meeting.as_ref();
        last.filter(|it| self.is_missing() && now < it.began + MEETING_MEMORY)
    }

    /// Whether that meeting has failed because of the two NATs.
    pub(crate) fn is_behind_hopeless_nats(&self, now: Instant) -> bool {
        self.meeting(now).is_some_and(|it| it.was_hopeless)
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

    /// Sets the time of the next attempt.
    pub(crate) fn attempt_at(&mut self, at: Instant) {
        if let ConnectState::Handshaking { next, .. } = &mut self.connect_state {
            *next = at;
        }
    }

    /// Repeats the latest attempt with an initiation to an address that has answered its knock.
    /// The peer stays absent, because another node may have that address now.
    pub(crate) fn handle_knock_answer(&mut self, remote: Remote, now: Instant) {
        self.absence.knocked.retain(|knocked| *knocked != remote);
        if self.absence.answered.is_empty()
            && let ConnectState::Handshaking { attempts, next, .. } = &mut self.connect_state
        {
            *attempts = attempts.saturating_sub(1);
            let earliest = self.last_initiation.map(|sent| sent + HANDSHAKE_RETRY);
            *next = earliest.map_or(now, |earliest| earliest.max(now));
        }
        self.absence.answered.push(remote);
    }
}
