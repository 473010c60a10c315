//! Builds and packs the programs for each system.
//!
//! Those for Linux are linked statically with musl, so that they run on any distribution. The
//! Debian package stages them, and the RPM package and the image take their files from its tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::architecture::ARCHITECTURES;
use super::image::{self, Image};
use super::sbom::Sbom;
use super::{Architecture, empty, install, licences, rpm, tar, write};
use crate::deb::{self, Build, VERSION};
use crate::process::{Failure, NODE_CRATES, cargo, checkout, profile_folder, run, unusable};
use crate::setup::{cross, tools};

/// The target for Windows, which MinGW links.
pub(crate) const WINDOWS: &str = "x86_64-pc-windows-gnu";
/// The compiler strips, because the host's `strip` knows only its own architecture.
const STRIP: &str = "-C strip=symbols";
/// zig provides musl and its start files.
const MUSL_OF_ZIG: &str = "-C link-self-contained=no";
/// zig has no frameworks of Apple. These text stubs name the symbols that our libraries import from
/// them, for the system's root certificates and time zone. If the linker misses one, add it there.
const APPLE_FRAMEWORKS: &str = "-L framework=xtask/packaging/macos";
/// Packs the folder `$0` into the reproducible archive `$1`, whose files have the time `$2`.
const ZIP: &str = r#"export TZ=UTC LC_ALL=C; touch --date="@$2" "$0"/*; zip -qX "$1" "$0"/*"#;

/// A part of a release that can be named on the command line.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Linux(&'static Architecture),
    Windows,
    Python,
    MacOs,
}

/// A release that is being built.
pub(super) struct Release<'a> {
    /// Cargo's target directory.
    target: &'a Path,
    dist: &'a Path,
    staging: PathBuf,
    profile: &'a str,
    /// The time of all files, in seconds since 1970.
    unix_s: String,
    image: Image,
    sbom: Sbom,
}

impl Part {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        ARCHITECTURES
            .iter()
            .map(Self::Linux)
            .chain([Self::Windows, Self::Python, Self::MacOs])
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Linux(architecture) => architecture.name,
            Self::Windows => "windows",
            Self::Python => "python",
            Self::MacOs => "macos",
        }
    }

    pub(super) fn install_tools(self) -> Result<(), Failure> {
        match self {
            Self::Linux(architecture) => {
                install(&[("rpmbuild", "rpm")])?;
                architecture
                    .emulator()
                    .map_or(Ok(()), |emulator| install(&[(&emulator, "qemu-user")]))
            }
            Self::Windows => install(&[
                ("x86_64-w64-mingw32-gcc", "gcc-mingw-w64-x86-64-win32"),
                ("zip", "zip"),
            ]),
            Self::Python => tools::ZIG.provide().and_then(|()| tools::MATURIN.provide()),
            Self::MacOs => Ok(()),
        }
    }
}

impl<'a> Release<'a> {
    /// Starts a release in the folder `dist`, whose content is removed.
    pub(super) fn new(target: &'a Path, dist: &'a Path, profile: &'a str) -> Result<Self, Failure> {
        let staging = target.join("staging");
        empty(&staging)?;
        let image = Image::new(staging.join("image"))?;
        let sbom = Sbom::new(staging.join("sbom"))?;
        let (unix_s, _) = deb::time_of_last_commit()?;
        empty(dist)?;
        Ok(Self {
            target,
            dist,
            staging,
            profile,
            unix_s,
            image,
            sbom,
        })
    }

    pub(super) fn add(&mut self, part: Part) -> Result<(), Failure> {
        match part {
            Part::Linux(architecture) => self.linux(architecture),
            Part::Windows => self.windows(),
            Part::Python => self.wheel(),
            Part::MacOs => self.macos("aarch64").and_then(|()| self.macos("x86_64")),
        }
    }

    /// Writes the files that cover several parts.
    pub(super) fn finish(self) -> Result<(), Failure> {
        self.image
            .pack(&self.dist.join(format!("hopmesh-{VERSION}-image.tar")))?;
        self.sbom.pack(self.dist)?;
        fs::remove_dir_all(&self.staging).map_err(|error| unusable(&self.staging, &error))
    }

