//! Prepares the tests of mixed networks: builds the oldest supported version, and notices changes
//! of the code that defines formats, after which these tests must run.

use std::process::Command;

use super::add_on;
use super::fingerprint::{Detail, Fingerprint};
use crate::process::{Failure, cargo, checkout, run};

/// The test program whose long tests run the oldest supported version.
pub(super) const PROGRAM: &str = "compatibility";
/// The oldest supported version.
const OLDEST: &str = "34f3ec42";
/// Contains the fingerprint with which these tests last passed.
const TESTED: &str = "tests/compatibility/tested";
/// Sources of formats without derived encodings: the protocols, the ledger, the policy language
/// and the frame of state files. Each add-on lists its own.
const HANDWRITTEN: [&str; 5] = [
    "wire/src/",
    "ledger/src/",
    "policy/src/",
    "overlay/src/x509/form.rs",
    "src/store/frame.rs",
];
/// Traits that the types of all other formats derive or implement.
const READERS: [&str; 2] = ["Decode", "Deserialize"];
/// Extracts the commit `$1` to the folder `$0`, and first deletes the files of another commit. The
/// files get the time of the commit, so cargo builds them only once.
const EXTRACT: &str = r#"grep -qsx "$1" "$0.commit" || rm -rf "$0"
mkdir -p "$0"
git archive --output "$0.tar" "$1"
tar -xf "$0.tar" -C "$0"
echo "$1" >"$0.commit""#;

/// Builds the oldest supported version in `target/oldest`, unless `HOPMESH_OLDEST_BIN` names its
/// binary.
///
/// # Errors
/// If the git history lacks that commit, or the build fails.
pub(super) fn build_oldest() -> Result<(), Failure> {
    if std::env::var_os("HOPMESH_OLDEST_BIN").is_some() {
        return Ok(());
    }
    let folder = checkout().join("target/oldest");
    run(Command::new("sh")
        .current_dir(checkout())
        .args(["-ec", EXTRACT])
        .arg(&folder)
        .arg(OLDEST))
    .map_err(|_| {
        Failure::Failed(format!(
            "cannot extract {OLDEST}: run `git fetch --unshallow`, or set HOPMESH_OLDEST_BIN"
        ))
    })?;
    // A target directory from the environment would replace the binaries under test.
    run(cargo([
        "build",
        "--locked",
        "--workspace",
        "--bins",
        "--examples",
        "--target-dir",
        "target",
    ])
    .current_dir(folder))
}

/// Returns the fingerprint of the files that define formats; `None` outside a git checkout.
pub(super) fn fingerprint() -> Option<Fingerprint> {
    Fingerprint::of(TESTED, Detail::Code, defines_format)
}

/// Whether the tests of mixed networks have not passed with the present formats. Outside a git
/// checkout, there is neither a change nor an oldest version.
pub(super) fn has_changed() -> bool {
    fingerprint().is_some_and(|it| !it.has_passed())
}

fn handwritten() -> impl Iterator<Item = &'static str> {
    let of_add_ons = add_on::ALL.iter().flat_map(|add_on| add_on.formats);
    HANDWRITTEN.iter().chain(of_add_ons).copied()
}

fn defines_format(path: &str, text: &str) -> bool {
    let is_handwritten = handwritten().any(|prefix| path.starts_with(prefix));
    let is_derived = READERS.iter().any(|name| text.contains(name));
    (is_handwritten || is_derived)
        && path.ends_with(".rs")
        && !path.contains("tests")
        && !path.starts_with("xtask/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::fingerprint;

    #[test]
    fn only_the_code_of_formats_changes_the_fingerprint() {
        let hash = |files| fingerprint::hash(files, Detail::Code, defines_format);
        let matters = |path, text: &str| hash(vec![(path, text.into())]) != hash(vec![]);
        assert!(matters("wire/src/invite.rs", "const LENGTH: usize = 1;"));
        assert!(matters(
            "addons/work/src/new.rs",
            "#[derive(Deserialize)] struct New;"
        ));
        assert!(matters(
            "addons/share/src/location.rs",
            "const TAG: u8 = 1;"
        ));
        assert!(!matters("wire/src/invite.rs", "/// A comment."));
        assert!(!matters("wire/src/record/tests.rs", "fn test() {}"));
        assert!(!matters("cli/src/top.rs", "fn draw() {}"));
    }

    #[test]
    fn the_listed_sources_and_the_test_program_exist() {
        let program = format!("netns-tests/tests/{PROGRAM}/long.rs");
        for path in handwritten().map(String::from).chain([program]) {
            assert!(checkout().join(&path).exists(), "{path} has moved");
        }
    }
}
