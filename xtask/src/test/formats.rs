//! Prepares the tests of mixed networks: builds the oldest supported version, and notices changes of the code that
//! defines formats, after which these tests must run.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::process::Command;

use crate::process::{Failure, cargo, checkout, output, run};

/// The test program whose long tests run the oldest supported version.
pub(super) const PROGRAM: &str = "compatibility";
/// The oldest supported version.
const OLDEST: &str = "3b3775b";
/// Contains the fingerprint with which these tests last passed.
const TESTED: &str = "tests/compatibility/tested";
/// Sources of formats without derived encodings: the protocols, the policy language, links, journals and the frame of
/// state files.
const HANDWRITTEN: [&str; 14] = [
    "wire/src/",
    "policy/src/",
    "addons/nsm/protocol/src/",
    "addons/share/src/link.rs",
    "addons/share/src/location.rs",
    "addons/share/src/message.rs",
    "addons/share/src/traversal/offer.rs",
    "addons/share/src/tunnel.rs",
    "addons/share/src/web.rs",
    "addons/share/https/src/greeting.rs",
    "addons/share/https/src/token.rs",
    "addons/share/https/src/tunnel.rs",
    "addons/hub/src/journal.rs",
    "src/store/frame.rs",
];
/// Traits that the types of all other formats derive or implement.
const READERS: [&str; 2] = ["Decode", "Deserialize"];

/// Builds the oldest supported version in `target/oldest`, unless `HOPMESH_OLDEST_BIN` names its binary.
///
/// # Errors
/// If the git history lacks that commit, or the build fails.
pub(super) fn build_oldest() -> Result<(), Failure> {
    if std::env::var_os("HOPMESH_OLDEST_BIN").is_some() {
        return Ok(());
    }
    let folder = checkout().join("target/oldest");
    // The files get the time of the commit, so cargo builds them only once.
    let extract = r#"mkdir -p "$0" && git archive --output "$0.tar" "$1" && tar -xf "$0.tar" -C "$0""#;
    run(Command::new("sh").current_dir(checkout()).args(["-c", extract]).arg(&folder).arg(OLDEST)).map_err(
        |_| {
            Failure::Failed(format!(
                "cannot extract {OLDEST}: run `git fetch --unshallow`, or set HOPMESH_OLDEST_BIN"
            ))
        },
    )?;
    // A target directory from the environment would replace the binaries under test.
    run(cargo(["build", "--locked", "--workspace", "--bins", "--target-dir", "target"]).current_dir(folder))
}

/// A hash of all source files that define a format.
pub(super) struct Fingerprint(String);

impl Fingerprint {
    /// Returns the fingerprint of the working tree if the tests of mixed networks have not passed with it. Outside a
    /// git checkout, there is neither a change nor an old version, so this returns `None`.
    pub(super) fn untested() -> Option<Self> {
        let arguments = ["ls-files", "--cached", "--others", "--exclude-standard", "*.rs"];
        let listed = output(Command::new("git").current_dir(checkout()).args(arguments))?;
        let read = |path| Some((path, fs::read_to_string(checkout().join(path)).ok()?));
        let current = Self::of(listed.lines().filter_map(read).collect());
        let tested = fs::read_to_string(checkout().join(TESTED)).unwrap_or_default();
        (tested != current.0).then_some(current)
    }

    /// Records that the tests have passed.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(super) fn save(&self) -> Result<(), Failure> {
        println!("mixed networks work with the changed formats: commit {TESTED}");
        let written = fs::write(checkout().join(TESTED), &self.0);
        written.map_err(|error| Failure::Failed(format!("cannot write {TESTED}: {error}")))
    }

    /// `files` are paths with their contents. Another Rust version may hash differently, which only costs a run.
    fn of(mut files: Vec<(&str, String)>) -> Self {
        files.retain(|(path, text)| defines_format(path, text));
        files.sort();
        let mut hasher = DefaultHasher::new();
        for (_, text) in &files {
            let code = text.lines().map(str::trim).filter(|line| !line.starts_with("//"));
            code.for_each(|line| hasher.write(line.as_bytes()));
        }
        Self(format!("{:016x}\n", hasher.finish()))
    }
}

fn defines_format(path: &str, text: &str) -> bool {
    let is_handwritten = HANDWRITTEN.iter().any(|prefix| path.starts_with(prefix));
    let is_derived = READERS.iter().any(|name| text.contains(name));
    (is_handwritten || is_derived) && !path.contains("tests") && !path.starts_with("xtask/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_of_formats_changes_the_fingerprint() {
        let matters =
            |path, text: &str| Fingerprint::of(vec![(path, text.into())]).0 != Fingerprint::of(vec![]).0;
        assert!(matters("wire/src/invite.rs", "const LENGTH: usize = 1;"));
        assert!(matters("addons/work/src/new.rs", "#[derive(Deserialize)] struct New;"));
        assert!(matters("addons/share/src/location.rs", "const TAG: u8 = 1;"));
        assert!(!matters("wire/src/invite.rs", "/// A comment."));
        assert!(!matters("wire/src/record/tests.rs", "fn test() {}"));
        assert!(!matters("cli/src/top.rs", "fn draw() {}"));
    }

    #[test]
    fn the_listed_sources_and_the_test_program_exist() {
        let program = format!("netns-tests/tests/{PROGRAM}/long.rs");
        for path in HANDWRITTEN.into_iter().chain([program.as_str()]) {
            assert!(checkout().join(path).exists(), "{path} has moved");
        }
    }
}
