//! Storage for the record of changes to the machine. A host writes each change down before it makes
//! it, so that the next run can undo it after a kill -9.

use std::error::Error;
use std::path::{Path, PathBuf};

use minicbor::{Decode, Encode};

/// A locked directory of small files that are replaced atomically. A name has 1 to 32 lower-case
/// letters, digits and hyphens.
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

/// Opens the journal in a directory, which it creates if necessary.
pub type OpenJournal<'a> = &'a (dyn Fn(&Path) -> Result<Box<dyn Journal>, JournalError> + Sync);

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

/// The file of a journal that records one kind of changes, as CBOR. An empty file stands for none.
/// It is not deleted: deletion overwrites it first, and a kill in between would leave a damaged
/// file.
pub(crate) struct JournalFile {
    pub(crate) name: &'static str,
    /// Completes "the record of earlier changes" in the error about a damaged file.
    pub(crate) subject: &'static str,
    /// Tells the user how to undo these changes by hand.
    pub(crate) remedy: &'static str,
}

impl JournalFile {
    /// The changes that an earlier run has not undone. Moves a damaged file aside, so that it does
    /// not block the next start.
    pub(crate) fn read<T: for<'a> Decode<'a, ()>>(
        &self,
        journal: &dyn Journal,
    ) -> anyhow::Result<Option<T>> {
        let Self {
            name,
            subject,
            remedy,
        } = self;
        let changes = match journal.read(name) {
            Ok(Some(content)) if !content.is_empty() => minicbor::decode(&content).ok(),
            Ok(_) => return Ok(None),
            Err(JournalError::Corrupt) => None,
            Err(error) => return Err(error.into()),
        };
        if changes.is_none() {
            let aside = journal.set_aside(name)?.display().to_string();
            anyhow::bail!(
                "the record of earlier changes {subject} is damaged and was moved to {aside}: \
                 {remedy}"
            );
        }
        Ok(changes)
    }

    /// Records changes. Must be called before they are made.
    pub(crate) fn write(
        &self,
        journal: &dyn Journal,
        changes: &impl Encode<()>,
    ) -> Result<(), JournalError> {
        journal.write(
            self.name,
            &minicbor::to_vec(changes).expect("writing to memory does not fail"),
        )
    }

    /// Records that everything is undone. Creates no file on a machine that was never changed.
    pub(crate) fn clear(&self, journal: &dyn Journal) -> Result<(), JournalError> {
        if matches!(journal.read(self.name), Ok(None)) {
            Ok(())
        } else {
            journal.write(self.name, &[])
        }
    }
}
