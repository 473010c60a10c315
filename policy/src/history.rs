//! The signed versions of the policy, and the files that result from them.
//!
//! Versions that no other version replaces are *heads*. There are several if admins have made
//! changes without seeing each other's. All nodes then merge them in the same way, and the next
//! version replaces them all.

use crate::files;
use crate::limits::HEADS_MAX;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::policy::{PolicyChunk, PolicyFiles, PolicyVersion};
use wire::{ChunkId, NetworkId};

/// All complete versions that a node holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    versions: BTreeMap<ChunkId, Arc<PolicyVersion>>,
}

impl History {
    /// The history that consists of these chunks. Versions that `self` contains are not verified
    /// again.
    #[must_use]
    pub fn updated(&self, chunks: impl Iterator<Item = PolicyChunk>, network: &NetworkId) -> Self {
        let chunks: BTreeMap<ChunkId, PolicyChunk> =
            chunks.map(|chunk| (chunk.id(), chunk)).collect();
        let assemble =
            |id| PolicyVersion::assemble(id, &chunks, network).filter(|new| new.files().is_some());
        let version = |id| {
            self.versions
                .get(&id)
                .cloned()
                .or_else(|| assemble(id).map(Arc::new))
        };
        let ids = chunks
            .iter()
            .filter(|(_, chunk)| chunk.is_first)
            .map(|(id, _)| *id);
        Self {
            versions: ids.filter_map(|id| Some((id, version(id)?))).collect(),
        }
    }

    /// All versions, latest first.
    #[must_use]
    pub fn versions(&self) -> Vec<&PolicyVersion> {
        self.latest_first(self.versions.keys())
    }

    /// The highest number of a version; `None` if there is no policy.
    #[must_use]
    pub fn latest_number(&self) -> Option<u64> {
        self.versions
            .values()
            .map(|version| version.header.number)
            .max()
    }

    /// Whether a parent of this version is missing: it has not arrived yet, or newer versions have
    /// displaced it.
    #[must_use]
    pub fn follows_gap(&self, version: &PolicyVersion) -> bool {
        !version
            .header
            .parents
            .iter()
            .all(|parent| self.versions.contains_key(parent))
    }

    /// The versions that apply, latest first.
    #[must_use]
    pub fn heads(&self) -> Vec<ChunkId> {
        let mut heads = vec![];
        let mut replaced = BTreeSet::<ChunkId>::new();
        for version in self.versions() {
            if !replaced.contains(&version.id) {
                heads.push(version.id);
            }
            // The missing version may have replaced any older one, whose rules must not return.
            if self.follows_gap(version) || heads.len() == HEADS_MAX {
                break;
            }
            replaced.extend(&version.header.parents);
        }
        heads
    }

    /// The merged files of these versions, and the names of files that could not be merged.
    #[must_use]
    pub fn merged(&self, ids: &[ChunkId]) -> (PolicyFiles, Vec<String>) {
        let files_of = |version: Option<&PolicyVersion>| {
            version.and_then(PolicyVersion::files).unwrap_or_default()
        };
        let mut versions = self.latest_first(ids).into_iter().take(HEADS_MAX);
        let Some(latest) = versions.next() else {
            return Default::default();
        };
        let mut merged = files_of(Some(latest));
        let mut conflicts = vec![];
        let mut included = self.ancestors(latest.id);
        for version in versions {
            let ancestors = self.ancestors(version.id);
            let base = self.base(&included.intersection(&ancestors).copied().collect());
            let (files, unmerged) = files::merge(&base, &merged, &files_of(Some(version)));
            merged = files;
            conflicts.extend(unmerged);
            included.extend(ancestors);
        }
        (merged, conflicts)
    }

    /// The files that two admins both started from, given the versions that both knew. These were
    /// already a merge if the previous changes had been concurrent too.
    fn base(&self, common: &BTreeSet<ChunkId>) -> PolicyFiles {
        let latest =
            |ids: BTreeSet<ChunkId>| self.latest_first(&ids).first().map(|version| version.id);
        let files_of = |id: Option<ChunkId>| {
            id.and_then(|id| self.versions.get(&id)?.files())
                .unwrap_or_default()
        };

        let mut base = PolicyFiles::new();
        let mut included = BTreeSet::new();
        for _ in 0..HEADS_MAX {
            let Some(id) = latest(common - &included) else {
                break;
            };
            let ancestors = self.ancestors(id);
            let shared = files_of(latest(&included & &ancestors));
            base = files::merge(&shared, &base, &files_of(Some(id))).0;
            included.extend(ancestors);
        }
        base
    }

    /// A version, and all that it replaces directly or indirectly.
    fn ancestors(&self, id: ChunkId) -> BTreeSet<ChunkId> {
        let mut found = BTreeSet::new();
        let mut open = vec![id];
        while let Some(id) = open.pop() {
            if let Some(version) = self.versions.get(&id)
                && found.insert(id)
            {
                open.extend(&version.header.parents);
            }
        }
        found
    }

    fn latest_first<'a>(&self, ids: impl IntoIterator<Item = &'a ChunkId>) -> Vec<&PolicyVersion> {
        let mut versions: Vec<&PolicyVersion> = ids
            .into_iter()
            .filter_map(|id| self.versions.get(id))
            .map(Arc::as_ref)
            .collect();
        versions.sort_by_key(|version| Reverse((version.header.number, version.id)));
        versions
    }
}
