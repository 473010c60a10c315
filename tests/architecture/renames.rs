//! Checks that only `platform::durable` renames files, so that no write-and-rename routine can
//! forget a sync.

use crate::{assert_none, root, sources_below, text};

/// The folders of all programs that users run.
const FOLDERS: [&str; 5] = ["addons", "platform", "programs", "src", "worker"];
const ALLOWED: [&str; 2] = [
    "platform/src/unix/durable.rs",
    "platform/src/windows/durable.rs",
];

/// Whether code outside its tests renames a file, through the standard library, tokio, rustix or
/// tempfile.
fn renames(code: &str) -> bool {
    let code = code
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default();
    let imports_rename = |line: &str| line.contains("fs::{") && line.contains("rename");
    ["fs::rename", "renameat", "NamedTempFile"]
        .iter()
        .any(|call| code.contains(call))
        || code.lines().any(imports_rename)
}

#[test]
fn only_one_module_renames_files() {
    let sources = FOLDERS
        .iter()
        .flat_map(|folder| sources_below(&root().join(folder)));
    let mut wrong = Vec::new();
    for path in sources {
        let name = path.strip_prefix(root()).unwrap().display().to_string();
        let is_test =
            name.contains("/tests/") || name.contains("/benches/") || name.ends_with("/tests.rs");
        if !is_test && !ALLOWED.contains(&name.as_str()) && renames(&text(&path)) {
            wrong.push(format!("{name} renames a file: use `platform::durable`"));
        }
    }
    assert_none(&wrong);
}

#[test]
fn a_rename_outside_tests_is_noticed() {
    assert!(renames(&text(&root().join(ALLOWED[0]))));
    assert!(renames("use std::fs::{File, rename};"));
    assert!(!renames(
        "fn a() {}\n#[cfg(test)]\nmod tests {\n    fn b() { fs::rename(c, d); }\n}"
    ));
}
