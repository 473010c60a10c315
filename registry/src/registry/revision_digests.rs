//! Separate digests for the records of each protocol revision. The XOR of those that a peer knows
//! gives a common digest, so records that it cannot read are neither sent to the peer nor
//! considered missing.

use crate::Audience;
use crate::limits::DIGEST_BITS;
use crate::range::Range;
use std::collections::BTreeMap;
use wire::{Record, Revision};

/// Digests by [`Record::revision`].
#[derive(Debug, Clone, Default)]
pub(super) struct RevisionDigests([OfRevision; Revision::CURRENT.number() as usize]);

#[derive(Debug, Clone, Default)]
struct OfRevision {
    common: Digests,
    /// Of the kinds that public members do not hold.
    private: Digests,
    /// Of the records that leaves do not hold.
    soft: Digests,
}

#[derive(Debug, Clone, Default)]
struct Digests {
    /// XOR of all version hashes.
    total: u64,
    /// The same for each range of [`DIGEST_BITS`]. Empty ranges have no entry, so a small registry
    /// needs little memory.
    ranges: BTreeMap<u64, u64>,
}

impl RevisionDigests {
    /// Adds or removes a record. `is_soft` is the result of [`crate::Registry::is_soft_state`].
    pub(super) fn toggle(&mut self, key_hash: u64, record: &Record, is_soft: bool) {
        let version_hash = record.version_hash();
        let of_revision = &mut self.0[usize::from(record.revision().number()) - 1];
        let digests = if is_soft {
            &mut of_revision.soft
        } else if record.body().kind.is_private() {
            &mut of_revision.private
        } else {
            &mut of_revision.common
        };
        digests.total ^= version_hash;
        let digest = digests.ranges.entry(prefix(key_hash)).or_default();
        *digest ^= version_hash;
        if *digest == 0 {
            digests.ranges.remove(&prefix(key_hash));
        }
    }

    /// The digest of all records that an audience holds, without the soft state of its ends.
    pub(super) fn digest(&self, audience: Audience) -> u64 {
        self.known(audience)
            .fold(0, |digest, digests| digest ^ digests.total)
    }

    /// The same for a range; `None` if it is smaller than the stored ranges.
    pub(super) fn digest_of(&self, range: Range, audience: Audience) -> Option<u64> {
        let prefixes = prefix(range.first())..=prefix(range.last());
        let parts = self
            .known(audience)
            .flat_map(|digests| digests.ranges.range(prefixes.clone()));
        (range.bits <= DIGEST_BITS).then(|| parts.fold(0, |digest, (_, part)| digest ^ part))
    }

    /// The digests of a revision and all earlier ones. Revisions later than ours know all our
    /// kinds.
    fn known(&self, audience: Audience) -> impl Iterator<Item = &Digests> {
        let revisions = self.0.iter().take(audience.revision.number().into());
        revisions.flat_map(move |digests| {
            let private = (!audience.is_public).then_some(&digests.private);
            let soft = audience.ends.is_none().then_some(&digests.soft);
            [&digests.common].into_iter().chain(private).chain(soft)
        })
    }
}

fn prefix(key_hash: u64) -> u64 {
    key_hash >> (64 - DIGEST_BITS)
}

#[cfg(test)]
mod tests;
