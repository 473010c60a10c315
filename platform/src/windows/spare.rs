//! Windows has no file system in memory, so there is no spare directory for the files that a full
//! disk has rejected.

use std::io;
use std::path::{Path, PathBuf};

/// Always `None`.
#[must_use]
pub fn find(_state_dir: &Path) -> Option<PathBuf> {
    None
}

/// Always fails.
///
/// # Errors
/// [`io::ErrorKind::Unsupported`].
pub fn create(_state_dir: &Path) -> io::Result<PathBuf> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "Windows has no file system in memory",
    ))
}
