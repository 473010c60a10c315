//! Signs this node's own entries. They apply at once, but no other node sees them before they are
//! on disk, so a failed write can take them back.

use ed25519_dalek::SigningKey;
use wire::ledger::ENTRY_LENGTH_MAX;
use wire::{EntryId, NodeId, cbor};

use super::{Changes, Ledger};
use crate::decision::Kind;
use crate::entry::Body;
use crate::graph::Position;
use crate::limits::{PARENTS_MAX, PART_LENGTH_MAX, PARTS_MAX, POLICY_RESERVE, REMOVAL_RESERVE};
use crate::{Decision, Entry, Statement};

/// Why a decision is not written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The statement needs more than [`PARTS_MAX`] entries.
    #[error("the decision is too long")]
    TooLong,
    /// The signer has no room left, or only the reserve for more urgent decisions.
    #[error("the ledger is full")]
    Full,
}

impl Ledger {
    /// Signs a statement on top of all entries, and applies it. `unix_s` is this machine's clock in
    /// seconds since 1970. The signer's authority is not checked.
    ///
    /// # Errors
    /// [`WriteError`]; nothing has changed then.
    pub fn write(
        &mut self,
        statement: &Statement,
        key: &SigningKey,
        unix_s: u64,
    ) -> Result<EntryId, WriteError> {
        let bytes = cbor::encode(statement);
        let count = bytes.len().div_ceil(PART_LENGTH_MAX);
        let signer = NodeId(key.verifying_key().to_bytes());
        self.check_room(statement, &signer)?;

        // A member has no room for further entries, and its own need no complete past.
        if self.may_vouch(&signer) {
            self.merge_heads(key, unix_s);
        }
        let mut parents = self.parents_for(&signer);
        for (index, part) in bytes.chunks(PART_LENGTH_MAX).enumerate() {
            let parts = if index + 1 == count { count as u8 } else { 0 };
            parents = vec![self.append(parents, parts, part, key, unix_s)];
        }
        self.settle();
        Ok(parents[0])
    }

    /// Checks that [`Ledger::write`] would accept a statement of this signer.
    ///
    /// # Errors
    /// [`WriteError`].
    pub fn check_room(&self, statement: &Statement, signer: &NodeId) -> Result<(), WriteError> {
        let count = cbor::encode(statement).len().div_ceil(PART_LENGTH_MAX);
        if count > PARTS_MAX {
            return Err(WriteError::TooLong);
        }
        let needed = (2 * count + self.graph().heads().len()) * ENTRY_LENGTH_MAX
            + reserve_beyond(statement.decision.kind());
        if *signer != self.scope().root_id() && self.room_of(signer) < needed {
            return Err(WriteError::Full);
        }
        Ok(())
    }

    /// Signs an entry without a statement, which shows that the signer has seen all others.
    pub fn witness(&mut self, key: &SigningKey, unix_s: u64) {
        self.merge_heads(key, unix_s);
        let parents = self.parents_for(&NodeId(key.verifying_key().to_bytes()));
        self.append(parents, 0, &[], key, unix_s);
        self.settle();
    }

    /// Whether a name or an address was given out that the root key has not seen.
    #[must_use]
    pub fn needs_witness(&self) -> bool {
        let graph = self.graph();
        let seen = graph.past_of(self.tips_of(&self.scope().root_id()));
        let mut unseen = graph.beyond(&seen);
        unseen.any(|it| graph.kind(it).is_some_and(Kind::concerns_identity))
    }

    fn merge_heads(&mut self, key: &SigningKey, unix_s: u64) {
        let signer = NodeId(key.verifying_key().to_bytes());
        while self.graph().heads().len() > PARENTS_MAX {
            self.append(self.parents_for(&signer), 0, &[], key, unix_s);
        }
    }

