//! Finds the files that a version of the policy has changed.
//!
//! A former admin can sign many void versions, with large files and any parents. So the work for
//! them has a budget.

use std::cell::OnceCell;

use wire::ChunkId;
use wire::policy::{PolicyFiles, PolicyVersion};

use crate::limits::VOID_BYTES_READ_MAX;
use crate::{History, files};

/// Compares versions with their parents.
#[derive(Debug)]
pub struct Comparer<'a> {
    valid: &'a History,
    /// The valid versions and the void ones.
    all: History,
    /// The files that result from the valid versions.
    present: OnceCell<PolicyFiles>,
    budget: Budget,
}

/// The work that is left for void versions, in bytes.
#[derive(Debug)]
struct Budget(usize);

impl Budget {
    /// Pays for reading a version. `None` if that takes more than is left.
    fn pay_for(&mut self, version: &PolicyVersion) -> Option<()> {
        if self.0 == 0 {
            return None;
        }
        let left = self.0.checked_sub(version.files.cost());
        self.0 = left.unwrap_or(0);
        left.map(drop)
    }

    /// Pays for a comparison, as far as the budget suffices.
    fn pay_for_comparison_with(&mut self, files: &PolicyFiles) {
        let lengths = files.iter().map(|(name, text)| name.len() + text.len());
        self.0 = self.0.saturating_sub(lengths.sum());
    }
}

impl<'a> Comparer<'a> {
    /// Prepares to compare the versions that count, and these void ones.
    #[must_use]
    pub fn new(valid: &'a History, void: &[PolicyVersion]) -> Self {
        Self {
            valid,
            all: valid.with(void),
            present: OnceCell::new(),
            budget: Budget(VOID_BYTES_READ_MAX),
        }
    }

    /// The files that a version has changed, with an empty text for those that it has removed.
    ///
    /// `None` if that is unknown:
    /// * the version or one of its parents is missing;
    /// * it is a void merge of several versions;
    /// * it is void, and this comparer has used up [`VOID_BYTES_READ_MAX`].
    pub fn changed_files(&mut self, id: &ChunkId) -> Option<PolicyFiles> {
        let own = self.own_files(id)?;
        if self.all.version(id)?.is_difference {
            return Some(own);
        }
        Some(files::changes(&self.files_before(id)?, &own))
    }

    /// Like [`Comparer::changed_files`], but compares a version with the present files if those of
    /// its parents are unknown. `None` if the version is missing, or the budget does not suffice for
    /// its own files.
    pub fn possibly_changed_files(&mut self, id: &ChunkId) -> Option<PolicyFiles> {
        let own = self.own_files(id)?;
        if self.all.version(id)?.is_difference {
            return Some(own);
        }
        if let Some(before) = self.files_before(id) {
            return Some(files::changes(&before, &own));
        }

        let merged = || self.valid.merged(&self.valid.heads());
        let present = self.present.get_or_init(merged);
        self.budget.pay_for_comparison_with(present);
        Some(files::changes(present, &own))
    }

    /// The files that a version contains itself.
    fn own_files(&mut self, id: &ChunkId) -> Option<PolicyFiles> {
        let version = self.all.version(id)?;
        if self.valid.version(id).is_none() {
            self.budget.pay_for(version)?;
        }
        Some(version.files.open().unwrap_or_default())
    }

    /// All files of a version's parents.
    fn files_before(&mut self, id: &ChunkId) -> Option<PolicyFiles> {
        let version = self.all.version(id)?;
        if self.all.follows_gap(version) {
            return None;
        }

        match &version.header.parents[..] {
            parents if self.valid.version(id).is_some() => Some(self.valid.merged(parents)),
            [] => Some(PolicyFiles::new()),
            [parent] => {
                let parent = self.all.version(parent)?;
                for needed in self.all.differences(parent) {
                    self.budget.pay_for(needed)?;
                }
                Some(self.all.files(parent))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::NodeId;
    use wire::policy::{CompressedFiles, VersionHeader};

    fn id(number: usize) -> ChunkId {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&(number as u64).to_be_bytes());
        ChunkId(id)
    }

    /// A version with one file, which replaces the previous number.
    fn version(number: usize, file: &str, is_difference: bool) -> PolicyVersion {
        let files = files::with(&PolicyFiles::new(), file, "text");
        PolicyVersion {
            id: id(number),
            header: VersionHeader {
                number: number as u64,
                signed_s: 0,
                parents: Vec::from_iter(number.checked_sub(1).map(id)),
            },
            author: NodeId([1; 32]),
            files: CompressedFiles::new(&files).unwrap(),
            is_difference,
        }
    }

    /// Void versions that each replace the one before. Only the first contains all files.
    fn chain(length: usize) -> Vec<PolicyVersion> {
        Vec::from_iter((0..length).map(|it| version(it, "old", it > 0)))
    }

    fn names(changed: Option<PolicyFiles>) -> Option<String> {
        changed.map(|it| Vec::from_iter(it.into_keys()).join(","))
    }

    #[test]
    fn a_whole_void_version_is_compared_with_its_parent_unless_that_takes_too_long() {
        let affordable = VOID_BYTES_READ_MAX / version(0, "old", false).files.cost();
        for (length, exact, possible) in [
            (affordable - 1, Some("new,old"), "new,old"),
            (affordable, None, "new"),
        ] {
            let mut void = chain(length);
            void.push(version(length, "new", false));

            let valid = History::default();
            let comparer = || Comparer::new(&valid, &void);

            assert_eq!(
                names(comparer().changed_files(&id(length))).as_deref(),
                exact
            );
            assert_eq!(
                names(comparer().possibly_changed_files(&id(length))).unwrap(),
                possible
            );
        }
    }

    #[test]
    fn a_void_merge_is_compared_with_the_present_files() {
        let valid = History::default().with(&chain(2));
        let mut merge = version(2, "new", false);
        merge.header.parents.push(id(0));
        let mut comparer = Comparer::new(&valid, &[merge]);

        assert_eq!(comparer.changed_files(&id(2)), None);
        let possible = names(comparer.possibly_changed_files(&id(2)));
        assert_eq!(possible.as_deref(), Some("new,old"));
    }

    #[test]
    fn large_void_versions_use_up_the_budget_and_valid_ones_need_none() {
        const LENGTH: usize = 128 << 10;
        let large = files::with(&PolicyFiles::new(), "old", &"x".repeat(LENGTH));
        let large = CompressedFiles::new(&large).unwrap();
        let mut void = chain(100);
        void.iter_mut().for_each(|it| it.files = large.clone());
        let valid = History::default().with(&[void.remove(0)]);
        let mut comparer = Comparer::new(&valid, &void);

        let read = void
            .iter()
            .filter_map(|it| comparer.possibly_changed_files(&it.id));

        assert_eq!(read.count(), VOID_BYTES_READ_MAX / large.cost());
        assert!(comparer.changed_files(&id(0)).is_some());
    }
}
