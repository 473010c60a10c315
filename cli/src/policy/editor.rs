//! A document in the user's editor.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::failure::Failure;
use platform::entropy;

/// A file in a private temporary folder. It stays until it is removed, so that no error loses the user's work.
pub(super) struct Draft {
    folder: PathBuf,
    path: PathBuf,
}

impl Draft {
    pub(super) fn create(name: &str, text: &str) -> Result<Self, Failure> {
        let unique = data_encoding::HEXLOWER.encode(&entropy::seed()[..6]);
        let folder = std::env::temp_dir().join(format!("hopmesh-{unique}"));
        let path = folder.join(name);
        let written = DirBuilder::new().mode(0o700).create(&folder).and_then(|()| fs::write(&path, text));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { folder, path })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Runs the editor and waits for it. As in git, the variable may contain arguments.
    pub(super) fn edit(&self) -> Result<(), Failure> {
        let chosen = ["VISUAL", "EDITOR"]
            .into_iter()
            .filter_map(|name| std::env::var(name).ok())
            .find(|it| !it.is_empty());
        let editor = chosen.unwrap_or_else(|| "$(command -v editor || echo vi)".to_owned());
        let status =
            Command::new("sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(&self.path).status();
        if status.is_ok_and(|status| status.success()) {
            return Ok(());
        }
        Err(Failure::Failed("the editor failed: set EDITOR to another one".to_owned()))
    }

    pub(super) fn remove(self) -> Result<(), Failure> {
        Ok(fs::remove_dir_all(&self.folder)
            .with_context(|| format!("cannot remove {}", self.folder.display()))?)
    }
}
