//! Retained messages. For each topic, the highest pair of clock and node ID wins; an empty payload is a tombstone.
//!
//! A hub keeps the messages that its own clients published, and sends only those to other hubs. It keeps a copy of
//! another hub's message only while a subscription keeps that copy up to date.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hub_engine::NodeId;
use minicbor::{Decode, Encode};

use crate::context::Context;
use crate::filter::{self, Index};
use crate::limits::{
    CLOCK_SKEW_MAX, EVICTION_INTERVAL, ORIGIN_RETAINED_MAX, OWNER_RETAINED_MAX, RETAINED_MAX, SCAN_ROUND,
    SUBSCRIPTIONS_MAX, Time,
};
use crate::message::Message;
use crate::store::Key;

#[derive(Default)]
pub(crate) struct Retained {
    node: NodeId,
    entries: BTreeMap<String, Entry>,
    /// The size of the entries, by origin.
    sizes: BTreeMap<NodeId, usize>,
    next_eviction: Time,
    /// The size of our own entries, by owner.
    owner_sizes: BTreeMap<String, usize>,
    /// The entries that were compared with a filter in this round.
    visited: Cell<usize>,
    /// The removed filters whose copies are still here.
    unpruned: BTreeSet<String>,
}

#[derive(Encode, Decode)]
pub(crate) struct Entry {
    #[n(0)]
    pub message: Message,
    #[n(1)]
    pub origin: NodeId,
    /// A hybrid clock: the time of publication, but always later than the clock of the value that it
    /// replaced.
    #[n(2)]
    pub clock: Time,
    /// The clock as the origin sent it, which identifies a repeated message.
    #[n(3)]
    pub version: Time,
    /// Whether the origin is gone or no longer has the message. The entry then only serves to detect changes.
    #[n(4)]
    pub is_stale: bool,
    /// The publisher, if it is a client of this hub.
    #[n(5)]
    pub owner: Option<String>,
    /// Whether the message arrived on request, and not when it was published.
    #[cbor(skip)]
    pub is_fetched: bool,
    /// The serial number at the entry's arrival.
    #[cbor(skip)]
    pub serial: u64,
    /// The serial number at which the origin last repeated the entry.
    #[cbor(skip)]
    pub repeated: u64,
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
            is_fetched: false,
            serial: 0,
            repeated: 0,
        }
    }

    fn repeats(&self, held: &Self) -> bool {
        self.is_fetched && !held.is_stale && self.origin == held.origin && self.version == held.version
    }

    /// Whether `held` wins over this entry. The messages of one origin arrive in order, so its last message
    /// is its newest.
    fn loses_to(&self, held: &Self) -> bool {
        self.origin != held.origin && (self.clock, &self.origin) < (held.clock, &held.origin)
    }

    /// Whether new subscribers receive the message.
    pub(crate) fn is_current(&self, now: Time) -> bool {
        !self.is_stale && !self.message.payload.is_empty() && !self.message.is_expired(now)
    }
}

