//! Determines which sharded records a node holds.
//!
//! ```text
//! up to `max` sharded records   all
//! more                          those whose shard keys begin with the same bit as the node's own, then the same two bits, …
//! always                        its own, and those about names that it keeps
//! ```
//!
//! Records that leave the shard have not ended, so their sequences are not remembered; other nodes
//! hold them.

use super::{Entry, RefusalReason, Registry};
use crate::limits::{DEPTH_MAX, MERGE_EIGHTHS, OUTSIDE_SHARD_MAX, PINNED_NAMES_MAX, tenths};
use crate::range::Range;
use std::collections::{BTreeMap, BTreeSet};
use wire::record::Key;
use wire::{Kind, NodeId, Record, Shard, ShardKey};

/// The shard of a node, and its size.
#[derive(Debug, Clone)]
pub(crate) struct ShardState {
    own: NodeId,
    position: ShardKey,
    shard: Shard,
    /// Maximum number of records in the shard.
    max: usize,
    /// Maximum depth of the shard, in bits.
    deepest: u8,
    /// Names whose records are kept outside the shard.
    kept: BTreeSet<String>,
    /// Number of entries in the shard by kind, including ended leases.
    counts: BTreeMap<Kind, usize>,
    /// Whether records were rejected or removed for lack of room in the shard.
    pub(super) overflows: bool,
}

impl ShardState {
    pub(crate) fn new(own: NodeId, max: usize) -> Self {
        Self {
            own,
            position: ShardKey::of_node(&own),
            shard: Shard::WHOLE,
            max,
            deepest: 0,
            kept: BTreeSet::new(),
            counts: BTreeMap::new(),
            overflows: false,
        }
    }

    /// Whether a record is kept even if it is outside the shard.
    pub(crate) fn keeps(&self, key: &Key) -> bool {
        key.owner == self.own || self.kept.contains(key.lookup_name())
    }

    /// Whether there is room for a new record outside the shard. `of_these_kinds` is the number of
    /// all entries of sharded kinds.
    pub(crate) fn has_room_outside_shard(&self, key: &Key, of_these_kinds: usize) -> bool {
        key.owner == self.own || of_these_kinds - self.total() < OUTSIDE_SHARD_MAX
    }

    pub(crate) fn count(&mut self, kind: Kind, hash: u64) {
        if self.shard.covers_hash(hash) {
            *self.counts.entry(kind).or_default() += 1;
        }
    }

    pub(crate) fn discount(&mut self, kind: Kind, hash: u64) {
        if self.shard.covers_hash(hash) {
            self.counts.entry(kind).and_modify(|count| *count -= 1);
        }
        self.overflows &= self.total() >= self.max - self.max / 8;
    }

    fn total(&self) -> usize {
        self.counts.values().sum()
    }
}

impl Registry {
    /// The shard that this node holds.
    #[must_use]
    pub fn shard(&self) -> Shard {
        self.shard_state.shard
    }

    /// The node's position in the key space.
    #[must_use]
    pub fn position(&self) -> ShardKey {
        self.shard_state.position
    }

    /// Number of entries in the shard, including remembered ended leases.
    #[must_use]
    pub fn in_shard(&self) -> usize {
        self.shard_state.total()
    }

    /// Whether the shard is full and may not be made smaller.
    #[must_use]
    pub fn is_full(&self) -> bool {
        !self.can_split() && self.in_shard() >= self.shard_state.max
    }

    /// Whether [`Self::allow_depth`] permits a smaller shard.
    #[must_use]
    pub fn can_split(&self) -> bool {
        self.shard_state.shard.depth() < self.shard_state.deepest
    }

    /// Whether the shard exceeds its maximum size.
    #[must_use]
    pub fn is_over_capacity(&self) -> bool {
        self.shard_state.total() > self.shard_state.max
    }

    /// Maximum number of records in the shard.
    #[must_use]
    pub fn full_replication_max(&self) -> usize {
        self.shard_state.max
    }

    /// All records about a name ([`wire::record::LookupName`]).
    pub fn of_name<'a>(&'a self, name: &'a impl AsRef<str>) -> impl Iterator<Item = &'a Record> {
        let range = Range::of_shard(Shard::around(ShardKey::of_name(name.as_ref()), u8::MAX));
        let records = self
            .in_range(range.first(), range.last())
            .map(|(_, record)| record);
        records.filter(move |record| record.key().lookup_name() == name.as_ref())
    }

    /// Whether the shard lacks room for some of its records, so that other replicas may hold
    /// different ones.
    #[must_use]
    pub fn overflows(&self) -> bool {
        self.shard_state.overflows
    }

    /// Whether the shard contains all records about a name.
    #[must_use]
    pub fn covers(&self, name: &impl AsRef<str>) -> bool {
        self.shard() == Shard::WHOLE || self.shard().covers(ShardKey::of_name(name.as_ref()))
    }

    /// Keeps records about a name from now on. Returns `false` if there are too many such names.
    pub fn keep(&mut self, name: &impl AsRef<str>) -> bool {
        let kept = &mut self.shard_state.kept;
        let name = name.as_ref();
        kept.contains(name) || (kept.len() < PINNED_NAMES_MAX && kept.insert(name.to_owned()))
    }

