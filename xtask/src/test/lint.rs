//! The group `lint`: formatting, documents, licences, scripts and clippy.

use std::process::Command;

use super::selection::{Group, Selection};
use super::summary::Summary;
use super::{documents, portable, scripts};
use crate::dist::WINDOWS;
use crate::process::{Failure, cargo, when_idle, workspace};
use crate::setup::{cross, tools};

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

    match clippy_for_other_systems() {
        Ok(clippy) => summary.check("clippy of other systems", when_idle(&clippy)),
        Err(failure) => summary.fail("clippy of other systems", &failure),
    }
}

/// Only `platform` has code that Linux does not compile.
fn clippy_for_other_systems() -> Result<Command, Failure> {
    let mut clippy = cargo(["clippy", "--locked", "--package=hopmesh-platform"]);
    for target in [WINDOWS, "aarch64-apple-darwin"] {
        cross::provide_standard_library(target)?;
        clippy.args(["--target", target]);
    }
    clippy.args(["--all-targets", "--no-deps", "--", "--deny", "warnings"]);
    // Nothing is linked, so the C code of our libraries needs no cross compiler.
    clippy.envs([("TARGET_CC", "true"), ("TARGET_AR", "true")]);
    Ok(clippy)
}
