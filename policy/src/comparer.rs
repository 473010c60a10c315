//! What each version of the policy has changed.
//!
//! A former admin can sign many void versions, with large files and any parents. So the work for
//! them has a budget.

use wire::ChunkId;
use wire::policy::{PolicyFiles, PolicyVersion};

use crate::limits::VOID_VERSIONS_READ_MAX;
use crate::{History, files};

/// Compares versions with their parents.
#[derive(Debug)]
pub struct Comparer<'a> {
    valid: &'a History,
    /// The valid versions and the void ones.
    all: History,
    /// How many more versions may be decompressed for the void ones.
    budget: usize,
}

impl<'a> Comparer<'a> {
    /// Prepares to compare the versions that count, and these void ones.
    #[must_use]
    pub fn new(valid: &'a History, void: &[PolicyVersion]) -> Self {
        Self {
            valid,
            all: valid.with(void),
            budget: VOID_VERSIONS_READ_MAX,
        }
    }

    /// The files that a version has changed, with an empty text for those that it has removed.
    ///
    /// `None` if that is unknown:
    /// * the version or one of its parents is missing;
    /// * it is a void merge of several versions;
    /// * it is void, and this comparer has used up [`VOID_VERSIONS_READ_MAX`].
    pub fn changed_files(&mut self, id: &ChunkId) -> Option<PolicyFiles> {
        let version = self.all.version(id)?;
        let is_void = self.valid.version(id).is_none();
        if is_void {
            self.budget = self.budget.checked_sub(1)?;
        }

        let own = version.files.open().unwrap_or_default();
        if version.is_difference {
            return Some(own);
        }
        if self.all.follows_gap(version) {
            return None;
        }

        let before = match &version.header.parents[..] {
            parents if !is_void => self.valid.merged(parents).0,
            [] => PolicyFiles::new(),
            [parent] => {
                let parent = self.all.version(parent)?;
                let cost = self.all.differences(parent).take(self.budget + 1).count();
                let left = self.budget.checked_sub(cost);
                self.budget = left.unwrap_or(0);
                left.map(|_| self.all.files(parent))?
            }
            _ => return None,
        };
        Some(files::changes(&before, &own))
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

    #[test]
    fn a_whole_void_version_is_compared_with_its_parent_unless_that_takes_too_long() {
        for (length, expected) in [
            (VOID_VERSIONS_READ_MAX - 1, Some("new,old")),
            (VOID_VERSIONS_READ_MAX, None),
        ] {
            let mut void = chain(length);
            void.push(version(length, "new", false));

            let changed = Comparer::new(&History::default(), &void).changed_files(&id(length));

            let names = changed.map(|it| Vec::from_iter(it.into_keys()).join(","));
            assert_eq!(names.as_deref(), expected);
        }
    }

    #[test]
    fn void_versions_use_up_the_budget_and_valid_ones_need_none() {
        let mut void = chain(2 * VOID_VERSIONS_READ_MAX);
        let valid = History::default().with(&[void.remove(0)]);
        let mut comparer = Comparer::new(&valid, &void);

        let read = void.iter().filter_map(|it| comparer.changed_files(&it.id));

        assert_eq!(read.count(), VOID_VERSIONS_READ_MAX);
        assert!(comparer.changed_files(&id(0)).is_some());
    }
}
