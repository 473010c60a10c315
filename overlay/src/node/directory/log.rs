//! The entries of the event log: which are valid, and how an admin adds one. [`crate::log`] reads
//! them.
//!
//! When an admin is revoked or demoted, the root key seals its log by naming its last entries. Only
//! those and their ancestors stay valid. Entries arrive in any order, so a node follows the parents
//! as far as it can, and keeps older entries until it can decide. A full quota displaces the lowest
//! numbers, so they never block the next ancestor.

use super::{Context, Directory};
use ed25519_dalek::SigningKey;
use registry::Registry;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::record::{
    Change, Content, ENTRY_PARENTS_MAX, EntryId, Key, LogEntry, LogSeal, SEAL_HEADS_MAX,
};
use wire::{Kind, NodeId, Record};

/// The sealed log of a former admin.
#[derive(Debug, Default)]
pub(super) struct SealedLog {
    /// The highest number that the seal names.
    last: u64,
    /// Whether the seal had no room for another entry.
    is_full: bool,
    /// The record names of the valid entries that have arrived.
    reached: BTreeSet<String>,
    /// Valid entries that have not arrived.
    awaited: BTreeSet<EntryId>,
}

impl SealedLog {
    /// Whether an entry is valid, or may be an ancestor of one that has not arrived.
    fn permits(&self, record: &Record) -> bool {
        let body = record.body();
        let is_awaited = |id: &EntryId| id.number == body.sequence && id.record_name() == body.name;
        self.reached.contains(&body.name)
            || self
                .awaited
                .last()
                .is_some_and(|id| body.sequence < id.number)
            || self.awaited.iter().any(is_awaited)
    }

    /// Follows the parents of the awaited entries that have arrived.
    fn advance(&mut self, admin: NodeId, registry: &Registry) {
        let mut open = std::mem::take(&mut self.awaited);
        while let Some(id) = open.pop_last() {
            let key = Key {
                kind: Kind::LogEntry,
                owner: admin,
                name: id.record_name(),
            };
            match registry.get(&key).and_then(Record::log_entry) {
                Some(entry) if self.reached.insert(key.name) => open.extend(entry.parents),
                Some(_) => {}
                None => self.awaited.extend([id]),
            }
        }
    }
}

impl Directory {
    /// Signs the next entry of our own log, and broadcasts it.
    pub(crate) fn append_to_log(&mut self, change: Change, context: &Context<'_>, now: Instant) {
        if !self.supports_kind(Kind::LogEntry) {
            return;
        }
        let mut parents = self.heads(self.own, ENTRY_PARENTS_MAX);
        let number = parents
            .first()
            .map_or(1, |latest| latest.number.saturating_add(1));
        // A thief of our key may have used the highest number.
        parents.retain(|parent| parent.number < number);
        let entry = LogEntry {
            number,
            parents,
            signed_s: context.network_s,
            change,
        };
        self.put(Content::LogEntry { entry }, number, context, now);
    }

    /// Ends an admin's log with the entries that we hold.
    pub(crate) fn seal_log(
        &mut self,
        admin: NodeId,
        root: &SigningKey,
        context: &Context<'_>,
        now: Instant,
    ) {
        if !self.sealed_logs.contains_key(&admin) {
            let heads = Some(self.heads(admin, SEAL_HEADS_MAX));
            self.publish_seal(LogSeal { admin, heads }, root, context, now);
        }
    }

    /// Lets a node that is an admin again continue its log.
    pub(crate) fn unseal_log(
        &mut self,
        admin: NodeId,
        root: &SigningKey,
        context: &Context<'_>,
        now: Instant,
    ) {
        if self.sealed_logs.contains_key(&admin) {
            self.publish_seal(LogSeal { admin, heads: None }, root, context, now);
        }
    }

    fn publish_seal(
        &mut self,
        seal: LogSeal,
        root: &SigningKey,
        context: &Context<'_>,
        now: Instant,
    ) {
        let owner = NodeId(root.verifying_key().to_bytes());
        let key = Key {
            kind: Kind::LogSeal,
            owner,
            name: seal.admin.to_string(),
        };
        self.publish_record(&Content::LogSeal { seal }, &key, Some(root), context, now);
    }

