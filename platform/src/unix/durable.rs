//! Changes to files that survive a power failure. This is the only module that renames a file;
//! `tests/architecture` checks that.
//!
//! A file is replaced in four steps: write a temporary file, sync it, rename it, and sync the
//! directory. Without the second step, the file may be empty after a power failure. Without the
//! last one, it may have its old content.
//!
//! Must never: write to a file that has a name already, or follow a link in its place. Root may
//! write to another user's directory.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, RenameFlags};

use crate::entropy;

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// The mode of a file that all users may read.
pub const PUBLIC: u32 = 0o644;
/// The mode of a directory that all users may list.
const PUBLIC_DIRECTORY: u32 = 0o755;
/// A temporary file is called `.NAME.tmp-NUMBER`. Programs that read whole directories, like
/// dnsmasq, skip such names.
pub const TEMPORARY: &str = ".tmp-";
/// Another writer can mistake a temporary file for a leftover in the moment before it is locked.
const ATTEMPTS_MAX: usize = 8;

/// Creates or replaces a file, with the permission bits `mode` whatever the umask is.
///
/// # Errors
/// The system's. After an error, a crash or a power failure, the file has either its old or its new
/// content.
pub fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let replacement = Replacement::begin(path, mode)?;
    replacement.file().write_all(content)?;
    replacement.commit().map(drop)
}

/// Like [`write()`] for a private file, and then overwrites the old content with zeros. An SSD or a
/// copy-on-write file system may still keep it.
///
/// # Errors
/// Like [`write()`].
pub fn write_secret(path: &Path, content: &[u8]) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let old = rustix::fs::open(path, flags, Mode::empty()).map(File::from);
    write(path, content, PRIVATE)?;

    if let Ok(old) = old {
        let _is_replaced_anyway = zero_unlinked(old);
    }
    Ok(())
}

/// Overwrites a file with zeros, unless it still has a name, as a backup with hard links does.
fn zero_unlinked(mut file: File) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.nlink() == 0 {
        io::copy(&mut io::repeat(0).take(metadata.len()), &mut file)?;
        file.sync_all()?;
    }
    Ok(())
}

/// Writes a file of the system's configuration, which all users may read, and creates its directory
/// if necessary.
pub(crate) fn install(path: &Path, text: &str) -> io::Result<()> {
    create_public_directory(directory_of(path))?;
    write(path, text.as_bytes(), PUBLIC)
}

/// The next content of a file, for callers that need more than [`write()`]. Dropping it leaves the
/// file as it was.
#[derive(Debug)]
pub struct Replacement {
    temporary: Temporary,
    /// Locked, which distinguishes it from a leftover.
    file: File,
    path: PathBuf,
}

impl Replacement {
    /// Creates an empty temporary file beside `path`, with the permission bits `mode`.
    pub fn begin(path: &Path, mode: u32) -> io::Result<Self> {
        remove_leftovers(path);
        for _ in 0..ATTEMPTS_MAX {
            let mut number = [0; 8];
            entropy::fill(&mut number);
            let mut name = temporary_prefix(path);
            name.push(format!("{:x}", u64::from_be_bytes(number)));
            let name = path.with_file_name(name);

            let file = File::options()
                .write(true)
                .create_new(true)
                .mode(PRIVATE)
                .open(&name)?;
            let temporary = Temporary(name);

            // Another writer may have removed the file as a leftover before we locked it.
            file.lock()?;
            if file.metadata()?.nlink() > 0 {
                file.set_permissions(Permissions::from_mode(mode))?;
                return Ok(Self {
                    temporary,
                    file,
                    path: path.to_owned(),
                });
            }
        }
        Err(io::Error::other(
            "another program keeps removing the temporary file",
        ))
    }

    /// The temporary file, open for writing.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Replaces the file, and returns it open for writing. It has an exclusive `flock` until it is
    /// closed.
    ///
    /// # Errors
    /// Like [`write()`].
    pub fn commit(self) -> io::Result<File> {
        self.file.sync_all()?;
        rename(&self.temporary.0, &self.path)?;
        Ok(self.file)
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

/// Removes the temporary files of `path` whose writers were killed, as far as that is possible.
/// Every write does this.
pub fn remove_leftovers(path: &Path) {
    let prefix = temporary_prefix(path);
    let entries = fs::read_dir(directory_of(path))
        .into_iter()
        .flatten()
        .flatten();
    for entry in entries.filter(|entry| {
        entry
            .file_name()
            .as_encoded_bytes()
            .starts_with(prefix.as_encoded_bytes())
    }) {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        if let Ok(file) = rustix::fs::open(entry.path(), flags, Mode::empty()).map(File::from)
            && file.try_lock().is_ok()
        {
            let _left_to_the_next_write = fs::remove_file(entry.path());
        }
    }
}

/// Gives a file another name in the same directory.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_directory(directory_of(to))
}

/// Moves a file or directory to a name that does not exist yet, on the same file system.
///
/// # Errors
/// The system's, which is `AlreadyExists` if the name is taken.
pub fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    rustix::fs::renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)?;
    sync_directory(directory_of(to))
}

