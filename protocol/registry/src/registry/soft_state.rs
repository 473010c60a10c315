//! Soft state: the records that a leaf exchanges only with their owner.

use super::Registry;
use crate::Audience;
use crate::range::Range;
use std::collections::BTreeSet;
use wire::{Kind, NodeId, Record};

impl Registry {
    /// Whether a record is soft state. The lease of an ephemeral member is not, because it makes its
    /// owner a member, and neither is a location that all nodes hold.
    #[must_use]
    pub fn is_soft_state(&self, record: &Record) -> bool {
        let body = record.body();
        let is_common =
            || Kind::LOCATION.contains(&body.kind) && self.common_locations.contains(&body.owner);
        body.kind.is_soft_state() && record.ttl().is_none() && !is_common()
    }

    /// Whether the two nodes of an audience send each other this record, and include it in digests.
    #[must_use]
    pub fn is_exchanged(&self, record: &Record, audience: Audience) -> bool {
        let body = record.body();
        audience.includes(record)
            && (audience.includes_soft_state(body.kind, body.owner) || !self.is_soft_state(record))
    }

    /// Sets whether every node holds the location of an owner ([`Kind::LOCATION`]). All nodes must
    /// eventually choose the same, or anti-entropy never terminates.
    pub fn set_common_location(&mut self, owner: NodeId, is_common: bool) {
        if self.common_locations.contains(&owner) == is_common {
            return;
        }

        self.toggle_location(owner);
        if is_common {
            self.common_locations.insert(owner);
        } else {
            self.common_locations.remove(&owner);
        }
        self.toggle_location(owner);
    }

    /// Removes an owner's location from the digests, or adds it again.
    fn toggle_location(&mut self, owner: NodeId) {
        let records = Kind::LOCATION
            .into_iter()
            .flat_map(|kind| self.of_owner(kind, owner));
        for record in records.cloned().collect::<Vec<_>>() {
            self.toggle(record.key_hash(), &record);
        }
    }

    /// Adds a record to the digests and to the index of common records, or removes it again.
    pub(super) fn toggle(&mut self, hash: u64, record: &Record) {
        let is_soft = self.is_soft_state(record);
        self.digests.toggle(hash, record, is_soft);
        if !is_soft && !self.common.insert(hash) {
            self.common.remove(&hash);
        }
    }

    /// As [`Registry::in_range`], without the soft state of others than the audience's ends. A
    /// lighthouse compares records with hundreds of leaves, and must not read that of all members for
    /// each.
    pub(super) fn in_range_for_leaf(
        &self,
        from: u64,
        to: u64,
        audience: Audience,
    ) -> impl Iterator<Item = (u64, &Record)> {
        let ends = audience.ends.into_iter().flatten();
        let soft = ends.flat_map(|end| self.soft_state_of(end.node, audience));
        let soft = soft.map(Record::key_hash).filter(|hash| *hash >= from);
        let mut soft = BTreeSet::from_iter(soft).into_iter().peekable();
        let mut common = self.common.range(from..).copied().peekable();

        let ascending = std::iter::from_fn(move || {
            soft.next_if(|soft| common.peek().is_none_or(|common| soft < common))
                .or_else(|| common.next())
        });
        ascending
            .take_while(move |hash| *hash <= to)
            .filter_map(|hash| Some((hash, self.by_hash(hash)?)))
    }

    /// The soft state of an owner that the two nodes of an audience exchange.
    pub fn soft_state_of(
        &self,
        owner: NodeId,
        audience: Audience,
    ) -> impl Iterator<Item = &Record> {
        Kind::SOFT_STATE
            .into_iter()
            .filter(move |kind| audience.includes_soft_state(*kind, owner))
            .flat_map(move |kind| self.of_owner(kind, owner))
            .filter(move |record| audience.includes(record) && self.is_soft_state(record))
    }

    /// XOR of [`Record::version_hash`] over the soft state of an audience's ends in a range.
    pub(super) fn digest_of_ends(&self, range: Range, audience: Audience) -> u64 {
        let ends = audience.ends.into_iter().flatten();
        let is_in_range = |record: &&Record| {
            range == Range::ALL || (range.first()..=range.last()).contains(&record.key_hash())
        };
        ends.flat_map(|end| self.soft_state_of(end.node, audience))
            .filter(is_in_range)
            .fold(0, |digest, record| digest ^ record.version_hash())
    }
}