impl Retained {
    pub(crate) fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    pub(crate) fn is_own(&self, entry: &Entry) -> bool {
        entry.origin == self.node
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// The entries that match a filter, in the order of their topics, starting after a topic.
    pub(crate) fn matching<'a>(&'a self, filter: &str, after: &str) -> impl Iterator<Item = &'a Entry> {
        let prefix = filter::prefix(filter);
        let start = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let entries = self.entries.range::<str, _>((start, Bound::Unbounded));
        let near = entries.take_while(move |(topic, _)| topic.starts_with(prefix));
        near.inspect(|_| self.visited.set(self.visited.get() + 1))
            .filter(move |(topic, _)| filter::matches(filter, topic))
            .map(|(_, entry)| entry)
    }

    /// Whether this round has time for another search. If not, the timer is set for the next round.
    pub(crate) fn may_scan(&self, context: &mut Context) -> bool {
        let has_time = self.visited.get() < SCAN_ROUND;
        if !has_time {
            context.deadline = Some(context.now);
        }
        has_time
    }

    pub(crate) fn start_round(&mut self, index: &Index, context: &mut Context) {
        self.visited.set(0);
        context.ready.append(&mut context.deferred);
        while self.may_scan(context)
            && let Some(filter) = self.unpruned.pop_first()
        {
            self.prune(&filter, index, context);
        }
    }

    /// Retains a client's message. Returns its clock, or `None` if there is no room.
    pub(crate) fn publish(&mut self, message: &Message, owner: &str, context: &mut Context) -> Option<Time> {
        let clock =
            self.entries.get(&message.topic).map_or(0, |entry| entry.clock + 1).max(context.wall_clock());
        let entry = Entry { owner: Some(owner.into()), ..Entry::new(message.clone(), &self.node, clock) };
        self.insert(entry, context).then_some(clock)
    }

    /// Keeps another hub's entry if it wins. Returns the message that subscribers need to be up to date, if any.
    pub(crate) fn merge(&mut self, entry: Entry, index: &Index, context: &mut Context) -> Option<Message> {
        let mut is_update = entry.is_current(context.now);
        if let Some(held) = self.entries.get_mut(&entry.message.topic) {
            if entry.repeats(held) {
                held.repeated = context.next_serial();
                return None;
            }
            if entry.loses_to(held) {
                let needs_correction = !entry.is_fetched && !held.is_stale;
                return needs_correction.then(|| held.message.clone());
            }
            is_update |= !held.message.payload.is_empty();
        }
        let message = entry.message.clone();
        let is_fetched = entry.is_fetched;
        if !index.is_followed(&message.topic) || !self.insert(entry, context) {
            self.remove(&message.topic, context);
        }
        (is_fetched && is_update).then_some(message)
    }

    fn insert(&mut self, mut entry: Entry, context: &mut Context) -> bool {
        if !self.fits(&entry) && context.now >= self.next_eviction {
            self.next_eviction = context.now + EVICTION_INTERVAL;
            let now = context.now;
            let node = self.node.clone();
            // Another hub must not be able to evict our tombstones.
            let is_evictable =
                |held: &Entry| !held.is_current(now) && (held.origin != node || entry.origin == node);
            self.remove_where(is_evictable, context);
        }
        if !self.fits(&entry) {
            context.count("dropped_retained_full");
            return false;
        }
        entry.serial = context.next_serial();
        context.store(Key::Retained(&entry.message.topic), &entry);
        self.restore(entry);
        true
    }

    /// Whether there is room for an entry. Our own messages keep their share regardless of other hubs'
    /// messages.
    fn fits(&self, entry: &Entry) -> bool {
        let replaced = self.entries.get(&entry.message.topic).filter(|held| held.origin == entry.origin);
        let growth = entry.message.size().saturating_sub(replaced.map_or(0, |held| held.message.size()));
        let copies = self.sizes.iter().filter(|(origin, _)| **origin != self.node).map(|(_, size)| size);
        let owned = entry.owner.as_ref().and_then(|owner| self.owner_sizes.get(owner)).unwrap_or(&0);
        let freed = replaced.filter(|held| held.owner == entry.owner).map_or(0, |held| held.message.size());
        owned + entry.message.size() <= OWNER_RETAINED_MAX + freed
            && self.sizes.get(&entry.origin).unwrap_or(&0) + growth <= ORIGIN_RETAINED_MAX
            && (self.is_own(entry) || copies.sum::<usize>() + growth <= RETAINED_MAX - ORIGIN_RETAINED_MAX)
    }

    pub(crate) fn restore(&mut self, entry: Entry) {
        if let Some(owner) = &entry.owner {
            *self.owner_sizes.entry(owner.clone()).or_default() += entry.message.size();
        }
        *self.sizes.entry(entry.origin.clone()).or_default() += entry.message.size();
        if let Some(replaced) = self.entries.insert(entry.message.topic.clone(), entry) {
            self.release(replaced);
        }
    }

    /// Withholds the entries that their origin has not sent since the serial number `since`.
    pub(crate) fn mark_stale(&mut self, origin: &str, since: u64, context: &mut Context) {
        for (topic, entry) in &mut self.entries {
            if entry.origin == origin && entry.serial.max(entry.repeated) < since && !entry.is_stale {
                entry.is_stale = true;
                context.store(Key::Retained(topic), &*entry);
            }
        }
    }

    /// Removes the copies that only a removed filter kept up to date.
    pub(crate) fn prune(&mut self, filter: &str, index: &Index, context: &mut Context) {
        if !self.may_scan(context) && self.unpruned.len() < SUBSCRIPTIONS_MAX {
            self.unpruned.insert(filter.into());
            return;
        }
        let copies =
            self.matching(filter, "").filter(|entry| !self.is_own(entry)).map(|entry| &entry.message.topic);
        for topic in copies.filter(|topic| !index.is_followed(topic)).cloned().collect::<Vec<_>>() {
            self.remove(&topic, context);
        }
    }

    pub(crate) fn remove_where(&mut self, select: impl Fn(&Entry) -> bool, context: &mut Context) {
        let selected: Vec<_> =
            self.iter().filter(|entry| select(entry)).map(|entry| entry.message.clone()).collect();
        selected.iter().for_each(|message| self.remove(&message.topic, context));
    }

    fn remove(&mut self, topic: &str, context: &mut Context) {
        if let Some(entry) = self.entries.remove(topic) {
            context.delete(Key::Retained(topic));
            self.release(entry);
        }
    }

    fn release(&mut self, entry: Entry) {
        if let Some(owner) = entry.owner {
            *self.owner_sizes.entry(owner).or_default() -= entry.message.size();
            self.owner_sizes.retain(|_, size| *size > 0);
        }
        *self.sizes.entry(entry.origin).or_default() -= entry.message.size();
        self.sizes.retain(|_, size| *size > 0);
    }
}

/// Converts the clock of an entry from a hub whose own clock read `sent`. If that is wrong, only the entry's age counts.
pub(crate) fn local_clock(version: Time, sent: Time, now: Time) -> Time {
    let is_wrong = sent.abs_diff(now) > CLOCK_SKEW_MAX;
    let clock = if is_wrong { version.saturating_add(now).saturating_sub(sent) } else { version };
    clock.min(now + CLOCK_SKEW_MAX)
}
