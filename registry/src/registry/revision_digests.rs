//! Separate digests for the record kinds of each protocol revision. The XOR of those that a peer knows gives a common
//! digest, so unknown kinds are neither sent to the peer nor considered missing.

use crate::range::{Digests, Range};
use wire::{Kind, Revision};

/// Number of digests: one for each revision up to the latest.
const COUNT: usize = Revision::CURRENT.number() as usize;

/// Digests by the revision that introduced the kind of a record.
#[derive(Debug, Clone, Default)]
pub(super) struct RevisionDigests([RevisionDigest; COUNT]);

#[derive(Debug, Clone, Default)]
struct RevisionDigest {
    /// XOR of all version hashes.
    digest: u64,
    /// The same by range.
    digests: Digests,
}

impl RevisionDigests {
    /// Adds or removes a record.
    pub(super) fn toggle(&mut self, kind: Kind, key_hash: u64, version_hash: u64) {
        let revision_digest = &mut self.0[place(kind.revision())];
        revision_digest.digest ^= version_hash;
        revision_digest.digests.toggle(key_hash, version_hash);
    }

    /// The digest of all kinds that a revision knows.
    pub(super) fn digest(&self, revision: Revision) -> u64 {
        self.known(revision).fold(0, |digest, revision_digest| digest ^ revision_digest.digest)
    }

    /// The same for a range; `None` if it is smaller than the stored ranges.
    pub(super) fn digest_of(&self, range: Range, revision: Revision) -> Option<u64> {
        self.known(revision)
            .try_fold(0, |digest, revision_digest| Some(digest ^ revision_digest.digests.of(range)?))
    }

    /// The digests of a revision and all earlier ones. Revisions later than ours know all our kinds.
    fn known(&self, revision: Revision) -> impl Iterator<Item = &RevisionDigest> {
        self.0.iter().take(place(revision) + 1)
    }
}

fn place(revision: Revision) -> usize {
    usize::from(revision.number()) - 1
}

#[cfg(test)]
mod tests;
