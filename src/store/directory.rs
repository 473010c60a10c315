//! Opens, reads, writes and wipes the state directory.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use platform::durable::{self, sync_directory};
use zeroize::Zeroizing;

use super::append::Ends;
use super::error::StoreError;
use super::memory::{IN_MEMORY, Memory};
use super::mirror::{self, MIRROR};
use super::remains::fate_of;
use super::reserve::is_reserve;
use super::{CONTENT_SIZE_MAX, Class, EXTENSION, StateFile, frame};
use platform::file::{give_to_root, is_open_to_others, make_directory_private, mode, owner};
use platform::lock::{LOCK_FILE, StateLock};
use platform::process::effective_uid;

/// The file that may have the root key. Its earlier contents must not stay in unused blocks.
const WITH_ROOT_KEY: &str = "network";

/// The user ID of root.
const ROOT: u32 = 0;

/// An open state directory. It stays locked for this process until this value is dropped.
#[derive(Debug)]
pub struct StateDirectory {
    path: PathBuf,
    place: Place,
    pub(super) ends: Ends,
}

/// Where the files are.
#[derive(Debug)]
enum Place {
    Disk { _lock: StateLock },
    Memory(Memory),
}

impl StateDirectory {
    /// Opens the directory at `path`. Creates it and its parents with mode 0700 if they do not
    /// exist, and removes temporary files of interrupted writes.
    ///
    /// # Errors
    /// [`StoreError`] if a daemon has the directory open, if it belongs to another user, if other
    /// users can access it, or if it does not exist and cannot be created.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        if path == Path::new(IN_MEMORY) {
            return Ok(Self {
                path: path.to_owned(),
                place: Place::Memory(Memory::default()),
                ends: Ends::default(),
            });
        }

        durable::create_directory(path, 0o700).map_err(|error| {
            // `path` is a file.
            if error.kind() == io::ErrorKind::AlreadyExists {
                StoreError::NotADirectory(path.to_owned())
            } else {
                StoreError::new(path, error)
            }
        })?;

        let metadata = fs::metadata(path).map_err(|error| StoreError::new(path, error))?;
        check_owner(path, &metadata)?;
        if is_open_to_others(path, &metadata) {
            restrict_to_owner(path, &metadata)?;
        }

        let lock = StateLock::acquire(path).map_err(|error| StoreError::of_lock(path, error))?;
        let directory = Self {
            path: path.to_owned(),
            place: Place::Disk { _lock: lock },
            ends: Ends::default(),
        };

        for name in directory.names()?.iter().filter(|name| is_temporary(name)) {
            let _disk_may_be_read_only = erase(&path.join(name));
        }
        Ok(directory)
    }

    /// If this process runs as root and the directory belongs to another user, changes the owner of
    /// the directory and its entries to root, so that it can be opened. Otherwise, or if there is
    /// no directory, does nothing.
    ///
    /// # Errors
    /// [`StoreError`] if a daemon has the directory open or the system denies the change.
    pub fn take_over(path: &Path) -> Result<(), StoreError> {
        let is_others =
            |metadata: fs::Metadata| metadata.is_dir() && owner(path, &metadata) != ROOT;
        if effective_uid() != ROOT || !fs::symlink_metadata(path).is_ok_and(is_others) {
            return Ok(());
        }
        let _lock = StateLock::acquire(path).map_err(|error| StoreError::of_lock(path, error))?;
        // The directory comes first: after that, no other user can replace a file in it.
        let own = |path: &Path| give_to_root(path).map_err(|error| StoreError::new(path, error));
        own(path)?;
        for entry in fs::read_dir(path).map_err(|error| StoreError::new(path, error))? {
            own(&entry.map_err(|error| StoreError::new(path, error))?.path())?;
        }
        Ok(())
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Rejects a directory that contains files of a later version. Call it before anything is
    /// written or set aside: these files are intact, but only the later version can read them.
    ///
    /// # Errors
    /// [`StoreError::Later`], or a system error if the directory cannot be listed.
    pub fn refuse_later(&self) -> Result<(), StoreError> {
        for name in self
            .names()?
            .into_iter()
            .filter(|name| name.ends_with(EXTENSION))
        {
            let path = self.path.join(name);
            let beginning =
                File::open(&path).and_then(|file| read_up_to(file, frame::BEGINNING_SIZE));
            // Ignore unreadable files here. [`StateDirectory::read`] reports them when they are
            // needed.
            if beginning.is_ok_and(|beginning| frame::is_later(&beginning)) {
                return Err(StoreError::Later(path));
            }
        }
        Ok(())
    }

    /// Returns the last content written to `file`, or `None` if the file does not exist. The content
    /// ends before an appended part that is torn. A precious file is restored from its mirror if it
    /// is damaged or missing.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Corrupt`] if the content differs from what was written.
    pub fn read(&self, file: StateFile) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
        if let Place::Memory(memory) = &self.place {
            return Ok(memory.read(file));
        }

        self.ends.set(file, None);
        let opened = match self.copy_of(file) {
            Some(copy) => return Ok(open(file, &copy)?.map(|it| it.content)),
            None if file.class == Class::Precious => self.open_mirrored(file)?,
            None => open(file, &self.path_of(file))?,
        };

        let Some(opened) = opened else {
            return Ok(None);
        };
        if !opened.is_torn() {
            let size = opened.content.len();
            self.ends.set_current(file, &self.path_of(file), size);
        }
        Ok(Some(opened.content))
    }

    /// Atomically replaces the content of `file`. After an error, a crash or a power failure, the
    /// file has either the old or the new content.
    ///
    /// # Errors
    /// [`StoreError`]; the file keeps its old content.
    pub fn write(&self, file: StateFile, content: &[u8]) -> Result<(), StoreError> {
        let path = self.path_of(file);
        if content.len() > CONTENT_SIZE_MAX {
            return Err(StoreError::TooLarge(path, content.len()));
        }
        if let Place::Memory(memory) = &self.place {
            memory.write(file, content);
            return Ok(());
        }
        let framed = frame::seal(file, content);
        let written = if file.name() == WITH_ROOT_KEY {
            durable::write_secret(&path, &framed)
        } else {
            durable::write(&path, &framed, durable::PRIVATE)
        };
        written.map_err(|error| StoreError::new(&path, error))?;
        self.ends.set_current(file, &path, content.len());
        if file.class == Class::Precious {
            mirror::replace(&path, &framed);
        }
        Ok(())
    }

    /// Checks that the disk would accept a somewhat larger version of `file`. Changes no file.
    ///
    /// # Errors
    /// The [`StoreError`] that the write would have.
    pub fn probe(&self, file: StateFile) -> Result<(), StoreError> {
        /// More than one command adds, in bytes.
        const GROWTH: u64 = 16 << 10;
        if matches!(self.place, Place::Memory(_)) {
            return Ok(());
        }

        let path = self.path_of(file);
        let length = path.metadata().map_or(0, |it| it.len()) + GROWTH;
        let probed = durable::Replacement::begin(&path, durable::PRIVATE)
            .and_then(|dropped| io::copy(&mut io::repeat(0).take(length), &mut dropped.file()));
        probed.map(drop).map_err(|it| StoreError::new(&path, it))
    }

    /// Removes `file` if it exists.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn remove(&self, file: StateFile) -> Result<(), StoreError> {
        if let Place::Memory(memory) = &self.place {
            memory.remove(file);
            return Ok(());
        }
        let path = self.path_of(file);
        // The mirror goes first, or it would bring the file back. The deferred copy goes last, or a
        // failure would bring back the older content.
        let copy = self.copy_of(file);
        discard(&mirror::mirror_of(&path))
            .and_then(|()| discard(&path))
            .and_then(|()| copy.map_or(Ok(()), fs::remove_file))
            .map_err(|error| StoreError::new(&path, error))
    }

    /// Removes all our files, including damaged copies and the lock. Removes the directory too if
    /// nothing else is in it. File contents are overwritten first, although the file system may
    /// still keep copies. Returns the names of the files that are not ours.
    ///
    /// # Errors
    /// [`StoreError`]; files that were not reached are kept.
    pub fn wipe(self) -> Result<Vec<String>, StoreError> {
        let mut left = Vec::new();
        for name in self.names()? {
            if is_ours(&name) || is_reserve(&name) {
                let path = self.path.join(&name);
                erase(&path).map_err(|error| StoreError::new(&path, error))?;
            } else if name != LOCK_FILE {
                left.push(name);
            }
        }

        for copy in self.copies() {
            fs::remove_file(&copy).map_err(|error| StoreError::new(&copy, error))?;
        }
        self.remove_spare();

        let lock = self.path.join(LOCK_FILE);
        if lock.exists() {
            fs::remove_file(&lock).map_err(|error| StoreError::new(&lock, error))?;
        }

        if left.is_empty() {
            // A mount point, or a directory whose parent belongs to another user, cannot be
            // removed. It is left empty.
            let _ = fs::remove_dir(&self.path);
        } else {
            sync_directory(&self.path).map_err(|error| StoreError::new(&self.path, error))?;
        }
        Ok(left)
    }

    /// The files, if they are not on a disk.
    pub(super) fn memory(&self) -> Option<&Memory> {
        match &self.place {
            Place::Memory(memory) => Some(memory),
            Place::Disk { .. } => None,
        }
    }

    pub(super) fn path_of(&self, file: StateFile) -> PathBuf {
        file.path_in(&self.path)
    }

    /// Sorted names of all directory entries. Invalid UTF-8 is replaced.
    pub(super) fn names(&self) -> Result<Vec<String>, StoreError> {
        if matches!(self.place, Place::Memory(_)) {
            return Ok(vec![]);
        }
        let names: io::Result<Vec<_>> = fs::read_dir(&self.path).and_then(|entries| {
            entries
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        });
        let mut names = names.map_err(|error| StoreError::new(&self.path, error))?;
        names.sort();
        Ok(names)
    }
}

