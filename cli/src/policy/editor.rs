//! A document in the user's editor.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::failure::Failure;
use platform::{entropy, private, terminal};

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
        let written = private::create_directory(&folder).and_then(|()| fs::write(&path, text));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { folder, path })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Runs the editor and waits for it.
    pub(super) fn edit(&self) -> Result<(), Failure> {
        if terminal::edit(&self.path).is_ok_and(|status| status.success()) {
            return Ok(());
        }
        Err(Failure::Failed("the editor failed: set EDITOR to another one".to_owned()))
    }

    pub(super) fn remove(self) -> Result<(), Failure> {
        Ok(fs::remove_dir_all(&self.folder)
            .with_context(|| format!("cannot remove {}", self.folder.display()))?)
    }
}
