//! Allows only one daemon per state directory, and one editor per file. A lock ends with its
//! process, even if that is killed.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

pub use crate::family::lock::StateLock;

/// Name of the lock file inside the state directory.
pub const LOCK_FILE: &str = "lock";
/// An [`EditLock`] starts again after each other editor. After this many attempts, its file is
/// taken for that of another program.
const EDIT_ATTEMPTS_MAX: usize = 1000;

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

/// The right to read, change and replace a file. It ends when this is dropped.
///
/// The lock is on a private file beside it: a replacement would lose a lock on the file itself, and
/// every reader could hold that.
#[derive(Debug)]
pub struct EditLock {
    file: File,
    path: PathBuf,
}

impl EditLock {
    /// Waits until no other process edits a file. Creates its folder if necessary.
    ///
    /// # Errors
    /// The system's; `PermissionDenied` if this user may not replace the file.
    pub fn acquire(edited: &Path) -> io::Result<Self> {
        let real = edited.canonicalize();
        let real = real.or_else(|_| std::path::absolute(edited))?;
        let path = real.with_added_extension("lock");
        if let Some(folder) = path.parent() {
            crate::durable::create_public_directory(folder)?;
        }

        for _ in 0..EDIT_ATTEMPTS_MAX {
            let file = crate::file::open_in_place(&path)?;
            file.lock()?;
            let was_removed = file.metadata()?.len() > 0;
            if !was_removed {
                return Ok(Self { file, path });
            }
        }
        let advice = format!("{} is in the way: remove it", path.display());
        Err(io::Error::new(io::ErrorKind::AlreadyExists, advice))
    }
}

impl Drop for EditLock {
    fn drop(&mut self) {
        // The length tells the waiting processes that their file is gone.
        if std::fs::remove_file(&self.path).is_ok() {
            let _ = self.file.set_len(1);
        }
    }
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

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn concurrent_editors_lose_no_change_and_leave_no_lock_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/home.toml");
        let append = || {
            for _ in 0..50 {
                let _lock = EditLock::acquire(&path).unwrap();
                let text = fs::read_to_string(&path).unwrap_or_default();
                fs::write(&path, text + "x").unwrap();
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(append);
            }
        });

        assert_eq!(fs::read(&path).unwrap().len(), 200);
        assert_eq!(folder.path().join("new").read_dir().unwrap().count(), 1);
    }

    #[test]
    fn another_file_with_the_name_of_the_lock_is_reported_and_kept() {
        let folder = tempfile::tempdir().unwrap();
        let other = folder.path().join("home.toml.lock");
        fs::write(&other, "mine").unwrap();

        let error = EditLock::acquire(&folder.path().join("home.toml")).unwrap_err();
        assert!(error.to_string().contains("home.toml.lock"), "{error}");
        assert_eq!(fs::read(other).unwrap(), b"mine");
    }
}
