//! The ledger on disk: a sequence of CBOR items (RFC 8742), so that a change is appended.
//!
//! A byte string is an entry, and comes after its parents. An array lists the removals that this
//! node has applied and that have become void, and replaces the list before it.
//!
//! An empty byte string stands for entries that were lost. Only then may an entry lack its parents.

use std::collections::BTreeSet;

use minicbor::Decoder;
use minicbor::bytes::ByteSlice;
use minicbor::data::Type;
use wire::ledger::ENTRY_LENGTH_MAX;
use wire::{EntryId, NetworkId, cbor};

use crate::Entry;

/// A ledger on disk, or a part that continues one. Its entries are not verified again.
///
/// It is a single allocation, which returns to the system when the ledger has been restored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredLedger {
    bytes: Vec<u8>,
    /// The offset of the first item.
    start: usize,
    voided: Vec<EntryId>,
}

impl StoredLedger {
    /// Encoded entries, parents first, and no void removals.
    pub fn of<E: std::ops::Deref<Target: AsRef<[u8]>>>(
        entries: impl IntoIterator<Item = E>,
    ) -> Self {
        let mut stored = Self::default();
        for entry in entries {
            stored.push((*entry).as_ref());
        }
        stored
    }

    /// Takes the content of a file. `None` if it is not such a sequence.
    #[must_use]
    pub fn parse(bytes: Vec<u8>) -> Option<Self> {
        let start = start_of_items(&bytes);
        let mut voided = vec![];
        let mut decoder = Decoder::new(&bytes[start..]);
        while start + decoder.position() < bytes.len() {
            if decoder.datatype().ok()? == Type::Bytes {
                decoder.bytes().ok()?;
            } else {
                voided = decoder.decode().ok()?;
            }
        }
        Some(Self {
            bytes,
            start,
            voided,
        })
    }

    /// Collects every entry that still verifies in damaged files, and notes that others were lost.
    pub fn salvage(files: impl IntoIterator<Item: AsRef<[u8]>>, network: &NetworkId) -> Self {
        let mut stored = Self::default();
        stored.push_loss();

        let mut found = BTreeSet::new();
        for file in files {
            let file = file.as_ref();
            let candidates = (0..file.len()).filter_map(|at| entry_at(&file[at..], network));
            for entry in candidates {
                if !found.contains(&entry.id())
                    && let Ok(entry) = entry.verified()
                {
                    found.insert(entry.id());
                    stored.push(&entry.encode());
                }
            }
        }
        stored
    }

    /// Notes that entries were lost.
    pub(crate) fn push_loss(&mut self) {
        self.push(&[]);
    }

    /// Appends an encoded entry.
    pub fn push(&mut self, entry: &[u8]) {
        self.bytes.extend(cbor::encode(&<&ByteSlice>::from(entry)));
    }

    /// Appends a new list of void removals.
    pub fn push_voided(&mut self, voided: Vec<EntryId>) {
        self.bytes.extend(cbor::encode(&voided));
        self.voided = voided;
    }

    /// The encoded entries, parents first.
    pub fn entries(&self) -> impl Iterator<Item = &[u8]> {
        let mut decoder = Decoder::new(&self.bytes[self.start..]);
        std::iter::from_fn(move || {
            while decoder.datatype().ok()? != Type::Bytes {
                decoder.skip().ok()?;
            }
            decoder.bytes().ok()
        })
    }

    /// The removals that this node has applied, and that have become void.
    #[must_use]
    pub fn voided(&self) -> &[EntryId] {
        &self.voided
    }

    /// The size of the content in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The content for the file.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// The entry with which these bytes begin. Its signature is not verified.
fn entry_at(bytes: &[u8], network: &NetworkId) -> Option<Entry> {
    let mut decoder = Decoder::new(&bytes[..bytes.len().min(ENTRY_LENGTH_MAX)]);
    let _body_and_signature: (&ByteSlice, &ByteSlice) = decoder.decode().ok()?;
    Entry::parse_unverified(&bytes[..decoder.position()], network).ok()
}

/// The first form of the file was a pair of arrays: the entries, and the void removals. Without
/// the heads of the pair and of its first array, that is a sequence too.
fn start_of_items(bytes: &[u8]) -> usize {
    let mut decoder = Decoder::new(bytes);
    let is_pair = decoder.array().is_ok_and(|length| length == Some(2)) && decoder.array().is_ok();
    if is_pair { decoder.position() } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: [EntryId; 2] = [EntryId([1; 32]), EntryId([2; 32])];

    #[test]
    fn appended_parts_add_entries_and_replace_the_void_removals() {
        let mut first = StoredLedger::default();
        first.push_voided(IDS.to_vec());
        first.push(b"a");
        let mut second = StoredLedger::of([&b"b"[..]]);
        second.push_voided(vec![IDS[1]]);
        let third = StoredLedger::of([&b"c"[..]]);

        let bytes = [first, second, third]
            .map(StoredLedger::into_bytes)
            .concat();
        let stored = StoredLedger::parse(bytes.clone()).unwrap();
        assert!(stored.entries().eq([b"a", b"b", b"c"]));
        assert_eq!(stored.voided(), [IDS[1]]);
        assert_eq!(StoredLedger::parse(bytes[..bytes.len() - 1].to_vec()), None);
    }

    #[test]
    fn the_first_form_is_read_and_continued() {
        let entries = vec![<&ByteSlice>::from(&b"a"[..])];
        let mut bytes = cbor::encode(&(entries, IDS.to_vec()));
        bytes.extend(StoredLedger::of([&b"b"[..]]).into_bytes());

        let stored = StoredLedger::parse(bytes).unwrap();
        assert!(stored.entries().eq([b"a", b"b"]));
        assert_eq!(stored.voided(), IDS);
    }
}
