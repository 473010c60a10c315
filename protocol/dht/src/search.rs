//! Finds the entries of a topic.
//!
//! 1. A lookup finds the topic's replicas.
//! 2. Each replica is queried for its list, then for the pointer of each tag in it.
//! 3. Each new target is fetched and verified.
//!
//! The responses of different replicas are never combined, so a liar cannot spoil the list of an
//! honest replica.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;

use rand_chacha::rand_core::Rng;

use crate::krpc::Query;
use crate::limits::{
    FETCHES_AT_ONCE, FETCHES_MAX, MISSES_MAX, POINTERS_MAX, POINTERS_PER_SUBNET_MAX, SAMPLE,
    SAMPLES_MAX,
};
use crate::lookup::Lookup;
use crate::node::subnet;
use crate::rpc::{Context, Reply, Task};
use crate::store::Fetch;
use crate::topic::Pointer;
use crate::{Event, Id, Topic};

pub(crate) struct Search {
    topic: Topic,
    list: Id,
    lookup: Lookup,
    replicas: BTreeMap<SocketAddrV4, Replica>,
    /// Queries for lists and pointers in flight.
    pending: usize,
    fetches: BTreeMap<Id, Fetch>,
    started: BTreeSet<Id>,
    /// Targets without a valid item.
    missed: BTreeSet<Id>,
}

#[derive(Default)]
struct Replica {
    /// The pointers, keyed by the owner's address with the tag as its port.
    pointers: BTreeMap<SocketAddrV4, Pointer>,
    /// Queries so far, by infohash.
    samples: BTreeMap<Id, usize>,
    /// The targets in order of arrival, which an owner cannot choose.
    targets: Vec<Id>,
    /// Fetches that this replica has caused.
    turns: usize,
}

impl Search {
    pub(crate) fn new(topic: Topic, unix_seconds: u64) -> Self {
        let list = topic.list(unix_seconds);
        let lookup = Lookup::new(Query::Peers(topic.0));
        let (replicas, fetches, started, missed) = Default::default();
        Self {
            topic,
            list,
            lookup,
            replicas,
            pending: 0,
            fetches,
            started,
            missed,
        }
    }

    fn sample(&mut self, node: SocketAddrV4, infohash: Id, context: &mut Context) {
        let samples = self
            .replicas
            .entry(node)
            .or_default()
            .samples
            .entry(infohash)
            .or_default();
        if *samples < SAMPLES_MAX {
            *samples += 1;
            self.pending += 1;
            context.send(node, Query::Peers(infohash));
        }
    }

    fn read_list(
        &mut self,
        node: SocketAddrV4,
        mut owners: Vec<SocketAddrV4>,
        context: &mut Context,
    ) {
        // Each replica contributes a different part of a long list.
        owners.sort_by_cached_key(|_| context.rpc.random.next_u32());
        for owner in owners {
            if self.replicas.entry(node).or_default().admit(owner) {
                self.sample(node, self.topic.pointer(owner.port()), context);
            }
        }
    }

    /// Replicas take turns, so that liars cannot use up the fetches.
    fn next_target(&mut self) -> Option<Id> {
        let offers = self.replicas.values_mut().filter_map(|replica| {
            let target = *replica
                .targets
                .iter()
                .find(|target| !self.started.contains(target))?;
            let misses = replica
                .targets
                .iter()
                .filter(|target| self.missed.contains(target))
                .count();
            (misses < MISSES_MAX).then_some((misses, replica, target))
        });
        let (_, replica, target) =
            offers.min_by_key(|(misses, replica, _)| misses + replica.turns)?;
        replica.turns += 1;
        Some(target)
    }
}

impl Task for Search {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        if let Query::Get(target) = reply.query {
            let Some(fetch) = self.fetches.get_mut(&target) else {
                return;
            };
            fetch.handle_reply(reply, context);
            if fetch.advance(context).is_some() {
                self.missed
                    .extend(fetch.sequence.is_none().then_some(target));
                self.fetches.remove(&target);
            }
        } else if !self.lookup.handle_reply(reply, context) && reply.is_final() {
            self.pending -= 1;
            let Some(response) = reply.response() else {
                return;
            };

            let infohash = reply.query.target();
            let wants_more = if infohash == self.list {
                self.read_list(reply.node, response.peers.clone(), context);
                true
            } else {
                let replica = self.replicas.entry(reply.node).or_default();
                !replica.read_pointer(self.topic, infohash, &response.peers)
            };
            if wants_more && response.peers.len() >= SAMPLE {
                self.sample(reply.node, infohash, context);
            }
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        self.lookup.start(context);
        for (node, _) in self.lookup.take_replicas() {
            self.sample(node, self.list, context);
        }

        // Half of the fetches are reserved until all lists have arrived, because liars may be the
        // fastest nodes.
        let has_lists = self.pending == 0 && self.lookup.is_done();
        let started_max = if has_lists {
            FETCHES_MAX
        } else {
            FETCHES_MAX / 2
        };
        while self.fetches.len() < FETCHES_AT_ONCE
            && self.started.len() < started_max
            && let Some(target) = self.next_target()
        {
            self.started.insert(target);
            let mut fetch = Fetch::new(target, self.topic.salt());
            if fetch.advance(context).is_none() {
                self.fetches.insert(target, fetch);
            }
        }

        (has_lists && self.fetches.is_empty()).then_some(Event::Done { stored: 0 })
    }
}

impl Replica {
    fn admit(&mut self, owner: SocketAddrV4) -> bool {
        let neighbours = self
            .pointers
            .keys()
            .filter(|other| subnet(**other) == subnet(owner))
            .count();
        let has_room = self.pointers.len() < POINTERS_MAX && neighbours < POINTERS_PER_SUBNET_MAX;
        let is_new = has_room && !self.pointers.contains_key(&owner);
        self.pointers
            .extend(is_new.then(|| (owner, Pointer::default())));
        is_new
    }

    /// Returns whether all pointers under `infohash` are complete.
    fn read_pointer(&mut self, topic: Topic, infohash: Id, parts: &[SocketAddrV4]) -> bool {
        let mut is_complete = true;
        for (owner, pointer) in &mut self.pointers {
            let tag = owner.port();
            if pointer.target(tag).is_none() && topic.pointer(tag) == infohash {
                // The node records the source address, so another host cannot add a part.
                parts
                    .iter()
                    .filter(|part| part.ip() == owner.ip())
                    .for_each(|part| pointer.add(part.port()));
                self.targets.extend(pointer.target(tag));
                is_complete &= pointer.target(tag).is_some();
            }
        }
        is_complete
    }
}
