//! A ledger that has lost entries on disk. Any of them may have been a removal, so its verdict is in
//! doubt.
//!
//! The entries that came after a lost one are *detached*. They stay here until a peer sends their
//! ancestors, because no other node may have them.

use wire::cbor;

use super::Ledger;
use crate::{Decision, Entry, Statement, StoredLedger};

#[derive(Clone)]
pub(super) struct Doubt {
    detached: Vec<Entry>,
    /// The length of the ledger when we last looked for their parents.
    searched: Option<u32>,
}

impl Doubt {
    pub(super) fn append_to(&self, stored: &mut StoredLedger) {
        stored.push_loss();
        for entry in &self.detached {
            stored.push(&entry.encode());
        }
    }
}

impl Ledger {
    pub(super) fn begin_doubt(&mut self, detached: Vec<Entry>) {
        self.doubt = Some(Doubt {
            detached,
            searched: None,
        });
        self.attach();
    }

    /// Whether entries were lost on disk, so that the verdict may lack removals.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Whether some entries wait for lost ancestors.
    #[must_use]
    pub fn has_detached(&self) -> bool {
        !self.detached().is_empty()
    }

    fn detached(&self) -> &[Entry] {
        self.doubt.as_ref().map_or(&[], |doubt| &doubt.detached)
    }

    /// Stores the detached entries whose ancestors have arrived. Returns the stored ones.
    pub fn attach(&mut self) -> Vec<Entry> {
        let before = self.len();
        let Some(mut doubt) = self.doubt.take_if(|it| it.searched != Some(before)) else {
            return vec![];
        };

        // An entry from the second of two damaged files may be the parent of one from the first.
        while doubt.searched.replace(self.len()) != Some(self.len()) {
            doubt.detached = self.load(doubt.detached.into_iter());
        }
        self.doubt = Some(doubt);

        // The list of holds has no signature, so it was lost too.
        let void = self.judge.void_removals.iter();
        self.judge.applied.extend(void.map(|it| (*it, 0)));
        self.review_holds();
        self.entries_from(before).collect()
    }

    /// The detached decisions of admins and of the root key that only take access away.
    #[must_use]
    pub fn detached_removals(&self) -> Vec<Decision> {
        let is_whole = |entry: &&Entry| entry.body().parts == 1 && self.may_vouch(&entry.signer());
        let entries = self.detached().iter().filter(is_whole);
        let statements = entries.filter_map(|it| cbor::decode::<Statement>(&it.body().part).ok());
        let decisions = statements.map(|statement| statement.decision);
        decisions.filter(Decision::only_takes_access).collect()
    }

    /// Accepts the verdict as it is, and forgets the detached entries.
    pub fn end_doubt(&mut self) {
        self.doubt = None;
    }
}
