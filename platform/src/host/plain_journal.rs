//! A journal for tests: plain files without checksums or a lock.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::durable;

use crate::host::{Journal, JournalError};

/// The directory with the files.
pub(crate) struct PlainJournal(PathBuf);

impl PlainJournal {
    pub(crate) fn open(directory: &Path) -> Result<Self, JournalError> {
        fs::create_dir_all(directory).map_err(storage)?;
        Ok(Self(directory.to_owned()))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.state"))
    }
}

impl Journal for PlainJournal {
    fn read(&self, name: &'static str) -> Result<Option<Vec<u8>>, JournalError> {
        let path = self.path(name);
        path.exists()
            .then(|| fs::read(path))
            .transpose()
            .map_err(storage)
    }

    fn write(&self, name: &'static str, content: &[u8]) -> Result<(), JournalError> {
        durable::write(&self.path(name), content, durable::PRIVATE).map_err(storage)
    }

    fn set_aside(&self, name: &'static str) -> Result<PathBuf, JournalError> {
        let aside = self.0.join(format!("{name}.state.corrupt-1"));
        durable::rename(&self.path(name), &aside).map_err(storage)?;
        Ok(aside)
    }

    fn open_another(&self, directory: &Path) -> Result<Box<dyn Journal>, JournalError> {
        Ok(Box::new(Self::open(directory)?))
    }

    fn wipe(self: Box<Self>) -> Result<(), JournalError> {
        fs::remove_dir_all(&self.0).map_err(storage)
    }
}

fn storage(error: io::Error) -> JournalError {
    JournalError::Storage(error.into())
}
