//! One retained message, with its place in the order of its topic's messages.

use std::cmp::Ordering;

use hub_engine::NodeId;
use minicbor::{Decode, Encode};

use crate::frame::{Provenance, Rank};
use crate::limits::Time;
use crate::message::Message;

#[derive(Encode, Decode)]
pub(crate) struct Entry {
    #[n(0)]
    pub message: Message,
    #[n(1)]
    pub origin: NodeId,
    /// The mesh clock at the publication.
    #[n(2)]
    pub clock: Time,
    /// The clock as the origin sent it, which identifies a repeated message.
    #[n(3)]
    pub version: Time,
    /// Set only in the state of version 0.1, for a copy that the hub no longer trusted.
    #[n(4)]
    pub is_stale: bool,
    /// The publisher, if it is a client of this hub.
    #[n(5)]
    pub owner: Option<String>,
    /// See [`Provenance::is_presumed`].
    #[cbor(n(6), default)]
    pub is_presumed: bool,
    /// The hub that sent the message, unless that is its origin.
    #[n(7)]
    pub supplier: Option<NodeId>,
    /// Whether the message arrived as a copy, and not as a publication.
    #[cbor(skip)]
    pub is_fetched: bool,
    /// The serial number at the entry's arrival.
    #[cbor(skip)]
    pub serial: u64,
}

impl Entry {
    pub(crate) fn new(message: Message, origin: &str, clock: Time) -> Self {
        Self {
            message,
            origin: origin.into(),
            clock,
            version: clock,
            is_stale: false,
            owner: None,
            is_presumed: false,
            supplier: None,
            is_fetched: false,
            serial: 0,
        }
    }

    pub(crate) fn rank(&self) -> Rank {
        // FNV-1a. The hash only decides between publications of the same microsecond.
        let hash = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        Rank(self.clock, self.origin.bytes().fold(0x811c_9dc5, hash))
    }

    pub(crate) fn compare(&self, held: &Self) -> Ordering {
        let is_repeated = self.origin == held.origin && self.version == held.version;
        if is_repeated {
            Ordering::Equal
        } else {
            self.rank().cmp(&held.rank())
        }
    }

    pub(crate) fn provenance(&self) -> Provenance {
        Provenance {
            origin: self.origin.clone(),
            clock: self.clock,
            is_presumed: self.is_presumed,
        }
    }

    /// Whether this hub has published or supplied the message.
    pub(crate) fn is_from(&self, node: &str) -> bool {
        self.origin == node || self.account() == node
    }

    /// The hub whose quota the entry uses. A hub cannot use the quota of others by claiming them as
    /// the origin.
    pub(super) fn account(&self) -> &NodeId {
        self.supplier.as_ref().unwrap_or(&self.origin)
    }

    /// Whether new subscribers receive the message.
    pub(crate) fn is_current(&self, now: Time) -> bool {
        !self.message.payload.is_empty() && !self.message.is_expired(now)
    }
}
