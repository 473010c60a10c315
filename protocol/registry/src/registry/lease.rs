//! Expiry of leases. The sequence of an ended lease is remembered, so that the lease cannot return.
//!
//! Two nodes expire the same lease at slightly different times, depending on how long it travelled.
//! In between, their digests differ, but they exchange only summaries: the node that has expired
//! the lease has seen it, and neither requests nor accepts it again.

use super::{Entry, Merge, Registry};
use std::time::{Duration, Instant};
use wire::record::Key;
use wire::{Kind, Record};

/// The sequence of a lease, as stored across restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sequence {
    /// The key of the lease.
    pub key: Key,
    /// The lowest sequence that is still accepted.
    pub floor: u64,
}

impl Registry {
    /// Ends all expired leases and returns their keys.
    pub fn end_leases(&mut self, now: Instant) -> Vec<Key> {
        let mut ended = vec![];
        while let Some((at, hash)) = self.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            let entry = self
                .entries
                .get(&hash)
                .expect("every scheduled expiry has an entry");
            let key = entry.key();
            let sequence = entry.sequence();
            let is_held = entry.record().is_some();
            self.remove(hash);
            if is_held {
                self.add(hash, Entry::ended(key.clone(), sequence, at));
                ended.push(key);
            }
        }
        ended
    }

    /// Ends a lease before its time. All nodes must do the same, or their digests differ until it
    /// expires.
    pub fn end_lease(&mut self, key: &Key, now: Instant) {
        if let Some(record) = self.get(key).filter(|record| record.ttl().is_some()) {
            let sequence = record.body().sequence;
            self.remove(key.hash());
            self.add(key.hash(), Entry::ended(key.clone(), sequence, now));
        }
    }

    /// Whether the lease with this key has ended, and is still remembered.
    #[must_use]
    pub fn has_ended(&self, key: &Key) -> bool {
        self.entry(key)
            .is_some_and(|entry| entry.record().is_none())
    }

    /// Forgets the sequences of a kind's ended leases, except for the latest `kept` ones.
    pub fn forget_ended(&mut self, kind: Kind, kept: usize) {
        let is_ended = |hash: &u64| {
            self.entries
                .get(hash)
                .is_some_and(|it| it.kind() == kind && it.record().is_none())
        };
        let latest_first = self.deadlines.iter().rev().map(|(_, hash)| *hash);
        let forgotten: Vec<u64> = latest_first.filter(is_ended).skip(kept).collect();
        forgotten.into_iter().for_each(|hash| self.remove(hash));
    }

    /// The next time at which a lease expires or an ended one is forgotten.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Time since this lease was signed; `None` for other records.
    #[must_use]
    pub fn age(&self, record: &Record, now: Instant) -> Option<Duration> {
        record.ttl()?;
        let Entry::Held { record, ends } = self.entries.get(&record.key_hash())? else {
            return None;
        };
        Some(
            record
                .ttl()?
                .saturating_sub((*ends)?.saturating_duration_since(now)),
        )
    }

    /// The sequences of all leases, including ended ones.
    pub fn sequences(&self) -> impl Iterator<Item = Sequence> {
        let leases = self
            .entries
            .values()
            .filter(|entry| entry.deadline().is_some());
        leases.map(|entry| {
            // After a restart, a valid lease may be received again, but an ended one may not.
            let floor = entry
                .sequence()
                .saturating_add(u64::from(entry.record().is_none()));
            Sequence {
                key: entry.key(),
                floor,
            }
        })
    }

    /// Restores a sequence after a restart. Lower sequences are rejected from now on.
    pub fn remember(&mut self, sequence: Sequence, now: Instant) -> Merge {
        let Some(below) = sequence.floor.checked_sub(1) else {
            return Merge::Old;
        };
        self.put(sequence.key.hash(), Entry::ended(sequence.key, below, now))
    }
}

#[cfg(test)]
mod tests;
