//! The binaries of the oldest supported version, for tests of mixed networks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::debian::run;

/// The oldest supported version.
const COMMIT: &str = "3b3775b";
/// Names a `hopmesh` of that version, with its add-ons next to it.
const VARIABLE: &str = "HOPMESH_OLDEST_BIN";

/// The `hopmesh` of the oldest supported version: `$HOPMESH_OLDEST_BIN`, or a build from the git history. That build
/// takes minutes, once per checkout. The add-ons are in the same folder.
///
/// # Panics
/// If the variable names no file, or if the build fails.
#[must_use]
pub fn oldest_hopmesh() -> PathBuf {
    if let Some(named) = std::env::var_os(VARIABLE).map(PathBuf::from) {
        assert!(named.is_file(), "{VARIABLE} is {}, which is not a file", named.display());
        return named;
    }
    build().unwrap_or_else(|error| {
        panic!("cannot build {COMMIT}: {error}\nIn a shallow clone, run `git fetch --unshallow`. Or set {VARIABLE}.")
    })
}

fn build() -> io::Result<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folder = root.join("target").join(COMMIT);
    fs::create_dir_all(&folder)?;
    // Several tests may run at the same time.
    let lock = File::create(folder.join("lock"))?;
    lock.lock()?;
    let finished = folder.join("finished");
    if !finished.exists() {
        let archive = folder.join("source.tar");
        run(Command::new("git").current_dir(&root).args(["archive", COMMIT, "--output"]).arg(&archive))?;
        run(Command::new("tar").current_dir(&folder).args(["--extract", "--file"]).arg(&archive))?;
        // A target directory from the environment would replace the binaries under test.
        let arguments = ["build", "--locked", "--workspace", "--bins", "--target-dir", "target"];
        run(Command::new(env!("CARGO")).current_dir(&folder).args(arguments))?;
        File::create(finished)?;
    }
    Ok(folder.join("target/debug/hopmesh"))
}