    /// Whether we can expect to hold an admin's whole log: we have caught up with another connected
    /// peer that holds it.
    pub(crate) fn has_whole_log(&self, admin: NodeId) -> bool {
        let mut others = self.peers.connected().filter(|peer| peer.node != admin);
        others.any(|peer| {
            peer.has_agreed
                && self
                    .peers
                    .audience(&peer.node)
                    .includes_kind(Kind::LogEntry)
        })
    }

    /// An admin's entries that no other entry names as a parent, latest first.
    fn heads(&self, admin: NodeId, count_max: usize) -> Vec<EntryId> {
        let mut parents = BTreeSet::new();
        let mut heads = vec![];
        for entry in self
            .registry
            .of_owner(Kind::LogEntry, admin)
            .filter_map(Record::log_entry)
        {
            let id = entry.id();
            if heads.len() < count_max && !parents.contains(&id) {
                heads.push(id);
            }
            parents.extend(entry.parents);
        }
        heads
    }

    /// The changes in those of our own entries that contain a node's id.
    pub(crate) fn own_entries_about(&self, node: NodeId) -> impl Iterator<Item = Change> {
        // Peers can cause this search, and decoding every entry would take far longer.
        let has_id = move |record: &&Record| {
            record
                .body()
                .payload
                .windows(NodeId::LENGTH)
                .any(|it| it == node.0)
        };
        let records = self
            .registry
            .of_owner(Kind::LogEntry, self.own)
            .filter(has_id);
        records
            .filter_map(Record::log_entry)
            .map(|entry| entry.change)
    }

    /// The entries that are known to be valid.
    pub(crate) fn log_entries(&self) -> impl Iterator<Item = &Record> {
        self.registry.of_kind(Kind::LogEntry).filter(|record| {
            let sealed = self.sealed_logs.get(&record.body().owner);
            sealed.is_none_or(|sealed| sealed.reached.contains(&record.body().name))
        })
    }

    /// The admins whose logs are sealed, with the number of their last entry.
    pub(crate) fn sealed_logs(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.sealed_logs
            .iter()
            .map(|(admin, sealed)| (*admin, sealed.last))
    }

    /// The admins whose seals may have left out entries for lack of room.
    pub(crate) fn full_seals(&self) -> impl Iterator<Item = NodeId> {
        self.sealed_logs
            .iter()
            .filter(|(_, sealed)| sealed.is_full)
            .map(|(admin, _)| *admin)
    }

    /// Whether a record is a log entry that its owner may not sign. If the owner's credential has
    /// not arrived yet, peers will send the entry again.
    pub(super) fn is_outside_log(&self, record: &Record, context: &Context<'_>) -> bool {
        let owner = &record.body().owner;
        let is_permitted = || match self.sealed_logs.get(owner) {
            Some(sealed) => sealed.permits(record),
            None => context.members.has_admin_role(owner) || context.members.is_demoted(owner),
        };
        record.body().kind == Kind::LogEntry && !is_permitted()
    }

    /// Applies a new seal or entry, and deletes the entries that turn out to be invalid.
    pub(super) fn handle_log_record(&mut self, owner: NodeId, content: &Content) {
        if let Content::LogSeal { seal } = content {
            self.sealed_logs.remove(&seal.admin);
            if let Some(heads) = &seal.heads {
                let last = heads.iter().map(|id| id.number).max().unwrap_or(0);
                let awaited = heads.iter().copied().collect();
                let is_full = heads.len() >= SEAL_HEADS_MAX;
                let sealed = SealedLog {
                    last,
                    is_full,
                    reached: BTreeSet::new(),
                    awaited,
                };
                self.sealed_logs.insert(seal.admin, sealed);
            }
            self.review_sealed_log(seal.admin);
        } else if matches!(content, Content::LogEntry { .. }) {
            self.review_sealed_log(owner);
        }
    }

    fn review_sealed_log(&mut self, admin: NodeId) {
        let Some(sealed) = self.sealed_logs.get_mut(&admin) else {
            return;
        };
        sealed.advance(admin, &self.registry);
        let held = self.registry.of_owner(Kind::LogEntry, admin);
        let invalid: Vec<Key> = held
            .filter(|record| !sealed.permits(record))
            .map(Record::key)
            .collect();
        invalid.iter().for_each(|key| self.forget(key));
    }
}
