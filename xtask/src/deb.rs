//! `cargo xtask deb`: builds the Debian package with `dpkg-deb` and other tools of the base system.
//!
//! `stage` creates the tree of installed files, and `control` writes the metadata for dpkg. The maintainer scripts are
//! in `xtask/debian`. They must never start a node, open a port or join a network.

mod control;
mod stage;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::process::{Failure, build_hopmesh, output, run, target_directory};

/// The inputs and outputs of a build.
struct Build {
    /// The root folder of the repository.
    checkout: PathBuf,
    /// The folder with the content of the package.
    tree: PathBuf,
    /// The `hopmesh` binary.
    binary: PathBuf,
    /// The version of the workspace.
    version: &'static str,
    /// The time of the last commit. All files get this timestamp, so that builds are reproducible.
    time: Time,
}

/// A time in two formats.
struct Time {
    /// Seconds since 1970.
    unix_s: String,
    /// The date in RFC 5322 format, for the changelog.
    words: String,
}

/// Builds the package and prints its path. `--profile dev` builds faster, for experiments. `--binary FILE` uses an
/// existing program.
///
/// # Errors
/// If the build fails, or if `dpkg-deb` is not installed.
pub(crate) fn build(arguments: &[String]) -> Result<(), Failure> {
    let tried = Command::new("dpkg-deb").arg("--version").stdout(Stdio::null()).status();
    if !tried.is_ok_and(|status| status.success()) {
        return Err(Failure::Failed("dpkg-deb is not installed: build the package on Debian".into()));
    }
    let binary = match arguments {
        [] => build_hopmesh("dist")?,
        [option, profile] if option == "--profile" => build_hopmesh(profile)?,
        [option, file] if option == "--binary" => PathBuf::from(file),
        _ => return Err(Failure::Usage("use `deb`, `deb --profile PROFILE` or `deb --binary FILE`".into())),
    };
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folder = target_directory()?.join("package");
    let tree = folder.join("hopmesh");
    let time = Time::of_last_commit(&checkout)?;
    let build = Build { checkout, tree, binary, version: env!("CARGO_PKG_VERSION"), time };
    stage::all(&build)?;
    let architecture = control::all(&build)?;
    let package = folder.join(format!("hopmesh_{}_{architecture}.deb", build.version));
    let mut pack = Command::new("dpkg-deb");
    pack.args(["--build", "--root-owner-group"]).arg(&build.tree).arg(&package);
    run(pack.env("SOURCE_DATE_EPOCH", &build.time.unix_s).stdout(Stdio::null()))?;
    println!("{}", package.display());
    Ok(())
}

impl Time {
    fn of_last_commit(checkout: &Path) -> Result<Self, Failure> {
        let mut git = Command::new("git");
        git.arg("-C").arg(checkout).args(["log", "-1", "--format=%ct %cD"]);
        let told = output(&mut git).unwrap_or_default();
        let (unix_s, words) = told
            .trim()
            .split_once(' ')
            .ok_or_else(|| Failure::Failed("git does not report the time of the last commit".into()))?;
        Ok(Self { unix_s: unix_s.to_owned(), words: words.to_owned() })
    }
}

/// The error for a file or folder that cannot be used.
fn unusable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::Failed(format!("cannot use {}: {error}", path.display()))
}
