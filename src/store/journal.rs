//! The state directory as the journal of changes to the host.

use std::path::{Path, PathBuf};

use platform::host::{Journal, JournalError};

use super::{StateDirectory, StateFile, StoreError};

/// Opens a state directory as a journal.
///
/// # Errors
/// If a daemon has the directory open, if it belongs to another user, if other users can access it,
/// or if it cannot be created.
pub fn open_journal(directory: &Path) -> Result<Box<dyn Journal>, JournalError> {
    Ok(Box::new(StateDirectory::open(directory).map_err(storage)?))
}

impl Journal for StateDirectory {
    fn read(&self, name: &'static str) -> Result<Option<Vec<u8>>, JournalError> {
        match Self::read(self, StateFile::rebuildable(name)) {
            Ok(content) => Ok(content.map(|content| content.to_vec())),
            Err(StoreError::Corrupt { .. }) => Err(JournalError::Corrupt),
            Err(error) => Err(storage(error)),
        }
    }

    fn write(&self, name: &'static str, content: &[u8]) -> Result<(), JournalError> {
        self.write_or_defer(StateFile::rebuildable(name), content)
            .map_err(storage)
    }

    fn set_aside(&self, name: &'static str) -> Result<PathBuf, JournalError> {
        Self::set_aside(self, StateFile::rebuildable(name)).map_err(storage)
    }

    fn open_another(&self, directory: &Path) -> Result<Box<dyn Journal>, JournalError> {
        open_journal(directory)
    }

    fn wipe(self: Box<Self>) -> Result<(), JournalError> {
        Self::wipe(*self).map(drop).map_err(storage)
    }
}

fn storage(error: StoreError) -> JournalError {
    JournalError::Storage(error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_journal_is_reported_and_can_be_set_aside() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let journal = open_journal(&path).unwrap();
        for damage in [b"HOPMESH1".as_slice(), b"\0\0\0\0"] {
            journal.write("resolver", b"change").unwrap();
            assert_eq!(journal.read("resolver").unwrap().unwrap(), b"change");
            std::fs::write(path.join("resolver.state"), damage).unwrap();
            assert!(matches!(
                journal.read("resolver"),
                Err(JournalError::Corrupt)
            ));
            let aside = journal.set_aside("resolver").unwrap();
            assert!(
                aside.to_string_lossy().contains("resolver.state.corrupt-"),
                "{aside:?}"
            );
            assert_eq!(journal.read("resolver").unwrap(), None);
        }
        journal.wipe().unwrap();
        assert!(!path.exists());
    }
}
