//! Builds for other systems: zig compiles their C code and links, and their standard libraries go
//! into the toolchain.

use std::path::PathBuf;
use std::process::Command;

use super::tools;
use crate::process::{Failure, announce, output, run};

/// Creates a cargo command that builds programs for `target`, after it has installed what is
/// missing.
///
/// # Errors
/// If something cannot be installed.
pub(crate) fn build(target: &str) -> Result<Command, Failure> {
    provide_standard_library(target)?;
    tools::ZIG.provide()?;
    tools::ZIGBUILD.provide()?;
    let mut command = tools::command("cargo-zigbuild");
    command.args(["zigbuild", "--locked", "--bins", "--target", target]);
    Ok(command)
}

/// Adds the standard library of `target` to the toolchain, unless it is there.
///
/// # Errors
/// If rustup cannot download it.
pub(crate) fn provide_standard_library(target: &str) -> Result<(), Failure> {
    let libraries = PathBuf::from(rustc(&["--print=sysroot"])?).join("lib/rustlib");
    if libraries.join(target).join("lib").exists() {
        return Ok(());
    }
    announce(&format!("installing the standard library for {target}"));
    run(Command::new("rustup").args(["target", "add", target]))
}

fn rustc(arguments: &[&str]) -> Result<String, Failure> {
    let printed = output(Command::new("rustc").args(arguments));
    printed
        .map(|text| text.trim().to_owned())
        .ok_or_else(|| Failure::Failed("cannot run rustc".into()))
}
