//! Entries of the public directory.

use std::collections::BTreeMap;

use ed25519_dalek::SigningKey;
use minicbor::{Decode, Encode};

use crate::limits::{NAME_BYTES_MAX, VALUE_BYTES_MAX};
use crate::{Item, Topic};

/// The description of one service. Its text is untrusted.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Entry {
    /// The public name. Several keys can claim it.
    #[n(0)]
    pub title: String,
    /// The expiry time, in Unix seconds.
    #[n(1)]
    pub expires: u64,
    /// The link to the service.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub link: Vec<u8>,
    /// The link of an open network.
    #[n(3)]
    pub join: Option<String>,
}

impl Entry {
    /// The item that holds this entry, or `None` if it is too large.
    #[must_use]
    pub fn sign(&self, key: &SigningKey, topic: Topic, sequence: i64) -> Option<Item> {
        let value = minicbor::to_vec(self).ok().filter(|value| value.len() <= VALUE_BYTES_MAX)?;
        Some(Item::sign(key, topic.salt(), sequence, value))
    }

    /// The item that withdraws the entry of `key`. Its value is CBOR's null.
    #[must_use]
    pub fn tombstone(key: &SigningKey, topic: Topic, sequence: i64) -> Item {
        Item::sign(key, topic.salt(), sequence, vec![0xf6])
    }
}

/// The result of a search: the newest entry of each key.
#[derive(Debug, Default)]
pub struct Entries(pub BTreeMap<[u8; 32], Entry>);

impl Entries {
    /// Applies the next item of a search. An expired entry or a tombstone removes its predecessor.
    pub fn update(&mut self, item: &Item, unix_seconds: u64) {
        let entry = minicbor::decode::<Entry>(&item.value).ok();
        match entry.filter(|entry| entry.expires > unix_seconds && entry.title.len() <= NAME_BYTES_MAX) {
            Some(entry) => self.0.insert(item.key, entry),
            None => self.0.remove(&item.key),
        };
    }
}
