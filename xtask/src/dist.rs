//! `cargo xtask dist`: builds everything that a release for Linux consists of, in `target/dist`.
//!
//! For each architecture, the programs are linked statically with musl, so that they run on any distribution. The
//! Debian package stages them, and the archive, the RPM package and the image take their files from its tree.

mod image;
mod rpm;

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::deb::{Build, VERSION};
use crate::privilege::Privilege;
use crate::process::{
    Failure, NODE_CRATES, announce, checkout, output, profile_folder, run, target_directory, unusable,
};
use crate::setup::{cross, packages, tools};
use image::Image;

const ARCHITECTURES: [Architecture; 3] = [
    Architecture {
        name: "x86_64",
        target: "x86_64-unknown-linux-musl",
        family: "x86_64",
        debian: "amd64",
        rpm: "x86_64",
        oci: r#""architecture":"amd64""#,
    },
    Architecture {
        name: "aarch64",
        target: "aarch64-unknown-linux-musl",
        family: "aarch64",
        debian: "arm64",
        rpm: "aarch64",
        oci: r#""architecture":"arm64""#,
    },
    Architecture {
        name: "armv7",
        target: "armv7-unknown-linux-musleabihf",
        family: "arm",
        debian: "armhf",
        rpm: "armv7hl",
        oci: r#""architecture":"arm","variant":"v7""#,
    },
];
/// zig provides musl and its start files. It also strips, because the host's `strip` knows only its own architecture.
const RUSTFLAGS: &str = "-C link-self-contained=no -C strip=symbols";

/// A processor architecture, with its name in each format.
pub(crate) struct Architecture {
    /// On our command line, and in the name of the archive.
    name: &'static str,
    target: &'static str,
    /// In QEMU, and in [`std::env::consts::ARCH`].
    family: &'static str,
    pub(crate) debian: &'static str,
    rpm: &'static str,
    /// The members of a JSON object.
    oci: &'static str,
}

impl Architecture {
    /// The program that runs its binaries on this machine; `None` if they run directly.
    pub(crate) fn emulator(&self) -> Option<String> {
        (self.family != std::env::consts::ARCH).then(|| format!("qemu-{}", self.family))
    }
}

/// Replaces `target/dist` with the files for the named architectures, or for all, and prints their checksums.
///
/// # Errors
/// If a tool cannot be installed, or a build fails.
pub(crate) fn build(arguments: &[String]) -> Result<(), Failure> {
    let (architectures, profile) = parse(arguments)?;
    let mut emulators = architectures.iter().filter_map(|architecture| architecture.emulator());
    let has_venv = output(Command::new("python3").args(["-c", "import ensurepip"])).is_some();
    if !has_venv
        || !tools::is_installed("rpmbuild")
        || emulators.any(|emulator| !tools::is_installed(&emulator))
    {
        let needed = ["ca-certificates", "python3-venv", "qemu-user", "rpm"];
        packages::install(Privilege::find("installing the tools for a release")?, &needed)?;
    }
    let target = target_directory()?;
    let dist = target.join("dist");
    let staging = target.join("staging");
    empty(&dist)?;
    empty(&staging)?;
    let mut image = Image::new(staging.join("image"))?;
    for architecture in architectures {
        announce(&format!("building for {}", architecture.name));
        let mut compile = cross::build(architecture.target, NODE_CRATES)?;
        run(compile.args(["--profile", profile]).env("RUSTFLAGS", RUSTFLAGS))?;
        let programs = target.join(architecture.target).join(profile_folder(profile));
        let build = Build::for_release(architecture, &programs, staging.join(architecture.name))?;
        build.pack(&dist)?;
        archive(&build, architecture, &dist)?;
        image.add(&build, architecture)?;
        rpm::pack(&build, architecture, &dist)?;
    }
    image.pack(&dist.join(format!("hopmesh-{VERSION}-image.tar")))?;
    announce(&dist.display().to_string());
    run(Command::new("sh").args(["-ec", "sha256sum -- * >SHA256SUMS; cat SHA256SUMS"]).current_dir(&dist))?;
    fs::remove_dir_all(&staging).map_err(|error| unusable(&staging, &error))
}

/// Returns the architectures and the cargo profile.
fn parse(arguments: &[String]) -> Result<(Vec<&'static Architecture>, &str), Failure> {
    let usage = || Failure::Usage("use `dist [x86_64] [aarch64] [armv7] [--profile PROFILE]`".into());
    let mut names = vec![];
    let mut profile = "release";
    let mut words = arguments.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "--profile" => profile = words.next().ok_or_else(usage)?,
            _ if ARCHITECTURES.iter().any(|architecture| architecture.name == word) => names.push(word),
            _ => return Err(usage()),
        }
    }
    let is_selected = |architecture: &&Architecture| names.is_empty() || names.contains(&architecture.name);
    Ok((ARCHITECTURES.iter().filter(is_selected).collect(), profile))
}

/// Packs both programs and their licences, in a folder with the name of the archive.
fn archive(build: &Build, architecture: &Architecture, dist: &Path) -> Result<(), Failure> {
    let name = format!("hopmesh-{VERSION}-linux-{}", architecture.name);
    let mut pack = tar(&dist.join(format!("{name}.tar.gz")), &build.unix_s);
    pack.args(["--gzip", &format!("--transform=s,^,{name}/,")]);
    pack.arg("--directory").arg(build.tree.join("usr/bin")).args(["hopmesh", "hopmeshd"]);
    run(pack.arg("--directory").arg(checkout()).args(["LICENSE-APACHE", "LICENSE-MIT", "README.md"]))
}

/// Creates a command that writes a reproducible archive, whose files have the time `unix_s`.
fn tar(file: &Path, unix_s: &str) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--mtime=@{unix_s}")).arg("--file").arg(file);
    tar
}

/// Creates a folder, or removes its content.
fn empty(folder: &Path) -> Result<(), Failure> {
    let removed = if folder.exists() { fs::remove_dir_all(folder) } else { Ok(()) };
    removed.and_then(|()| fs::create_dir_all(folder)).map_err(|error| unusable(folder, &error))
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    fs::write(path, text).map_err(|error| unusable(path, &error))
}