/// Creates a directory and its missing parents, with the permission bits `mode` minus the umask.
/// Accepts an existing one.
///
/// # Errors
/// The system's; [`ErrorKind::AlreadyExists`] if the path is a file.
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    let missing = missing_directories(path);
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    missing
        .into_iter()
        .try_for_each(|created| sync_directory(directory_of(created)))
}

/// Like [`create_directory`], for a directory of the system that all users may list, whatever the
/// umask is. The service has its own user, and must reach its configuration.
///
/// # Errors
/// The same.
pub fn create_public_directory(path: &Path) -> io::Result<()> {
    for missing in missing_directories(path).into_iter().rev() {
        match DirBuilder::new().mode(PUBLIC_DIRECTORY).create(missing) {
            // Another process was faster, or the path ends in `..`.
            Err(error) if error.kind() == ErrorKind::AlreadyExists && missing.is_dir() => continue,
            created => created?,
        }

        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = File::from(rustix::fs::open(missing, flags, Mode::empty())?);
        let _has_no_modes = directory.set_permissions(Permissions::from_mode(PUBLIC_DIRECTORY));
        sync_directory(directory_of(missing))?;
    }
    Ok(())
}

/// The path and those of its parents that do not exist yet.
fn missing_directories(path: &Path) -> Vec<&Path> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    path.ancestors().take_while(is_missing).collect()
}

/// Makes the creation or removal of files in `directory` survive a power failure.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    match File::open(directory).and_then(|directory| directory.sync_all()) {
        // Some network file systems cannot sync a directory, and neither can a user who may write
        // but not list it.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::InvalidInput | ErrorKind::PermissionDenied
            ) =>
        {
            Ok(())
        }
        outcome => outcome,
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

fn temporary_prefix(path: &Path) -> OsString {
    let mut prefix = OsString::from(".");
    prefix.push(path.file_name().unwrap_or_default());
    prefix.push(TEMPORARY);
    prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(directory: &Path) -> usize {
        fs::read_dir(directory).unwrap().count()
    }

    #[test]
    fn only_a_new_directory_becomes_public() {
        let directory = tempfile::tempdir().unwrap();
        let mode = |name| directory.path().join(name).metadata().unwrap().mode() & 0o777;
        fs::set_permissions(&directory, Permissions::from_mode(0o700)).unwrap();

        create_public_directory(&directory.path().join("typo/../new")).unwrap();
        assert_eq!([mode("."), mode("new")], [0o700, 0o755]);
    }

    #[test]
    fn a_replaced_secret_is_overwritten_unless_a_backup_links_to_it() {
        let directory = tempfile::tempdir().unwrap();
        let [path, backup] = ["key", "backup"].map(|name| directory.path().join(name));
        write_secret(&path, b"one").unwrap();
        let replaced = File::open(&path).unwrap();

        write_secret(&path, b"two").unwrap();
        fs::hard_link(&path, &backup).unwrap();
        write_secret(&path, b"three").unwrap();

        assert_eq!(io::read_to_string(replaced).unwrap(), "\0\0\0");
        assert_eq!(fs::read(&backup).unwrap(), b"two");
        assert_eq!(fs::read(&path).unwrap(), b"three");
    }

    #[test]
    fn a_file_keeps_its_content_until_the_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        write(&path, b"old", PUBLIC).unwrap();
        let abandoned = Replacement::begin(&path, PRIVATE).unwrap();
        abandoned.file().write_all(b"half").unwrap();
        drop(abandoned);
        assert_eq!(
            (fs::read(&path).unwrap(), count(directory.path())),
            (b"old".to_vec(), 1)
        );
        write(&path, b"new", PRIVATE).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, PRIVATE);
    }

    #[test]
    fn a_write_removes_leftovers_but_not_the_file_of_another_writer() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        let other = Replacement::begin(&path, PRIVATE).unwrap();
        fs::write(directory.path().join(".key.tmp-1"), "killed").unwrap();
        write(&path, b"first", PRIVATE).unwrap();
        other.file().write_all(b"second").unwrap();
        other.commit().unwrap();
        assert_eq!(
            (fs::read(&path).unwrap(), count(directory.path())),
            (b"second".to_vec(), 1)
        );
    }

    #[test]
    fn a_link_is_replaced_and_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        let target = directory.path().join("shadow");
        fs::write(&target, "precious").unwrap();
        std::os::unix::fs::symlink(&target, &path).unwrap();
        write(&path, b"new", PRIVATE).unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"precious");
    }
}
