//! A client that connects to another hub. Only its newest will is published.
//!
//! 1. Each will names its [`Testator`], and all hubs get a copy. A later will of the same testator
//!    for the same topic, at another hub, is its *successor*.
//! 2. The old hub drops a will that has a successor. It does not close the old connection, because
//!    one program may use two hubs at once.
//! 3. If the old hub is dead or has not learned of the successor, each other hub withholds the will
//!    from its own subscribers.
//! 4. A retained will counts from its client's last packet. It therefore loses against the client's
//!    later values, even if it was published during a partition.

use hub_engine::{DEVICE, MACHINE, USER};
use minicbor::{Decode, Encode};

use super::Will;
use crate::Broker;
use crate::limits::Time;
use crate::message::{Content, Message};
use crate::packet::Reason;
use crate::peer::PeerId;
use crate::session::{Session, SessionId};

/// The client of a will, as all hubs name it.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Testator {
    /// `node:ID`, `guest:NAME@ID`, or `device:NAME/FINGERPRINT`.
    #[n(0)]
    identity: String,
    #[n(1)]
    client_id: String,
}

impl Testator {
    /// The memory that it needs, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.identity.len() + self.client_id.len()
    }
}

impl Content {
    /// Whether this will is from the same client as `earlier`, has the same topic, and is newer.
    fn succeeds(&self, earlier: &Self) -> bool {
        self.will > earlier.will
            && self.testator.is_some()
            && self.testator == earlier.testator
            && self.topic == earlier.topic
    }
}

impl Broker {
    /// Sets a number that is equal on all hubs at which a device has the same password. Call it
    /// before the device's connection opens. Without it, the device is not recognised elsewhere.
    pub fn set_fingerprint(&mut self, owner: &str, fingerprint: u32) {
        self.fingerprints.insert(owner.into(), fingerprint);
    }

    /// The name of a client at all hubs, if it has one.
    pub(crate) fn testator(&self, owner: &str, client_id: &str) -> Option<Testator> {
        if client_id.is_empty() {
            return None;
        }
        let identity = if owner.starts_with(USER) {
            // Other hubs know only the machine of our users.
            format!("{MACHINE}{}", self.retained.node)
        } else if owner.starts_with(DEVICE) {
            // The operator of any hub can add a device with this name.
            format!("{owner}/{:08x}", self.fingerprints.get(owner)?)
        } else {
            owner.into()
        };
        Some(Testator {
            identity,
            client_id: client_id.into(),
        })
    }

    /// Marks our sessions whose client has left this will at another hub.
    pub(super) fn note_successor(&mut self, will: &Message) {
        let moved: Vec<_> = self
            .sessions_named_by(will)
            .filter(|session| session.will().is_some_and(|own| will.succeeds(own)))
            .map(|session| session.id)
            .collect();
        for id in moved {
            self.session(id).0.has_moved = true;
            self.expire_session(id);
        }
    }

    /// Makes the will of a local program unconditional if that program has outlived a successor's
    /// start. The kernel ends a local connection when its program does, so the successor is another
    /// program, and may belong to another user.
    pub(crate) fn protect_local_will(&mut self, id: SessionId, reason: Reason) {
        let is_local = self.sessions[&id].record.owner.starts_with(USER);
        if !is_local || reason == Reason::KeepAliveTimeout || !self.is_will_superseded(id) {
            return;
        }
        let session = self.session(id).0;
        session.has_moved = false;
        if let Some(will) = &mut session.record.will {
            *will = will.with_testator(None);
        }
    }

    /// Whether the client of one of our wills has moved to another hub.
    pub(super) fn is_will_superseded(&self, id: SessionId) -> bool {
        let session = &self.sessions[&id];
        let has_successor = |will| self.holds_successor(will, None);
        session.has_moved || session.will().is_some_and(has_successor)
    }

    /// Whether a peer's message is the will of a client that has moved to us or to a third hub.
    pub(super) fn is_superseded(&self, origin: PeerId, message: &Message) -> bool {
        let mut own_wills = self.sessions_named_by(message).filter_map(Session::will);
        own_wills.any(|own| own.succeeds(message)) || self.holds_successor(message, Some(origin))
    }

    /// The clock of a session's retained will, if it is earlier than the present.
    pub(crate) fn backdate_will(&self, id: SessionId, will: &Message) -> Option<Time> {
        will.testator.as_ref()?;
        let last_heard = self.sessions[&id].last_heard?;
        let Some(held) = self.retained.get(&will.topic) else {
            return Some(last_heard);
        };
        // We would not know of a successor at a hub that reaches us only via a third one.
        let origin = self.find_peer(&held.origin);
        let is_linked = origin.is_some_and(|id| self.peers[&id].link.is_some());
        if is_linked || held.origin == self.retained.node {
            Some(last_heard.max(held.clock + 1))
        } else {
            Some(last_heard)
        }
    }

    /// Whether a peer other than the will's `origin` has sent us a successor.
    fn holds_successor(&self, will: &Message, origin: Option<PeerId>) -> bool {
        if will.testator.is_none() {
            return false;
        }
        self.peers
            .values()
            .filter(|peer| Some(peer.id) != origin && peer.record.may_publish(&will.topic))
            .flat_map(|peer| peer.wills.iter())
            .any(|held| held.message.succeeds(will))
    }

    /// Our sessions, of any owner, with the client ID of a will's testator.
    fn sessions_named_by(&self, will: &Message) -> impl Iterator<Item = &Session> {
        let ids = will.testator.iter().flat_map(|testator| {
            let owners = self.owners.values();
            owners.filter_map(|owner| owner.sessions.get(&testator.client_id))
        });
        ids.map(|id| &self.sessions[id])
    }
}

impl Will {
    /// The same will with another testator.
    pub(crate) fn with_testator(&self, testator: Option<Testator>) -> Self {
        let content = Content {
            testator,
            ..Content::clone(&self.message)
        };
        Self {
            message: Message::new(content),
            delay_s: self.delay_s,
        }
    }
}
