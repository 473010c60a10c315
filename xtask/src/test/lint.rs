//! The group `lint`: formatting, documents, licences, clippy and rustdoc.

use super::documents;
use super::fingerprint::{Comments, Fingerprint};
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

    let untested = Fingerprint::untested(RECORD, Comments::Included, |path, _| is_input(path));
    if selection.skips_unchanged && untested.is_none() {
        println!("clippy and rustdoc do not run, because they have passed with these sources");
        return summary;
    }

    check_code(&mut summary);
    if summary.is_success()
        && let Err(failure) = untested.iter().try_for_each(Fingerprint::save)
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

    #[test]
    fn all_but_the_book_and_the_records_changes_the_fingerprint() {
        let hash = |files| fingerprint::hash(files, Comments::Included, |path, _| is_input(path));
        let matters = |path, text: &str| hash(vec![(path, text.into())]) != hash(vec![]);

        assert!(matters("wire/src/lib.rs", "/// A [broken] link."));
        assert!(matters("wire/PROTOCOL.md", "Part of the documentation."));
        assert!(matters("clippy.toml", "too-many-lines-threshold = 1"));
        assert!(!matters("docs/guide/dns.md", "# Names"));
        assert!(!matters("tests/compatibility/tested", "0"));
        assert!(!matters(RECORD, "0"));
    }
}
