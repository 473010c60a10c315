//! Appends to the large files, so that a change writes about its own size.
//!
//! Each part is a frame of its own, and is synced before it is acknowledged. A frame is only written
//! directly after an intact one, so a torn frame is always the last, and a reader ignores it.
//!
//! Must never: change a file other than the one that this process has last read or written. In all
//! other cases, the caller replaces the file with [`StateDirectory::continued`].

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Mutex;

use platform::file::{has_other_names, open_in_place, version};
use platform::sync::lock;
use zeroize::Zeroizing;

use super::{CONTENT_SIZE_MAX, Class, StateDirectory, StateFile, StoreError, frame, mirror};

/// Whether the file with this name may have more than one frame.
pub(super) fn grows(name: &str) -> bool {
    ["ledger", "records"].contains(&name)
}

/// The growing files that end with an intact frame, by name.
#[derive(Debug, Default)]
pub(super) struct Ends(Mutex<BTreeMap<&'static str, End>>);

/// A file as this process has last read or written it.
#[derive(Debug, PartialEq, Eq)]
struct End {
    version: String,
    file_size: u64,
    content_size: usize,
}

impl End {
    fn new(metadata: &Metadata, content_size: usize) -> Self {
        Self {
            version: version(metadata),
            file_size: metadata.len(),
            content_size,
        }
    }
}

impl Ends {
    /// Notes the metadata of a file and the size of its content, or that nothing may be appended.
    pub(super) fn set(&self, file: StateFile, end: Option<(&Metadata, usize)>) {
        let mut ends = lock(&self.0);
        match end.filter(|_| grows(file.name)) {
            Some((metadata, size)) => ends.insert(file.name, End::new(metadata, size)),
            None => ends.remove(file.name),
        };
    }

    /// Notes a file that has just been written.
    pub(super) fn set_current(&self, file: StateFile, path: &Path, content_size: usize) {
        let metadata = fs::metadata(path).ok();
        self.set(file, metadata.as_ref().map(|it| (it, content_size)));
    }
}

impl StateDirectory {
    /// Appends to a file whose content has `offset` bytes. After a crash or a power failure, the file
    /// has all of the bytes or none.
    ///
    /// # Errors
    /// [`StoreError`]; the file keeps its content.
    pub fn append(&self, file: StateFile, offset: usize, bytes: &[u8]) -> Result<(), StoreError> {
        let path = file.path_in(self.path());
        if let Some(memory) = self.memory() {
            let is_appended = memory.append(file, offset, bytes);
            return is_appended.then_some(()).ok_or(StoreError::Changed(path));
        }

        let os = |error| StoreError::new(&path, error);
        let known = lock(&self.ends.0).remove(file.name);
        let metadata = fs::metadata(&path).map_err(os)?;
        // A backup with a hard link must not change, and a deferred write has later content.
        if known != Some(End::new(&metadata, offset))
            || has_other_names(&metadata)
            || self.copy_of(file).is_some()
        {
            return Err(StoreError::Changed(path));
        }

        let framed = frame::seal(file, bytes);
        let size = usize::try_from(metadata.len())
            .unwrap_or(usize::MAX)
            .saturating_add(framed.len());
        if size > CONTENT_SIZE_MAX {
            return Err(StoreError::TooLarge(path, size));
        }

        let opened = open_in_place(&path).map_err(os)?;
        write_tail(opened, metadata.len(), &framed).map_err(os)?;
        self.ends.set_current(file, &path, offset + bytes.len());
        if file.class == Class::Precious {
            mirror::append(&path, metadata.len(), &framed);
        }
        Ok(())
    }

    /// The whole content of a file after an append, for a write that replaces or defers it.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Changed`] unless its content has `offset` bytes.
    pub fn read_with_appended(
        &self,
        file: StateFile,
        offset: usize,
        bytes: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, StoreError> {
        let content = self.read(file)?.filter(|content| content.len() == offset);
        let mut content = content.ok_or_else(|| StoreError::Changed(file.path_in(self.path())))?;
        content.extend_from_slice(bytes);
        Ok(content)
    }
}

/// Writes after the first `size` bytes of a file, and syncs it.
pub(super) fn write_tail(mut file: File, size: u64, bytes: &[u8]) -> io::Result<()> {
    file.seek(SeekFrom::Start(size))?;
    let written = file.write_all(bytes).and_then(|()| file.sync_data());
    if written.is_err() {
        let _readers_ignore_a_torn_frame = file.set_len(size).and_then(|()| file.sync_all());
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Damage, Found, survey};

    const LEDGER: StateFile = StateFile::rebuildable("ledger");

    /// A directory whose ledger is `first`, and then `second`, in two frames.
    fn two_frames() -> (tempfile::TempDir, StateDirectory) {
        let folder = tempfile::tempdir().unwrap();
        let directory = StateDirectory::open(&folder.path().join("state")).unwrap();
        directory.write(LEDGER, b"first").unwrap();
        directory.append(LEDGER, 5, b"second").unwrap();
        (folder, directory)
    }

    fn content(directory: &StateDirectory) -> Vec<u8> {
        directory.read(LEDGER).unwrap().unwrap().to_vec()
    }

    #[test]
    fn an_append_adds_one_frame_also_in_the_next_process() {
        let (_folder, directory) = two_frames();
        let state = directory.path().to_owned();
        let before = fs::read(LEDGER.path_in(&state)).unwrap();
        drop(directory);

        let directory = StateDirectory::open(&state).unwrap();
        assert_eq!(content(&directory), b"firstsecond");
        directory.append(LEDGER, 11, b"third").unwrap();
        let after = fs::read(LEDGER.path_in(&state)).unwrap();
        assert_eq!(
            after,
            [&before[..], &frame::seal(LEDGER, b"third")].concat()
        );
    }

    #[test]
    fn a_tail_that_is_cut_or_damaged_anywhere_loses_no_earlier_part() {
        let (_folder, directory) = two_frames();
        let path = LEDGER.path_in(directory.path());
        let acknowledged = fs::read(&path).unwrap();
        let third = frame::seal(LEDGER, b"third");

        for at in 0..third.len() {
            let mut flipped = third.to_vec();
            flipped[at] ^= 1;
            let zeroed = [&third[..at], &vec![0; third.len() - at]].concat();
            for tail in [&third[..at], &flipped, &zeroed] {
                fs::write(&path, [&acknowledged[..], tail].concat()).unwrap();
                assert_eq!(content(&directory), b"firstsecond", "byte {at}");
                assert_eq!(survey(directory.path()).unwrap()[0].1, Found::Whole);

                // A frame after the torn one would be lost.
                let appended = directory.append(LEDGER, 11, b"4th");
                assert_eq!(appended.is_ok(), tail.is_empty(), "byte {at}");
                if appended.is_err() {
                    assert_eq!(
                        *directory.read_with_appended(LEDGER, 11, b"4th").unwrap(),
                        b"firstsecond4th"
                    );
                }
            }
        }
    }

    #[test]
    fn damage_before_an_intact_frame_makes_the_whole_file_corrupt() {
        let (_folder, directory) = two_frames();
        let path = LEDGER.path_in(directory.path());
        let mut bytes = fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        bytes.extend(frame::seal(LEDGER, b"third").iter());
        fs::write(&path, &bytes).unwrap();

        assert_eq!(
            survey(directory.path()).unwrap()[0].1,
            Found::Damaged(Damage::Digest)
        );
        let read = directory.read(LEDGER);
        assert!(matches!(read, Err(StoreError::Corrupt { .. })));
    }

    #[test]
    fn nothing_is_appended_to_other_content_or_to_a_backup() {
        let (folder, directory) = two_frames();
        let path = LEDGER.path_in(directory.path());
        let is_refused = |offset| {
            matches!(
                directory.append(LEDGER, offset, b"x"),
                Err(StoreError::Changed(_))
            )
        };
        assert!(is_refused(5));
        directory.read_with_appended(LEDGER, 5, b"x").unwrap_err();

        fs::hard_link(&path, folder.path().join("backup")).unwrap();
        assert!(is_refused(11));

        directory.write(LEDGER, b"first").unwrap();
        fs::write(&path, frame::seal(LEDGER, b"restored")).unwrap();
        assert!(is_refused(5));
    }
}
