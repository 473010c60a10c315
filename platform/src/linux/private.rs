//! Files and directories that only their owner may access.

use std::fs::{DirBuilder, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

/// The owner and the permissions of a file or a directory.
#[derive(Debug, Clone, Copy)]
pub struct Ownership {
    /// The user ID of the owner. 0 is root.
    pub owner: u32,
    /// The permission bits, as for chmod(1).
    pub mode: u32,
}

impl Ownership {
    /// The ownership in `metadata`.
    #[must_use]
    pub fn of(metadata: &Metadata) -> Self {
        Self { owner: metadata.uid(), mode: metadata.mode() & 0o7777 }
    }
}

/// Creates a private file, and opens it for writing.
///
/// # Errors
/// If it exists, or any other system error.
pub fn create_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Creates a private directory.
///
/// # Errors
/// If it exists, or any other system error.
pub fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}