    /// As many heads as an entry can name. Those that continue the signer's own entries come first,
    /// and then those with its grant.
    fn parents_for(&self, signer: &NodeId) -> Vec<EntryId> {
        let graph = self.graph();
        let rank = |head: &EntryId| {
            let head = Vec::from_iter(graph.position(head));
            let tips = self.tips_of(signer).iter();
            let continued = tips.filter(|tip| graph.is_within(**tip, &head)).count();
            std::cmp::Reverse((
                continued,
                self.judge.office_in(signer, &graph.past_of(&head)),
            ))
        };

        let mut heads: Vec<EntryId> = graph.heads().iter().copied().collect();
        if heads.len() > PARENTS_MAX {
            heads.sort_by_cached_key(rank);
            heads.truncate(PARENTS_MAX);
            heads.sort_unstable();
        }
        heads
    }

    fn append(
        &mut self,
        parents: Vec<EntryId>,
        parts: u8,
        part: &[u8],
        key: &SigningKey,
        time_s: u64,
    ) -> EntryId {
        let body = Body {
            signer: NodeId(key.verifying_key().to_bytes()),
            parents,
            time_s,
            parts,
            part: part.to_vec().into(),
        };
        let entry = Entry::sign(body, &self.scope().network(), key);
        let id = entry.id();

        let statement = self.graph().statement_of(&entry);
        let position = self.store(&entry, statement.as_ref());
        self.unsaved.push(position);
        id
    }

    /// The end of an admin, or of one that has resigned, which keeps all its entries that count.
    /// `None` if the root key has ended it already.
    #[must_use]
    pub fn end_of(&self, node: NodeId) -> Option<Decision> {
        self.judge.end_of(node)
    }

    /// The end of a former admin with a wider cut, which includes this entry. `None` unless the
    /// entry is beyond the cut.
    #[must_use]
    pub fn end_including(&self, entry: &EntryId) -> Option<Decision> {
        self.judge.end_including(self.graph().position(entry)?)
    }

    /// Whether some of our own entries are not on disk.
    #[must_use]
    pub fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Notes that the first `length` entries are on disk. Returns our own among them that were not.
    pub fn handle_saved(&mut self, length: u32) -> Vec<Entry> {
        let saved: Vec<Position> = self.unsaved.extract_if(.., |it| it.0 <= length).collect();
        let entry = |position| self.graph().entry(position);
        saved.into_iter().map(entry).collect()
    }

    /// Takes our unsaved entries back.
    pub fn discard_unsaved(&mut self) {
        let mut earlier = Self::new(self.scope().clone());
        earlier.assume(std::mem::take(&mut self.assumed));

        let graph = self.graph();
        let saved = graph.positions().filter(|it| !self.unsaved.contains(it));
        earlier.load(saved.map(|position| graph.entry(position)));
        earlier.count_void_entries();
        earlier.doubt.clone_from(&self.doubt);

        // A removal that only an unsaved entry has made valid must not become a hold.
        let first_unsaved = self.unsaved.first().map_or(u32::MAX, |it| it.0);
        for (entry, length) in &self.judge.applied {
            let position = earlier.graph().position(&graph.id(*entry));
            if let Some(position) = position.filter(|_| *length < first_unsaved) {
                earlier.judge.applied.insert(position, *length);
            }
        }
        earlier.review_holds();

        let nodes = [&*self, &earlier].into_iter().flat_map(|ledger| {
            let verdict = ledger.verdict();
            let others = verdict.successors.keys().chain(&verdict.revoked_keys);
            let machines = ledger.judge.summaries().map(|(id, _)| id);
            machines.chain(others.copied())
        });
        earlier.judge.changes = Changes {
            nodes: nodes.collect(),
            offices: true,
            invites: true,
            guests: true,
            users: true,
            versions: true,
            authority: true,
            network_key: true,
            setbacks: true,
        };
        *self = earlier;
    }
}

/// The room that a decision must leave for more urgent ones, in bytes.
fn reserve_beyond(kind: Kind) -> usize {
    if kind.only_takes_access() {
        0
    } else if kind == Kind::Policy {
        POLICY_RESERVE
    } else {
        REMOVAL_RESERVE
    }
}
