//! The members, removals and rules from before the ledger.

use ledger::Legacy;

use super::Members;

/// A [`Legacy`], and what follows from it.
pub(super) struct HeldLegacy {
    legacy: Legacy,
    digest: u64,
    /// The number of entries when its facts were last compared with the ledger.
    compared_at: Option<u32>,
}

impl HeldLegacy {
    pub(super) fn new(legacy: Legacy) -> Self {
        Self {
            digest: legacy.digest(),
            legacy,
            compared_at: None,
        }
    }
}

impl Members {
    /// The decisions from before the ledger.
    pub fn legacy(&self) -> &Legacy {
        &self.legacy.legacy
    }

    /// [`Legacy::digest`], which takes long in a large network.
    pub(crate) fn legacy_digest(&self) -> u64 {
        self.legacy.digest
    }

    /// Call [`Members::assume_facts`] afterwards.
    pub(crate) fn replace_legacy(&mut self, legacy: Legacy) {
        self.legacy = HeldLegacy::new(legacy);
    }

    /// Assumes the facts that the ledger lacks. Returns whether they have changed.
    pub(crate) fn assume_facts(&mut self) -> bool {
        let length = self.ledger.len();
        if self.legacy.compared_at.replace(length) == Some(length) {
            return false;
        }

        let facts = self.ledger.missing_facts(self.legacy());
        let has_changed = self.ledger.assume(facts);
        if has_changed {
            self.refresh();
        }
        has_changed
    }
}
