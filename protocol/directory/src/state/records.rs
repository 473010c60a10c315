//! The records on disk: a sequence of CBOR items (RFC 8742), so that a change is appended.
//!
//! The file begins with an array of records. A byte string after it is a record, and replaces the
//! one with the same key. A number is the hash of a key whose record was removed.

use std::collections::BTreeMap;

use minicbor::Decoder;
use minicbor::bytes::ByteSlice;
use minicbor::data::Type;
use wire::{Record, cbor};
use zeroize::Zeroizing;

use component::state::{StateError, encode};

/// The content of [`component::state::StateFile::Records`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredRecords {
    /// The records that count, ordered by key.
    pub records: Vec<Record>,
    /// The number of items, including removals and the records that no longer count.
    pub items: usize,
    /// The size of the content in bytes.
    pub size: usize,
}

/// Encodes a whole [`component::state::StateFile::Records`].
#[must_use]
pub fn encode_records<'a>(records: impl Iterator<Item = &'a Record>) -> Zeroizing<Vec<u8>> {
    let list: Vec<&ByteSlice> = records.map(|record| record.bytes().into()).collect();
    encode(&list)
}

/// Encodes the items that continue the file: the hash of each key, and its new record if any.
pub fn encode_record_changes(changes: &[(u64, Option<Record>)]) -> Zeroizing<Vec<u8>> {
    let item = |(hash, record): &(u64, Option<Record>)| match record {
        Some(record) => cbor::encode(&<&ByteSlice>::from(record.bytes())),
        None => cbor::encode(hash),
    };
    Zeroizing::new(changes.iter().flat_map(item).collect())
}

/// Decodes [`component::state::StateFile::Records`]. Signatures are not verified again, and
/// malformed records are skipped.
///
/// # Errors
/// [`StateError::Malformed`].
pub fn decode_records(bytes: &[u8]) -> Result<StoredRecords, StateError> {
    read(bytes).map_err(|_| StateError::Malformed)
}

fn read(bytes: &[u8]) -> Result<StoredRecords, minicbor::decode::Error> {
    let mut decoder = Decoder::new(bytes);
    decoder.array()?;

    let mut latest = BTreeMap::new();
    let mut items = 0;
    while decoder.position() < bytes.len() {
        items += 1;
        if decoder.datatype()? != Type::Bytes {
            latest.remove(&decoder.u64()?);
        } else if let Ok(record) = Record::restore(decoder.bytes()?) {
            latest.insert(record.key_hash(), record);
        }
    }

    let mut records: Vec<Record> = latest.into_values().collect();
    records.sort_by_cached_key(Record::key);
    Ok(StoredRecords {
        records,
        items,
        size: bytes.len(),
    })
}
