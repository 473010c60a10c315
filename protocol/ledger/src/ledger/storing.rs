//! Which entries a node stores. The verdict does not depend on these limits, because an entry is
//! always stored if an admin's entry has it in its past.

use wire::NodeId;

use super::Ledger;
use crate::decision::Kind;
use crate::graph::Position;
use crate::limits::PART_LENGTH_MAX;
use crate::limits::{
    ADMIN_SIZE_MAX, BRANCHES_MAX, LEDGER_SIZE_MAX, MEMBER_ENTRIES_MAX, VOID_ENTRIES_MAX,
};
use crate::{Decision, Entry, Office, Statement};

/// Why an entry is not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// It is stored already.
    Known,
    /// A parent is not stored.
    Orphan,
    /// Its signer may write no entries, or no more.
    Unwanted,
}

/// The storage that the entries of one signer use on this node.
#[derive(Clone, Default)]
pub(super) struct Usage {
    entries: usize,
    /// The bytes of its entries, and of those that were stored only as their ancestors.
    size: usize,
    /// Its entries that have arrived after its end.
    late: usize,
    /// Its entries that are in the past of none of its others.
    tips: Vec<Position>,
}

impl Ledger {
    /// Stores and judges an entry of another node.
    ///
    /// # Errors
    /// [`Refusal`]; nothing has changed then.
    pub fn insert(&mut self, entry: &Entry) -> Result<(), Refusal> {
        if self.contains(&entry.id()) {
            return Err(Refusal::Known);
        }
        if !self.has_parents_of(entry) {
            return Err(Refusal::Orphan);
        }

        let statement = self.graph().statement_of(entry);
        if !self.has_room_for(entry, statement.as_ref()) {
            return Err(Refusal::Unwanted);
        }
        self.store(entry, statement.as_ref());
        self.settle();
        Ok(())
    }

    /// Stores an entry of an admin or the root key with all its missing ancestors, which count
    /// against that signer's limit. They must come first, parents before children.
    ///
    /// # Errors
    /// [`Refusal::Unwanted`]; nothing has changed then.
    pub fn insert_with_ancestors(&mut self, entries: Vec<Entry>) -> Result<(), Refusal> {
        let signer = entries.last().ok_or(Refusal::Known)?.signer();
        let has_room =
            signer == self.scope().root_id() || self.room_of(&signer) >= total_size(entries.iter());
        if !self.may_vouch(&signer) || !has_room {
            return Err(Refusal::Unwanted);
        }

        let of_others = total_size(entries.iter().filter(|it| it.signer() != signer));
        self.usage.entry(signer).or_default().size += of_others;
        self.load(entries.into_iter());
        Ok(())
    }

    /// Whether this signer's entries are stored with any ancestors.
    pub(crate) fn may_vouch(&self, signer: &NodeId) -> bool {
        *signer == self.scope().root_id() || self.is_admin(signer)
    }

    pub(crate) fn has_parents_of(&self, entry: &Entry) -> bool {
        entry.parents().iter().all(|parent| self.contains(parent))
    }

    /// The entries of a signer that are in the past of none of its others.
    pub(super) fn tips_of(&self, signer: &NodeId) -> &[Position] {
        self.usage.get(signer).map_or(&[], |usage| &usage.tips)
    }

    /// The bytes of all entries, as they count against [`LEDGER_SIZE_MAX`].
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// The bytes of a signer's entries, as they count against [`ADMIN_SIZE_MAX`].
    #[must_use]
    pub fn size_of(&self, signer: &NodeId) -> usize {
        self.usage.get(signer).map_or(0, |usage| usage.size)
    }

    /// How many more bytes a signer may add.
    pub(super) fn room_of(&self, signer: &NodeId) -> usize {
        let of_network = LEDGER_SIZE_MAX.saturating_sub(self.size);
        ADMIN_SIZE_MAX
            .saturating_sub(self.size_of(signer))
            .min(of_network)
    }

    fn has_room_for(&self, entry: &Entry, statement: Option<&Statement>) -> bool {
        let signer = entry.signer();
        if signer == self.scope().root_id() {
            return true;
        }
        if self.room_of(&signer) < weight(entry) {
            return false;
        }

        let graph = self.graph();
        let past = graph.past_of(&graph.positions_of(entry.parents()));
        let usage = self.usage.get(&signer).cloned().unwrap_or_default();
        let decision = statement.map(|statement| &statement.decision);

        // A second departure would narrow the cut of an admin, and force another network key.
        let mut earlier = self.judge.index.entries_of(&signer).iter();
        if decision.map(Decision::kind) == Some(Kind::Leave)
            && earlier.any(|it| graph.kind(*it) == Some(Kind::Leave))
        {
            return false;
        }

        match self.judge.office_in(&signer, &past) {
            Some(Office::Admin) => {
                let others = usage.tips.iter().filter(|it| !graph.contains(&past, **it));
                others.count() < BRANCHES_MAX
            }
            Some(Office::Resigned | Office::Ended) => usage.late < VOID_ENTRIES_MAX,
            None => {
                self.has_machine(&signer)
                    && decision.is_some_and(Decision::is_personal)
                    && usage.entries < MEMBER_ENTRIES_MAX
            }
        }
    }

    /// Counts what has arrived after each end again, so that a restart makes no room for more.
    pub(super) fn count_void_entries(&mut self) {
        for (signer, usage) in &mut self.usage {
            let entries = self.judge.index.entries_of(signer).iter();
            let void = entries.filter(|it| !self.judge.counts(**it));
            usage.late = void
                .map(|it| at_least_one(self.judge.graph.part_count(*it)))
                .sum();
        }
    }

    pub(super) fn store(&mut self, entry: &Entry, statement: Option<&Statement>) -> Position {
        let signer = entry.signer();
        let late = if self.is_former_admin(&signer) {
            at_least_one(entry.body().parts)
        } else {
            0
        };
        let size = weight(entry);
        let position = self.judge.add(entry, statement);
        self.size += size;

        let usage = self.usage.entry(signer).or_default();
        usage.entries += 1;
        usage.size += size;
        usage.late += late;
        let graph = &self.judge.graph;
        usage.tips.retain(|tip| !graph.precedes(*tip, position));
        usage.tips.push(position);
        position
    }
}

fn total_size<'a>(entries: impl Iterator<Item = &'a Entry>) -> usize {
    entries.map(weight).sum()
}

/// The bytes that an entry costs. Many statements can share their first parts, so the last entry
/// of each pays for them again.
fn weight(entry: &Entry) -> usize {
    entry.encode().len() + (at_least_one(entry.body().parts) - 1) * PART_LENGTH_MAX
}

fn at_least_one(part_count: u8) -> usize {
    usize::from(part_count).max(1)
}
