//! A *slot* is an item whose key several hosts know. Each of them polls it, and replaces its value
//! with a message for the others.
//!
//! After one lookup, a poll is a single query to one of the closest nodes, and a write needs no
//! further round trip, because each response contains a token. A writer also announces itself
//! (`witness`), so that readers can check its address.

mod pauses;
mod witness;

pub(crate) use witness::Confirmation;

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::{Duration, Instant};

use ed25519_dalek::SigningKey;

use crate::krpc::{Query, Response};
use crate::limits::{
    ITEM_LIFE, LIGHT_PARALLEL, SLOT_FAILURES_MAX, SLOT_FIRST_PARALLEL, SLOT_POLLED, SLOT_ROUND_MIN,
    SLOT_WRITE_TIME, TOKEN_LIFE,
};
use crate::lookup::Light;
use crate::rpc::{Context, Outcome, Reply, Task};
use crate::{Event, Id, Item};
use pauses::Pauses;

/// Polls a slot until it is cancelled. Yields [`Event::Item`] for each higher sequence that another
/// host has written.
pub(crate) struct Slot {
    key: SigningKey,
    target: Id,
    lookup: Option<Light>,
    lookup_began: Instant,
    pauses: Pauses,
    next_lookup: Instant,
    /// The replicas, the polled ones first.
    order: Vec<SocketAddrV4>,
    nodes: BTreeMap<SocketAddrV4, Replica>,
    interval: Duration,
    last_poll: Instant,
    polls: usize,
    /// The highest sequence that we have read or written, and when the nodes delete its item.
    sequence: Option<i64>,
    expiry: Instant,
    write: Option<Write>,
}

#[derive(Default)]
struct Replica {
    /// Its latest write token, and when we received it.
    token: Option<(Vec<u8>, Instant)>,
    /// Failed polls in a row.
    failures: u32,
    /// Whether it has been sent the current value.
    has_value: bool,
    /// The infohash of our latest announcement there.
    announced: Option<Id>,
}

/// A value on its way to the replicas.
struct Write {
    value: Vec<u8>,
    sequence_min: i64,
    /// It is signed as late as possible, because its sequence must exceed those of the replicas.
    item: Option<Box<Item>>,
    infohash: Id,
    until: Instant,
}

impl Slot {
    pub(crate) fn new(key: SigningKey, interval: Duration, now: Instant) -> Self {
        Self {
            target: Id::of(&[key.verifying_key().as_bytes()]),
            key,
            lookup: None,
            lookup_began: now,
            pauses: Pauses::default(),
            next_lookup: now,
            order: vec![],
            nodes: BTreeMap::new(),
            interval,
            last_poll: now,
            polls: 0,
            sequence: None,
            expiry: now,
            write: None,
        }
    }

    pub(crate) fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Stores a value with at least this sequence, and announces us under the tag.
    pub(crate) fn write(&mut self, value: Vec<u8>, sequence_min: i64, tag: u64, now: Instant) {
        self.write = Some(Write {
            value,
            sequence_min,
            item: None,
            infohash: witness::infohash(self.target, tag),
            until: now + SLOT_WRITE_TIME,
        });
        self.nodes
            .values_mut()
            .for_each(|node| node.has_value = false);
        // The nodes that we do not poll need new tokens.
        self.next_lookup = self.next_lookup.min(self.lookup_began + TOKEN_LIFE / 2);
    }

    /// Starts again in another network, where our tokens are not valid.
    pub(crate) fn restart(&mut self, now: Instant) {
        self.nodes.clear();
        (self.lookup, self.pauses, self.next_lookup) = (None, Pauses::default(), now);
    }

    /// An operation that finds the addresses of the writers with this tag.
    pub(crate) fn confirmation(&self, tag: u64) -> Confirmation {
        let witnesses = self.order.clone();
        Confirmation::new(witness::infohash(self.target, tag), witnesses)
    }

    fn read(&mut self, node: SocketAddrV4, response: &Response, context: &mut Context) {
        let replica = self.nodes.entry(node).or_default();
        replica.failures = 0;
        replica.token = response.token.clone().map(|token| (token, context.now));

        if let Some(item) = &response.item
            && Some(item.sequence) > self.sequence
            && item.is_valid_at(self.target)
        {
            (self.sequence, self.expiry) = (Some(item.sequence), context.now + ITEM_LIFE);
            // The replicas would reject our item now.
            self.write.take_if(|write| write.item.is_some());
            context.emit(Event::Item(item.clone()));
        }
    }

