//! A map on disk, as a log of changes.
//!
//! The file is a sequence of batches: a length, a CRC-32, and changes. A change is a key and a value, each with its
//! length; the length [`DELETED`] stands for no value. Numbers have 32 bits and are big-endian. A batch costs one
//! `write`, which survives the death of the process. An incomplete batch has no effect.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use bytes::{Buf, BufMut, Bytes};
use sdk::durable::{self, PRIVATE, Replacement};

use crate::limits::JOURNAL_SLACK;

const DELETED: u32 = u32::MAX;

/// The content of a journal.
pub(crate) type Entries = BTreeMap<Bytes, Bytes>;

pub(crate) struct Journal {
    path: PathBuf,
    file: File,
    /// The changes since the last commit.
    batch: Vec<u8>,
    /// Bytes that may be appended before the file is rewritten.
    bytes_left: u64,
}

impl Journal {
    /// Reads the file, or creates it.
    pub(crate) fn open(path: &Path) -> Result<(Self, Entries)> {
        let opened = read(path).and_then(|entries| Ok((rewrite(path, &entries)?, entries)));
        opened.with_context(|| write_error(path))
    }

    /// Adds a change to the next commit.
    pub(crate) fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        encode_change(&mut self.batch, key, value);
    }

    /// Writes the changes, and returns whether there were any. After an error, they stay for the next commit.
    pub(crate) fn commit(&mut self) -> Result<bool> {
        if self.batch.is_empty() {
            return Ok(false);
        }
        let batch = encode_batch(&self.batch);
        // A failed write leaves `bytes_left` at 0, so the next commit first removes its incomplete batch.
        if self.bytes_left == 0 {
            let (compact, _) = Self::open(&self.path)?;
            self.file = compact.file;
            self.bytes_left = compact.bytes_left;
        }
        let bytes_left = std::mem::take(&mut self.bytes_left);
        self.file.write_all(&batch).with_context(|| write_error(&self.path))?;
        self.bytes_left = bytes_left.saturating_sub(batch.len() as u64);
        self.batch = vec![];
        Ok(true)
    }

    /// Makes the commits so far survive a power failure.
    pub(crate) fn sync(&self) -> impl Future<Output = Result<()>> + use<> {
        let file = self.file.try_clone();
        let message = write_error(&self.path);
        async { tokio::task::spawn_blocking(|| file?.sync_data()).await?.context(message) }
    }
}

fn read(path: &Path) -> io::Result<Entries> {
    let file = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => vec![],
        file => file?,
    };
    let mut rest = &file[..];
    let mut entries = Entries::new();
    while !rest.is_empty() {
        if decode_batch(&mut rest, &mut entries).is_none() {
            let copy = path.with_extension("damaged");
            durable::write(&copy, &file, PRIVATE)?;
            tracing::warn!(
                "the end of {} is unreadable and is skipped; {} is a copy",
                path.display(),
                copy.display()
            );
            break;
        }
    }
    Ok(entries)
}

fn rewrite(path: &Path, entries: &Entries) -> io::Result<Journal> {
    let replacement = Replacement::begin(path, PRIVATE)?;
    let mut file = io::BufWriter::new(replacement.file());
    for (key, value) in entries {
        let mut change = vec![];
        encode_change(&mut change, key, Some(value));
        file.write_all(&encode_batch(&change))?;
    }
    file.into_inner()?;
    let file = replacement.commit()?;
    let bytes_left = file.metadata()?.len() + JOURNAL_SLACK;
    Ok(Journal { path: path.to_owned(), file, batch: vec![], bytes_left })
}

fn encode_change(batch: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>) {
    for field in [Some(key), value] {
        batch.put_u32(field.map_or(DELETED, |bytes| bytes.len() as u32));
        batch.put_slice(field.unwrap_or_default());
    }
}

fn encode_batch(changes: &[u8]) -> Vec<u8> {
    [&(changes.len() as u32).to_be_bytes(), &crc32fast::hash(changes).to_be_bytes(), changes].concat()
}

fn decode_batch(rest: &mut &[u8], entries: &mut Entries) -> Option<()> {
    let length = rest.try_get_u32().ok()?;
    let checksum = rest.try_get_u32().ok()?;
    let mut changes =
        rest.split_off(..length as usize).filter(|changes| crc32fast::hash(changes) == checksum)?;
    while let Ok(length) = changes.try_get_u32() {
        let key = Bytes::copy_from_slice(changes.split_off(..length as usize)?);
        match changes.try_get_u32().ok()? {
            DELETED => entries.remove(&key),
            length => entries.insert(key, Bytes::copy_from_slice(changes.split_off(..length as usize)?)),
        };
    }
    Some(())
}

fn write_error(path: &Path) -> String {
    format!("cannot write {}; check the free space and the permissions", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_or_damaged_batch_is_skipped_entirely() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let (mut journal, _) = Journal::open(&path).unwrap();
        journal.set(b"a", Some(b"1"));
        journal.commit().unwrap();
        let first = fs::read(&path).unwrap().len();
        journal.set(b"a", None);
        journal.set(b"b", Some(b""));
        journal.commit().unwrap();
        let mut whole = fs::read(&path).unwrap();
        assert_eq!(read(&path).unwrap(), [("b".into(), "".into())].into());
        whole[first + 12] ^= 1;
        for length in first..=whole.len() {
            fs::write(&path, &whole[..length]).unwrap();
            assert_eq!(read(&path).unwrap(), [("a".into(), "1".into())].into());
        }
        assert_eq!(fs::read(path.with_extension("damaged")).unwrap(), whole);
    }

    #[test]
    fn the_file_does_not_grow_with_the_number_of_changes() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let (mut journal, _) = Journal::open(&path).unwrap();
        for round in 0..100 {
            journal.set(b"key", Some(&[round; 100_000]));
            journal.commit().unwrap();
            assert!(fs::metadata(&path).unwrap().len() < JOURNAL_SLACK + 400_000);
        }
        assert_eq!(read(&path).unwrap()[&b"key"[..]][0], 99);
    }
}
