//! `cargo xtask deb`: builds the Debian packages with `dpkg-deb` and other tools of the base system.
//!
//! `stage` creates the tree of installed files, and `control` writes the metadata for dpkg. The maintainer scripts are
//! in `packaging/deb`. They must never start a node, open a port or join a network.

mod add_on;
mod control;
mod stage;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::process::{Failure, NODE_CRATES, build_programs, output, run, target_directory, unusable};
use add_on::{ADD_ONS, AddOn};

/// The name of the node's package and command.
const NODE: &str = "hopmesh";
/// The programs in the node's package.
const NODE_PROGRAMS: &[&str] = &[NODE, "hopmeshd"];

/// The inputs and outputs of a build.
struct Build {
    /// The name of the package.
    name: &'static str,
    /// `None` for the package of the node.
    add_on: Option<&'static AddOn>,
    /// The root folder of the repository.
    checkout: PathBuf,
    /// The folder with the content of the package.
    tree: PathBuf,
    /// The `hopmesh` binary. The daemon and the programs of add-ons are in the same folder.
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

/// Builds the named packages, or all, and prints their paths. `--profile dev` builds faster, for experiments.
/// `--binary FILE` uses an existing `hopmesh` and the programs beside it. `--output FOLDER` replaces `target/package`.
///
/// # Errors
/// If the build fails, or if `dpkg-deb` is not installed.
pub(crate) fn build(arguments: &[String]) -> Result<(), Failure> {
    let tried = Command::new("dpkg-deb").arg("--version").stdout(Stdio::null()).status();
    if !tried.is_ok_and(|status| status.success()) {
        return Err(Failure::Failed("dpkg-deb is not installed: build the package on Debian".into()));
    }
    let all = || [(NODE, None)].into_iter().chain(ADD_ONS.iter().map(|add_on| (add_on.name, Some(add_on))));
    let usage = || {
        let names = all().map(|(name, _)| name).collect::<Vec<_>>().join("] [");
        Failure::Usage(format!("use `deb [{names}] [--profile PROFILE | --binary FILE] [--output FOLDER]`"))
    };
    let mut packages = vec![];
    let mut profile = "release";
    let mut binary = None;
    let mut folder = None;
    let mut words = arguments.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "--profile" => profile = words.next().ok_or_else(usage)?,
            "--binary" => binary = Some(words.next().ok_or_else(usage)?),
            "--output" => folder = Some(words.next().ok_or_else(usage)?),
            _ => packages.push(all().find(|(name, _)| *name == word).ok_or_else(usage)?),
        }
    }
    if packages.is_empty() {
        packages.extend(all());
    }
    let folder = match folder {
        Some(folder) => folder.into(),
        None => target_directory()?.join("package"),
    };
    for (name, add_on) in packages {
        let binary = match binary {
            Some(file) => file.into(),
            None => build_programs(add_on.map_or(NODE_CRATES, |add_on| add_on.crates), profile)?.join(NODE),
        };
        let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let tree = folder.join(name);
        let time = Time::of_last_commit(&checkout)?;
        Build { name, add_on, checkout, tree, binary, version: env!("CARGO_PKG_VERSION"), time }.pack()?;
    }
    Ok(())
}

impl Build {
    fn pack(&self) -> Result<(), Failure> {
        stage::all(self)?;
        let architecture = control::all(self)?;
        let package = self.tree.with_file_name(format!("{}_{}_{architecture}.deb", self.name, self.version));
        let mut pack = Command::new("dpkg-deb");
        pack.args(["--build", "--root-owner-group"]).arg(&self.tree).arg(&package);
        run(pack.env("SOURCE_DATE_EPOCH", &self.time.unix_s).stdout(Stdio::null()))?;
        println!("{}", package.display());
        Ok(())
    }

    /// The binaries of the package, with their target paths.
    fn programs(&self) -> Vec<(PathBuf, String)> {
        self.add_on
            .map_or(NODE_PROGRAMS, |add_on| add_on.programs)
            .iter()
            .map(|name| (self.binary.with_file_name(name), format!("usr/bin/{name}")))
            .collect()
    }

    /// Reads a file in `packaging/deb`, and fills in the name, version, units and dependencies of the package.
    fn template(&self, file: &str) -> Result<String, Failure> {
        let path = self.checkout.join("packaging/deb").join(file);
        let text = std::fs::read_to_string(&path).map_err(|error| unusable(&path, &error))?;
        let (units, depends) =
            self.add_on.map_or((&[][..], &[][..]), |add_on| (add_on.units, add_on.depends));
        let units: String = units.iter().map(|unit| format!(" '{}'", unit.replace('@', "@*"))).collect();
        let depends: String = depends.iter().map(|package| format!(", {package}")).collect();
        let programs = self.add_on.iter().flat_map(|add_on| add_on.programs);
        let directories: Vec<_> =
            programs.map(|program| format!("/var/lib/{program} /run/{program}")).collect();
        let programs = self.add_on.map_or(&[][..], |add_on| add_on.programs);
        let has_unit =
            |program: &str| program == self.name || units.contains(&format!("'{program}.service'"));
        let commands: Vec<_> = programs.iter().copied().filter(|program| !has_unit(program)).collect();
        let text = text
            .replace("@END_PROGRAMS@\n", include_str!("../../packaging/deb/end_programs"))
            .replace("@PROGRAMS@", &programs.join(" "))
            .replace("@COMMANDS@", &commands.join(" "))
            .replace("@DIRECTORIES@", &directories.join(" "))
            .replace("@UNITS@", &units)
            .replace("@DEPENDS@", &depends);
        Ok(text.replace("@PACKAGE@", self.name).replace("@VERSION@", self.version))
    }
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
