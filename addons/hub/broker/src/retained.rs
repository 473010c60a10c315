//! The retained messages of all hubs. For each topic, the highest [rank](Entry::rank) wins; an
//! empty payload is a tombstone.

mod entry;
mod presumed;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound;

use hub_engine::NodeId;

pub(crate) use self::entry::Entry;
use crate::context::Context;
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
    /// The wills that hide some of `entries`.
    presumed: BTreeMap<String, Entry>,
    /// The size of the entries, by [`Entry::account`].
    sizes: BTreeMap<NodeId, usize>,
    next_eviction: Time,
    /// The size of our own entries, by owner.
    owner_sizes: BTreeMap<String, usize>,
    /// The entries that were compared with a filter in this round.
    visited: Cell<usize>,
}

impl Retained {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            ..Self::default()
        }
    }

    pub(crate) fn is_own(&self, entry: &Entry) -> bool {
        *entry.account() == self.node
    }

    /// The entry that subscribers see.
    pub(crate) fn get(&self, topic: &str) -> Option<&Entry> {
        self.entries.get(topic).map(|entry| self.visible(entry))
    }

    /// The entry regardless of a presumed will.
    pub(crate) fn real(&self, topic: &str) -> Option<&Entry> {
        self.entries.get(topic)
    }

    fn visible<'a>(&'a self, real: &'a Entry) -> &'a Entry {
        self.presumed.get(&real.message.topic).unwrap_or(real)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().map(|entry| self.visible(entry))
    }

    /// The entries that match a filter, in the order of their topics, starting after a topic.
    pub(crate) fn matching<'a>(
        &'a self,
        filter: &str,
        after: &str,
    ) -> impl Iterator<Item = &'a Entry> {
        let prefix = filter::prefix(filter);
        let start = if after < prefix {
            Bound::Included(prefix)
        } else {
            Bound::Excluded(after)
        };
        let entries = self.entries.range::<str, _>((start, Bound::Unbounded));
        let near = entries.take_while(move |(topic, _)| topic.starts_with(prefix));
        near.inspect(|_| self.visited.set(self.visited.get() + 1))
            .filter(move |(topic, _)| filter::matches(filter, topic))
            .map(|(_, entry)| self.visible(entry))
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

    /// Retains a client's message. Returns its clock, or `None` if there is no room. A will
    /// with a `backdated` clock leaves a newer value in place.
    pub(crate) fn publish(
        &mut self,
        message: &Message,
        backdated: Option<Time>,
        client: &session::Record,
        context: &mut Context,
    ) -> Option<Time> {
        let held = self.get(&message.topic);
        let after_held = held.map_or(0, |held| held.clock + 1);
        if backdated.is_some_and(|clock| clock < after_held) {
            return backdated;
        }
        // A will from the last run follows the values of that run. It must not replace any that has
        // arrived since.
        let earlier_will = message
            .will
            .filter(|number| *number <= context.clock.at_start);
        let has_arrived_since = |held: &Entry| held.serial > 0 && held.message.will.is_none();
        if let Some((number, held)) = earlier_will
            .zip(held)
            .filter(|(_, held)| has_arrived_since(held))
        {
            return Some(number.min(held.clock.saturating_sub(1)));
        }
        let clock = backdated
            .or(earlier_will)
            .unwrap_or_else(|| context.clock.tick(context.now))
            .max(after_held);
        // The will would lose against a value that other hubs have, and that a crash has taken from
        // this one.
        context.needs_sync |= client
            .will
            .as_ref()
            .is_some_and(|will| will.message.topic == message.topic);
        let entry = Entry {
            owner: Some(client.owner.clone()),
            ..Entry::new(message.clone(), &self.node, clock)
        };
        if !self.insert(entry, context) {
            context.lose(message, Loss::RetainedFull, client);
            return None;
        }
        Some(clock)
    }

    /// Retains a newer entry from another hub. If there is no room, it still removes the outdated
    /// one, and returns false.
    pub(crate) fn replace(
        &mut self,
        entry: Entry,
        sender: &peer::Record,
        context: &mut Context,
    ) -> bool {
        let message = entry.message.clone();
        let is_presumed = entry.is_presumed;
        let is_kept = if is_presumed {
            self.presume(entry, context)
        } else {
            self.insert(entry, context)
        };
        if !is_kept {
            context.lose(&message, Loss::RetainedFull, sender);
        }
        if !is_kept && !is_presumed {
            self.remove(&message.topic, context);
        }
        is_kept
    }

    fn insert(&mut self, mut entry: Entry, context: &mut Context) -> bool {
        if !self.fits(&entry) && context.now >= self.next_eviction {
            self.next_eviction = context.now + EVICTION_INTERVAL;
            self.evict(&entry, context);
        }
        if !self.fits(&entry) {
            return false;
        }
        if self
            .presumed
            .get(&entry.message.topic)
            .is_some_and(|will| entry.compare(will).is_gt())
        {
            self.remove_presumed(&entry.message.topic, context);
        }
        entry.serial = context.next_serial();
        let key = Key::Retained(&entry.message.topic);
        // A sensor's readings with QoS 0 are not acknowledged. A write for each of them would wear
        // out an SD card.
        if entry.message.qos == 0 {
            context.store_later(key, &entry)
        } else {
            context.store(key, &entry)
        }
        self.restore(entry);
        true
    }

    /// Removes the older half of the tombstones and expired messages that share the full quota of
    /// an entry. The newer ones are more likely to be needed against a hub that returns with an
    /// outdated value.
    fn evict(&mut self, new: &Entry, context: &mut Context) {
        let fits_owner = self.fits_owner(new);
        let shares_quota = |held: &&Entry| {
            held.account() == new.account() && (fits_owner || held.owner == new.owner)
        };
        let spent = self
            .iter()
            .filter(|entry| !entry.is_presumed)
            .filter(shares_quota)
            .filter(|entry| !entry.is_current(context.now));
        let mut spent: Vec<_> = spent
            .map(|entry| (entry.clock, entry.message.clone()))
            .collect();
        spent.sort_by_key(|(clock, _)| *clock);
        spent.truncate(spent.len().div_ceil(2));
        spent
            .iter()
            .for_each(|(_, message)| self.remove(&message.topic, context));
    }

    /// Whether there is room for an entry. Our own messages keep their share regardless of other
    /// hubs' messages.
    fn fits(&self, entry: &Entry) -> bool {
        let replaced = self
            .entries
            .get(&entry.message.topic)
            .filter(|held| held.account() == entry.account());
        let growth = entry
            .message
            .size()
            .saturating_sub(replaced.map_or(0, |held| held.message.size()));
        let copies = self
            .sizes
            .iter()
            .filter(|(origin, _)| **origin != self.node)
            .map(|(_, size)| size);
        self.fits_owner(entry)
            && self.sizes.get(entry.account()).unwrap_or(&0) + growth <= ORIGIN_RETAINED_MAX
            && (self.is_own(entry)
                || copies.sum::<usize>() + growth <= RETAINED_MAX - ORIGIN_RETAINED_MAX)
    }

    fn fits_owner(&self, entry: &Entry) -> bool {
        let owned = entry
            .owner
            .as_ref()
            .and_then(|owner| self.owner_sizes.get(owner))
            .unwrap_or(&0);
        let replaced = self
            .entries
            .get(&entry.message.topic)
            .filter(|held| held.owner == entry.owner);
        owned + entry.message.size()
            <= OWNER_RETAINED_MAX + replaced.map_or(0, |held| held.message.size())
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

    /// Returns whether any entry was selected.
    pub(crate) fn remove_where(
        &mut self,
        select: impl Fn(&Entry) -> bool,
        context: &mut Context,
    ) -> bool {
        let wills = self
            .presumed
            .values()
            .filter(|will| select(will))
            .map(|will| will.message.clone());
        wills
            .collect::<Vec<_>>()
            .iter()
            .for_each(|will| self.remove_presumed(&will.topic, context));
        let all = self.entries.values();
        let selected: Vec<_> = all
            .filter(|entry| select(entry))
            .map(|entry| entry.message.clone())
            .collect();
        selected
            .iter()
            .for_each(|message| self.remove(&message.topic, context));
        !selected.is_empty()
    }

    fn remove(&mut self, topic: &str, context: &mut Context) {
        self.remove_presumed(topic, context);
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
