//! `cargo xtask deb`: builds the Debian packages with `dpkg-deb` and other tools of the base
//! system.
//!
//! `stage` creates the tree of installed files, and `control` writes the metadata for dpkg. The
//! maintainer scripts are in `xtask/packaging/deb`. They must never start a node, open a port or join a
//! network.

mod add_on;
mod control;
mod stage;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::dist::Architecture;
use crate::process::{
    Failure, cargo, checkout, output, profile_folder, run, target_directory, unusable,
};
use add_on::{ADD_ONS, NODE, Package};

/// The version of the workspace.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The folder of the JavaScript libraries that `hopmesh` embeds, with their lock file and their
/// licences.
pub(crate) const VENDOR: &str = "programs/cli/src/web/vendor";

/// The inputs and outputs of a build.
#[derive(Clone)]
pub(crate) struct Build {
    package: &'static Package,
    /// The architecture of the static, stripped programs of a release. `None`: ordinary programs
    /// for this machine.
    release: Option<&'static Architecture>,
    /// The folder with the content of the package.
    pub(crate) tree: PathBuf,
    /// The `hopmesh` binary. The daemon and the programs of add-ons are in the same folder.
    binary: PathBuf,
    /// The time of the last commit, in seconds since 1970. All files get it, so that builds are
    /// reproducible.
    pub(crate) unix_s: String,
    /// The same time in RFC 5322 format, for the changelog.
    date: String,
}

/// Builds the named packages, or all, and prints their paths. `--profile release` gives smaller
/// programs. `--binary FILE` uses an existing `hopmesh` and the programs beside it.
/// `--output FOLDER` replaces `target/package`.
///
/// # Errors
/// If the build fails, or if `dpkg-deb` is not installed.
pub(crate) fn build(arguments: &[String]) -> Result<(), Failure> {
    let tried = Command::new("dpkg-deb")
        .arg("--version")
        .stdout(Stdio::null())
        .status();
    if !tried.is_ok_and(|status| status.success()) {
        return Err(Failure::Failed(
            "dpkg-deb is not installed: build the package on Debian".into(),
        ));
    }
    let all = || [&NODE].into_iter().chain(ADD_ONS);
    let usage = || {
        let names = all()
            .map(|package| package.name)
            .collect::<Vec<_>>()
            .join("] [");
        Failure::Usage(format!(
            "use `deb [{names}] [--profile PROFILE | --binary FILE] [--output FOLDER]`"
        ))
    };
    let mut packages = vec![];
    let mut profile = "deb";
    let mut binary = None;
    let mut folder = None;
    let mut words = arguments.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "--profile" => profile = words.next().ok_or_else(usage)?,
            "--binary" => binary = Some(words.next().ok_or_else(usage)?),
            "--output" => folder = Some(words.next().ok_or_else(usage)?),
            _ => packages.push(
                all()
                    .find(|package| package.name == word)
                    .ok_or_else(usage)?,
            ),
        }
    }
    if packages.is_empty() {
        packages.extend(all());
    }
    let folder = match folder {
        Some(folder) => folder.into(),
        None => target_directory()?.join("package"),
    };
    let binary = match binary {
        Some(file) => file.into(),
        None => compile(&packages, profile)?.join(NODE.name),
    };
    for package in packages {
        let (unix_s, date) = time_of_last_commit()?;
        let build = Build {
            package,
            release: None,
            tree: folder.join(package.name),
            binary: binary.clone(),
            unix_s,
            date,
        };
        println!("{}", build.pack(&folder)?.display());
    }
    Ok(())
}

/// Builds the programs of packages, and returns their folder. The crates of all packages are
/// selected, so that their libraries always get the same features, and are built only once.
fn compile(packages: &[&Package], profile: &str) -> Result<PathBuf, Failure> {
    let mut build = cargo(["build", "--locked", "--profile", profile]);
    build.args(
        all_crates()
            .into_iter()
            .flat_map(|name| ["--package", name]),
    );
    let programs = packages.iter().flat_map(|package| package.programs);
    run(build.args(programs.flat_map(|name| ["--bin", name])))?;
    Ok(target_directory()?.join(profile_folder(profile)))
}

/// The crates with the programs of all packages.
pub(crate) fn all_crates() -> Vec<&'static str> {
    [&NODE]
        .into_iter()
        .chain(ADD_ONS)
        .flat_map(|package| package.crates)
        .copied()
        .collect()
}

