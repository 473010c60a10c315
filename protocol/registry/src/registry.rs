//! The set of records, and the rules for merging a record into it.

mod digests;
mod entry;
mod lease;
mod shard_state;
mod soft_state;
mod unsaved;

pub use lease::Sequence;

use crate::Audience;
use crate::limits::{FULL_REPLICATION_MAX, Quota, RESTRICTED_RECORDS_MAX, quota};
use crate::range::Range;
use crate::services::remove_nested;
use digests::AudienceDigests;
use entry::Entry;
use shard_state::ShardState;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use unsaved::Unsaved;
use wire::control::HaveEntry;
use wire::record::Key;
use wire::{Kind, NodeId, Record, Shard};

/// The records that one node holds.
///
/// ```
/// let registry = registry::Registry::default();
/// assert!(registry.is_empty());
/// assert_eq!(registry.digest(), 0);
/// ```
#[derive(Debug, Clone)]
pub struct Registry {
    /// The hashes of all keys, ordered by kind, owner and name.
    owners: BTreeMap<(Kind, NodeId), BTreeMap<String, u64>>,
    /// One entry per hash. Two keys with the same hash share an entry, because summaries could not
    /// distinguish them and would never agree. (An owner can find such a pair among its own keys
    /// with 2^32 attempts.) Sharing can take an owner over its quota, but never adds a record.
    entries: BTreeMap<u64, Entry>,
    /// When entries expire.
    deadlines: BTreeSet<(Instant, u64)>,
    totals: BTreeMap<Kind, usize>,
    records: usize,
    digests: AudienceDigests,
    quota: fn(Kind) -> Quota,
    shard_state: ShardState,
    /// Owners whose quota is [`RESTRICTED_RECORDS_MAX`].
    restricted: BTreeSet<NodeId>,
    /// Owners whose location every node holds; see [`Registry::set_common_location`].
    common_locations: BTreeSet<NodeId>,
    /// The hashes of the records that are not soft state.
    common: BTreeSet<u64>,
    /// Where anti-entropy begins in this round, as a fraction of 2^64.
    pub(crate) round_start: u64,
    unsaved: Unsaved,
}

/// The result of merging a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merge {
    /// The key was not stored. If a quota was full, the highest key of the owner or kind was
    /// removed.
    New,
    /// The record replaced an older version.
    Replaced,
    /// The record is already stored.
    Same,
    /// A newer version is stored, or was stored until it expired.
    Old,
    /// The lease has already expired.
    Over,
    /// The record belongs to a shard that other nodes hold, and may be new to them.
    OtherShard,
    /// There is no room for the key.
    Refused(RefusalReason),
}

impl Merge {
    /// Whether the record may be new to other nodes, and should be forwarded.
    #[must_use]
    pub fn is_new(self) -> bool {
        matches!(self, Self::New | Self::Replaced)
    }
}

/// The quota that rejected a record because lower keys already fill it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum RefusalReason {
    #[error("the owner has too many records")]
    OwnerQuota,
    /// The quota for all owners.
    #[error("there are too many records")]
    TotalQuota,
}

/// An empty set with the default maximum of sharded records.
impl Default for Registry {
    fn default() -> Self {
        Self::of_node(NodeId([0; 32]), FULL_REPLICATION_MAX)
    }
}

impl Registry {
    /// An empty set for a node that holds at most `full_replication_max` sharded records in full,
    /// and a shard if there are more.
    #[must_use]
    pub fn of_node(own: NodeId, full_replication_max: usize) -> Self {
        Self {
            owners: BTreeMap::new(),
            entries: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            totals: BTreeMap::new(),
            records: 0,
            restricted: BTreeSet::new(),
            common_locations: BTreeSet::new(),
            common: BTreeSet::new(),
            round_start: 0,
            unsaved: Unsaved::default(),
            digests: AudienceDigests::default(),
            quota,
            shard_state: ShardState::new(own, full_replication_max),
        }
    }