    /// No longer keeps records about a name that is outside the shard. Returns the removed keys.
    pub fn release(&mut self, name: &impl AsRef<str>) -> Vec<Key> {
        if !self.shard_state.kept.remove(name.as_ref()) || self.covers(name) {
            return vec![];
        }
        self.give_up(Range::of_shard(Shard::around(
            ShardKey::of_name(name.as_ref()),
            u8::MAX,
        )))
    }

    /// Sets the maximum depth, which must leave enough replicas of every shard. A deeper shard
    /// grows at once.
    pub fn allow_depth(&mut self, deepest: u8) {
        self.shard_state.deepest = deepest.min(DEPTH_MAX);
        if self.shard_state.shard.depth() > self.shard_state.deepest {
            self.merge_to(self.shard_state.deepest);
        }
    }

    /// Halves the shard until it fits. Returns the removed keys.
    pub fn split(&mut self) -> Vec<Key> {
        let mut given_up = vec![];
        while self.is_over_capacity() && self.can_split() {
            given_up.extend(self.split_to(self.shard().depth() + 1));
        }
        given_up
    }

    /// Reduces the shard to this depth, as far as permitted. Returns the removed keys.
    pub fn split_to(&mut self, depth: u8) -> Vec<Key> {
        let mut given_up = vec![];
        while self.shard().depth() < depth.min(self.shard_state.deepest) {
            self.shard_state.shard =
                Shard::around(self.shard_state.position, self.shard().depth() + 1);
            given_up.extend(self.give_up(Range::of_shard(self.shard().sibling())));
            self.recount_entries();
        }
        given_up
    }

    /// Whether the shard is small enough to add its other half.
    #[must_use]
    pub fn can_grow(&self) -> bool {
        self.shard().depth() > 0
            && self.shard_state.total() < self.shard_state.max / 8 * MERGE_EIGHTHS
    }

    /// Adds the other half of the shard. The caller must request its records.
    pub fn merge(&mut self) {
        self.merge_to(self.shard().depth().saturating_sub(1));
    }

    fn merge_to(&mut self, depth: u8) {
        self.shard_state.shard = Shard::around(self.shard_state.position, depth);
        self.recount_entries();
    }

    fn recount_entries(&mut self) {
        self.shard_state.overflows = false;
        self.shard_state.counts.clear();
        let range = Range::of_shard(self.shard());
        for (hash, entry) in self.entries.range(range.first()..=range.last()) {
            self.shard_state.count(entry.kind(), *hash);
        }
    }

    /// Removes the records of a range, except those that are kept for another reason.
    fn give_up(&mut self, range: Range) -> Vec<Key> {
        let entries = self.entries.range(range.first()..=range.last());
        let keys = entries.map(|(hash, entry): (&u64, &Entry)| (*hash, entry.key()));
        let evicted: Vec<_> = keys
            .filter(|(_, key)| !self.shard_state.keeps(key))
            .collect();
        evicted.iter().for_each(|(hash, _)| self.remove(*hash));
        evicted.into_iter().map(|(_, key)| key).collect()
    }

    /// Whether the record with this key hash is replicated globally or belongs to our shard.
    pub(crate) fn is_in_shard(&self, hash: u64) -> bool {
        hash >> 63 == 0 || self.shard().covers_hash(hash)
    }

    /// As [`Registry::room_for`], for a shard that cannot be made smaller. Each kind has a
    /// guaranteed share.
    pub(super) fn room_in_shard(&self, key: &Key, hash: u64) -> Result<Option<u64>, RefusalReason> {
        if !self.shard().covers_hash(hash) || !self.is_full() || self.shard_state.keeps(key) {
            return Ok(None);
        }
        let exceeds_share = |kind: &Kind| {
            let count = self.shard_state.counts.get(kind).copied().unwrap_or(0);
            count > 0 && count >= self.shard_state.max * tenths(*kind) / 10
        };
        let others = self.shard_state.counts.keys().copied().find(exceeds_share);
        let kind = if exceeds_share(&key.kind) {
            key.kind
        } else {
            others.unwrap_or(key.kind)
        };
        let highest = self
            .highest_in_shard(kind)
            .ok_or(RefusalReason::TotalQuota)?;
        if kind != key.kind || *key < highest.0 {
            Ok(Some(highest.1))
        } else {
            Err(RefusalReason::TotalQuota)
        }
    }

    fn highest_in_shard(&self, kind: Kind) -> Option<(Key, u64)> {
        let owners = self.owners.range(super::all_owners(kind)).rev();
        let mut all = owners.flat_map(|((_, owner), names)| {
            names.iter().rev().map(move |(name, hash)| {
                (
                    Key {
                        kind,
                        owner: *owner,
                        name: name.clone(),
                    },
                    *hash,
                )
            })
        });
        all.find(|(key, hash)| self.shard().covers_hash(*hash) && !self.shard_state.keeps(key))
    }
}

#[cfg(test)]
mod tests;
