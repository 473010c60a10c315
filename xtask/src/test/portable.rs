//! The second `hopmeshd`, with the network code of Windows and macOS, for the tests in
//! `host::portable`.

use std::fs;
use std::process::Command;

use crate::process::{Failure, run, run_step, target_directory, unusable, workspace};

/// A cargo command for that daemon. Only our crates between it and `platform` are compiled again:
/// with the whole workspace selected, all other crates have the same features as in the build of
/// the tests.
pub(super) fn command(action: &str) -> Command {
    workspace(
        action,
        ["--features=hopmesh-daemon/portable", "--example=portable"],
    )
}

/// Builds that daemon, and links it and the ordinary `hopmesh` into `target/debug/portable`.
///
/// # Errors
/// If the build fails, or a program cannot be linked.
pub(super) fn build() -> Result<(), Failure> {
    let mut build = command("build");
    build.arg("--profile=test");
    run_step("build portable", build, |_| {})?;

    let built = target_directory()?.join("debug");
    let folder = built.join("portable");
    fs::create_dir_all(&folder).map_err(|error| unusable(&folder, &error))?;
    for (program, name) in [("hopmesh", "hopmesh"), ("examples/portable", "hopmeshd")] {
        run(Command::new("ln")
            .arg("--force")
            .arg(built.join(program))
            .arg(folder.join(name)))?;
    }
    Ok(())
}
