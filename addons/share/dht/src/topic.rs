//! A topic's list of entries, encoded in the port numbers of announcements.
//!
//! An entry's target has 160 bits. The first 16 are its *tag*, which the owner announces in the topic's list. The
//! others are its *pointer*: twelve ports under an infohash of that tag, each with a position and twelve bits.

use crate::Id;
use crate::limits::{LIST_MARGIN_SECONDS, LIST_SLOT_SECONDS};
use crate::store::{Announcements, Store};

/// A subject under which entries are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Topic(pub(crate) Id);

impl Topic {
    /// The topic of this name. Case and surrounding spaces are ignored.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(Id::of(&[b"hopmesh topic 1:", name.trim().to_lowercase().as_bytes()]))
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
        let announcements = Announcements::from([
            (self.pointer(tag), ports.into_iter().map(Some).collect()),
            (self.list(unix_seconds.saturating_sub(LIST_MARGIN_SECONDS)), vec![Some(tag)]),
            (self.list(unix_seconds + LIST_MARGIN_SECONDS), vec![Some(tag)]),
        ]);
        Store::announcements(self.pointer(tag), announcements, None)
    }
}

/// The tag and the ports of the pointer to `target`.
pub(crate) fn encode_pointer(target: Id) -> (u16, Vec<u16>) {
    let [high, low, rest @ ..] = target.0;
    let parts = rest
        .as_chunks()
        .0
        .iter()
        .flat_map(|&[a, b, c]| [u16::from_be_bytes([a, b]) >> 4, u16::from_be_bytes([b, c]) & 0xfff]);
    (
        u16::from_be_bytes([high, low]),
        parts.zip(1..).map(|(part, position)| (position << 12) | part).collect(),
    )
}

/// The parts of a pointer that have arrived.
#[derive(Default)]
pub(crate) struct Pointer([Option<u16>; 12]);

impl Pointer {
    pub(crate) fn add(&mut self, port: u16) {
        if let Some(part) = usize::from(port >> 12).checked_sub(1).and_then(|index| self.0.get_mut(index)) {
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
