//! The sessions with one peer: which one encrypts, and when each is replaced or expires.

use crate::limits::{
    EXCHANGE_TIME, IDLE_REKEY_AFTER, OTHER_SESSIONS_MAX, REJECT_AFTER, REKEY_AFTER,
    RESPONDER_REKEY_DELAY,
};
use fastpath::session::{Role, Session};
use nat::Traffic;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::Revision;

/// The results of a handshake besides the keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terms {
    /// The protocol revision that both ends use.
    pub(crate) revision: Revision,
    /// Whether the keys also depend on an ML-KEM secret.
    pub(crate) is_post_quantum: bool,
    /// Whether we are the side that starts ML-KEM exchanges.
    pub(crate) leads: bool,
}

/// A session and the creation time of its keys.
#[derive(Debug, Clone)]
pub(crate) struct TimedSession {
    pub(crate) session: Arc<Session>,
    pub(crate) created_at: Instant,
    /// The peer's traffic counters at that time.
    traffic: Traffic,
    /// When we first noticed that it had carried packets.
    used: Option<Instant>,
    /// Whether we created it as the responder and the peer has not used it yet.
    is_awaited: bool,
    pub(super) terms: Terms,
}

impl TimedSession {
    /// Wraps a session whose keys were just created.
    pub(crate) fn new(session: Arc<Session>, terms: Terms, traffic: Traffic, now: Instant) -> Self {
        Self {
            session,
            created_at: now,
            traffic,
            used: None,
            is_awaited: false,
            terms,
        }
    }

    /// When its initiator must replace it.
    fn rekey(&self, rekey_after: Duration) -> Instant {
        match self.used {
            Some(used) => used.max(self.created_at + rekey_after),
            None => self.created_at + rekey_after.max(IDLE_REKEY_AFTER),
        }
    }

    /// When it stops encrypting and decrypting.
    pub(crate) fn end(&self) -> Instant {
        match self.used {
            Some(used) => (self.created_at + REJECT_AFTER).max(used + REJECT_AFTER - REKEY_AFTER),
            None => self.created_at + IDLE_REKEY_AFTER + REJECT_AFTER - REKEY_AFTER,
        }
    }
}

/// All sessions with one peer.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// The session that encrypts. It also decrypts.
    current: Option<TimedSession>,
    /// Sessions that only decrypt and finish repairs, in the order in which they were added.
    /// The peer may still encrypt with any of them: if both nodes initiate at once, there are two
    /// sessions, and an ML-KEM exchange can add a third before each node knows which one the other
    /// uses.
    others: Vec<TimedSession>,
}

impl Sessions {
    pub(crate) fn current(&self) -> Option<&TimedSession> {
        self.current.as_ref()
    }

    /// Adds a session that encrypts from now on. Returns the session that must be removed for it,
    /// if any.
    pub(crate) fn install_current(&mut self, held: TimedSession) -> Option<TimedSession> {
        let before = self.current.replace(held)?;
        self.keep(before)
    }

    /// Adds a session that waits for the peer's first datagram. Returns the session that must be
    /// removed for it, if any.
    pub(crate) fn install_next(&mut self, held: TimedSession) -> Option<TimedSession> {
        self.keep(TimedSession {
            is_awaited: true,
            ..held
        })
    }

    /// Whether the peer has not used our latest response yet.
    pub(crate) fn has_unused_response(&self) -> bool {
        self.others.iter().any(|held| held.is_awaited)
    }

    fn keep(&mut self, held: TimedSession) -> Option<TimedSession> {
        let oldest = (self.others.len() == OTHER_SESSIONS_MAX).then(|| self.others.remove(0));
        self.others.push(held);
        oldest
    }

    /// Notes that the peer has used the session with this index. Returns whether the session was
    /// waiting for that; if so, it encrypts from now on.
    ///
    /// If both nodes initiated at once, there are two new sessions. Both nodes must encrypt with
    /// the same one, or they would also rekey at the same instant. `we_go_first` selects the one
    /// that we initiated.
    pub(crate) fn confirm(&mut self, index: u32, we_go_first: bool) -> bool {
        let is_next = |held: &TimedSession| held.is_awaited && held.session.local_index == index;
        let Some(place) = self.others.iter().position(is_next) else {
            return false;
        };
        // The peer created the earlier sessions before this one, and does not return to them.
        self.others[..=place]
            .iter_mut()
            .for_each(|held| held.is_awaited = false);
        let next = &mut self.others[place];
        let crossed = |ours: &TimedSession| {
            ours.session.role == Role::Initiator && ours.created_at >= next.created_at
        };
        if we_go_first && self.current.as_ref().is_some_and(crossed) {
            return true;
        }
        match &mut self.current {
            Some(current) => std::mem::swap(current, next),
            None => self.current = Some(self.others.remove(place)),
        }
        true
    }

    /// Removes and returns the sessions that `gone` selects.
    pub(crate) fn take(&mut self, gone: impl Fn(&TimedSession) -> bool) -> Vec<TimedSession> {
        let current = self.current.take_if(|held| gone(held));
        self.others
            .extract_if(.., |held| gone(held))
            .chain(current)
            .collect()
    }

    /// Updates which sessions have carried packets, from the peer's current traffic counters.
    pub(crate) fn note_traffic(&mut self, traffic: Traffic, now: Instant) {
        for held in self.current.iter_mut().chain(&mut self.others) {
            if held.used.is_none() && held.traffic != traffic {
                held.used = Some(now);
            }
        }
    }

    /// When the first session expires.
    pub(crate) fn expiry(&self) -> Option<Instant> {
        self.current
            .iter()
            .chain(&self.others)
            .map(TimedSession::end)
            .min()
    }

    /// When to rekey the current session.
    pub(crate) fn rekey(&self, rekey_after: Duration) -> Option<Instant> {
        let held = self.current.as_ref()?;
        // Usually, the ML-KEM exchange has already led to a new session by then.
        let delay = if held.terms.leads {
            EXCHANGE_TIME
        } else {
            RESPONDER_REKEY_DELAY
        };
        Some(held.rekey(rekey_after) + delay)
    }

    /// When we may start an ML-KEM exchange for the next session; `None` if the peer starts it.
    pub(crate) fn exchange(&self, rekey_after: Duration) -> Option<Instant> {
        let held = self.current.as_ref().filter(|held| held.terms.leads)?;
        Some(if held.terms.is_post_quantum {
            held.rekey(rekey_after)
        } else {
            held.created_at
        })
    }
}
