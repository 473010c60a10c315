//! Checks that the frozen samples are unchanged, and that the protocol still has the frozen test
//! vectors.

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};

use crate::{assert_none, files_below, root, text};

/// The lists of checksums, each with its own checksum. Add a line for a new version; never change
/// one.
const LISTS: [(&str, &str); 4] = [
    (
        "tests/compatibility/501e15c3.sha256",
        "3c95c215236c30418f58ebba4247ec2c8ed4d1758c5ff5dad89748d238c1e971",
    ),
    (
        "tests/compatibility/34f3ec42.sha256",
        "697f8f2ff4c91c5e787bf6080d3318d25216b1b3fdd1911b9d327028f666a4ce",
    ),
    (
        "tests/compatibility/3b3775b.sha256",
        "101d3d094479e85ff95c057c7922207d39d4053510e9ada295827a8a91638d3f",
    ),
    (
        "tests/compatibility/d5e9d80.sha256",
        "4d2da12c60256d980f9aef7c9c4b4cae3f31b6e0b899fa234686c5072a4f1bfc",
    ),
];
/// All files in the folders below this one are samples.
const PARENT: &str = "tests/compatibility";
/// The lists are frozen too, so they still name some samples by this former folder.
const FORMER_PARENT: &str = "src/daemon/state/tests";

/// The SHA-256 of a file of the repository in hexadecimal; `None` if it is missing.
fn checksum(path: &str) -> Option<String> {
    let bytes = std::fs::read(root().join(path)).ok()?;
    Some(HEXLOWER.encode(digest(&SHA256, &bytes).as_ref()))
}

#[test]
fn frozen_samples_are_unchanged() {
    let lists = LISTS
        .map(|(path, _)| text(&root().join(path)))
        .concat()
        .replace(FORMER_PARENT, PARENT);
    let lines = lists.lines().map(|line| {
        line.split_once("  ")
            .expect("each line has the format of sha256sum")
    });
    let frozen: Vec<_> = lines.map(|(sum, path)| (path, sum)).chain(LISTS).collect();
    let mut wrong = Vec::new();
    for (path, sum) in &frozen {
        if checksum(path).as_deref() != Some(sum) {
            wrong.push(format!(
                "{path} is frozen: restore it, and make the code read it"
            ));
        }
    }
    let parent = root().join(PARENT);
    for file in files_below(&parent)
        .iter()
        .filter(|file| file.parent() != Some(&parent))
    {
        if !frozen.iter().any(|(path, _)| root().join(path) == *file) {
            wrong.push(format!(
                "{} has no checksum: see tests/compatibility/README.md",
                file.display()
            ));
        }
    }
    assert_none(&wrong);
}

/// `documented_examples_match_the_code` compares the document with the code.
#[test]
fn the_protocol_keeps_the_frozen_test_vectors() {
    let document = text(&root().join("protocol/wire/PROTOCOL.md"));
    let vectors = ["3b3775b", "34f3ec42", "501e15c3"]
        .map(|commit| text(&root().join(PARENT).join(commit).join("vectors.md")))
        .concat();
    let (_, examples) = document
        .split_once("\n## Examples\n")
        .expect("PROTOCOL.md has a section with examples");
    // No node of revision 9 needs these. `migrate` reads the records.
    let former = [
        "epoch record",
        "policy record",
        "revocation by the root",
        "relay enrolment",
    ];
    let is_former = |row: &str| {
        former
            .iter()
            .any(|name| row.starts_with(&format!("| {name}")))
    };
    let is_missing = |row: &&str| !is_former(row) && !examples.lines().any(|line| line == *row);
    let explain = |row| {
        format!(
            "older nodes depend on this example, so protocol/wire/PROTOCOL.md must keep it: {row}"
        )
    };
    assert_none(
        &vectors
            .lines()
            .filter(is_missing)
            .map(explain)
            .collect::<Vec<_>>(),
    );
}
