//! The parts of [`crate::service`] for a service manager that keeps no log and passes nothing to
//! its services.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::host::OpenJournal;
use crate::system::service::log_file;

/// Size in bytes at which the log starts again. One earlier log is kept.
const LOG_SIZE_MAX: u64 = 8 << 20;

/// Always false: the next start undoes the changes of a killed node.
#[must_use]
pub fn is_after_service() -> bool {
    false
}

/// Always `None`.
#[must_use]
pub fn credential(_name: &str) -> Option<PathBuf> {
    None
}

/// Always `None`: the service changes the resolver itself.
pub async fn serve_resolver(_open: OpenJournal<'_>) -> Option<io::Result<()>> {
    None
}

/// The destination of one line of the daemon's log: standard error, which appends to a file in a
/// service.
#[must_use]
pub fn log() -> impl Write {
    let stderr = io::stderr().lock();
    if let Some(path) = log_file() {
        let _nowhere_to_report = rotate(&path);
    }
    stderr
}

/// Empties the file in place, because it stays open. On a full disk, its content is lost.
fn rotate(path: &Path) -> io::Result<()> {
    if fs::metadata(path)?.len() < LOG_SIZE_MAX {
        return Ok(());
    }
    let copied = fs::copy(path, path.with_added_extension("old"));
    File::create(path).and(copied).map(drop)
}

/// Standard error is never systemd's journal.
pub mod journal {
    /// Always false.
    #[must_use]
    pub fn is_stderr() -> bool {
        false
    }

    /// Always empty.
    #[must_use]
    pub fn prefix(_level: tracing::Level) -> &'static str {
        ""
    }

    /// Always empty.
    #[must_use]
    pub fn error_prefix() -> &'static str {
        ""
    }
}