/// Whether `name` is one of our files. The lock file and the reserves do not count.
pub(super) fn is_ours(name: &str) -> bool {
    let is_current = name.trim_end_matches(MIRROR).ends_with(EXTENSION);
    is_current || fate_of(name).is_some() || is_temporary(name)
}

/// Whether `name` is that of a temporary file.
pub(super) fn is_temporary(name: &str) -> bool {
    name.starts_with('.') && name.contains(EXTENSION) && name.contains(durable::TEMPORARY)
}

/// Reads and verifies the frames of `file` at `path`. `None` if there is nothing.
pub(super) fn open(file: StateFile, path: &Path) -> Result<Option<frame::Opened>, StoreError> {
    let os = |error| StoreError::new(path, error);
    let opened = match File::open(path) {
        Ok(opened) => opened,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(os(error)),
    };

    let metadata = opened.metadata().map_err(os)?;
    check_owner(path, &metadata)?;
    if is_open_to_others(path, &metadata) {
        return Err(too_open(path, &metadata));
    }

    let bytes = read_frame(opened, &metadata).map_err(os)?;
    let opened = frame::open_file(file.name(), bytes)
        .map_err(|damage| StoreError::corrupt(file, path, damage))?;
    if opened.is_torn() {
        tracing::warn!("ignoring the incomplete last change in {}", path.display());
    }
    Ok(Some(opened))
}

