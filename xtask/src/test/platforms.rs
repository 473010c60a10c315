//! `cargo xtask test platforms`: builds for other systems and processors, and then runs the tests in
//! `netns-tests/tests/platforms`, which use the results in emulators, Wine and containers.

use std::process::Command;

use super::nextest::Nextest;
use super::summary::Summary;
use crate::privilege::Privilege;
use crate::process::{Failure, NODE_CRATES, cargo, checkout};
use crate::setup::{cross, tools};

const WINDOWS: &str = "x86_64-pc-windows-gnu";

/// Installs the tools of a step, and returns its command.
type Step = fn() -> Result<Command, Failure>;

/// The steps before the tests. Their Debian packages are listed in `setup/packages.rs`.
const STEPS: &[(&str, Step)] = &[
    ("dist", || Ok(cargo(["xtask", "dist"]))),
    ("Windows", windows),
    ("Windows tests", windows_tests),
    ("macOS on ARM", || cross::build("aarch64-apple-darwin", NODE_CRATES)),
    ("macOS on x86-64", || cross::build("x86_64-apple-darwin", NODE_CRATES)),
    ("wheel", wheel),
    ("workflows", workflows),
];

/// Runs all steps, even if one fails, and then the tests.
pub(super) fn run(nextest: &Nextest<'_>, root: Option<Privilege>, summary: &mut Summary) {
    for (name, step) in STEPS {
        match step() {
            Ok(command) => summary.check(name, command),
            Err(failure) => summary.fail(name, &failure),
        }
    }
    summary.nextest("platforms", nextest.command("platforms", None, root));
}

/// Builds both programs with MinGW.
fn windows() -> Result<Command, Failure> {
    cross::provide_standard_library(WINDOWS)?;
    let mut build = cargo(["build", "--locked", "--bins", "--target", WINDOWS]);
    build.args(NODE_CRATES.iter().flat_map(|package| ["--package", package]));
    Ok(build)
}

/// Builds the unit tests of `platform`, some of which run under Wine.
fn windows_tests() -> Result<Command, Failure> {
    Ok(cargo(["test", "--locked", "--no-run", "--lib", "--package=hopmesh-platform", "--target", WINDOWS]))
}

/// Builds the Python package in `target/dist`, for all systems with glibc 2.17 or later.
fn wheel() -> Result<Command, Failure> {
    tools::ZIG.provide()?;
    tools::MATURIN.provide()?;
    let mut build = tools::command("maturin");
    build.args(["build", "--locked", "--release", "--zig", "--compatibility=manylinux2014"]);
    build.args(["--manifest-path=python/Cargo.toml", "--out=target/dist"]).current_dir(checkout());
    Ok(build)
}

fn workflows() -> Result<Command, Failure> {
    tools::ACTIONLINT.provide()?;
    let mut check = tools::command("actionlint");
    check.current_dir(checkout());
    Ok(check)
}