    /// Merges a record. `age` is the time since it was signed, and matters only for leases. The
    /// final set does not depend on the order of calls.
    pub fn insert(&mut self, record: Record, age: Duration, now: Instant) -> Merge {
        let ends = match record.ttl() {
            // The sender may lie about the age, so the end of the lease is not remembered.
            Some(ttl) if age >= ttl => return Merge::Over,
            ttl => ttl.map(|ttl| now + (ttl - age)),
        };
        self.put(record.key_hash(), Entry::Held { record, ends })
    }

    fn put(&mut self, hash: u64, entry: Entry) -> Merge {
        if !self.is_in_shard(hash) && !self.shard_state.keeps(&entry.key()) {
            return Merge::OtherShard;
        }

        // A new version of a stored key needs no room, so no quota applies.
        if let Some(known) = self.entries.get(&hash) {
            if known
                .record()
                .is_some_and(|held| Some(held) == entry.record())
            {
                return Merge::Same;
            }
            if known.outranks(&entry) {
                return Merge::Old;
            }
            self.remove(hash);
            self.add(hash, entry);
            return Merge::Replaced;
        }

        // A new key needs room: outside the shard, and in the quotas of its owner and its kind.
        if !self.is_in_shard(hash)
            && !self
                .shard_state
                .has_room_outside_shard(&entry.key(), self.sharded())
        {
            return Merge::OtherShard;
        }

        let room = self.room_for(&entry.key(), hash);
        self.shard_state.overflows |= self.is_full() && room != Ok(None);
        match room {
            Ok(None) => {}
            Ok(Some(displaced)) => self.remove(displaced),
            Err(reason) => return Merge::Refused(reason),
        }

        self.add(hash, entry);
        Merge::New
    }

    /// Sets whether an owner has only a small quota. Call it before merging the owner's records.
    pub fn restrict(&mut self, owner: NodeId, is_restricted: bool) {
        if is_restricted {
            self.restricted.insert(owner);
        } else {
            self.restricted.remove(&owner);
        }
    }

    fn quota_of(&self, kind: Kind, owner: &NodeId) -> Quota {
        let mut quota = (self.quota)(kind);
        if self.restricted.contains(owner) {
            quota.per_owner = quota.per_owner.min(RESTRICTED_RECORDS_MAX);
        }
        quota
    }

    /// Number of an owner's keys that count against its quota, including those of ended leases.
    #[must_use]
    pub fn total_of(&self, kind: Kind, owner: NodeId) -> usize {
        self.owners.get(&(kind, owner)).map_or(0, BTreeMap::len)
    }

    /// Whether there is room for a new key of this owner without removing another one.
    #[must_use]
    pub fn has_room(&self, kind: Kind, owner: NodeId) -> bool {
        let quota = self.quota_of(kind, &owner);
        self.total_of(kind, owner) < quota.per_owner
            && self
                .totals
                .get(&kind)
                .is_none_or(|total| *total < quota.total)
    }

    /// Returns the hash of the key that must be removed to make room for a new one, if any.
    ///
    /// The lowest keys are kept, per owner and per kind, including those of ended leases. The
    /// result therefore does not depend on the order of arrival: only keys outside the final set
    /// are removed.
    fn room_for(&self, key: &Key, hash: u64) -> Result<Option<u64>, RefusalReason> {
        let quota = self.quota_of(key.kind, &key.owner);
        let of_owner = self.owners.get_key_value(&(key.kind, key.owner));
        let (last, reason) = if of_owner.is_some_and(|(_, names)| names.len() >= quota.per_owner) {
            (of_owner, RefusalReason::OwnerQuota)
        } else if self
            .totals
            .get(&key.kind)
            .is_some_and(|total| *total >= quota.total)
        {
            (
                self.owners.range(all_owners(key.kind)).next_back(),
                RefusalReason::TotalQuota,
            )
        } else {
            return self.room_in_shard(key, hash);
        };

        let highest = last.and_then(|((_, owner), names)| Some((owner, names.last_key_value()?)));
        match highest {
            Some((owner, (name, hash))) if (&key.owner, &key.name) < (owner, name) => {
                Ok(Some(*hash))
            }
            _ => Err(reason),
        }
    }

    /// Number of entries of the sharded kinds.
    fn sharded(&self) -> usize {
        self.totals
            .iter()
            .filter(|(kind, _)| kind.is_sharded())
            .map(|(_, total)| total)
            .sum()
    }