/// Erases a file if it exists. It is renamed first: a power failure while it is overwritten must not
/// leave a damaged file under its name.
pub(super) fn discard(path: &Path) -> io::Result<()> {
    let name = path.file_name().unwrap_or_default().display();
    let doomed = path.with_file_name(format!(".{name}{}0", durable::TEMPORARY));
    match durable::rename(path, &doomed).and_then(|()| erase(&doomed)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Overwrites a file with zeros before removing it. The file system may still keep copies.
fn erase(path: &Path) -> io::Result<()> {
    if let Ok(mut file) = File::options().write(true).open(path) {
        let length = file.metadata()?.len();
        let zeros = io::copy(&mut io::repeat(0).take(length), &mut file);
        if zeros.is_ok() {
            let _ = file.sync_all();
        }
    }
    fs::remove_file(path)
}

fn check_owner(path: &Path, metadata: &fs::Metadata) -> Result<(), StoreError> {
    let owner = owner(path, metadata);
    let us = effective_uid();
    if owner == us {
        Ok(())
    } else {
        Err(StoreError::WrongOwner {
            path: path.to_owned(),
            owner,
            us,
        })
    }
}

/// Restricts an empty directory to its owner. A directory with files may be in use by others, so it
/// is rejected instead.
fn restrict_to_owner(path: &Path, metadata: &fs::Metadata) -> Result<(), StoreError> {
    let os = |error| StoreError::new(path, error);
    if fs::read_dir(path).map_err(os)?.next().is_some() {
        return Err(too_open(path, metadata));
    }
    make_directory_private(path).map_err(os)
}

fn too_open(path: &Path, metadata: &fs::Metadata) -> StoreError {
    let wanted = if metadata.is_dir() { 0o700 } else { 0o600 };
    StoreError::TooOpen {
        path: path.to_owned(),
        mode: mode(path, metadata) & 0o777,
        wanted,
    }
}

/// Reads a state file, up to the maximum size of a frame. One extra byte detects a file that grows
/// while it is read.
pub(super) fn read_frame(file: File, metadata: &fs::Metadata) -> io::Result<Zeroizing<Vec<u8>>> {
    read_up_to(
        file,
        usize::try_from(metadata.len())
            .unwrap_or(usize::MAX)
            .min(frame::FRAME_SIZE_MAX)
            + 1,
    )
}

/// Reads until the file ends, or `size` bytes are read.
fn read_up_to(mut file: File, size: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    // The vector must never be reallocated, because that would leave copies of keys in memory.
    let mut bytes = Zeroizing::new(vec![0; size]);
    let mut length = 0;
    while length < size {
        match file.read(&mut bytes[length..]) {
            Ok(0) => break,
            Ok(n) => length += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    bytes.truncate(length);
    Ok(bytes)
}

#[cfg(test)]
mod tests;
