//! The retained messages of all hubs. For each topic, the highest [`Rank`] wins; an empty payload is a tombstone.

use std::cell::Cell;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;

use hub_engine::NodeId;
use minicbor::{Decode, Encode};

use crate::context::Context;
use crate::frame::{Provenance, Rank};
use crate::limits::{
    EVICTION_INTERVAL, ORIGIN_RETAINED_MAX, OWNER_RETAINED_MAX, RETAINED_MAX, SCAN_ROUND, Time,
};
use crate::loss::Loss;
use crate::message::Message;
use crate::store::Key;
use crate::{filter, peer, session};

#[derive(Default)]
pub(crate) struct Retained {
    pub node: NodeId,
    entries: BTreeMap<String, Entry>,
    /// The size of the entries, by [`Entry::account`].
    sizes: BTreeMap<NodeId, usize>,
    next_eviction: Time,
    /// The size of our own entries, by owner.
    owner_sizes: BTreeMap<String, usize>,
    /// The entries that were compared with a filter in this round.
    visited: Cell<usize>,
}

#[derive(Encode, Decode)]
pub(crate) struct Entry {
    #[n(0)]
    pub message: Message,
    #[n(1)]
    pub origin: NodeId,
    /// The mesh clock at the publication.
    #[n(2)]
    pub clock: Time,
    /// The clock as the origin sent it, which identifies a repeated message of an old hub.
    #[n(3)]
    pub version: Time,
    /// Set only in the state of an old hub, for a copy that it no longer trusted.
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
        if is_repeated { Ordering::Equal } else { self.rank().cmp(&held.rank()) }
    }

    pub(crate) fn provenance(&self) -> Provenance {
        Provenance { origin: self.origin.clone(), clock: self.clock, is_presumed: self.is_presumed }
    }

    /// Whether this hub has published or supplied the message.
    pub(crate) fn is_from(&self, node: &str) -> bool {
        self.origin == node || self.account() == node
    }

    /// The hub whose quota the entry uses. A hub cannot use the quota of others by claiming them as the origin.
    fn account(&self) -> &NodeId {
        self.supplier.as_ref().unwrap_or(&self.origin)
    }

    /// Whether new subscribers receive the message.
    pub(crate) fn is_current(&self, now: Time) -> bool {
        !self.message.payload.is_empty() && !self.message.is_expired(now)
    }
}

impl Retained {
    pub(crate) fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    pub(crate) fn is_own(&self, entry: &Entry) -> bool {
        *entry.account() == self.node
    }

    pub(crate) fn get(&self, topic: &str) -> Option<&Entry> {
        self.entries.get(topic)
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

    pub(crate) fn start_round(&mut self, context: &mut Context) {
        self.visited.set(0);
        context.ready.append(&mut context.deferred);
    }

    /// Retains a client's message. Returns its clock, or `None` if there is no room.
    pub(crate) fn publish(
        &mut self,
        message: &Message,
        client: &session::Record,
        context: &mut Context,
    ) -> Option<Time> {
        let after_held = self.get(&message.topic).map_or(0, |held| held.clock + 1);
        let clock = context.clock.tick(context.now).max(after_held);
        let entry =
            Entry { owner: Some(client.owner.clone()), ..Entry::new(message.clone(), &self.node, clock) };
        if !self.insert(entry, context) {
            context.lose(message, Loss::RetainedFull, client);
            return None;
        }
        Some(clock)
    }

    /// Retains a newer entry from another hub. If there is no room, it still removes the outdated one, and returns
    /// false.
    pub(crate) fn replace(&mut self, entry: Entry, sender: &peer::Record, context: &mut Context) -> bool {
        let message = entry.message.clone();
        let is_kept = self.insert(entry, context);
        if !is_kept {
            context.lose(&message, Loss::RetainedFull, sender);
            self.remove(&message.topic, context);
        }
        is_kept
    }

    fn insert(&mut self, mut entry: Entry, context: &mut Context) -> bool {
        if !self.fits(&entry) && context.now >= self.next_eviction {
            self.next_eviction = context.now + EVICTION_INTERVAL;
            self.evict(entry.account(), context);
        }
        if !self.fits(&entry) {
            return false;
        }
        entry.serial = context.next_serial();
        let key = Key::Retained(&entry.message.topic);
        // A sensor's readings with QoS 0 are not acknowledged. A write for each of them would wear out an SD card.
        if entry.message.qos == 0 {
            context.store_later(key, &entry)
        } else {
            context.store(key, &entry)
        }
        self.restore(entry);
        true
    }

    /// Removes the older half of one hub's tombstones and expired messages. The newer ones are more likely to be needed
    /// against a hub that returns with an outdated value.
    fn evict(&mut self, account: &str, context: &mut Context) {
        let spent = self.iter().filter(|entry| entry.account() == account && !entry.is_current(context.now));
        let mut spent: Vec<_> = spent.map(|entry| (entry.clock, entry.message.clone())).collect();
        spent.sort_by_key(|(clock, _)| *clock);
        spent.truncate(spent.len().div_ceil(2));
        spent.iter().for_each(|(_, message)| self.remove(&message.topic, context));
    }

    /// Whether there is room for an entry. Our own messages keep their share regardless of other hubs'
    /// messages.
    fn fits(&self, entry: &Entry) -> bool {
        let replaced =
            self.entries.get(&entry.message.topic).filter(|held| held.account() == entry.account());
        let growth = entry.message.size().saturating_sub(replaced.map_or(0, |held| held.message.size()));
        let copies = self.sizes.iter().filter(|(origin, _)| **origin != self.node).map(|(_, size)| size);
        let owned = entry.owner.as_ref().and_then(|owner| self.owner_sizes.get(owner)).unwrap_or(&0);
        let freed = replaced.filter(|held| held.owner == entry.owner).map_or(0, |held| held.message.size());
        owned + entry.message.size() <= OWNER_RETAINED_MAX + freed
            && self.sizes.get(entry.account()).unwrap_or(&0) + growth <= ORIGIN_RETAINED_MAX
            && (self.is_own(entry) || copies.sum::<usize>() + growth <= RETAINED_MAX - ORIGIN_RETAINED_MAX)
    }

    pub(crate) fn restore(&mut self, entry: Entry) {
        if let Some(owner) = &entry.owner {
            *self.owner_sizes.entry(owner.clone()).or_default() += entry.message.size();
        }
        *self.sizes.entry(entry.account().clone()).or_default() += entry.message.size();
        if let Some(replaced) = self.entries.insert(entry.message.topic.clone(), entry) {
            self.release(replaced);
        }
    }

    pub(crate) fn remove_where(&mut self, select: impl Fn(&Entry) -> bool, context: &mut Context) {
        let selected: Vec<_> =
            self.iter().filter(|entry| select(entry)).map(|entry| entry.message.clone()).collect();
        selected.iter().for_each(|message| self.remove(&message.topic, context));
    }

    fn remove(&mut self, topic: &str, context: &mut Context) {
        if let Some(entry) = self.entries.remove(topic) {
            context.delete_later(Key::Retained(topic));
            self.release(entry);
        }
    }

    fn release(&mut self, entry: Entry) {
        if let Some(owner) = &entry.owner {
            *self.owner_sizes.entry(owner.clone()).or_default() -= entry.message.size();
            self.owner_sizes.retain(|_, size| *size > 0);
        }
        *self.sizes.entry(entry.account().clone()).or_default() -= entry.message.size();
        self.sizes.retain(|_, size| *size > 0);
    }
}
