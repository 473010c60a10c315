//! The lock of a state directory as an advisory lock.
//!
//! A daemon locks the lock file exclusively, and the directory in shared mode. If a full or
//! read-only disk has no lock file, it locks the directory exclusively instead.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use crate::clock;
use crate::lock::{LOCK_FILE, LockError, read_pid, write_pid};

/// How long a lock may outlive its daemon. A child that the daemon was just starting shares its
/// lock, sockets and interface until it executes its own program.
const ORPHAN_WAIT: Duration = Duration::from_secs(3);
/// Interval between attempts during that time.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The right to use a state directory. It ends when this is dropped or the process ends.
#[derive(Debug)]
pub struct StateLock {
    file: File,
    directory: File,
}

impl StateLock {
    /// Acquires the lock of `directory` and writes this process's id into the lock file if it can.
    /// Waits only if the daemon that took the lock has ended.
    ///
    /// # Errors
    /// [`LockError`].
    pub fn acquire(directory: &Path) -> Result<Self, LockError> {
        let path = directory.join(LOCK_FILE);
        let os = |source| LockError::Os {
            path: path.clone(),
            source,
        };

        let deadline = clock::now() + ORPHAN_WAIT;
        loop {
            let whole = File::open(directory).map_err(os)?;
            let (mut file, is_directory) = match open(&path).map_err(os)? {
                Some(file) => (file, false),
                None => (whole.try_clone().map_err(os)?, true),
            };

            let is_taken = match file.try_lock() {
                // Other errors do not count: some network file systems cannot lock directories.
                Ok(()) => {
                    !is_directory
                        && matches!(whole.try_lock_shared(), Err(TryLockError::WouldBlock))
                }
                Err(TryLockError::WouldBlock) => true,
                Err(TryLockError::Error(error)) if error.kind() == io::ErrorKind::Interrupted => {
                    continue;
                }
                Err(TryLockError::Error(error)) => return Err(os(error)),
            };

            if is_taken {
                let pid = read_pid(&mut file);
                if pid.is_some_and(is_running) || clock::now() >= deadline {
                    return Err(LockError::AlreadyRunning { pid });
                }
                std::thread::sleep(RETRY_INTERVAL);
                continue;
            }

            // A node that leaves its network removes the lock file while it holds the lock. A lock
            // on a file that is no longer in the directory protects nothing, so try again.
            if !is_directory && !is_same_file(&file, &path) {
                continue;
            }

            let _only_for_error_messages = write_pid(&mut file);
            return Ok(Self {
                file,
                directory: whole,
            });
        }
    }
}

impl Drop for StateLock {
    fn drop(&mut self) {
        // Emptying the file shows that this process no longer holds the lock.
        let _ = self.file.set_len(0);
        // Closing would not release the locks while a forked child shares the files.
        let _ = self.directory.unlock();
        let _ = self.file.unlock();
    }
}

/// Opens or creates the lock file. Returns `None` if there is none, and the disk does not accept
/// one.
fn open(path: &Path) -> io::Result<Option<File>> {
    match OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)
    {
        Err(error)
            if matches!(
                error.kind(),
                StorageFull | QuotaExceeded | ReadOnlyFilesystem
            ) =>
        {
            Ok(File::open(path).ok())
        }
        opened => opened.map(Some),
    }
}

fn is_running(pid: u32) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| test_kill_process(pid) != Err(Errno::SRCH))
}

fn is_same_file(file: &File, path: &Path) -> bool {
    let (Ok(held), Ok(named)) = (file.metadata(), std::fs::metadata(path)) else {
        return false;
    };
    (held.dev(), held.ino()) == (named.dev(), named.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_that_outlives_its_daemon_only_delays_the_next_one() {
        let directory = tempfile::tempdir().unwrap();
        let inherited = File::create(directory.path().join(LOCK_FILE)).unwrap();
        inherited.lock().unwrap();
        let mut child = std::process::Command::new("sleep")
            .arg("0.1")
            .stdin(inherited)
            .spawn()
            .unwrap();
        StateLock::acquire(directory.path()).unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn a_forked_child_does_not_keep_a_released_lock() {
        let directory = tempfile::tempdir().unwrap();
        let first = StateLock::acquire(directory.path()).unwrap();
        let _inherited = [&first.file, &first.directory].map(|file| file.try_clone().unwrap());
        drop(first);
        StateLock::acquire(directory.path()).unwrap();
    }

    #[test]
    fn the_second_process_learns_the_locks_holder() {
        let directory = tempfile::tempdir().unwrap();
        let first = StateLock::acquire(directory.path()).unwrap();
        let second = StateLock::acquire(directory.path()).unwrap_err();
        let LockError::AlreadyRunning { pid } = second else {
            panic!("{second}")
        };
        assert_eq!(pid, Some(std::process::id()));
        assert!(
            second
                .to_string()
                .contains(&format!("process {}", std::process::id())),
            "{second}"
        );
        drop(first);
        StateLock::acquire(directory.path()).unwrap();
    }

    #[test]
    fn a_lock_file_left_behind_locks_nobody_out() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(LOCK_FILE), "1").unwrap();
        StateLock::acquire(directory.path()).unwrap();
    }

    #[test]
    fn removing_the_file_frees_the_directory_not_the_holder() {
        let directory = tempfile::tempdir().unwrap();
        let first = StateLock::acquire(directory.path()).unwrap();
        std::fs::remove_file(directory.path().join(LOCK_FILE)).unwrap();
        let second = StateLock::acquire(directory.path()).unwrap();
        assert!(matches!(
            StateLock::acquire(directory.path()),
            Err(LockError::AlreadyRunning { .. })
        ));
        drop((first, second));
    }

    #[test]
    fn an_unlinked_lock_file_is_distinguished_from_its_replacement() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(LOCK_FILE);
        let held = File::create(&path).unwrap();
        assert!(is_same_file(&held, &path));
        std::fs::remove_file(&path).unwrap();
        assert!(!is_same_file(&held, &path));
        let _successor = File::create(&path).unwrap();
        assert!(!is_same_file(&held, &path));
    }

    #[test]
    fn a_missing_directory_is_a_clear_error() {
        let directory = tempfile::tempdir().unwrap();
        let error = StateLock::acquire(&directory.path().join("absent")).unwrap_err();
        assert!(matches!(error, LockError::Os { .. }), "{error}");
    }
}
