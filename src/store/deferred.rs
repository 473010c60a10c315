//! Writes that wait for the disk. Their content is in the spare directory ([`platform::spare`]),
//! where reads find it.
//!
//! The name of a copy says which version of the file on the disk it replaces. If anything changes
//! that file, such as a later write or a restored backup, the copy no longer counts.

use std::fs;
use std::path::{Path, PathBuf};

use platform::{durable, spare};
use zeroize::Zeroizing;

use super::{EXTENSION, StateDirectory, StateFile, StoreError, frame, mirror};

/// Separates the name of a file from the version that its copy replaces.
const REPLACES: char = '@';

impl StateDirectory {
    /// Like [`StateDirectory::write`], but defers a write that the disk rejects. Use it for content
    /// that may be lost in a reboot.
    ///
    /// # Errors
    /// The disk's error, if the write cannot be deferred either.
    pub fn write_or_defer(&self, file: StateFile, content: &[u8]) -> Result<(), StoreError> {
        self.write(file, content)
            .or_else(|error| self.defer(file, content).map_err(|_| error))
    }

    /// Keeps content that the disk has rejected, until [`StateDirectory::catch_up`] saves it or the
    /// machine reboots. Reads return it meanwhile, also in other processes.
    ///
    /// # Errors
    /// [`StoreError`] if `/run` is not writable.
    pub fn defer(&self, file: StateFile, content: &[u8]) -> Result<(), StoreError> {
        let framed = frame::seal(file, content);
        let deferred = spare::create(self.path()).and_then(|spare| {
            durable::write(
                &spare.join(copy_name(self.path(), &file.file_name())),
                &framed,
                durable::PRIVATE,
            )
        });
        deferred.map_err(|error| StoreError::new(&file.path_in(self.path()), error))
    }

    /// The files whose writes are deferred, without their extension, in alphabetical order.
    #[must_use]
    pub fn deferred(&self) -> Vec<String> {
        let names = self
            .copies()
            .into_iter()
            .filter_map(|copy| self.replaced_by(&copy));
        names
            .map(|name| name.trim_end_matches(EXTENSION).to_owned())
            .collect()
    }

    /// Saves the deferred writes in alphabetical order, and removes the copies that no longer
    /// count.
    ///
    /// # Errors
    /// The first [`StoreError`]; the remaining writes stay deferred.
    pub fn catch_up(&self) -> Result<(), StoreError> {
        for copy in self.copies() {
            if let Some(name) = self.replaced_by(&copy) {
                let path = self.path().join(name);
                let os = |error| StoreError::new(&path, error);
                let framed = Zeroizing::new(fs::read(&copy).map_err(os)?);
                durable::write_secret(&path, &framed).map_err(os)?;
                if mirror::mirror_of(&path).exists() {
                    mirror::replace(&path, &framed);
                }
            }
            fs::remove_file(&copy).map_err(|error| StoreError::new(&copy, error))?;
        }
        self.remove_spare();
        Ok(())
    }

    /// The copy with the latest content of `file`, if its write is deferred.
    pub(super) fn copy_of(&self, file: StateFile) -> Option<PathBuf> {
        let copy = spare::find(self.path())?.join(copy_name(self.path(), &file.file_name()));
        copy.exists().then_some(copy)
    }

    /// All copies, sorted. Some of them may no longer count.
    pub(super) fn copies(&self) -> Vec<PathBuf> {
        let entries = spare::find(self.path())
            .into_iter()
            .flat_map(fs::read_dir)
            .flatten()
            .flatten();
        let copies = entries.filter(|entry| entry.file_name().to_string_lossy().contains(REPLACES));
        let mut copies: Vec<PathBuf> = copies.map(|entry| entry.path()).collect();
        copies.sort();
        copies
    }

    /// Removes the spare directory if it is empty.
    pub(super) fn remove_spare(&self) {
        let _contains_the_socket = spare::find(self.path()).map(fs::remove_dir);
    }

    /// The name of the file that a copy replaces; `None` if the copy no longer counts.
    fn replaced_by(&self, copy: &Path) -> Option<String> {
        let copy = copy.file_name()?.to_str()?;
        let (name, _) = copy.split_once(REPLACES)?;
        (copy == copy_name(self.path(), name)).then(|| name.to_owned())
    }
}

/// The name of the copy that replaces the present version of the file `name`.
pub(super) fn copy_name(directory: &Path, name: &str) -> String {
    match fs::metadata(directory.join(name)) {
        Ok(file) => format!("{name}{REPLACES}{}", platform::file::version(&file)),
        Err(_) => format!("{name}{REPLACES}none"),
    }
}
