//! Builds the oldest supported version, for the tests of mixed networks.

use std::process::Command;

use crate::process::{Failure, cargo, checkout, run};

/// The test program whose long tests run the oldest supported version.
pub(super) const PROGRAM: &str = "compatibility";
/// The oldest supported version.
const OLDEST: &str = "39fe39cd";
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
pub(super) fn build() -> Result<(), Failure> {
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
