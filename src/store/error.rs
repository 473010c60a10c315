//! Errors of the state directory. `error::remedy` has the solutions that need the command line.

use std::io;
use std::io::ErrorKind::{
    NotADirectory, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull,
};
use std::path::{Path, PathBuf};

use platform::advice::{SEE_KERNEL_LOG, restrict_access};
use platform::lock::LockError;

use super::frame::Damage;
use super::{Class, StateFile};

/// Why the state directory cannot be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process has the directory open.
    #[error(transparent)]
    AlreadyRunning(LockError),
    /// The path, or a parent of it, is a file.
    #[error("{0} is not a directory")]
    NotADirectory(PathBuf),
    /// The directory or a file in it belongs to another user.
    #[error("{path} belongs to user {owner}, but hopmesh runs as user {us}")]
    WrongOwner {
        /// The directory or file.
        path: PathBuf,
        /// The user ID of its owner.
        owner: u32,
        /// The user ID of this process.
        us: u32,
    },
    /// Other users can access the directory or file, which contains keys.
    #[error("{path} is accessible to other users (mode {mode:03o}): {}", restrict_access(.path, *.wanted))]
    TooOpen {
        /// The directory or file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
        /// The bits that it should have.
        wanted: u32,
    },
    /// Permissions or a read-only file system prevent writing to the path.
    #[error("{0} is not writable: {1}{remedy}", remedy = unlock(.1))]
    Unwritable(PathBuf, #[source] io::Error),
    /// The disk or the quota is full. The previous content is kept.
    #[error("no space is left to write {0}: free some; the previous state is kept")]
    Full(PathBuf),
    /// The content of the file differs from what was written.
    #[error("{path} is damaged ({damage}){}", advice(*.is_essential))]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The kind of damage.
        damage: Damage,
        /// Whether the node cannot start without the file.
        is_essential: bool,
    },
    /// A later version of Hopmesh wrote the file.
    #[error(
        "{0} was written by a later version of Hopmesh: install that version again, or a later \
         one; nothing was changed"
    )]
    Later(PathBuf),
    /// The file can only be restored from a backup, so it is not set aside.
    #[error("{0} can only be restored from a backup, so it is not set aside")]
    Essential(PathBuf),
    /// The file's content would have this many bytes, which exceeds [`super::CONTENT_SIZE_MAX`].
    #[error("{0} would have {1} bytes, which is too large for a state file")]
    TooLarge(PathBuf, usize),
    /// The file does not have the content that an append continues.
    #[error(
        "{0} has changed while the node was running: try again, after the node has replaced it"
    )]
    Changed(PathBuf),
    /// Any other system error at the path.
    #[error("cannot use {0}: {1}{SEE_KERNEL_LOG}")]
    Os(PathBuf, #[source] io::Error),
}

fn advice(is_essential: bool) -> &'static str {
    if is_essential {
        ""
    } else {
        ": move it away, and hopmesh creates a new one"
    }
}

fn unlock(source: &io::Error) -> &'static str {
    if source.kind() == ReadOnlyFilesystem {
        "; remount it writable (`mount -o remount,rw`), and check `dmesg` to see whether the disk \
         is damaged"
    } else {
        ""
    }
}

impl StoreError {
    /// Maps a system error at `path` to a [`StoreError`].
    pub(super) fn new(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        if source.kind() == NotADirectory {
            Self::NotADirectory(path)
        } else if matches!(source.kind(), StorageFull | QuotaExceeded) {
            Self::Full(path)
        } else if matches!(source.kind(), PermissionDenied | ReadOnlyFilesystem) {
            Self::Unwritable(path, source)
        } else {
            Self::Os(path, source)
        }
    }

    pub(super) fn corrupt(file: StateFile, path: &Path, damage: Damage) -> Self {
        Self::Corrupt {
            path: path.to_owned(),
            damage,
            is_essential: file.class == Class::Essential,
        }
    }

    /// Whether a read has failed because of the file's content, or of the disk under it.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Os(..))
            || matches!(self, Self::Corrupt { damage, .. } if *damage != Damage::Later)
    }

    pub(super) fn of_lock(directory: &Path, error: LockError) -> Self {
        match error {
            LockError::AlreadyRunning { .. } => Self::AlreadyRunning(error),
            LockError::Os { source, .. } => Self::new(directory, source),
        }
    }
}
