//! Reads and writes at the replicas of a target.
//!
//! A write goes to each replica as soon as the lookup finds it. In a read, the highest sequence
//! with a valid signature wins, so one honest replica is enough.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use crate::krpc::Query;
use crate::lookup::Lookup;
use crate::rpc::{Context, Reply, Task};
use crate::{Event, Id, Item};

/// The ports to announce under each infohash. `None` stands for our source port.
pub(crate) type Announcements = BTreeMap<Id, Vec<Option<u16>>>;

/// Writes an item or announcements.
pub(crate) struct Store {
    lookup: Lookup,
    content: Content,
    /// Queries in flight, apart from those of the lookup.
    pending: usize,
    /// For each replica, whether all queries have succeeded so far.
    replicas: BTreeMap<SocketAddrV4, bool>,
}

pub(crate) enum Content {
    /// An item for all replicas.
    Item(Box<Item>),
    /// Announcements under `base` or its siblings, at all replicas or only at the closest ones.
    Announcements {
        base: Id,
        ports: Announcements,
        closest: Option<usize>,
    },
}

impl Store {
    pub(crate) fn new(content: Content) -> Self {
        let query = match &content {
            Content::Item(item) => Query::Get(item.target()),
            Content::Announcements { base, .. } => Query::Peers(*base),
        };
        Self {
            lookup: Lookup::new(query),
            content,
            pending: 0,
            replicas: BTreeMap::new(),
        }
    }

    fn first_queries(&self, node: SocketAddrV4, token: Vec<u8>) -> Vec<Query> {
        let (base, ports, closest) = match &self.content {
            Content::Item(item) => {
                return vec![Query::Put {
                    item: item.clone(),
                    token,
                }];
            }
            Content::Announcements {
                base,
                ports,
                closest,
            } => (*base, ports, closest),
        };

        if closest.is_some_and(|count| !self.lookup.closest(count).contains(&node)) {
            return Vec::new();
        }

        // libtorrent's tokens are valid for one infohash.
        let others = ports
            .keys()
            .filter(|infohash| **infohash != base)
            .copied()
            .map(Query::Peers);
        others.chain(self.announce(base, &token)).collect()
    }

    fn announce(&self, infohash: Id, token: &[u8]) -> Vec<Query> {
        let Content::Announcements { ports, .. } = &self.content else {
            return Vec::new();
        };
        let ports = ports.get(&infohash).into_iter().flatten();
        ports
            .map(|port| Query::Announce {
                infohash,
                port: *port,
                token: token.to_vec(),
            })
            .collect()
    }

    fn send(&mut self, node: SocketAddrV4, queries: Vec<Query>, context: &mut Context) {
        for query in queries {
            self.replicas.entry(node).or_insert(true);
            self.pending += 1;
            context.send(node, query);
        }
    }
}

impl Task for Store {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        if self.lookup.handle_reply(reply, context) || !reply.is_final() {
            return;
        }
        self.pending -= 1;
        match reply.response().map(|response| &response.token) {
            Some(_) if reply.query.is_write() => {}
            Some(Some(token)) => self.send(
                reply.node,
                self.announce(reply.query.target(), token),
                context,
            ),
            Some(None) | None => _ = self.replicas.insert(reply.node, false),
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        self.lookup.start(context);
        for (node, token) in self.lookup.take_replicas() {
            self.send(node, self.first_queries(node, token), context);
        }
        let stored = || {
            self.replicas
                .values()
                .filter(|succeeded| **succeeded)
                .count()
        };
        (self.pending == 0 && self.lookup.is_done()).then(|| Event::Done { stored: stored() })
    }
}

/// Reads an item.
pub(crate) struct Fetch {
    lookup: Lookup,
    salt: Vec<u8>,
    /// The highest valid sequence so far.
    pub(crate) sequence: Option<i64>,
}

impl Fetch {
    pub(crate) fn new(target: Id, salt: &[u8]) -> Self {
        Self {
            lookup: Lookup::new(Query::Get(target)),
            salt: salt.to_vec(),
            sequence: None,
        }
    }
}

impl Task for Fetch {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        if self.lookup.handle_reply(reply, context)
            && let Some(item) = reply.response().and_then(|response| response.item.as_ref())
            && Some(item.sequence) > self.sequence
        {
            let item = Item {
                salt: self.salt.clone(),
                ..item.clone()
            };
            if item.is_valid_at(reply.query.target()) {
                self.sequence = Some(item.sequence);
                context.emit(Event::Item(item));
            }
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        self.lookup.start(context);
        self.lookup.is_done().then_some(Event::Done { stored: 0 })
    }
}
