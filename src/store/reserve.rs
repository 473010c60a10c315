//! The reserve: disk space that is allocated in advance, so that one deferred file also survives a
//! reboot with a full disk. The node uses it for its records, which include revocations and the
//! policy.
//!
//! It is overwritten in place, because space that is freed would go to the program that fills the
//! disk. It contains a length of 32 bits, the name of the deferred copy, and a frame. After an
//! interrupted write, the frame does not verify, and the reserve is ignored. Read-only disks and
//! full copy-on-write file systems reject the write.

use std::fs::File;
use std::io::{self, Read, Write};

use platform::file::{allocate, open_in_place};
use zeroize::Zeroizing;

use super::deferred::copy_name;
use super::{StateDirectory, StateFile, frame};

/// Name of the reserve inside the state directory.
pub(super) const RESERVE_FILE: &str = "reserve";
/// Room for growth in addition to twice the content, in bytes: hundreds of revocations, or a long
/// policy.
const HEADROOM: u64 = 128 << 10;

impl StateDirectory {
    /// Allocates the reserve for a file that now has `size` bytes.
    ///
    /// # Errors
    /// The system's; the reserve keeps at least its size.
    pub fn reserve(&self, size: usize) -> io::Result<()> {
        let reserve = self.open_reserve()?;
        let wanted = (2 * size as u64).next_multiple_of(HEADROOM) + HEADROOM;
        if reserve.metadata()?.len() < wanted {
            allocate(&reserve, wanted)?;
        }
        Ok(())
    }

    /// Writes content that the disk has rejected to the reserve. It must not contain secrets.
    ///
    /// # Errors
    /// The system's.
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
        let mut reserve = self.open_reserve()?;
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
        let mut reserve = File::open(self.path().join(RESERVE_FILE)).ok()?;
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

    fn open_reserve(&self) -> io::Result<File> {
        open_in_place(&self.path().join(RESERVE_FILE))
    }
}
