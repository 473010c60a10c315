//! Lookups that collect what all responses contain: the versions of an item, or the peers of an
//! infohash.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;

use crate::krpc::Query;
use crate::limits::{COLLECTED_PEERS_MAX, VERSIONS_MAX};
use crate::lookup::Lookup;
use crate::node::may_refer;
use crate::rpc::{Context, Reply, Task};
use crate::{Event, Id};

/// Reads the different items that nodes store for a key without a salt.
pub(crate) struct Versions {
    lookup: Lookup,
    /// The sequences and values that were reported.
    seen: BTreeSet<(i64, Vec<u8>)>,
}

impl Versions {
    pub(crate) fn new(key: &[u8; 32]) -> Self {
        Self {
            lookup: Lookup::new(Query::Get(Id::of(&[key]))),
            seen: BTreeSet::new(),
        }
    }
}

impl Task for Versions {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        if !self.lookup.handle_reply(reply, context) {
            return;
        }
        let Some(item) = reply.response().and_then(|response| response.item.as_ref()) else {
            return;
        };

        let version = (item.sequence, item.value.clone());
        let is_wanted = self.seen.len() < VERSIONS_MAX && !self.seen.contains(&version);
        if is_wanted && item.is_valid_at(reply.query.target()) {
            self.seen.insert(version);
            context.emit(Event::Item(item.clone()));
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        self.lookup.start(context);
        self.lookup.is_done().then_some(Event::Done { stored: 0 })
    }
}

/// Reads the announcements under an infohash.
pub(crate) struct Peers {
    lookup: Lookup,
    seen: BTreeSet<SocketAddrV4>,
}

impl Peers {
    pub(crate) fn new(infohash: Id) -> Self {
        Self {
            lookup: Lookup::new(Query::Peers(infohash)),
            seen: BTreeSet::new(),
        }
    }
}

impl Task for Peers {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        if !self.lookup.handle_reply(reply, context) {
            return;
        }
        let Some(response) = reply.response() else {
            return;
        };

        let mut new = Vec::new();
        for &peer in &response.peers {
            if self.seen.len() < COLLECTED_PEERS_MAX
                && may_refer(reply.node, peer)
                && self.seen.insert(peer)
            {
                new.push(peer);
            }
        }
        if !new.is_empty() {
            context.emit(Event::Peers(new));
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        self.lookup.start(context);
        self.lookup.is_done().then_some(Event::Done { stored: 0 })
    }
}
