//! The software bill of materials, in CycloneDX. syft reads it from a folder with lists of
//! everything that we ship: crates, the console's JavaScript libraries, the compilers' runtime
//! libraries, and Debian's packages in the image.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{empty, printed, read, write};
use crate::deb::{VENDOR, VERSION};
use crate::process::{Failure, cargo, checkout, run};
use crate::setup::tools;

/// The libraries that the compilers add, which are in no lock file.
const RUNTIME: &str = include_str!("../../packaging/runtime.cdx.json");
const CATALOGERS: &str =
    "rust-cargo-lock-cataloger,javascript-lock-cataloger,dpkg-db-cataloger,sbom-cataloger";

/// A bill of materials that is being collected.
pub(super) struct Sbom {
    folder: PathBuf,
    /// The name and the version of each crate, as Cargo.lock writes them.
    crates: BTreeSet<String>,
}

impl Sbom {
    pub(super) fn new(folder: PathBuf) -> Result<Self, Failure> {
        tools::SYFT.provide()?;
        tools::ZIG.provide()?;
        empty(&folder.join("var/lib/dpkg/status.d"))?;
        let libraries = read(&checkout().join(VENDOR).join("package-lock.json"))?;
        write(&folder.join("package-lock.json"), &libraries)?;
        let rust = printed(Command::new("rustc").arg("--version"))?;
        let zig = printed(tools::command("python-zig").arg("version"))?;
        let runtime = RUNTIME.replace("@RUST@", rust.split(' ').nth(1).unwrap_or_default());
        write(
            &folder.join("runtime.cdx.json"),
            &runtime.replace("@ZIG@", zig.trim()),
        )?;
        Ok(Self {
            folder,
            crates: BTreeSet::new(),
        })
    }

    /// Adds `packages` and their dependencies on `target`. Cargo.lock alone would also list those
    /// of the tests.
    pub(super) fn add_crates(&mut self, target: &str, packages: &[&str]) -> Result<(), Failure> {
        let mut tree = cargo([
            "tree",
            "--locked",
            "--edges=normal",
            "--prefix=none",
            "--target",
            target,
        ]);
        let listed =
            printed(tree.args(packages.iter().flat_map(|package| ["--package", package])))?;
        self.crates.extend(listed.lines().filter_map(|line| {
            let (name, rest) = line.split_once(" v")?;
            Some(format!(
                "name = \"{name}\"\nversion = \"{}\"\n",
                rest.split(' ').next()?
            ))
        }));
        Ok(())
    }

    /// Adds the Debian packages that [`tools::unpack_for`] has unpacked in `tree`.
    pub(super) fn add_debian(&self, architecture: &str, tree: &Path) -> Result<(), Failure> {
        // Without the distribution, syft gives these packages no URL, by which scanners find their
        // advisories.
        empty(&self.folder.join("etc"))?;
        write(
            &self.folder.join("etc/os-release"),
            super::image::OS_RELEASE,
        )?;
        let status = read(&tree.with_file_name("status"))?;
        write(
            &self.folder.join("var/lib/dpkg/status.d").join(architecture),
            &status,
        )
    }

    /// Writes the document into the folder `dist`.
    pub(super) fn pack(self, dist: &Path) -> Result<(), Failure> {
        const HEADING: &str = "[[package]]\n";
        let lock = read(&checkout().join("Cargo.lock"))?;
        let is_shipped = |entry: &&str| self.crates.iter().any(|start| entry.starts_with(start));
        let shipped: String = lock
            .split(HEADING)
            .filter(is_shipped)
            .flat_map(|entry| [HEADING, entry])
            .collect();
        write(&self.folder.join("Cargo.lock"), &shipped)?;
        let mut syft = tools::command("syft");
        syft.args([
            "scan",
            "dir:.",
            "--source-name=hopmesh",
            "--source-version",
            VERSION,
        ]);
        syft.args([
            "--override-default-catalogers",
            CATALOGERS,
            "--select-catalogers=-file",
        ]);
        syft.arg(format!(
            "--output=cyclonedx-json={}/hopmesh-{VERSION}.cdx.json",
            dist.display()
        ));
        syft.env("SYFT_FILE_METADATA_SELECTION", "none");
        run(syft
            .env("SYFT_CHECK_FOR_APP_UPDATE", "false")
            .current_dir(&self.folder))
    }
}
