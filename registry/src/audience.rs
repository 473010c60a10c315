//! The records that two nodes exchange with each other.

use wire::{Kind, Record, Revision};

/// Selects the records that both ends of a session hold. All others are neither sent nor included
/// in digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Audience {
    /// The protocol revision of the session.
    pub revision: Revision,
    /// Whether one of the two nodes is a public member of an open network.
    pub is_public: bool,
}

impl Audience {
    /// Whether both nodes can hold this record.
    #[must_use]
    pub fn includes(self, record: &Record) -> bool {
        record.revision() <= self.revision && self.includes_kind(record.body().kind)
    }

    /// Whether both nodes can hold records of this kind.
    #[must_use]
    pub fn includes_kind(self, kind: Kind) -> bool {
        kind.revision() <= self.revision && !(self.is_public && kind.is_private())
    }
}

/// Two invited members with a session of this revision.
impl From<Revision> for Audience {
    fn from(revision: Revision) -> Self {
        Self {
            revision,
            is_public: false,
        }
    }
}
