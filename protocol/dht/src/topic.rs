//! The public directory: entries, and a topic's list of them, encoded in the port numbers of
//! announcements.
//!
//! An entry's target has 160 bits. The first 16 are its *tag*, which the owner announces in the
//! topic's list. The others are its *pointer*: twelve ports under an infohash of that tag, each
//! with a position and twelve bits.

use std::collections::BTreeMap;

use ed25519_dalek::SigningKey;
use minicbor::{Decode, Encode};

use crate::limits::{LIST_MARGIN_SECONDS, LIST_SLOT_SECONDS, NAME_BYTES_MAX, VALUE_BYTES_MAX};
use crate::store::{Announcements, Content, Store};
use crate::{Id, Item};

/// A subject under which entries are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Topic(pub(crate) Id);

impl Topic {
    /// The topic of this name. Case and surrounding spaces are ignored.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(Id::of(&[
            b"hopmesh topic 1:",
            name.trim().to_lowercase().as_bytes(),
        ]))
    }

    /// The salt of entries. It is signed, so a stranger cannot list an entry under another topic.
    pub(crate) fn salt(&self) -> &[u8] {
        &self.0.0
    }

    pub(crate) fn list(self, unix_seconds: u64) -> Id {
        self.0.sibling("list", unix_seconds / LIST_SLOT_SECONDS)
    }

    pub(crate) fn pointer(self, tag: u16) -> Id {
        self.0.sibling("pointer", tag.into())
    }

    pub(crate) fn enlist(self, key: &[u8; 32], unix_seconds: u64) -> Store {
        let (tag, ports) = encode_pointer(Id::of(&[key, self.salt()]));
        let ports = Announcements::from([
            (self.pointer(tag), ports.into_iter().map(Some).collect()),
            (
                self.list(unix_seconds.saturating_sub(LIST_MARGIN_SECONDS)),
                vec![Some(tag)],
            ),
            (
                self.list(unix_seconds + LIST_MARGIN_SECONDS),
                vec![Some(tag)],
            ),
        ]);
        Store::new(Content::Announcements {
            base: self.pointer(tag),
            ports,
            closest: None,
        })
    }
}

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
        let value = minicbor::to_vec(self)
            .ok()
            .filter(|value| value.len() <= VALUE_BYTES_MAX)?;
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
        match entry
            .filter(|entry| entry.expires > unix_seconds && entry.title.len() <= NAME_BYTES_MAX)
        {
            Some(entry) => self.0.insert(item.key, entry),
            None => self.0.remove(&item.key),
        };
    }
}

/// The tag and the ports of the pointer to `target`.
pub(crate) fn encode_pointer(target: Id) -> (u16, Vec<u16>) {
    let [high, low, rest @ ..] = target.0;
    let split = |&[a, b, c]: &[u8; 3]| {
        [
            u16::from_be_bytes([a, b]) >> 4,
            u16::from_be_bytes([b, c]) & 0xfff,
        ]
    };
    let parts = rest.as_chunks().0.iter().flat_map(split);
    let ports = parts
        .zip(1..)
        .map(|(part, position)| (position << 12) | part);
    (u16::from_be_bytes([high, low]), ports.collect())
}

/// The parts of a pointer that have arrived.
#[derive(Default)]
pub(crate) struct Pointer([Option<u16>; 12]);

impl Pointer {
    pub(crate) fn add(&mut self, port: u16) {
        if let Some(part) = usize::from(port >> 12)
            .checked_sub(1)
            .and_then(|index| self.0.get_mut(index))
        {
            *part = Some(port & 0xfff);
        }
    }

    pub(crate) fn target(&self, tag: u16) -> Option<Id> {
        let mut bytes = tag.to_be_bytes().to_vec();
        for &[first, second] in self.0.as_chunks().0 {
            bytes.extend(&((u32::from(first?) << 12) | u32::from(second?)).to_be_bytes()[1..]);
        }
        bytes.try_into().ok().map(Id)
    }
}
