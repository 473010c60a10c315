//! The remains of damaged files. They are set aside under another name, and are reported until the
//! owner deletes them.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use platform::durable;
use zeroize::Zeroizing;

use super::directory::read_frame;
use super::mirror::mirror_of;
use super::{Class, Damage, EXTENSION, StateDirectory, StateFile, StoreError};

/// Maximum number of remains of one file with one fate. After that, the last are overwritten.
const REMAINS_MAX: u32 = 9;

/// Whether the content of a damaged file was recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It was restored from the mirror, or can be rebuilt.
    Repaired,
    /// The file is precious, and had no intact mirror.
    Lost,
}

impl Fate {
    /// Separates the name of the file from the number of its remains.
    fn infix(self) -> &'static str {
        match self {
            Self::Repaired => ".corrupt-",
            Self::Lost => ".lost-",
        }
    }
}

impl StateDirectory {
    /// Like [`StateDirectory::read`], but a damaged file is set aside, and counts as missing.
    ///
    /// # Errors
    /// [`StoreError`] if the file cannot be read for another reason.
    pub fn read_or_set_aside(
        &self,
        file: StateFile,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
        match self.read(file) {
            Err(StoreError::Corrupt { damage, .. }) if damage != Damage::Later => {
                self.give_up(file, damage);
                Ok(None)
            }
            read => read,
        }
    }

    /// Sets a file aside if the disk permits that, and logs why.
    pub fn give_up(&self, file: StateFile, reason: impl Display) {
        let path = self.path_of(file);
        let path = path.display();
        match self.set_aside(file) {
            Ok(aside) => {
                tracing::warn!(
                    "{path} is damaged ({reason}); moved it to {}",
                    aside.display()
                );
            }
            Err(error) => tracing::warn!("ignoring {path}, which is damaged ({reason}); {error}"),
        }
    }

    /// Renames a damaged file and its mirror, so that a new one can be written. Returns the new path
    /// of one of them.
    ///
    /// # Errors
    /// [`StoreError::Essential`] for a file with keys; otherwise, a system error.
    pub fn set_aside(&self, file: StateFile) -> Result<PathBuf, StoreError> {
        let path = self.path_of(file);
        let fate = match file.class {
            Class::Essential => return Err(StoreError::Essential(path)),
            Class::Precious => Fate::Lost,
            Class::Rebuildable => Fate::Repaired,
        };

        let mirror = mirror_of(&path);
        if mirror.exists() {
            self.keep_remains(file, &mirror, fate)?;
        }
        self.keep_remains(file, &path, fate)
    }

    /// Renames the original or the mirror of a file. The remains of a missing one are empty.
    pub(super) fn keep_remains(
        &self,
        file: StateFile,
        damaged: &Path,
        fate: Fate,
    ) -> Result<PathBuf, StoreError> {
        let (name, infix) = (file.file_name(), fate.infix());
        let numbered = |number| self.path().join(format!("{name}{infix}{number}"));
        let mut paths = (1..REMAINS_MAX).map(numbered);
        let aside = paths.find(|it| !it.exists());
        let aside = aside.unwrap_or_else(|| numbered(REMAINS_MAX));

        let kept = match durable::rename(damaged, &aside) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                durable::write(&aside, &[], durable::PRIVATE)
            }
            renamed => renamed,
        };
        kept.map_err(|error| StoreError::new(damaged, error))?;
        Ok(aside)
    }

    /// The names of all remains with this fate, in alphabetical order.
    #[must_use]
    pub fn remains(&self, fate: Fate) -> Vec<String> {
        let mut names = self.names().unwrap_or_default();
        names.retain(|name| fate_of(name) == Some(fate));
        names
    }

    /// The unverified bytes of a file, of its mirror and of their remains, as far as they exist.
    pub fn read_remains(&self, file: StateFile) -> impl Iterator<Item = Zeroizing<Vec<u8>>> {
        let mut names = self.names().unwrap_or_default();
        names.retain(|name| name.starts_with(&file.file_name()));
        names.into_iter().filter_map(|name| {
            let opened = File::open(self.path().join(name)).ok()?;
            let metadata = opened.metadata().ok()?;
            read_frame(opened, &metadata).ok()
        })
    }
}

/// The fate of the remains with this name; `None` for other files.
pub(super) fn fate_of(name: &str) -> Option<Fate> {
    [Fate::Repaired, Fate::Lost].into_iter().find(|fate| {
        name.rsplit_once(fate.infix())
            .is_some_and(|(file, number)| {
                file.ends_with(EXTENSION) && number.parse::<u32>().is_ok()
            })
    })
}
