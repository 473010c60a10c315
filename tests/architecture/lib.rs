//! Checks rules that no change may break silently: dependencies between crates, dependencies below
//! the sans-IO line, the platform boundary, retries of tests, and clippy's bans. Each rule is a
//! function that returns the violations, so that other tests can break the rule and check that it
//! is noticed.

#![cfg(test)]

mod arrows;
mod bans;
mod boundary;
mod claims;
mod documents;
mod graph;
mod links;
mod problems;
mod ranges;
mod renames;
mod retries;
mod samples;
mod sources;

use std::path::{Path, PathBuf};

/// The root folder of the repository.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("this package is in tests/architecture")
}

/// Parses a TOML file of the repository.
fn toml(path: &str) -> toml::Table {
    text(&root().join(path))
        .parse()
        .unwrap_or_else(|e| panic!("{path}: {e}"))
}

fn text(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// All Rust source files below a folder, sorted.
fn sources_below(folder: &Path) -> Vec<PathBuf> {
    let mut found = files_below(folder);
    found.retain(|path| path.extension().is_some_and(|extension| extension == "rs"));
    found
}

/// All files below a folder, sorted, except those of git and of builds.
fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries =
            std::fs::read_dir(&folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
        for path in entries.map(|entry| entry.expect("the folder is readable").path()) {
            let is_of_builds = path.ends_with("target") && !folder.ends_with("src");
            if is_of_builds || path.ends_with(".git") {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// Fails if there are violations, and prints one per line.
fn assert_none(wrong: &[String]) {
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}