impl Build {
    /// The node's package with the static programs in the folder `programs`.
    pub(crate) fn for_release(
        architecture: &'static Architecture,
        programs: &Path,
        tree: PathBuf,
    ) -> Result<Self, Failure> {
        let (unix_s, date) = time_of_last_commit()?;
        Ok(Self {
            package: &NODE,
            release: Some(architecture),
            tree,
            binary: programs.join(NODE.name),
            unix_s,
            date,
        })
    }

    /// The packages of the add-ons whose programs are in the same folder.
    pub(crate) fn add_ons(&self) -> impl Iterator<Item = Self> {
        ADD_ONS.iter().map(|package| Self {
            package,
            tree: self.tree.with_extension(package.name),
            ..self.clone()
        })
    }

    /// Stages the tree, packs it into a file in `folder`, and returns the path of that file.
    pub(crate) fn pack(&self, folder: &Path) -> Result<PathBuf, Failure> {
        stage::all(self)?;
        let architecture = control::all(self)?;
        let package = folder.join(format!(
            "{}_{VERSION}_{architecture}.deb",
            self.package.name
        ));
        let mut pack = Command::new("dpkg-deb");
        pack.args(["--build", "--root-owner-group"]);
        if self.release.is_none() {
            // The usual level takes minutes, and saves a seventh.
            pack.arg("-z1");
        }
        pack.arg(&self.tree).arg(&package);
        run(pack
            .env("SOURCE_DATE_EPOCH", &self.unix_s)
            .stdout(Stdio::null()))?;
        Ok(package)
    }

    /// Creates a command that runs one of the programs, in an emulator if necessary.
    fn command(&self, program: &Path) -> Command {
        let Some(emulator) = self.release.and_then(Architecture::emulator) else {
            return Command::new(program);
        };
        let mut command = Command::new(emulator);
        command.arg(program);
        command
    }

    /// The binaries of the package, with their target paths.
    fn programs(&self) -> Vec<(PathBuf, String)> {
        let paths = |name| (self.binary.with_file_name(name), format!("usr/bin/{name}"));
        self.package.programs.iter().map(paths).collect()
    }

    /// Reads a file in `xtask/packaging/deb`, and fills in the name, version, units and dependencies of
    /// the package.
    pub(crate) fn template(&self, file: &str) -> Result<String, Failure> {
        let path = checkout().join("xtask/packaging/deb").join(file);
        let text = std::fs::read_to_string(&path).map_err(|error| unusable(&path, &error))?;
        let Package {
            name,
            programs,
            units,
            depends,
            recommends,
            ..
        } = *self.package;
        let units: String = units
            .iter()
            .map(|unit| format!(" '{}'", unit.replace('@', "@*")))
            .collect();
        let depends: String = depends
            .iter()
            .map(|package| format!(", {package}"))
            .collect();
        let recommends = if recommends.is_empty() {
            String::new()
        } else {
            format!("Recommends: {}\n", recommends.join(", "))
        };
        let has_unit =
            |program: &str| program == name || units.contains(&format!("'{program}.service'"));
        let commands: Vec<_> = programs
            .iter()
            .copied()
            .filter(|program| !has_unit(program))
            .collect();
        let text = text
            .replace(
                "@END_PROGRAMS@\n",
                include_str!("../packaging/deb/end_programs"),
            )
            .replace(
                "@KEEP_STATE@\n",
                include_str!("../packaging/deb/keep_state"),
            )
            .replace("@PROGRAMS@", &programs.join(" "))
            .replace("@COMMANDS@", &commands.join(" "))
            .replace("@UNITS@", &units)
            .replace("@RECOMMENDS@\n", &recommends)
            .replace("@DEPENDS@", &depends);
        Ok(text
            .replace("@PACKAGE@", name)
            .replace("@VERSION@", VERSION))
    }
}

/// The time in seconds since 1970, and in RFC 5322 format.
pub(crate) fn time_of_last_commit() -> Result<(String, String), Failure> {
    let mut git = Command::new("git");
    git.arg("-C")
        .arg(checkout())
        .args(["log", "-1", "--format=%ct %cD"]);
    let line = output(&mut git).unwrap_or_default();
    let missing = || Failure::Failed("git does not report the time of the last commit".into());
    let (unix_s, date) = line.trim().split_once(' ').ok_or_else(missing)?;
    Ok((unix_s.to_owned(), date.to_owned()))
}
