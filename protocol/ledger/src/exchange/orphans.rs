//! Entries of one peer that wait for their parents.

use std::collections::{BTreeMap, BTreeSet};

use wire::EntryId;

use crate::{Entry, Ledger};

/// Entries of admins whose parents are not stored, and the ancestors that have arrived for them.
#[derive(Default)]
pub(super) struct Orphans {
    entries: BTreeMap<EntryId, Entry>,
    /// Those that an admin or the root key has signed, in the order of their arrival.
    vouching: Vec<EntryId>,
    /// The parents that are neither stored nor here.
    missing: BTreeSet<EntryId>,
}

impl Orphans {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn missing(&self) -> Option<EntryId> {
        self.missing.first().copied()
    }

    /// Keeps an entry that the ledger has refused, if it is wanted as an ancestor, or only lacks
    /// its own.
    pub(super) fn offer(&mut self, entry: Entry, ledger: &Ledger) {
        let id = entry.id();
        let is_wanted = self.missing.remove(&id);
        let vouches = ledger.may_vouch(&entry.signer()) && !ledger.has_parents_of(&entry);
        if self.entries.contains_key(&id) || !(is_wanted || vouches) {
            return;
        }

        let is_missing = |id: &&EntryId| !ledger.contains(id) && !self.entries.contains_key(id);
        let missing: Vec<EntryId> = entry.parents().iter().filter(is_missing).copied().collect();
        self.missing.extend(missing);
        self.vouching.extend(vouches.then_some(id));
        self.entries.insert(id, entry);
    }

    /// Stores the orphans if none of their ancestors is missing. Returns whether the ledger grew.
    pub(super) fn adopt(&mut self, ledger: &mut Ledger) -> bool {
        while self.missing.first().is_some_and(|id| ledger.contains(id)) {
            self.missing.pop_first();
        }
        if !self.missing.is_empty() {
            return false;
        }

        let before = ledger.len();
        let Self {
            entries, vouching, ..
        } = std::mem::take(self);
        let mut refused = BTreeSet::new();
        for id in vouching {
            let signer = entries[&id].signer();
            if !ledger.contains(&id)
                && !refused.contains(&signer)
                && ledger
                    .insert_with_ancestors(line_of(id, &entries, ledger))
                    .is_err()
            {
                refused.insert(signer);
            }
        }
        ledger.len() > before
    }
}

/// An entry and its ancestors that are not stored, parents first.
fn line_of(last: EntryId, entries: &BTreeMap<EntryId, Entry>, ledger: &Ledger) -> Vec<Entry> {
    let mut line = vec![];
    let mut visited = BTreeSet::new();
    let mut stack = vec![(last, false)];
    while let Some((id, has_parents)) = stack.pop() {
        let Some(entry) = entries.get(&id).filter(|_| !ledger.contains(&id)) else {
            continue;
        };
        if has_parents {
            line.push(entry.clone());
        } else if visited.insert(id) {
            stack.push((id, true));
            stack.extend(entry.parents().iter().map(|parent| (*parent, false)));
        }
    }
    line
}
