//! Which versions of the policy count. The crate `hopmesh-policy` merges them.

use std::sync::Arc;

use wire::policy::{PolicyVersion, VersionHeader};
use wire::{ChunkId, EntryId};

use super::{Judge, Reason, Setback, Subject};
use crate::Decision;
use crate::graph::Position;

impl Judge {
    pub(super) fn judge_version(&mut self, entry: Position) -> Vec<Setback> {
        let Some(version) = self.version(entry) else {
            return vec![];
        };
        let reason = if self.counts(entry) {
            (!self.has_valid_parents(entry, &version)).then_some(Reason::RestsOnVoid)
        } else {
            Some(Reason::SignerNotAdmin)
        };

        let counted = self.verdict.versions.contains_key(&version.id);
        if counted != reason.is_none() {
            let later = self
                .index
                .versions
                .iter()
                .rev()
                .take_while(|it| **it > entry);
            self.marked.extend(later.map(|it| Subject::Version(*it)));
        }

        self.set_version(version.id, reason.is_none().then(|| Arc::new(version)));
        Vec::from_iter(reason.map(|reason| self.setback(entry, None, reason)))
    }

    /// Whether the versions count that this one replaces. Those that are no entries were inherited,
    /// and a node may lack them.
    fn has_valid_parents(&self, entry: Position, version: &PolicyVersion) -> bool {
        let parents = &version.header.parents;
        let is_valid = |parent: &ChunkId| match self.graph.named_by(entry, &EntryId(parent.0)) {
            Some(_) => self.verdict.versions.contains_key(parent),
            None => !version.is_difference,
        };
        parents.iter().all(is_valid) && (!version.is_difference || parents.len() == 1)
    }

    pub(super) fn set_version(&mut self, id: ChunkId, version: Option<Arc<PolicyVersion>>) {
        match version {
            Some(version) => self.verdict.versions.insert(id, version),
            None => self.verdict.versions.remove(&id),
        };
        self.changes.versions = true;
    }

    /// The version in an entry, whether it counts or not.
    pub(crate) fn version(&self, position: Position) -> Option<PolicyVersion> {
        let Decision::Policy {
            number,
            parents,
            files,
            is_difference,
        } = self.graph.decision(position)?
        else {
            return None;
        };

        let (signed_s, id) = self.graph.date(position);
        Some(PolicyVersion {
            id: ChunkId(id.0),
            header: VersionHeader {
                number,
                signed_s,
                parents,
            },
            author: self.graph.signer(position),
            files,
            is_difference,
        })
    }

    /// The versions in entries that do not count.
    pub(crate) fn void_versions(&self) -> impl Iterator<Item = PolicyVersion> {
        let is_void = |entry: &&Position| {
            let id = ChunkId(self.graph.id(**entry).0);
            !self.verdict.versions.contains_key(&id)
        };
        let void = self.index.versions.iter().filter(is_void);
        void.filter_map(|entry| self.version(*entry))
    }
}
