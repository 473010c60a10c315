//! Notices changes of the files that some slow tests cover. A clean checkout has no earlier commit
//! to compare with, so a committed file records the hash with which those tests last passed.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::process::Command;

use crate::process::{Failure, checkout, output};

/// A hash of some files of the working tree.
pub(super) struct Fingerprint {
    hash: String,
    /// The file that records it, relative to the repository.
    record: String,
}

/// Whether comments are part of a fingerprint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Comments {
    Included,
    Ignored,
}

impl Fingerprint {
    /// Returns the fingerprint of the files that `is_covered` accepts by their path and their text,
    /// unless the file `record` has it already. Outside a git checkout there are no changes, so
    /// this returns `None`.
    pub(super) fn untested(
        record: &str,
        comments: Comments,
        is_covered: impl Fn(&str, &str) -> bool,
    ) -> Option<Self> {
        let arguments = ["ls-files", "--cached", "--others", "--exclude-standard"];
        let listed = output(Command::new("git").current_dir(checkout()).args(arguments))?;
        let read = |path| Some((path, fs::read_to_string(checkout().join(path)).ok()?));
        let hash = hash(
            listed.lines().filter_map(read).collect(),
            comments,
            is_covered,
        );

        let tested = fs::read_to_string(checkout().join(record)).unwrap_or_default();
        (tested != hash).then(|| Self {
            hash,
            record: record.to_owned(),
        })
    }

    /// Records that the tests have passed.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(super) fn save(&self) -> Result<(), Failure> {
        let Self { hash, record } = self;
        println!(
            "Commit {record}, so that CI need not repeat the slow checks that have just passed."
        );
        let written = fs::write(checkout().join(record), hash);
        written.map_err(|error| Failure::Failed(format!("cannot write {record}: {error}")))
    }
}

/// `files` are paths with their contents. Another Rust version may hash differently, which only
/// costs a run.
pub(super) fn hash(
    mut files: Vec<(&str, String)>,
    comments: Comments,
    is_covered: impl Fn(&str, &str) -> bool,
) -> String {
    files.retain(|(path, text)| is_covered(path, text));
    files.sort();
    let mut hasher = DefaultHasher::new();
    for (_, text) in &files {
        let code = text
            .lines()
            .map(str::trim)
            .filter(|line| comments == Comments::Included || !line.starts_with("//"));
        code.for_each(|line| hasher.write(line.as_bytes()));
    }
    format!("{:016x}\n", hasher.finish())
}
