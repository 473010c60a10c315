//! Abandoned sessions make room for the clients that need it.
//!
//! A session is *abandoned* while it has no connection. At an owner's limit, only that owner's
//! sessions are evicted. At the hub's limit, they come from the owner whose abandoned sessions use
//! the most. The one that has been without a connection for longest always goes first.

use std::cmp::Reverse;
use std::mem::take;

use hub_engine::DEVICE;

use crate::Broker;
use crate::limits::{
    DEVICE_SESSIONS_MAX, OWNER_SESSIONS_MAX, OWNER_SUBSCRIPTIONS_MAX, OWNER_WILLS_MAX,
    SESSIONS_MAX, SUBSCRIPTIONS_MAX, WILLS_MAX,
};
use crate::loss::Party;
use crate::session::{Session, SessionId};

/// Something that sessions use, with a limit for each owner and one for the hub.
#[derive(Clone, Copy)]
pub(crate) enum Resource {
    Sessions,
    Subscriptions,
    WillBytes,
}

/// A client's request for more of a resource.
pub(crate) struct Demand<'a> {
    pub owner: &'a str,
    pub resource: Resource,
    pub amount: usize,
    /// The session that the client is about to resume or replace. It is neither counted nor
    /// evicted.
    pub replaced: Option<SessionId>,
}

impl Resource {
    fn owner_limit(self, owner: &str) -> usize {
        match self {
            Self::Sessions if owner.starts_with(DEVICE) => DEVICE_SESSIONS_MAX,
            Self::Sessions => OWNER_SESSIONS_MAX,
            Self::Subscriptions => OWNER_SUBSCRIPTIONS_MAX,
            Self::WillBytes => OWNER_WILLS_MAX,
        }
    }

    fn hub_limit(self) -> usize {
        match self {
            Self::Sessions => SESSIONS_MAX,
            Self::Subscriptions => SUBSCRIPTIONS_MAX,
            Self::WillBytes => WILLS_MAX,
        }
    }

    fn used_by(self, session: &Session) -> usize {
        match self {
            Self::Sessions => 1,
            Self::Subscriptions => session.filters.len(),
            Self::WillBytes => session.will().map_or(0, |will| will.size()),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Sessions => "sessions",
            Self::Subscriptions => "subscriptions",
            Self::WillBytes => "wills",
        }
    }
}

impl Broker {
    /// Evicts abandoned sessions until a demand fits. Returns false if connected clients leave no
    /// room for it.
    pub(crate) fn make_room(&mut self, demand: &Demand<'_>) -> bool {
        while !self.fits_owner(demand) || !self.fits_hub(demand) {
            let Some(victim) = self.choose_victim(demand) else {
                return false;
            };
            self.evict(victim, demand.resource.name());
        }
        true
    }

    /// Evicts the long abandoned sessions of the owners whose other sessions need room for
    /// messages.
    pub(crate) fn make_room_for_queues(&mut self) {
        for owner in take(&mut self.context.crowded_owners) {
            while let Some(victim) = self.choose_queue(&owner) {
                self.evict(victim, "queued messages");
            }
        }
    }

    fn fits_owner(&self, demand: &Demand<'_>) -> bool {
        self.usage(demand.owner, demand) + demand.amount
            <= demand.resource.owner_limit(demand.owner)
    }

    fn fits_hub(&self, demand: &Demand<'_>) -> bool {
        let owners = self.owners.keys();
        let used: usize = owners.map(|owner| self.usage(owner, demand)).sum();
        used + demand.amount <= demand.resource.hub_limit()
    }

    /// The amount of the demanded resource that an owner uses.
    fn usage(&self, owner: &str, demand: &Demand<'_>) -> usize {
        let Some(owned) = self.owners.get(owner) else {
            return 0;
        };
        match demand.resource {
            // A client that replaces a session demands no new one.
            Resource::Sessions => owned.sessions.len(),
            // One packet may have thousands of filters, so they have a counter.
            Resource::Subscriptions => owned.subscriptions,
            Resource::WillBytes => self
                .sessions_of(owner)
                .filter(|session| Some(session.id) != demand.replaced)
                .map(|session| demand.resource.used_by(session))
                .sum(),
        }
    }

    /// Returns `None` if even all evictions together would not make enough room.
    fn choose_victim(&self, demand: &Demand<'_>) -> Option<SessionId> {
        let kept = self.usage(demand.owner, demand) - self.abandoned_usage(demand.owner, demand);
        if kept + demand.amount > demand.resource.owner_limit(demand.owner) {
            return None;
        }

        let owner = if self.fits_owner(demand) {
            self.most_wasteful_owner(demand)?
        } else {
            demand.owner
        };
        oldest(self.candidates(owner, demand)).map(|session| session.id)
    }

    /// The owner whose abandoned sessions use the most. Among equals, it has the oldest one.
    fn most_wasteful_owner(&self, demand: &Demand<'_>) -> Option<&str> {
        let waste = |owner: &&str| {
            let oldest = oldest(self.candidates(owner, demand));
            let since = oldest.map(|session| session.record.disconnected);
            (self.abandoned_usage(owner, demand), Reverse(since))
        };
        self.owners.keys().map(String::as_str).max_by_key(waste)
    }

    fn abandoned_usage(&self, owner: &str, demand: &Demand<'_>) -> usize {
        self.candidates(owner, demand)
            .map(|session| demand.resource.used_by(session))
            .sum()
    }

    /// The sessions of an owner whose eviction would help a demand.
    fn candidates(&self, owner: &str, demand: &Demand<'_>) -> impl Iterator<Item = &Session> {
        self.sessions_of(owner)
            .filter(|session| session.connection.is_none())
            .filter(|session| Some(session.id) != demand.replaced)
            .filter(|session| demand.resource.used_by(session) > 0)
    }

    /// Returns `None` if the owner is within its share, or has no long abandoned queue.
    fn choose_queue(&self, owner: &str) -> Option<SessionId> {
        let candidates = self
            .sessions_of(owner)
            .filter(|session| session.is_long_abandoned(self.context.now))
            .filter(|session| !session.queue.is_empty());
        let victim = oldest(candidates)?;
        (!victim.backlog.fits_owner_share(&self.context)).then_some(victim.id)
    }

    fn sessions_of(&self, owner: &str) -> impl Iterator<Item = &Session> {
        let owner = self.owners.get(owner).into_iter();
        let ids = owner.flat_map(|owner| owner.sessions.values());
        ids.map(|id| &self.sessions[id])
    }

    fn evict(&mut self, id: SessionId, resource: &str) {
        let record = &self.sessions[&id].record;
        let text = format!(
            "removed the oldest abandoned session of {} to make room for {resource}: give each \
             client a fixed ID or a clean session; see `hopmesh hub session list`",
            record.owner
        );
        self.context.count("sessions_evicted");
        self.context.warn(text, record.detail());
        self.discard_session(id);
    }
}

/// The abandoned session that lost its connection first.
fn oldest<'a>(sessions: impl Iterator<Item = &'a Session>) -> Option<&'a Session> {
    sessions.min_by_key(|session| (session.record.disconnected, session.id))
}