    fn add(&mut self, hash: u64, entry: Entry) {
        let key = entry.key();
        if let Some(record) = entry.record() {
            self.toggle(hash, record);
            self.records += 1;
            self.unsaved.handle_added(hash, record);
        }
        if let Some(at) = entry.deadline() {
            self.deadlines.insert((at, hash));
        }
        *self.totals.entry(key.kind).or_default() += 1;
        self.shard_state.count(key.kind, hash);
        self.owners
            .entry((key.kind, key.owner))
            .or_default()
            .insert(key.name, hash);
        self.entries.insert(hash, entry);
    }

    fn remove(&mut self, hash: u64) {
        let entry = self
            .entries
            .remove(&hash)
            .expect("the caller has just found the entry");
        if let Some(record) = entry.record() {
            self.toggle(hash, record);
            self.records -= 1;
            self.unsaved.handle_removed(hash, record);
        }
        if let Some(at) = entry.deadline() {
            self.deadlines.remove(&(at, hash));
        }
        let key = entry.key();
        remove_nested(&mut self.owners, &(key.kind, key.owner), &key.name);
        *self
            .totals
            .get_mut(&key.kind)
            .expect("the entry was counted when it was added") -= 1;
        self.shard_state.discount(key.kind, hash);
    }

    /// Removes the record of a key. Returns whether there was one. The caller must also reject this
    /// record from now on, and all nodes must eventually do the same, or anti-entropy never
    /// terminates. A leaf may also remove the soft state that it does not compare.
    pub fn forget(&mut self, key: &Key) -> bool {
        let hash = self.get(key).map(Record::key_hash);
        hash.map(|hash| self.remove(hash)).is_some()
    }

    /// Removes all records of one kind from an owner; see [`Registry::forget`].
    pub fn forget_owner(&mut self, kind: Kind, owner: NodeId) {
        let hashes: Vec<u64> = self
            .owners
            .get(&(kind, owner))
            .into_iter()
            .flat_map(BTreeMap::values)
            .copied()
            .collect();
        hashes.into_iter().for_each(|hash| self.remove(hash));
    }

    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Record> {
        self.entry(key)?.record()
    }

    fn entry(&self, key: &Key) -> Option<&Entry> {
        self.entries
            .get(self.owners.get(&(key.kind, key.owner))?.get(&key.name)?)
    }

    /// All records, ordered by kind, owner and name.
    pub fn iter(&self) -> impl Iterator<Item = &Record> {
        self.owners
            .values()
            .flat_map(BTreeMap::values)
            .filter_map(|hash| self.by_hash(*hash))
    }

    /// All records of a kind, ordered by key.
    pub fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Record> {
        self.with_ends(kind).map(|(record, _)| record)
    }

    /// All records of a kind, ordered by key, and when they expire.
    pub fn with_ends(&self, kind: Kind) -> impl Iterator<Item = (&Record, Option<Instant>)> {
        let hashes = self
            .owners
            .range(all_owners(kind))
            .flat_map(|(_, names)| names.values());
        hashes.filter_map(|hash| {
            let entry = self.entries.get(hash)?;
            Some((entry.record()?, entry.deadline()))
        })
    }

    /// The owners that have a record of a kind, ordered by id.
    pub fn owners_of(&self, kind: Kind) -> impl Iterator<Item = NodeId> {
        self.of_kind(kind).map(|record| record.body().owner)
    }

    /// The first owner from this id on that has or recently had a record of a kind. After the last
    /// owner comes the first.
    #[must_use]
    pub fn owner_from(&self, kind: Kind, first: NodeId) -> Option<NodeId> {
        let later = self.owners.range((kind, first)..=*all_owners(kind).end());
        let mut owners = later.chain(self.owners.range(all_owners(kind)));
        owners.next().map(|((_, owner), _)| *owner)
    }

    /// How many records of a kind count against its quota for all owners.
    #[must_use]
    pub fn total(&self, kind: Kind) -> usize {
        self.totals.get(&kind).copied().unwrap_or(0)
    }

