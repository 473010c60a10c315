//! Separate digests for the records that not every node holds. The XOR of those that two nodes share
//! gives their common digest, so no other record is considered missing.

use crate::Audience;
use crate::limits::DIGEST_BITS;
use crate::range::Range;
use std::collections::BTreeMap;
use wire::Record;

/// The digests for every [`Audience`].
#[derive(Debug, Clone, Default)]
pub(super) struct AudienceDigests {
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

impl AudienceDigests {
    /// Adds or removes a record. `is_soft` is the result of [`crate::Registry::is_soft_state`].
    pub(super) fn toggle(&mut self, key_hash: u64, record: &Record, is_soft: bool) {
        let version_hash = record.version_hash();
        let digests = if is_soft {
            &mut self.soft
        } else if record.body().kind.is_private() {
            &mut self.private
        } else {
            &mut self.common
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

    fn known(&self, audience: Audience) -> impl Iterator<Item = &Digests> {
        let private = (!audience.is_public).then_some(&self.private);
        let soft = audience.ends.is_none().then_some(&self.soft);
        [&self.common].into_iter().chain(private).chain(soft)
    }
}

fn prefix(key_hash: u64) -> u64 {
    key_hash >> (64 - DIGEST_BITS)
}
