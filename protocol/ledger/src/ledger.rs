//! One node's ledger: its entries, their verdict, and its holds.

mod doubt;
mod holds;
mod inheritance;
mod queries;
mod storing;
mod users;
mod writing;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use wire::{EntryId, NetworkId, NodeId};

pub use self::storing::Refusal;
use self::storing::Usage;
pub use self::writing::WriteError;
use crate::graph::{Graph, Position};
use crate::verdict::Judge;
use crate::{Entry, Inherited, Machine, Reason, Statement, StoredLedger, Verdict};

/// The settings that are fixed when a network is created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// The public half of the root key.
    pub root: [u8; 32],
    pub range: Ipv4Net,
    /// The parts of the range that are kept for public members.
    pub pools: Vec<Ipv4Net>,
}

impl Scope {
    #[must_use]
    pub fn network(&self) -> NetworkId {
        NetworkId::of_root(&self.root)
    }

    /// The root key as the signer of entries.
    #[must_use]
    pub fn root_id(&self) -> NodeId {
        NodeId(self.root)
    }

    pub(crate) fn is_host(&self, address: Ipv4Addr) -> bool {
        let ends = [self.range.network(), self.range.broadcast()];
        self.range.contains(&address) && !ends.contains(&address)
    }

    /// All addresses for invited members, beginning at one that depends on a machine's id.
    pub(crate) fn addresses_from(&self, id: NodeId) -> impl Iterator<Item = Ipv4Addr> {
        let mask = self.range.hostmask().to_bits();
        let first = u32::from_be_bytes([id.0[0], id.0[1], id.0[2], id.0[3]]);
        (0..=mask)
            .map(move |step| self.range.network() | Ipv4Addr::from(first.wrapping_add(step) & mask))
            .filter(|it| self.is_host(*it) && !self.pools.iter().any(|pool| pool.contains(it)))
    }
}

/// The parts of the verdict and of the holds that may have changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The nodes whose membership or claims may differ.
    pub nodes: BTreeSet<NodeId>,
    /// The set of admins.
    pub offices: bool,
    pub invites: bool,
    /// The removed guests.
    pub guests: bool,
    /// The users, or the owners of guests.
    pub users: bool,
    /// The versions of the policy.
    pub versions: bool,
    /// The terms of the CA.
    pub authority: bool,
    /// See [`Ledger::network_key`].
    pub network_key: bool,
    /// See [`Ledger::setbacks`].
    pub setbacks: bool,
}

/// An entry that ends a statement.
#[derive(Debug, Clone)]
pub struct Decided {
    pub entry: Entry,
    /// The statement; `None` if a later version has written it.
    pub statement: Option<Statement>,
    /// Why it is void; `None` if it is valid.
    pub void: Option<Reason>,
}

/// A copy of everything that the entries decide. Nodes with the same entries have equal ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FullVerdict {
    machines: Vec<Machine>,
    others: Verdict,
}

/// The entries that a node holds, and their verdict.
#[derive(Clone)]
pub struct Ledger {
    pub(crate) judge: Judge,
    assumed: Vec<Inherited>,
    usage: BTreeMap<NodeId, Usage>,
    /// The bytes of all entries.
    size: usize,
    /// The void removals that stay in force here.
    holds: holds::Holds,
    /// Our own entries that are not on disk yet. No other node may see them.
    unsaved: Vec<Position>,
    /// `Some` after entries were lost on disk.
    doubt: Option<doubt::Doubt>,
}

impl Ledger {
    /// An empty ledger.
    #[must_use]
    pub fn new(scope: Scope) -> Self {
        Self {
            judge: Judge::new(scope),
            assumed: vec![],
            usage: BTreeMap::new(),
            size: 0,
            holds: holds::Holds::default(),
            unsaved: vec![],
            doubt: None,
        }
    }

    /// Reads a stored ledger, and judges it from scratch. If entries were lost, the result is
    /// [in doubt](Self::is_in_doubt).
    #[must_use]
    pub fn restore(scope: Scope, stored: &StoredLedger) -> Self {
        let network = scope.network();
        let mut has_loss = false;
        let parse = |bytes| {
            let entry = Entry::parse_unverified(bytes, &network).ok();
            has_loss |= entry.is_none();
            entry
        };

        let mut ledger = Self::new(scope);
        let detached = ledger.load(stored.entries().filter_map(parse));
        if has_loss {
            ledger.begin_doubt(detached);
        }
        ledger.count_void_entries();

        let voided = ledger.graph().positions_of(stored.voided());
        ledger
            .judge
            .applied
            .extend(voided.into_iter().map(|it| (it, 0)));
        ledger.review_holds();
        ledger
    }

    /// Stores entries that come after their parents, whatever the limits, and then judges them.
    /// Returns those whose parents are missing.
    pub(crate) fn load(&mut self, entries: impl Iterator<Item = Entry>) -> Vec<Entry> {
        let mut detached = vec![];
        for entry in entries {
            if !self.has_parents_of(&entry) {
                detached.push(entry);
            } else if !self.contains(&entry.id()) {
                let statement = self.graph().statement_of(&entry);
                self.store(&entry, statement.as_ref());
            }
        }
        self.settle();
        detached
    }

    /// The form for the disk.
    #[must_use]
    pub fn stored(&self) -> StoredLedger {
        let mut stored = StoredLedger::of(self.entries().map(|it| it.encode()));
        stored.push_voided(self.voided());
        if let Some(doubt) = &self.doubt {
            doubt.append_to(&mut stored);
        }
        stored
    }

    /// The removals that this node has applied, and that have become void.
    #[must_use]
    pub fn voided(&self) -> Vec<EntryId> {
        let void = self.judge.void_removals.iter();
        let voided = void.filter(|entry| self.judge.applied.contains_key(entry));
        voided.map(|entry| self.graph().id(*entry)).collect()
    }

    fn settle(&mut self) {
        self.judge.settle();

        // A hold begins and ends only with a change of its setback.
        if self.judge.changes.setbacks {
            self.review_holds();
        }
    }

    /// The changes since the last call.
    pub fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.judge.changes)
    }

    pub(crate) fn graph(&self) -> &Graph {
        &self.judge.graph
    }
}
