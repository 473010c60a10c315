//! The group `lint`: formatting, documents, licences, scripts and clippy.

use super::selection::{Group, Selection};
use super::summary::Summary;
use super::{documents, portable, scripts};
use crate::process::{cargo, when_idle, workspace};
use crate::setup::tools;

/// Runs the group, if it is selected.
pub(super) fn run(selection: &Selection<'_>) -> Summary {
    let mut summary = Summary::default();
    if !selection.has(Group::Lint) {
        return summary;
    }

    summary.check("fmt", when_idle(&cargo(["fmt", "--all", "--check"])));
    documents::check(&mut summary);
    check_dependencies(&mut summary);
    scripts::check(&mut summary);
    clippy(&mut summary);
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

fn clippy(summary: &mut Summary) {
    let clippy = workspace("clippy", ["--all-targets", "--", "--deny", "warnings"]);
    summary.check("clippy", when_idle(&clippy));

    let mut clippy = portable::command("clippy");
    clippy.args(["--", "--deny", "warnings"]);
    summary.check("clippy portable", when_idle(&clippy));
}
