//! `cargo xtask test quick`: compiles everything, and runs the unit tests of the packages that have
//! changed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::{Failure, cargo, checkout, output};

/// The unit tests of each package with changed files.
///
/// # Errors
/// If git cannot list the changed files.
pub(super) fn tests() -> Result<Vec<Command>, Failure> {
    let root = checkout();
    let tests = manifests(root, &changed_files(root)?)
        .into_iter()
        .map(|manifest| {
            let mut test = cargo(["test", "--locked", "--bins", "--manifest-path"]);
            let has_library = ["src/lib.rs", "lib.rs"]
                .iter()
                .any(|file| manifest.with_file_name(file).exists());
            test.arg(&manifest).args(has_library.then_some("--lib"));
            // The root's manifest alone would select all default members.
            if manifest.parent() == Some(root) {
                test.arg("--package=hopmesh");
            }
            test
        });
    Ok(tests.collect())
}

/// Files that differ from the last commit, or else those that it changed.
fn changed_files(root: &Path) -> Result<Vec<PathBuf>, Failure> {
    let git = |arguments: &[&str]| {
        let listed = output(Command::new("git").arg("-C").arg(root).args(arguments));
        let listed = listed
            .ok_or_else(|| Failure::Failed("git cannot list the changed files".to_owned()))?;
        Ok(listed.lines().map(PathBuf::from).collect::<Vec<_>>())
    };
    let mut changed = git(&["diff", "--name-only", "HEAD"])?;
    changed.extend(git(&["ls-files", "--others", "--exclude-standard"])?);
    if changed.is_empty() {
        git(&["diff", "--name-only", "HEAD~1"])
    } else {
        Ok(changed)
    }
}

/// The manifests of the packages that these files belong to. Documents in the root folder belong to
/// none.
fn manifests(root: &Path, files: &[PathBuf]) -> BTreeSet<PathBuf> {
    let is_source = |file: &&PathBuf| file.extension().is_some_and(|extension| extension != "md");
    let manifest = |file: &PathBuf| {
        let folders = file.ancestors().skip(1);
        folders
            .map(|folder| root.join(folder).join("Cargo.toml"))
            .find(|manifest| manifest.exists())
    };
    // Its tests are in Python, and belong to the group `platforms`.
    let files = files
        .iter()
        .filter(|file| !file.starts_with("programs/python"));
    files.filter(is_source).filter_map(manifest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_belong_to_the_nearest_package() {
        let root = checkout();
        let files = [
            "overlay/src/peer/sessions.rs",
            "overlay/src/lib.rs",
            "src/dns/mod.rs",
            "README.md",
        ];
        let found = manifests(root, &files.map(PathBuf::from));
        assert_eq!(
            found,
            ["Cargo.toml", "overlay/Cargo.toml"]
                .map(|manifest| root.join(manifest))
                .into()
        );
    }
}
