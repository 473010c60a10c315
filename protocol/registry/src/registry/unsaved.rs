//! Tracks which records differ from their file, so that a write costs as much as the changes.

use std::collections::BTreeSet;

use wire::{Kind, Record};

use super::Registry;

/// The state of the records that belong in the file.
#[derive(Debug, Clone, Default)]
pub(super) struct Unsaved {
    /// The hashes of the keys that have changed since the last write.
    hashes: BTreeSet<u64>,
    /// The number of such records that are held.
    held: usize,
}

impl Unsaved {
    pub(super) fn handle_added(&mut self, hash: u64, record: &Record) {
        if is_in_file(record.body().kind) {
            self.hashes.insert(hash);
            self.held += 1;
        }
    }

    pub(super) fn handle_removed(&mut self, hash: u64, record: &Record) {
        if is_in_file(record.body().kind) {
            self.hashes.insert(hash);
            self.held -= 1;
        }
    }
}

impl Registry {
    /// The records that belong in the file, ordered by key.
    pub fn for_file(&self) -> impl Iterator<Item = &Record> {
        let kinds = Kind::all().filter(|kind| is_in_file(*kind));
        kinds.flat_map(|kind| self.of_kind(kind))
    }

    /// The number of [`Registry::for_file`].
    #[must_use]
    pub fn count_for_file(&self) -> usize {
        self.unsaved.held
    }

    /// Notes a record that was read from the file, whether it was accepted or not.
    pub fn handle_in_file(&mut self, record: &Record) {
        let hash = record.key_hash();
        if self.by_hash(hash) == Some(record) {
            self.unsaved.hashes.remove(&hash);
        } else {
            self.unsaved.hashes.insert(hash);
        }
    }

    /// The changes for the file since the last call: the hash of each key, and its record unless
    /// that was removed.
    pub fn take_unsaved(&mut self) -> Vec<(u64, Option<Record>)> {
        let hashes = std::mem::take(&mut self.unsaved.hashes);
        let record = |hash| self.by_hash(hash).filter(|it| is_in_file(it.body().kind));
        let changes = hashes.into_iter().map(|hash| (hash, record(hash).cloned()));
        changes.collect()
    }
}

/// Records that can be withdrawn are stored with their age, in another file.
fn is_in_file(kind: Kind) -> bool {
    kind.rules().is_stored && !kind.can_be_withdrawn()
}
