//! Programs that Debian 12 lacks, or has in an unsuitable version. They are put into
//! `target/tools`, without root.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::process::{Failure, announce, cargo, checkout, plain_command, run, unusable};

/// The Debian release that has kubectl.
const RELEASE: &str = "trixie";

/// Runs the tests.
pub(crate) const NEXTEST: Tool = Tool {
    name: "cargo-nextest",
    version_arguments: &["--version"],
    is_suitable: |version| version >= [0, 9, 132].as_slice(),
    source: Source::Crate { version: "0.9.132" },
};
/// Checks the licences and sources of dependencies.
pub(crate) const DENY: Tool = Tool {
    name: "cargo-deny",
    version_arguments: &["--version"],
    is_suitable: |version| version >= [0, 19].as_slice(),
    source: Source::Crate { version: "0.19.0" },
};
/// Builds the book. `docs/book.py` reads the format of this version.
pub(crate) const MDBOOK: Tool = Tool {
    name: "mdbook",
    version_arguments: &["--version"],
    is_suitable: |version| version.starts_with(&[0, 5]),
    source: Source::Crate { version: "0.5.2" },
};
/// Checks the links of the documents and of the book.
pub(crate) const LYCHEE: Tool = Tool {
    name: "lychee",
    version_arguments: &["--version"],
    is_suitable: |version| version.starts_with(&[0, 23]),
    source: Source::Crate { version: "0.23.0" },
};
/// Lints Python.
pub(crate) const RUFF: Tool = Tool {
    name: "ruff",
    version_arguments: &["--version"],
    is_suitable: |version| version.starts_with(&[0, 17]),
    source: Source::Python {
        requirement: "ruff==0.17.9",
    },
};
/// Checks the types of Python.
pub(crate) const MYPY: Tool = Tool {
    name: "mypy",
    version_arguments: &["--version"],
    is_suitable: |version| version.starts_with(&[2, 5]),
    source: Source::Python {
        requirement: "mypy==2.5.0",
    },
};
/// Lints JavaScript.
pub(crate) const OXLINT: Tool = Tool {
    name: "oxlint",
    version_arguments: &["--version"],
    is_suitable: |version| version.starts_with(&[1, 101]),
    source: Source::Npm {
        package: "oxlint@1.101.0",
    },
};
/// Checks the types of JavaScript.
pub(crate) const TSC: Tool = Tool {
    name: "tsc",
    version_arguments: &["--version"],
    is_suitable: |version| version.starts_with(&[7, 1]),
    source: Source::Npm {
        package: "typescript@7.1.2",
    },
};
/// Runs the tests in a browser, and the JavaScript clients of the hub.
pub(crate) const NODE: Tool = Tool {
    name: "node",
    version_arguments: &["--version"],
    is_suitable: |version| version >= [26].as_slice() && is_installed("npm"),
    source: Source::Runtime {
        package: "nodejs=26",
        programs: &["node", "npm"],
    },
};
/// Runs the tests of the Python package.
pub(crate) const PYTHON: Tool = Tool {
    name: "python3.15",
    version_arguments: &["--version"],
    is_suitable: |version| version.starts_with(&[3, 15]),
    source: Source::Runtime {
        package: "python=3.15",
        programs: &["python3.15"],
    },
};

/// Compiles C and links for other systems. `xtask/packaging/runtime.cdx.json` names the version of its
/// musl.
pub(crate) const ZIG: Tool = Tool {
    name: "python-zig",
    version_arguments: &["version"],
    is_suitable: |version| version.starts_with(&[0, 17]),
    source: Source::Python {
        requirement: "ziglang==0.17.1",
    },
};
/// Runs cargo with [`ZIG`].
pub(crate) const ZIGBUILD: Tool = Tool {
    name: "cargo-zigbuild",
    version_arguments: &["--version"],
    is_suitable: |version| version >= [0, 24].as_slice(),
    source: Source::Python {
        requirement: "cargo-zigbuild==0.25.1",
    },
};
/// Builds the Python package.
pub(crate) const MATURIN: Tool = Tool {
    name: "maturin",
    version_arguments: &["--version"],
    is_suitable: |version| version >= [1, 17].as_slice(),
    source: Source::Python {
        requirement: "maturin==1.17.*",
    },
};
/// Writes the bill of materials of a release.
pub(crate) const SYFT: Tool = Tool {
    name: "syft",
    version_arguments: &["--version"],
    is_suitable: |version| version >= [1, 44].as_slice(),
    source: Source::Conda {
        package: "syft",
        version: "1.44",
    },
};
/// Checks the workflows.
pub(crate) const ACTIONLINT: Tool = Tool {
    name: "actionlint",
    version_arguments: &["--version"],
    is_suitable: |version| version >= [1, 7].as_slice(),
    source: Source::Conda {
        package: "actionlint",
        version: "1.7",
    },
};

