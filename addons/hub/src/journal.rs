//! Reads the journals in which commit 3b3775b and its successors kept the hub's state.
//!
//! The file is a sequence of batches: a length, a CRC-32, and changes. A change is a key and a
//! value, each with its length; the length [`DELETED`] stands for no value. Numbers have 32 bits
//! and are big-endian. An incomplete batch has no effect.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use bytes::{Buf, Bytes};
use sdk::durable::{self, PRIVATE};

use crate::store::Entries;

const DELETED: u32 = u32::MAX;

/// The content of a journal, which is empty if there is no such file.
pub(crate) fn read(path: &Path) -> Result<Entries> {
    let file = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => vec![],
        file => file.with_context(|| failure(path))?,
    };
    let mut rest = &file[..];
    let mut entries = Entries::new();
    while !rest.is_empty() {
        if decode_batch(&mut rest, &mut entries).is_none() {
            let copy = path.with_extension("damaged");
            durable::write(&copy, &file, PRIVATE).with_context(|| failure(path))?;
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

/// Removes a journal whose content is stored elsewhere. It must not come back after a power
/// failure.
pub(crate) fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| path.parent().map_or(Ok(()), durable::sync_directory)),
    }
    .with_context(|| failure(path))
}

fn decode_batch(rest: &mut &[u8], entries: &mut Entries) -> Option<()> {
    let length = rest.try_get_u32().ok()?;
    let checksum = rest.try_get_u32().ok()?;
    let mut changes = rest
        .split_off(..length as usize)
        .filter(|changes| crc32fast::hash(changes) == checksum)?;
    while let Ok(length) = changes.try_get_u32() {
        let key = Bytes::copy_from_slice(changes.split_off(..length as usize)?);
        match changes.try_get_u32().ok()? {
            DELETED => entries.remove(&key),
            length => entries.insert(
                key,
                Bytes::copy_from_slice(changes.split_off(..length as usize)?),
            ),
        };
    }
    Some(())
}

fn failure(path: &Path) -> String {
    format!(
        "cannot convert {}; check the free space and the permissions",
        path.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(changes: &[u8]) -> Vec<u8> {
        [
            &(changes.len() as u32).to_be_bytes(),
            &crc32fast::hash(changes).to_be_bytes(),
            changes,
        ]
        .concat()
    }

    #[test]
    fn a_truncated_or_damaged_batch_is_skipped_entirely() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let first = batch(b"\0\0\0\x01a\0\0\0\x011");
        let mut whole = [
            first.clone(),
            batch(b"\0\0\0\x01a\xff\xff\xff\xff\0\0\0\x01b\0\0\0\0"),
        ]
        .concat();
        fs::write(&path, &whole).unwrap();
        assert_eq!(read(&path).unwrap(), [("b".into(), "".into())].into());
        whole[first.len() + 12] ^= 1;
        for length in first.len()..=whole.len() {
            fs::write(&path, &whole[..length]).unwrap();
            assert_eq!(read(&path).unwrap(), [("a".into(), "1".into())].into());
        }
        assert_eq!(fs::read(path.with_extension("damaged")).unwrap(), whole);
    }
}