    fn handle_failed_poll(&mut self, node: SocketAddrV4, now: Instant) {
        let replica = self.nodes.entry(node).or_default();
        replica.failures += 1;
        if replica.failures >= SLOT_FAILURES_MAX && self.order.contains(&node) {
            self.order.retain(|other| *other != node);
            if self.order.len() < SLOT_POLLED {
                self.next_lookup = self.next_lookup.min(now);
            }
        }
    }

    fn find_replicas(&mut self, context: &mut Context) {
        if self.lookup.is_none() && self.next_lookup <= context.now {
            self.lookup_began = context.now;
            let parallel = if self.pauses.is_first() {
                SLOT_FIRST_PARALLEL
            } else {
                LIGHT_PARALLEL
            };
            self.lookup = Some(Light::start(Query::Get(self.target), parallel, context));
        }
        let Some(lookup) = &self.lookup else { return };

        // Liars can take the places of only one kind, so the two kinds alternate.
        let (bound, others): (Vec<_>, Vec<_>) = lookup.replicas().partition(|(_, is)| *is);
        let in_turn =
            (0..bound.len().max(others.len())).flat_map(|n| [others.get(n), bound.get(n)]);
        let found: Vec<_> = in_turn.flatten().map(|(node, _)| *node).collect();
        if lookup.is_done() || found.len() >= self.order.len().min(SLOT_POLLED) {
            self.order = found;
        }

        if lookup.is_done() {
            self.lookup = None;
            self.nodes.retain(|node, _| self.order.contains(node));
            self.next_lookup = context.now + self.pauses.after(&self.order);
        }
    }

    /// Sends our value and our announcement to the replicas that lack them.
    fn store(&mut self, context: &mut Context) {
        self.write.take_if(|write| context.now >= write.until);
        let Some(write) = &mut self.write else { return };

        for node in &self.order {
            let replica = self.nodes.entry(*node).or_default();
            let is_fresh = |(_, at): &&(Vec<u8>, Instant)| context.now < *at + TOKEN_LIFE;
            let Some((token, _)) = replica.token.as_ref().filter(is_fresh) else {
                continue;
            };

            if replica.announced != Some(write.infohash) {
                replica.announced = Some(write.infohash);
                // libtorrent's tokens are valid for one infohash.
                context.send(*node, Query::Peers(write.infohash));
            }
            if !std::mem::replace(&mut replica.has_value, true) {
                let item = write.item.get_or_insert_with(|| {
                    self.expiry = context.now + ITEM_LIFE;
                    let next = self.sequence.map_or(0, |last| last.saturating_add(1));
                    let sequence = *self.sequence.insert(next.max(write.sequence_min));
                    Item::sign(&self.key, b"", sequence, write.value.clone()).into()
                });
                let (item, token) = (item.clone(), token.clone());
                context.send(*node, Query::Put { item, token });
            }
        }
    }

    fn polled(&self) -> &[SocketAddrV4] {
        &self.order[..self.order.len().min(SLOT_POLLED)]
    }

    fn next_poll(&self) -> Option<Instant> {
        let shortest = SLOT_ROUND_MIN.checked_div(self.polled().len() as u32)?;
        Some(self.last_poll + self.interval.max(shortest))
    }
}

impl Task for Slot {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        if let Some(lookup) = &mut self.lookup {
            lookup.handle_reply(reply, context);
        }

        match (&reply.query, &reply.outcome) {
            (Query::Get(_) | Query::Newer(..), Outcome::Answered(response)) => {
                self.read(reply.node, response, context);
            }
            (Query::Newer(..), Outcome::Failed) => self.handle_failed_poll(reply.node, context.now),
            (Query::Peers(infohash), Outcome::Answered(response)) if *infohash != self.target => {
                witness::announce(reply.node, *infohash, response, context);
            }
            // Our address may have changed. The next token gets another try.
            (Query::Put { .. }, Outcome::Failed) => _ = self.nodes.remove(&reply.node),
            _ => {}
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        // Later writers cannot know that sequence, which may come from a fast clock.
        self.sequence.take_if(|_| context.now >= self.expiry);
        self.find_replicas(context);
        self.store(context);

        if self.next_poll().is_some_and(|due| due <= context.now) {
            let node = self.polled()[self.polls % self.polled().len()];
            context.send(node, Query::Newer(self.target, self.sequence.unwrap_or(0)));
            (self.last_poll, self.polls) = (context.now, self.polls + 1);
        }
        None
    }

    fn deadline(&self) -> Option<Instant> {
        let lookup = self.lookup.is_none().then_some(self.next_lookup);
        lookup.into_iter().chain(self.next_poll()).min()
    }
}
