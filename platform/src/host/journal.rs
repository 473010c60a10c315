//! Storage for the record of changes to the machine. A host writes each change down before it makes it, so that the
//! next run can undo it after a kill -9.

use std::error::Error;
use std::path::{Path, PathBuf};

/// A locked directory of small files that are replaced atomically. A name has 1 to 32 lower-case letters, digits and
/// hyphens.
pub trait Journal: Send + Sync {
    /// The last content that was written under `name`, if any.
    ///
    /// # Errors
    /// [`JournalError::Corrupt`] if the content differs from what was written.
    fn read(&self, name: &'static str) -> Result<Option<Vec<u8>>, JournalError>;

    /// Replaces the content. It outlives the process, but on a full disk not a reboot.
    ///
    /// # Errors
    /// [`JournalError::Storage`]; the old content remains.
    fn write(&self, name: &'static str, content: &[u8]) -> Result<(), JournalError>;

    /// Moves a damaged file out of the way. Returns its new path.
    ///
    /// # Errors
    /// [`JournalError::Storage`].
    fn set_aside(&self, name: &'static str) -> Result<PathBuf, JournalError>;

    /// Opens a journal of the same format in another directory, which is created if necessary.
    ///
    /// # Errors
    /// [`JournalError::Storage`].
    fn open_another(&self, directory: &Path) -> Result<Box<dyn Journal>, JournalError>;

    /// Removes the files and the directory.
    ///
    /// # Errors
    /// [`JournalError::Storage`].
    fn wipe(self: Box<Self>) -> Result<(), JournalError>;
}

/// Why a journal cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The content of a file differs from what was written.
    #[error("the journal is damaged")]
    Corrupt,
    /// Any other error, with a message that says what to do.
    #[error(transparent)]
    Storage(Box<dyn Error + Send + Sync>),
}
