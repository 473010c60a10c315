//! Allows only one daemon per state directory. The lock ends with its process, even if that is
//! killed.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::PathBuf;

pub use crate::family::lock::StateLock;

/// Name of the lock file inside the state directory.
pub const LOCK_FILE: &str = "lock";

/// The reason why a [`StateLock`] was not acquired.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error("a hopmesh daemon is already running{}", pid_text(*.pid))]
    AlreadyRunning {
        /// The id of that process, if the lock file contains it.
        pid: Option<u32>,
    },
    /// The lock file cannot be created or locked.
    #[error("cannot lock {}: {source}", path.display())]
    Os {
        /// The lock file.
        path: PathBuf,
        /// The system error.
        source: io::Error,
    },
}

fn pid_text(pid: Option<u32>) -> String {
    pid.map_or_else(String::new, |pid| format!(" (process {pid})"))
}

pub(crate) fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(std::process::id().to_string().as_bytes())
}

pub(crate) fn read_pid(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    // No process id has more than ten digits.
    file.take(10).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}