/// A program that the tests need.
pub(crate) struct Tool {
    pub(crate) name: &'static str,
    /// The arguments that make the program print its version.
    pub(crate) version_arguments: &'static [&'static str],
    pub(crate) is_suitable: fn(&[u32]) -> bool,
    pub(crate) source: Source,
}

/// Where a missing program comes from.
pub(crate) enum Source {
    /// The build of conda-forge if micromamba is installed, because compiling takes minutes.
    /// Otherwise crates.io.
    Crate { version: &'static str },
    /// A package of conda-forge.
    Conda {
        package: &'static str,
        version: &'static str,
    },
    /// A package of PyPI, in a virtual environment.
    Python { requirement: &'static str },
    /// A package of npm. It needs [`NODE`].
    Npm { package: &'static str },
    /// The package of the same name in [`RELEASE`].
    Debian,
    /// An interpreter of conda-forge, with the libraries that it depends on.
    Runtime {
        package: &'static str,
        programs: &'static [&'static str],
    },
}

impl Tool {
    /// Makes the program available to [`command`], unless PATH has a suitable version.
    ///
    /// # Errors
    /// If it cannot be downloaded or built.
    pub(crate) fn provide(&self) -> Result<(), Failure> {
        let name = self.name;
        if self.version().is_some_and(|printed| self.accepts(&printed)) {
            return Ok(());
        }
        announce(&format!("installing {name} in target/tools"));
        let installed = match self.source {
            Source::Crate { version } => {
                from_conda(name, name, version).or_else(|_| from_crates_io(name, version))
            }
            Source::Conda { package, version } => from_conda(name, package, version),
            Source::Python { requirement } => from_pypi(name, requirement),
            Source::Npm { package } => from_npm(name, package),
            Source::Debian => unpack(name, RELEASE, &["download", name])
                .and_then(|tree| link(name, &tree.join("usr/bin").join(name))),
            Source::Runtime { package, programs } => runtime_from_conda(name, package, programs),
        };
        installed.map_err(|failure| {
            Failure::Failed(format!(
                "cannot get {name} ({failure}): install it as CONTRIBUTING.md says"
            ))
        })
    }

    /// Whether the program is suitable if it prints this as its version.
    pub(crate) fn accepts(&self, printed: &str) -> bool {
        parse_version(printed).is_some_and(|version| (self.is_suitable)(&version))
    }

    fn version(&self) -> Option<String> {
        let printed = command(self.name)
            .args(self.version_arguments)
            .output()
            .ok()?;
        Some(String::from_utf8_lossy(&printed.stdout).into_owned())
    }
}

/// Creates a command with [`path`] as its PATH.
pub(crate) fn command(program: &str) -> Command {
    let mut command = plain_command(program);
    command
        .env("PATH", path())
        .env("CARGO_ZIGBUILD_ZIG_PATH", ZIG.name);
    command
}

/// Whether a program is in [`path`].
pub(crate) fn is_installed(program: &str) -> bool {
    std::env::split_paths(&path()).any(|folder| folder.join(program).is_file())
}

/// Builds Tailscale, Nebula and wireguard-go in the versions that `tunnels.sh` names, and returns
/// the folder of the programs. If that fails, benchmarks use the installed ones.
pub(crate) fn newest_tunnels() -> PathBuf {
    let own = folder().join("tunnels");
    let control = checkout().join("netns-tests/src/bin/bench/peers/tailscale/control.go");
    let mut script = Command::new("sh");
    script.args(["-ec", include_str!("tunnels.sh"), "tunnels.sh"]);

    if run(script.arg(&own).arg(control)).is_err() {
        println!(
            "Cannot build Tailscale, Nebula and wireguard-go, which needs Go 1.27 or later: \
             comparing with those of an earlier build, or else the installed ones. The \
             wireguard-go of Debian 12 is four times slower."
        );
    }
    own.join("bin")
}

/// The user's PATH, after our tools, and before the folders that only root's PATH contains.
fn path() -> OsString {
    let mut path = folder().join("bin").into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    path.push(":/usr/sbin:/sbin");
    path
}

/// The folder of our tools.
pub(crate) fn folder() -> PathBuf {
    checkout().join("target/tools")
}

/// The first version number in a text, such as `[1, 32, 4]` in
/// `Client Version: v1.32.4-dispatcher`.
fn parse_version(text: &str) -> Option<Vec<u32>> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    numbers
        .find(|number| number.contains('.'))?
        .split('.')
        .map(|part| part.parse().ok())
        .collect()
}

fn from_conda(name: &str, package: &str, version: &str) -> Result<(), Failure> {
    let folder = conda_environment(package, &["--no-deps", &format!("{package}={version}")])?;
    link(name, &folder.join("bin").join(name))
}

fn runtime_from_conda(name: &str, package: &str, programs: &[&str]) -> Result<(), Failure> {
    let bin = conda_environment(name, &[package])?.join("bin");
    programs.iter().try_for_each(|it| link(it, &bin.join(it)))
}

/// Creates an environment with micromamba, and returns its folder.
fn conda_environment(name: &str, arguments: &[&str]) -> Result<PathBuf, Failure> {
    let prefix = folder().join(name);
    let mut create = Command::new("micromamba");
    create.args([
        "create",
        "--quiet",
        "--yes",
        "--override-channels",
        "--channel=conda-forge",
    ]);
    create
        .arg("--root-prefix")
        .arg(folder().join("conda"))
        .arg("--prefix")
        .arg(&prefix);
    run(create.args(arguments).stdin(Stdio::null()))?;
    Ok(prefix)
}

fn from_pypi(name: &str, requirement: &str) -> Result<(), Failure> {
    let environment = folder().join("python");
    run(Command::new("python3")
        .args(["-m", "venv"])
        .arg(&environment))?;
    run(Command::new(environment.join("bin/pip")).args(["install", "--quiet", requirement]))?;
    link(name, &environment.join("bin").join(name))
}

fn from_npm(name: &str, package: &str) -> Result<(), Failure> {
    let prefix = folder().join(name);
    let mut install = command("npm");
    install.args(["install", "--ignore-scripts", "--no-audit", "--no-fund"]);
    run(install.arg("--prefix").arg(&prefix).arg(package))?;
    link(name, &prefix.join("node_modules/.bin").join(name))
}

fn from_crates_io(name: &str, version: &str) -> Result<(), Failure> {
    let root = folder().join(name);
    // The default features add nothing that we use, such as nextest's update of itself. Optimising
    // these programs would take longer than they run.
    let mut install = cargo([
        "install",
        "--locked",
        "--debug",
        "--no-default-features",
        name,
        "--version",
        version,
    ]);
    install.env("CARGO_PROFILE_DEV_DEBUG", "false");
    run(install.arg("--root").arg(&root))?;
    link(name, &root.join("bin").join(name))
}

/// Unpacks the packages that apt-get downloads with these arguments from a Debian suite. Returns
/// the tree of files.
fn unpack(name: &str, suite: &str, arguments: &[&str]) -> Result<PathBuf, Failure> {
    unpack_for("", name, suite, arguments)
}

/// Like [`unpack`], for a Debian architecture. An empty name means that of this machine.
pub(crate) fn unpack_for(
    architecture: &str,
    name: &str,
    suite: &str,
    arguments: &[&str],
) -> Result<PathBuf, Failure> {
    let own = folder().join(name);
    let mut script = Command::new("sh");
    script
        .args(["-ec", include_str!("unpack.sh"), "unpack.sh"])
        .arg(&own)
        .args([suite, architecture])
        .args(arguments);
    run(&mut script)
        .map_err(|_| Failure::Failed(format!("the download from Debian {suite} failed")))?;
    Ok(own.join("tree"))
}

/// Adds a program to [`path`].
fn link(name: &str, program: &Path) -> Result<(), Failure> {
    let bin = folder().join("bin");
    fs::create_dir_all(&bin).map_err(|error| unusable(&bin, &error))?;
    run(Command::new("ln")
        .args(["--symbolic", "--relative", "--force"])
        .arg(program)
        .arg(bin.join(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_suitable_versions() {
        assert!(NEXTEST.accepts("cargo-nextest 0.9.143 (60fa45f63 2026-08-04)"));
        assert!(!NEXTEST.accepts("cargo-nextest 0.9.99"));
        assert!(!NODE.accepts("v24.9.0"));
        assert!(!DENY.accepts(""));
    }
}
