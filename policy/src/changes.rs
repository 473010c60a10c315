//! What each version of the policy has changed.
//!
//! A former admin can sign void versions with any parents. So the work for them has a budget.

use wire::ChunkId;
use wire::policy::{PolicyFiles, PolicyVersion};

use crate::limits::VOID_VERSIONS_READ_MAX;
use crate::{History, files};

/// Compares versions with their parents.
#[derive(Debug)]
pub struct Changes<'a> {
    valid: &'a History,
    /// The valid versions and the void ones.
    all: History,
    /// How many more versions may be read for void ones.
    budget: usize,
}

impl<'a> Changes<'a> {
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
    /// `None` if the version or a parent is missing. Also for a void version that contains all files,
    /// if it is a merge, or if such versions have used up [`VOID_VERSIONS_READ_MAX`].
    pub fn of(&mut self, id: &ChunkId) -> Option<PolicyFiles> {
        let version = self.all.version(id)?;
        let own = version.files.open().unwrap_or_default();
        if version.is_difference {
            return Some(own);
        }
        if self.all.follows_gap(version) {
            return None;
        }

        let is_valid = self.valid.version(id).is_some();
        let before = match &version.header.parents[..] {
            parents if is_valid => self.valid.merged(parents).0,
            [] => PolicyFiles::new(),
            [parent] => {
                let parent = self.all.version(parent)?;
                let cost = self.all.differences(parent).count();
                self.budget = self.budget.checked_sub(cost)?;
                self.all.files(parent)
            }
            _ => return None,
        };
        Some(files::changes(&before, &own))
    }

    /// Like [`Changes::of`], but compares a version with the `present` files if it cannot be compared
    /// with its parents.
    pub fn or_against(&mut self, version: &PolicyVersion, present: &PolicyFiles) -> PolicyFiles {
        self.of(&version.id)
            .unwrap_or_else(|| files::changes(present, &self.all.files(version)))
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

    #[test]
    fn a_whole_void_version_is_compared_with_its_parent_unless_that_takes_too_long() {
        for (chain, changed) in [
            (2, &["new", "old"][..]),
            (VOID_VERSIONS_READ_MAX + 1, &["new"]),
        ] {
            let mut void = Vec::from_iter((0..chain).map(|it| version(it, "old", it > 0)));
            void.push(version(chain, "new", false));

            let changes = Changes::new(&History::default(), &void)
                .or_against(&void[chain], &PolicyFiles::new());

            assert_eq!(Vec::from_iter(changes.into_keys()), changed);
        }
    }
}
