//! The files of a project, as one YAML tree.

mod loader;
mod merge;
mod rebase;
mod yaml;

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use serde_norway::Value;
use work_model::Labels;

use crate::findings::Findings;
use crate::limits::FILES_BYTES_MAX;
use crate::variables::Variables;
use loader::Loader;

/// The variable that holds the project's name.
pub(crate) const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";
/// The files that Compose looks for, in its order.
const FILE_NAMES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
/// The same for the file that overrides it.
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// The Compose file of a folder, and its override file if there is one.
///
/// # Errors
/// If the folder has no Compose file.
pub fn default_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let find = |names: [&str; 4]| {
        let mut paths = names.into_iter().map(|name| folder.join(name));
        paths.find(|path| path.exists())
    };
    let main = find(FILE_NAMES).context("this folder has no compose.yaml: name the file")?;
    Ok([main].into_iter().chain(find(OVERRIDE_NAMES)).collect())
}

/// The [`work_model::Location::path`] of a project with this first file.
///
/// # Errors
/// If its folder does not exist.
pub fn location(file: &Path) -> Result<String> {
    let is_default = |name: &&OsStr| FILE_NAMES.iter().any(|default| name == default);
    let mut path = folder_of(file)?;
    path.extend(file.file_name().filter(|name| !is_default(name)));
    Ok(path.to_string_lossy().into())
}

/// What the paths and variables of a Compose file refer to.
#[derive(Clone)]
pub(crate) struct Document {
    /// The canonical path of the first file's folder.
    pub(crate) folder: PathBuf,
    pub(crate) variables: Variables,
}

impl Document {
    /// Also returns the merged tree. Each of its scalars is a text or null, because any of them may
    /// come from a variable.
    pub(crate) fn read(
        files: &[PathBuf],
        shell: Labels,
        findings: &Findings,
    ) -> Result<(Self, Value)> {
        let document = Self::open(files, shell, findings)?;
        if document.variables.get("COMPOSE_FILE").is_some() {
            findings.note("COMPOSE_FILE has no effect: give the files to `up`.");
        }
        let tree = Loader::new(findings).read_all(files, &document)?;
        Ok((document, tree))
    }

    /// Finds only the folder and the variables, which include the project's name.
    pub(crate) fn open(files: &[PathBuf], shell: Labels, findings: &Findings) -> Result<Self> {
        let trees = files.iter().map(|file| yaml::parse(file));
        let trees = trees.collect::<Result<Vec<_>>>()?;
        let mut document = Self {
            folder: folder_of(files.first().context("name a Compose file")?)?,
            variables: Variables::new(shell),
        };
        findings.check(".env", document.read_defaults());

        let written = trees.iter().rev().find_map(|tree| tree["name"].as_str());
        let name = match written {
            Some(name) => document.variables.interpolate(name).ok(),
            None => document
                .folder
                .file_name()
                .map(|name| name.to_string_lossy().into()),
        };
        let name = name.map(|name| (NAME_VARIABLE.into(), name));
        document.variables.add_defaults(Labels::from_iter(name));
        Ok(document)
    }

    /// The project's name, from the same sources as in Compose.
    pub(crate) fn name(&self) -> Result<String> {
        let name = self.variables.get(NAME_VARIABLE);
        crate::namespace(name.context("the project has no name: give one with --project-name")?)
    }

    /// The absolute form of a path, which may start with `~`.
    pub(crate) fn path(&self, written: &str) -> Result<PathBuf> {
        let Ok(in_home) = Path::new(written).strip_prefix("~") else {
            return Ok(self.folder.join(written));
        };
        let home = self.variables.get("HOME");
        let home = home.with_context(|| format!("set HOME, or write {written} without `~`"))?;
        Ok(self.folder.join(home).join(in_home))
    }

    /// Adds the variables of `.env`, if that file exists.
    fn read_defaults(&mut self) -> Result<()> {
        let path = self.folder.join(".env");
        if path.is_file() {
            self.variables
                .add_defaults(self.variables.read_file(&path)?);
        }
        Ok(())
    }
}

/// Names the first character in these files that looks like YAML's syntax, but is none. The parser
/// takes it for text, so its effects show in other places.
pub(crate) fn lookalike(files: &[PathBuf]) -> Option<String> {
    files.iter().find_map(|file| {
        let text = read_text(file).ok()?;
        text.lines().zip(1..).find_map(|(line, number)| {
            let cause = wire::text::lookalike(line)?;
            Some(format!("in line {number} of {}, {cause}", file.display()))
        })
    })
}

/// Reads a small file of UTF-8.
pub(crate) fn read_text(path: &Path) -> Result<String> {
    let text = wire::text::read(&read(path)?[..], FILES_BYTES_MAX);
    let text = text.map_err(|error| anyhow!("cannot read {}: {error}", path.display()))?;
    Ok(text.to_string())
}

/// Reads a small regular file.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    let name = path.display();
    let unreadable = |error| anyhow!("cannot read {name}: {error}");
    ensure!(
        path.metadata().map_err(unreadable)?.is_file(),
        "{name} is not a regular file"
    );
    let mut bytes = vec![];
    File::open(path)
        .map_err(unreadable)?
        .take(FILES_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() <= FILES_BYTES_MAX,
        "{name} exceeds {} MiB: put it into the image",
        FILES_BYTES_MAX >> 20
    );
    Ok(bytes)
}

fn folder_of(file: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(file)?;
    let folder = absolute.parent().unwrap_or(&absolute).canonicalize();
    folder.with_context(|| format!("cannot read {}", file.display()))
}
