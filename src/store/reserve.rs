//! A reserve: disk space that is allocated in advance, so that one deferred file also survives a
//! reboot with a full disk. The ledger has one, because it contains the revocations and the policy.
//! So do the records, because they contain those decisions until they are converted from version 0.2.
//!
//! It is overwritten in place, because space that is freed would go to the program that fills the
//! disk. It contains a length of 32 bits, the name of the deferred copy, and a frame. After an
//! interrupted write, the frame does not verify, and the reserve is ignored. Read-only disks and
//! full copy-on-write file systems reject the write.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::PathBuf;

use platform::file::{allocate, open_in_place};
use zeroize::Zeroizing;

use super::deferred::copy_name;
use super::{StateDirectory, StateFile, frame};

/// The state files that have a reserve, each with the name of its reserve in the state directory.
const RESERVES: [(&str, &str); 2] = [("records", "reserve"), ("ledger", "reserve-ledger")];
/// Room for growth that even an empty file gets, in bytes: hundreds of revocations, or a long
/// policy.
const HEADROOM: u64 = 128 << 10;
/// A reserve lets its file double, but grow by at most this many bytes: tens of thousands of entries.
const GROWTH_MAX: usize = 8 << 20;

impl StateFile {
    /// Whether this file has a reserve.
    pub(crate) fn has_reserve(self) -> bool {
        self.reserve_name().is_some()
    }

    fn reserve_name(self) -> Option<&'static str> {
        let found = RESERVES.iter().find(|(file, _)| *file == self.name());
        found.map(|(_, reserve)| *reserve)
    }
}

impl StateDirectory {
    /// Allocates the reserve for a file that now has `size` bytes.
    ///
    /// # Errors
    /// The system's; the reserve keeps at least its size.
    pub fn reserve(&self, file: StateFile, size: usize) -> io::Result<()> {
        let reserve = open_in_place(&self.reserve_path(file)?)?;
        let grown = size + size.min(GROWTH_MAX);
        let wanted = (grown as u64).next_multiple_of(HEADROOM) + HEADROOM;
        if reserve.metadata()?.len() < wanted {
            allocate(&reserve, wanted)?;
        }
        Ok(())
    }

    /// Whether a file has ever been written here. Only a file with a reserve can tell.
    #[must_use]
    pub fn has_had(&self, file: StateFile) -> bool {
        self.reserve_path(file).is_ok_and(|path| path.exists())
    }

    /// Writes content that the disk has rejected to the reserve. It must not contain secrets.
    pub fn write_reserve(&self, file: StateFile, content: &[u8]) -> io::Result<()> {
        if self.read_reserve(file).is_some_and(|kept| *kept == content) {
            return Ok(());
        }
        let entry = [
            copy_name(self.path(), &file.file_name()).as_bytes(),
            &frame::seal(file, content),
        ]
        .concat();
        let length = u32::try_from(entry.len()).map_err(io::Error::other)?;
        let mut reserve = open_in_place(&self.reserve_path(file)?)?;
        reserve.write_all(&[&length.to_be_bytes()[..], &entry].concat())?;
        reserve.sync_all()
    }

    /// After a reboot, defers the write of the reserve's content again, unless `file` has been
    /// written since.
    pub fn resume_reserve(&self, file: StateFile) {
        if self.copy_of(file).is_none()
            && let Some(content) = self.read_reserve(file)
            && let Err(error) = self.write_or_defer(file, &content)
        {
            tracing::warn!("{error}");
        }
    }

    fn read_reserve(&self, file: StateFile) -> Option<Zeroizing<Vec<u8>>> {
        let mut reserve = self.reserve_path(file).and_then(File::open).ok()?;
        let mut length = [0; 4];
        reserve.read_exact(&mut length).ok()?;
        let length = u64::from(u32::from_be_bytes(length)).min(frame::FRAME_SIZE_MAX as u64);
        let mut entry = Vec::new();
        reserve.take(length).read_to_end(&mut entry).ok()?;
        frame::open(
            file,
            entry.strip_prefix(copy_name(self.path(), &file.file_name()).as_bytes())?,
        )
        .ok()
    }

    fn reserve_path(&self, file: StateFile) -> io::Result<PathBuf> {
        let name = file.reserve_name().ok_or(io::ErrorKind::NotFound)?;
        Ok(self.path().join(name))
    }
}

/// Whether `name` is that of a reserve.
pub(super) fn is_reserve(name: &str) -> bool {
    RESERVES.iter().any(|(_, reserve)| *reserve == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [StateFile; 2] = [
        StateFile::rebuildable("records"),
        StateFile::rebuildable("ledger"),
    ];

    #[test]
    fn each_file_resumes_from_its_own_reserve_and_a_wipe_removes_both() {
        let folder = tempfile::tempdir().unwrap();
        let directory = StateDirectory::open(&folder.path().join("state")).unwrap();
        for file in FILES {
            directory.write(file, b"old").unwrap();
            directory.reserve(file, 3).unwrap();
            let rejected = file.name().as_bytes();
            directory.write_reserve(file, rejected).unwrap();
        }

        for file in FILES {
            directory.resume_reserve(file);
            let content = directory.read(file).unwrap().unwrap();
            assert_eq!(*content, file.name().as_bytes());
        }
        assert!(directory.wipe().unwrap().is_empty());
    }
}
