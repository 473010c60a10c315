//! Lists and removes sessions for the hub's commands.

use std::time::Instant;

use serde::{Deserialize, Serialize};

use crate::Broker;
use crate::limits::{SECOND, Time};
use crate::packet::Reason;
use crate::session::Session;

/// A session at this hub.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionSummary {
    /// The identity that it belongs to; see [`hub_engine::Identity::Program`].
    pub owner: String,
    /// The client ID, which is unique for each owner.
    pub client_id: String,
    /// The time since its connection ended. `None` while it has one.
    pub disconnected_s: Option<u64>,
    /// The number of its filters.
    pub subscriptions: usize,
    /// The size of the messages that its client has not acknowledged.
    pub queued_bytes: usize,
}

impl Broker {
    /// All sessions of this hub, by age.
    #[must_use]
    pub fn sessions(&mut self, now: Instant) -> Vec<SessionSummary> {
        self.set_clock(now);
        let sessions = self.sessions.values();
        sessions
            .map(|session| SessionSummary::of(session, self.context.now))
            .collect()
    }

    /// Ends a session if it exists. Its client is disconnected, and its will is published.
    pub fn remove_session(&mut self, owner: &str, client_id: &str, now: Instant) {
        self.set_clock(now);
        if let Some(id) = self.find_session(owner, client_id) {
            self.disconnect_session(id, Reason::AdministrativeAction);
            self.discard_session(id);
        }
    }

    /// Removes all sessions of an owner, like [`Broker::remove_session`].
    pub fn remove_owner(&mut self, owner: &str, now: Instant) {
        self.fingerprints.remove(owner);
        let Some(owned) = self.owners.get(owner) else {
            return;
        };
        for client_id in owned.sessions.clone().keys() {
            self.remove_session(owner, client_id, now);
        }
    }
}

impl SessionSummary {
    fn of(session: &Session, now: Time) -> Self {
        let record = &session.record;
        Self {
            owner: record.owner.clone(),
            client_id: record.client_id.clone(),
            disconnected_s: record.disconnected.map(|since| (now - since) / SECOND),
            subscriptions: session.filters.len(),
            queued_bytes: session.backlog.size(),
        }
    }
}
