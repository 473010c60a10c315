//! The signed versions of the policy, and the files that result from them.
//!
//! Versions that no other version replaces are *heads*. There are several if admins have made
//! changes without seeing each other's. All nodes then merge them in the same way, and the next
//! version replaces them all.

use crate::files::{self, RULES};
use crate::limits::HEADS_MAX;
use crate::{edits, merge};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::ChunkId;
use wire::policy::{PolicyFiles, PolicyVersion};

/// The versions that count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    versions: BTreeMap<ChunkId, Arc<PolicyVersion>>,
}

impl History {
    /// The history of these versions.
    #[must_use]
    pub fn new(versions: BTreeMap<ChunkId, Arc<PolicyVersion>>) -> Self {
        Self { versions }
    }

    /// A copy with further versions.
    #[must_use]
    pub fn with(&self, more: &[PolicyVersion]) -> Self {
        let mut versions = self.versions.clone();
        versions.extend(more.iter().map(|it| (it.id, Arc::new(it.clone()))));
        Self { versions }
    }

    /// All files of a version. Most versions contain only those that differ from their parent.
    #[must_use]
    pub fn files(&self, version: &PolicyVersion) -> PolicyFiles {
        let mut files = PolicyFiles::new();
        for version in self.differences(version) {
            for (name, text) in version.files.open().unwrap_or_default() {
                files.entry(name).or_insert(text);
            }
        }
        files.retain(|_, text| !text.is_empty());
        files
    }

    /// A version, and the earlier ones that are needed for all its files.
    pub(crate) fn differences<'a>(
        &'a self,
        version: &'a PolicyVersion,
    ) -> impl Iterator<Item = &'a PolicyVersion> {
        std::iter::successors(Some(version), |version| {
            let parent = version.header.parents.first();
            self.version(parent.filter(|_| version.is_difference)?)
        })
    }

    /// The version with this id.
    #[must_use]
    pub fn version(&self, id: &ChunkId) -> Option<&PolicyVersion> {
        self.versions.get(id).map(Arc::as_ref)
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

    /// Whether a parent of this version is missing: Hopmesh 0.2 keeps only the latest
    /// versions.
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
        let parents = self.versions.values().flat_map(|it| &it.header.parents);
        let replaced: BTreeSet<&ChunkId> = parents.collect();

        let mut heads = vec![];
        for version in self.versions() {
            if !replaced.contains(&version.id) {
                heads.push(version.id);
            }
            // The missing version may have replaced any older one, whose rules must not return.
            let hides_older = self.follows_gap(version) && !heads.is_empty();
            if hides_older || heads.len() == HEADS_MAX {
                break;
            }
        }
        heads
    }

    /// The merged files of these versions, with a note for each [conflict](files::conflicts).
    #[must_use]
    pub fn merged(&self, ids: &[ChunkId]) -> PolicyFiles {
        let mut versions = self.latest_first(ids).into_iter().take(HEADS_MAX);
        let Some(latest) = versions.next() else {
            return PolicyFiles::new();
        };
        let mut merge = Merge::of(self.files(latest));
        let mut included = self.ancestors(latest.id);
        for version in versions {
            let ancestors = self.ancestors(version.id);
            let base = self.base(&included.intersection(&ancestors).copied().collect());
            merge.add(&base, &self.files(version));
            included.extend(ancestors);
        }
        merge.finish()
    }

    /// The files from which a series of void versions has started, up to this one. `all` has the
    /// void versions too. `None` if a version is missing.
    #[must_use]
    pub fn before_void(&self, version: &PolicyVersion, all: &Self) -> Option<PolicyFiles> {
        let (mut valid, mut void) = (BTreeSet::new(), BTreeSet::new());
        let mut open = version.header.parents.clone();
        while let Some(id) = open.pop() {
            if self.versions.contains_key(&id) {
                valid.insert(id);
            } else if void.insert(id) {
                open.extend(&all.version(&id)?.header.parents);
            }
        }
        Some(self.merged(&Vec::from_iter(valid)))
    }

    /// The files that two admins both started from, given the versions that both knew. These were
    /// already a merge if the previous changes had been concurrent too.
    fn base(&self, common: &BTreeSet<ChunkId>) -> PolicyFiles {
        let latest =
            |ids: BTreeSet<ChunkId>| self.latest_first(&ids).first().map(|version| version.id);
        let files_of = |id: Option<ChunkId>| {
            id.and_then(|id| Some(self.files(self.versions.get(&id)?)))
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

/// Concurrent versions that are being merged.
struct Merge {
    /// The files that decide, as every version of Hopmesh computes them.
    files: PolicyFiles,
    /// The rules with the comments and the order of all versions.
    text: String,
    /// The description of each conflict, by file.
    conflicts: BTreeMap<String, String>,
}

impl Merge {
    fn of(files: PolicyFiles) -> Self {
        Self {
            text: files::rules(&files).to_owned(),
            files,
            conflicts: BTreeMap::new(),
        }
    }

    fn add(&mut self, base: &PolicyFiles, theirs: &PolicyFiles) {
        let [old_rules, their_rules] = [base, theirs].map(files::rules);
        if self.text == old_rules {
            their_rules.clone_into(&mut self.text);
        } else if their_rules != old_rules
            && let Some(combined) = edits::combine(old_rules, &self.text, their_rules)
        {
            self.text = combined.text;
            let clash = combined.clash.map(|it| (RULES.to_owned(), it));
            self.conflicts.extend(clash);
        }

        let (files, unmerged) = files::merge(base, &self.files, theirs);
        self.files = files;
        let describe = |name| (name, "only the later change applies".to_owned());
        self.conflicts.extend(unmerged.into_iter().map(describe));
    }

    /// The better text counts only if it allows the same.
    fn finish(mut self) -> PolicyFiles {
        if let Some(rules) = self.files.get_mut(RULES).filter(|it| **it != self.text) {
            *rules = match merge::difference(rules, &self.text) {
                None => self.text,
                Some(statement) => {
                    let conflict = self.conflicts.entry(RULES.to_owned());
                    conflict.or_insert_with(|| edits::disagreement(&statement));
                    edits::with_comments(rules, &self.text)
                }
            };
        }
        for (name, description) in &self.conflicts {
            files::note_conflict(&mut self.files, name, description);
        }
        self.files
    }
}
