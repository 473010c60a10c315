//! The group `lint`: formatting, documents, licences, clippy and rustdoc.

use super::documents;
use super::fingerprint::{Detail, Fingerprint};
use super::portable;
use super::selection::{Group, Selection};
use super::summary::Summary;
use crate::process::{cargo, when_idle, workspace};
use crate::setup::tools;

/// Contains the fingerprint with which clippy and rustdoc last passed.
const RECORD: &str = ".ci/linted";

/// Runs the group, if it is selected.
pub(super) fn run(selection: &Selection<'_>) -> Summary {
    let mut summary = Summary::default();
    if !selection.has(Group::Lint) {
        return summary;
    }

    summary.check("fmt", when_idle(&cargo(["fmt", "--all", "--check"])));
    documents::check(&mut summary);
    check_dependencies(&mut summary);

    let fingerprint = Fingerprint::of(RECORD, Detail::Everything, |path, _| is_input(path));
    if selection.skips_unchanged && fingerprint.as_ref().is_some_and(Fingerprint::has_passed) {
        println!("clippy and rustdoc do not run, because they have passed with these sources");
        return summary;
    }

    check_code(&mut summary);
    if summary.is_success()
        && let Err(failure) = fingerprint.iter().try_for_each(Fingerprint::save)
    {
        summary.fail("lint", &failure);
    }
    summary
}

fn check_dependencies(summary: &mut Summary) {
    // The check `advisories` is left out: its result changes without a change of ours.
    let mut deny = tools::command("cargo-deny");
    deny.args([
        "--workspace",
        "--locked",
        "check",
        "--hide-inclusion-graph",
        "bans",
        "licenses",
        "sources",
    ]);
    summary.check("deny", when_idle(&deny));
}

/// Runs clippy and rustdoc. They cannot use the build of the tests, so on a clean checkout they
/// take up to a quarter of an hour.
fn check_code(summary: &mut Summary) {
    let clippy = workspace("clippy", ["--all-targets", "--", "--deny", "warnings"]);
    summary.check("clippy", when_idle(&clippy));

    let mut clippy = portable::command("clippy");
    clippy.args(["--", "--deny", "warnings"]);
    summary.check("clippy portable", when_idle(&clippy));

    let mut doc = workspace("doc", ["--no-deps"]);
    doc.env("RUSTDOCFLAGS", "--deny warnings");
    summary.check("doc", when_idle(&doc));
}

/// Whether a file may change the result of clippy or rustdoc. The records of other checks cannot,
/// and the same run may write them.
fn is_input(path: &str) -> bool {
    path != RECORD && !path.ends_with("/tested") && !path.starts_with("docs/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::fingerprint;

    fn hash(path: &str, text: &str) -> String {
        let files = vec![(path, text.to_owned())];
        fingerprint::hash(files, Detail::Everything, |path, _| is_input(path))
    }

    #[test]
    fn comments_layout_and_paths_change_the_fingerprint() {
        let original = hash("a.rs", "/// A.\nfn a() {}");
        assert_ne!(original, hash("a.rs", "/// [A].\nfn a() {}"));
        assert_ne!(original, hash("a.rs", "/// A.\n\nfn a() {}"));
        assert_ne!(original, hash("b.rs", "/// A.\nfn a() {}"));
    }

    #[test]
    fn only_the_book_and_the_records_are_left_out() {
        for path in [
            "protocol/wire/src/lib.rs",
            "protocol/wire/PROTOCOL.md",
            "clippy.toml",
        ] {
            assert!(is_input(path), "{path}");
        }
        for path in ["docs/guide/dns.md", "addons/hub/netns-tests/tested", RECORD] {
            assert!(!is_input(path), "{path}");
        }
    }
}
