//! `cargo xtask test platforms`: builds a release, and then runs the tests in
//! `netns-tests/tests/platforms`, which use the results in emulators, Wine and containers.

use std::process::Command;

use super::nextest::Nextest;
use super::summary::Summary;
use crate::dist::WINDOWS;
use crate::privilege::Privilege;
use crate::process::{self, Failure, cargo, checkout, target_directory};
use crate::setup::tools;

/// Installs the tools of a step, and returns its command.
type Step = fn() -> Result<Command, Failure>;

/// The steps before the tests. Their Debian packages are listed in `setup/packages.rs`.
const STEPS: &[(&str, Step)] = &[
    ("dist", dist),
    ("Windows tests", windows_tests),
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

/// Builds the release with a new key. `HOPMESH_DIST_PROFILE` selects a cargo profile that builds
/// faster.
fn dist() -> Result<Command, Failure> {
    // The tests install its wheel.
    tools::PYTHON.provide()?;
    let key = target_directory()?.join("test-key.asc");
    process::run(Command::new(checkout().join("xtask/packaging/test-key.sh")).arg(&key))?;
    let profile = std::env::var("HOPMESH_DIST_PROFILE").unwrap_or_else(|_| "release".into());
    let mut build = cargo(["xtask", "dist", "--profile", &profile, "--key"]);
    build.arg(key);
    Ok(build)
}

/// Builds the unit tests of `platform`, some of which run under Wine.
fn windows_tests() -> Result<Command, Failure> {
    Ok(cargo([
        "test",
        "--locked",
        "--no-run",
        "--lib",
        "--package=hopmesh-platform",
        "--target",
        WINDOWS,
    ]))
}

fn workflows() -> Result<Command, Failure> {
    tools::ACTIONLINT.provide()?;
    let mut check = tools::command("actionlint");
    check.current_dir(checkout());
    Ok(check)
}
