//! The second `hopmeshd`, with the network code of Windows and macOS, for the tests in `host::portable`.

use std::fs;
use std::process::Command;

use crate::process::{Failure, run_step, target_directory, unusable, workspace};

/// A cargo command for that daemon. Only our crates between it and `platform` are compiled again: with the whole
/// workspace and any one test selected, all other crates have the same features as in the build of the tests.
pub(super) fn command(action: &str) -> Command {
    workspace(action, ["--features=hopmesh-daemon/portable", "--bin=hopmeshd", "--test=files"])
}

/// Puts both programs into `target/debug/portable`. `build_tests` builds `hopmesh`, and the normal `hopmeshd` again.
///
/// # Errors
/// If a build fails, or a program cannot be copied.
pub(super) fn build_around(build_tests: fn() -> Result<(), Failure>) -> Result<(), Failure> {
    let built = target_directory()?.join("debug");
    let folder = built.join("portable");
    fs::create_dir_all(&folder).map_err(|error| unusable(&folder, &error))?;
    let keep =
        |name| fs::copy(built.join(name), folder.join(name)).map_err(|error| unusable(&folder, &error));
    let mut build = command("build");
    build.arg("--profile=test");
    run_step("build portable", build, |_| {})?;
    keep("hopmeshd")?;
    build_tests()?;
    keep("hopmesh").map(drop)
}