    fn linux(&mut self, architecture: &'static Architecture) -> Result<(), Failure> {
        let Architecture {
            name,
            target,
            debian,
            ..
        } = *architecture;
        let crates = deb::all_crates();
        let programs = self.compile(
            cross::build(target)?,
            target,
            &crates,
            &[MUSL_OF_ZIG, STRIP],
        )?;
        self.tar(&self.stage(&format!("linux-{name}"), &programs, "")?)?;
        let node = Build::for_release(architecture, &programs, self.staging.join(name))?;
        node.pack(self.dist)?;
        for add_on in node.add_ons() {
            add_on.pack(self.dist)?;
        }
        let nftables = image::nftables(architecture)?;
        self.sbom.add_debian(debian, &nftables)?;
        self.image.add(&node, architecture, &nftables)?;
        rpm::pack(&node, architecture, self.dist)
    }

    fn windows(&mut self) -> Result<(), Failure> {
        cross::provide_standard_library(WINDOWS)?;
        let build = cargo(["build", "--locked", "--bins", "--target", WINDOWS]);
        let programs = self.compile(build, WINDOWS, NODE_CRATES, &[STRIP])?;
        let name = self.stage("windows-x86_64", &programs, ".exe")?;
        let mut zip = Command::new("sh");
        zip.args(["-ec", ZIP, &name])
            .arg(self.dist.join(format!("{name}.zip")))
            .arg(&self.unix_s);
        run(zip.current_dir(&self.staging))
    }

    /// Builds the Python package for this machine's processor, and all systems with glibc 2.17 or
    /// later.
    fn wheel(&mut self) -> Result<(), Failure> {
        self.sbom.add_crates("host-tuple", &["hopmesh-python"])?;
        // pyproject.toml includes this file.
        write(
            &checkout()
                .join("programs/python/hopmesh")
                .join(licences::FILE),
            &licences::collect("host-tuple", &["hopmesh-python"])?,
        )?;
        let mut build = tools::command("maturin");
        build.args([
            "build",
            "--locked",
            "--profile",
            self.profile,
            "--zig",
            "--compatibility=manylinux2014",
        ]);
        build
            .args(["--manifest-path=programs/python/Cargo.toml", "--out"])
            .arg(self.dist);
        run(build
            .env("SOURCE_DATE_EPOCH", &self.unix_s)
            .current_dir(checkout()))
    }

    fn macos(&mut self, processor: &str) -> Result<(), Failure> {
        let target = format!("{processor}-apple-darwin");
        let flags = [APPLE_FRAMEWORKS, STRIP];
        let programs = self.compile(cross::build(&target)?, &target, NODE_CRATES, &flags)?;
        self.tar(&self.stage(&format!("macos-{processor}"), &programs, "")?)
    }

    /// Builds `packages` with flags for rustc. Returns the folder with their programs and the
    /// licences of their libraries.
    fn compile(
        &mut self,
        mut build: Command,
        target: &str,
        packages: &[&str],
        flags: &[&str],
    ) -> Result<PathBuf, Failure> {
        self.sbom.add_crates(target, packages)?;
        build.args(packages.iter().flat_map(|package| ["--package", package]));
        run(build
            .args(["--keep-going", "--profile", self.profile])
            .env("RUSTFLAGS", flags.join(" ")))?;
        let programs = self.target.join(target).join(profile_folder(self.profile));
        write(
            &programs.join(licences::FILE),
            &licences::collect(target, packages)?,
        )?;
        Ok(programs)
    }

    /// Copies both programs and their licences into the folder of an archive, and returns its name.
    fn stage(&self, system: &str, programs: &Path, suffix: &str) -> Result<String, Failure> {
        let name = format!("hopmesh-{VERSION}-{system}");
        let folder = self.staging.join(&name);
        let copy = |mode: &str, from: PathBuf, to: &str| {
            run(Command::new("install")
                .args(["-D", "--mode", mode])
                .arg(from)
                .arg(folder.join(to)))
        };
        for program in ["hopmesh", "hopmeshd"].map(|program| format!("{program}{suffix}")) {
            copy("755", programs.join(&program), &program)?;
        }
        for page in ["LICENSE-APACHE", "LICENSE-MIT", "README.md"] {
            copy("644", checkout().join(page), page)?;
        }
        copy("644", programs.join(licences::FILE), licences::FILE)?;
        Ok(name)
    }

    fn tar(&self, name: &str) -> Result<(), Failure> {
        let mut pack = tar(&self.dist.join(format!("{name}.tar.gz")), &self.unix_s);
        run(pack.args(["--gzip", name]).current_dir(&self.staging))
    }
}
