//! Changes to files that survive a power failure. A file is replaced in the same four steps as on
//! Unix: write a temporary file, sync it, rename it, and sync the directory.
//!
//! A mode without bits for other users selects a private access list. With any other mode, a file
//! inherits the access list of its directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::windows::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use windows_sys::Win32::Foundation::{ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION};
use windows_sys::Win32::Storage::FileSystem::{FILE_FLAG_BACKUP_SEMANTICS, FILE_SHARE_READ};

use super::accounts::OWN;
use super::call::has_code;
use super::file::{OTHERS, create_private, create_private_directory};
use super::folders;
use crate::{clock, entropy};

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// The mode of a file that is not secret.
pub const PUBLIC: u32 = 0o644;
/// A temporary file is called `.NAME.tmp-NUMBER`.
pub const TEMPORARY: &str = ".tmp-";
/// How long a rename waits for programs that have the file open. Virus scanners open every new file
/// for a moment.
const RENAME_WAIT: Duration = Duration::from_secs(1);
/// Interval between attempts during that time.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Creates or replaces a file.
///
/// # Errors
/// The system's. After an error, a crash or a power failure, the file has either its old or its new
/// content.
pub fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let replacement = Replacement::begin(path, mode)?;
    replacement.file().write_all(content)?;
    replacement.commit()
}

/// Like [`write()`] for a private file. Windows cannot replace a file that is open, so the old
/// content is not overwritten.
///
/// # Errors
/// Like [`write()`].
pub fn write_secret(path: &Path, content: &[u8]) -> io::Result<()> {
    write(path, content, PRIVATE)
}

/// The next content of a file, for callers that need more than [`write()`]. Dropping it leaves the
/// file as it was.
#[derive(Debug)]
pub struct Replacement {
    /// Cannot be removed while it is open, which distinguishes it from a leftover. So it must be
    /// dropped first.
    file: File,
    temporary: Temporary,
    path: PathBuf,
}

impl Replacement {
    /// Creates an empty temporary file beside `path`, and removes those of writers that were
    /// killed.
    pub fn begin(path: &Path, mode: u32) -> io::Result<Self> {
        let prefix = format!(
            ".{}{TEMPORARY}",
            path.file_name().unwrap_or_default().display()
        );

        // The file of a running writer is open and cannot be removed, so only leftovers go.
        let entries = fs::read_dir(directory_of(path))
            .into_iter()
            .flatten()
            .flatten();
        for entry in
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix))
        {
            let _still_open = fs::remove_file(entry.path());
        }

        let mut number = [0; 8];
        entropy::fill(&mut number);
        let name = path.with_file_name(format!("{prefix}{:x}", u64::from_be_bytes(number)));
        let file = match mode & OTHERS {
            0 => create_private(&name)?,
            _ => File::options()
                .write(true)
                .create_new(true)
                // Without `FILE_SHARE_DELETE`, no other writer can remove it as a leftover.
                .share_mode(FILE_SHARE_READ)
                .open(&name)?,
        };

        Ok(Self {
            file,
            temporary: Temporary(name),
            path: path.to_owned(),
        })
    }

    /// The temporary file, open for writing.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// Like [`write()`].
    pub fn commit(self) -> io::Result<()> {
        self.file.sync_all()?;
        drop(self.file);
        rename(&self.temporary.0, &self.path)
    }
}

/// Removes the file at this path when it is dropped, if it is still there.
#[derive(Debug)]
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        let _renamed_or_left_to_the_next_write = fs::remove_file(&self.0);
    }
}

/// Gives a file another name in the same directory.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let deadline = clock::now() + RENAME_WAIT;
    while let Err(error) = fs::rename(from, to) {
        let is_in_use =
            has_code(&error, ERROR_SHARING_VIOLATION) || has_code(&error, ERROR_ACCESS_DENIED);
        if !is_in_use || clock::now() >= deadline {
            return Err(error);
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    sync_directory(directory_of(to))
}

/// Creates a directory and its missing parents. Accepts an existing one.
///
/// # Errors
/// The system's; [`ErrorKind::AlreadyExists`] if the path is a file.
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    for path in missing.into_iter().rev() {
        // The service could not use a folder that an ordinary user has created.
        if !OWN.is_administrator && path == folders::root() {
            return Err(ErrorKind::PermissionDenied.into());
        }
        match if mode & OTHERS == 0 {
            create_private_directory(path)
        } else {
            fs::create_dir(path)
        } {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
            created => created?,
        }
        sync_directory(directory_of(path))?;
    }
    Ok(())
}

/// Like [`create_directory`], for a directory of the system that all users may list.
///
/// # Errors
/// The same; or if other users can change the service's folders.
pub fn create_public_directory(path: &Path) -> io::Result<()> {
    // The service refuses folders that have inherited the users' right to write.
    if OWN.is_administrator && path.starts_with(folders::root()) {
        folders::secure()?;
    }
    create_directory(path, 0o755)
}

/// Makes the creation or removal of files in `directory` survive a power failure.
///
/// # Errors
/// Only a full disk's. Not every file system can sync a directory, and not every user may.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    let opened = File::options()
        .write(true)
        .custom_flags(FILE_FLAG_BACKUP_SEMANTICS)
        .open(directory);
    match opened.and_then(|directory| directory.sync_all()) {
        Err(error) if error.kind() == ErrorKind::StorageFull => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}
