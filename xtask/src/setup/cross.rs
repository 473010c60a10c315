//! Builds for other systems: zig compiles their C code and links, and their standard libraries go
//! into the toolchain.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::tools;
use crate::process::{Failure, announce, cargo, output, run, unusable};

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

/// Adds the standard library of `target` to the toolchain, unless it is there. If rustup cannot
/// download it, builds it from its source, which takes a minute.
///
/// # Errors
/// If neither works.
pub(crate) fn provide_standard_library(target: &str) -> Result<(), Failure> {
    let libraries = PathBuf::from(rustc(&["--print=sysroot"])?).join("lib/rustlib");
    if libraries.join(target).join("lib").exists() {
        return Ok(());
    }
    announce(&format!("installing the standard library for {target}"));
    if run(Command::new("rustup").args(["target", "add", target])).is_ok() {
        return Ok(());
    }
    if !libraries.join("src").exists() {
        let version = rustc(&["--version"])?;
        let prefix =
            tools::conda_package("rust-src", version.split(' ').nth(1).unwrap_or_default())?;
        run(Command::new("cp")
            .arg("--recursive")
            .arg(prefix.join("lib/rustlib/src"))
            .arg(&libraries))?;
    }
    build_standard_library(target, &libraries.join(target))
}

/// Builds an empty crate with its own standard library, and copies that library to `destination`.
fn build_standard_library(target: &str, destination: &Path) -> Result<(), Failure> {
    const MANIFEST: &str =
        "[package]\nname = 'empty'\nedition = '2024'\n[lib]\npath = 'lib.rs'\n[workspace]\n";
    // The folder gets its name last, because its existence means that it is complete.
    const INSTALL: &str = r#"mkdir -p "$1/partial"
cp "$0"/*.rlib "$0"/*.rmeta "$1/partial"
rm "$1"/partial/libempty-*
mv "$1/partial" "$1/lib"
rm -r target"#;
    let folder = tools::folder().join("empty");
    fs::create_dir_all(&folder)
        .and_then(|()| fs::write(folder.join("Cargo.toml"), MANIFEST))
        .and_then(|()| fs::write(folder.join("lib.rs"), ""))
        .map_err(|error| unusable(&folder, &error))?;
    let mut build = cargo([
        "build",
        "--release",
        "-Zbuild-std=std,panic_unwind,test",
        "--target-dir=target",
    ]);
    // The release profile's link-time optimisation needs the bitcode.
    build
        .env("RUSTC_BOOTSTRAP", "1")
        .env("RUSTFLAGS", "-C embed-bitcode=yes");
    run(build.args(["--target", target]).current_dir(&folder))?;
    let mut install = Command::new("sh");
    install
        .args(["-ec", INSTALL, &format!("target/{target}/release/deps")])
        .arg(destination);
    run(install.current_dir(&folder))
}

fn rustc(arguments: &[&str]) -> Result<String, Failure> {
    let printed = output(Command::new("rustc").args(arguments));
    printed
        .map(|text| text.trim().to_owned())
        .ok_or_else(|| Failure::Failed("cannot run rustc".into()))
}
