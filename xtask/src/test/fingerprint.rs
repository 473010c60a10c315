//! Notices changes of the files that a slow check covers. A clean checkout has no earlier commit to
//! compare with, so a committed file records the hash with which that check last passed.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::process::Command;

use crate::process::{Failure, checkout, output};

/// A hash of some files of the working tree.
pub(super) struct Fingerprint {
    hash: String,
    /// The file that records it, relative to the repository.
    record: String,
}

/// The parts of a file that are hashed.
#[derive(Clone, Copy)]
pub(super) enum Detail {
    /// Its path and every byte.
    Everything,
    /// Its lines without comments and indentation.
    Code,
}

impl Fingerprint {
    /// Returns the fingerprint of the files that `is_covered` accepts by their path and their text,
    /// or `None` outside a git checkout. Untracked files count, unless git ignores them.
    pub(super) fn of(
        record: &str,
        detail: Detail,
        is_covered: impl Fn(&str, &str) -> bool,
    ) -> Option<Self> {
        let arguments = ["ls-files", "--cached", "--others", "--exclude-standard"];
        let listed = output(Command::new("git").current_dir(checkout()).args(arguments))?;
        let read = |path| Some((path, fs::read_to_string(checkout().join(path)).ok()?));
        let files = listed.lines().filter_map(read).collect();

        Some(Self {
            hash: hash(files, detail, is_covered),
            record: record.to_owned(),
        })
    }

    /// Whether the check has passed with these files.
    pub(super) fn has_passed(&self) -> bool {
        fs::read_to_string(checkout().join(&self.record)).is_ok_and(|hash| hash == self.hash)
    }

    /// Records that the check has passed, unless the record says so already.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(super) fn save(&self) -> Result<(), Failure> {
        if self.has_passed() {
            return Ok(());
        }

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
    detail: Detail,
    is_covered: impl Fn(&str, &str) -> bool,
) -> String {
    files.retain(|(path, text)| is_covered(path, text));
    files.sort();

    let mut hasher = DefaultHasher::new();
    for (path, text) in &files {
        match detail {
            Detail::Everything => (path, text).hash(&mut hasher),
            Detail::Code => code_of(text).for_each(|line| hasher.write(line.as_bytes())),
        }
    }
    format!("{:016x}\n", hasher.finish())
}

fn code_of(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.starts_with("//"))
}
