//! The lock of a state directory as an open file, which other processes may read and remove, but
//! not write.

use std::fs::File;
use std::os::windows::fs::OpenOptionsExt;
use std::path::Path;

use windows_sys::Win32::Foundation::ERROR_SHARING_VIOLATION;
use windows_sys::Win32::Storage::FileSystem::{FILE_SHARE_DELETE, FILE_SHARE_READ};

use super::call::has_code;
use crate::lock::{LOCK_FILE, LockError, read_pid, write_pid};

/// The right to use a state directory. It ends when this is dropped or the process ends.
#[derive(Debug)]
pub struct StateLock {
    _file: File,
}

impl StateLock {
    /// Acquires the lock of `directory` and writes this process's id into the lock file if it can.
    ///
    /// # Errors
    /// [`LockError`].
    pub fn acquire(directory: &Path) -> Result<Self, LockError> {
        let path = directory.join(LOCK_FILE);
        let mut options = File::options();
        options
            .write(true)
            .create(true)
            .truncate(false)
            .share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE);
        match options.open(&path) {
            Ok(mut file) => {
                let _only_for_error_messages = write_pid(&mut file);
                Ok(Self { _file: file })
            }
            Err(error) if has_code(&error, ERROR_SHARING_VIOLATION) => {
                let pid = File::open(&path)
                    .ok()
                    .and_then(|mut file| read_pid(&mut file));
                Err(LockError::AlreadyRunning { pid })
            }
            Err(source) => Err(LockError::Os { path, source }),
        }
    }
}