    /// All records of one kind from an owner.
    pub fn of_owner(&self, kind: Kind, owner: NodeId) -> impl Iterator<Item = &Record> {
        let names = self
            .owners
            .get(&(kind, owner))
            .into_iter()
            .flat_map(BTreeMap::values);
        names.filter_map(|hash| self.by_hash(*hash))
    }

    /// The sequence for the next record of a key: one above the highest known, or 1 for the first.
    ///
    /// This is only as reliable as the stored state. A node that may have lost its latest records
    /// (after a crash, or with a restored disk) must start above any sequence that it may have
    /// used, or its new records count as old. The sequence never exceeds its maximum, which only
    /// the owner itself can reach.
    #[must_use]
    pub fn next_sequence(&self, key: &Key) -> u64 {
        self.entry(key)
            .map_or(1, |entry| entry.sequence().saturating_add(1))
    }

    /// XOR of [`Record::version_hash`] over all records. It is equal if the summaries are equal.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digests.digest(Audience::ALL)
    }

    /// The digest of globally replicated records and those in a shard, as far as an audience holds
    /// them.
    #[must_use]
    pub fn digest_in(&self, shard: Shard, audience: impl Into<Audience>) -> u64 {
        let audience = audience.into();
        match shard {
            Shard::WHOLE => {
                self.digests.digest(audience) ^ self.digest_of_ends(Range::ALL, audience)
            }
            Shard::NOTHING => self.digest_of(Range::UNSHARDED, audience),
            _ => {
                self.digest_of(Range::UNSHARDED, audience)
                    ^ self.digest_of(Range::of_shard(shard), audience)
            }
        }
    }

    /// Number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.records
    }

    /// Whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// Whether merging a record with this key, sequence and content would change nothing.
    #[must_use]
    pub fn is_old(&self, key: &Key, sequence: u64, bytes: &[u8]) -> bool {
        self.entry(key).is_some_and(|entry| match entry.record() {
            Some(held) => held.body().sequence > sequence || held.bytes() == bytes,
            None => entry.sequence() >= sequence,
        })
    }

    /// Whether we hold this record or a newer one with the same key, or have seen it expire.
    #[must_use]
    pub fn holds(&self, named: &HaveEntry) -> bool {
        self.entries
            .get(&named.key)
            .is_some_and(|entry| entry.sequence() >= named.sequence)
    }

    /// XOR of [`Record::version_hash`] over the records in a range that an audience holds.
    pub(crate) fn digest_of(&self, range: Range, audience: Audience) -> u64 {
        let computed = || {
            let records = self.known_in_range(range.first(), range.last(), audience);
            records.fold(0, |digest, (_, record)| digest ^ record.version_hash())
        };
        self.digests
            .digest_of(range, audience)
            .map_or_else(computed, |digest| {
                digest ^ self.digest_of_ends(range, audience)
            })
    }

    /// As [`Registry::in_range`], as far as an audience holds them.
    pub(crate) fn known_in_range(
        &self,
        from: u64,
        to: u64,
        audience: Audience,
    ) -> impl Iterator<Item = (u64, &Record)> {
        let all = audience.ends.is_none().then(|| self.in_range(from, to));
        let of_leaf = audience
            .ends
            .map(|_| self.in_range_for_leaf(from, to, audience));
        let records = all
            .into_iter()
            .flatten()
            .chain(of_leaf.into_iter().flatten());
        records.filter(move |(_, record)| self.is_exchanged(record, audience))
    }

    /// The record with this key hash.
    #[must_use]
    pub fn by_hash(&self, hash: u64) -> Option<&Record> {
        self.entries.get(&hash)?.record()
    }

    /// Records with key hashes in a range, in ascending order; none if `from` is above `to`.
    pub(crate) fn in_range(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, &Record)> {
        let range = (from <= to).then(|| self.entries.range(from..=to));
        range
            .into_iter()
            .flatten()
            .filter_map(|(hash, entry)| Some((*hash, entry.record()?)))
    }
}

fn all_owners(kind: Kind) -> std::ops::RangeInclusive<(Kind, NodeId)> {
    (kind, NodeId([0; 32]))..=(kind, NodeId([0xff; 32]))
}

#[cfg(test)]
mod tests;
