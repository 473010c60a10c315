//! The records that two nodes exchange with each other.

use wire::{Kind, NodeId, Record};

/// Selects the records that both ends of a session hold. All others are neither sent nor included
/// in digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Audience {
    /// Whether one of the two nodes is a public member of an open network.
    pub is_public: bool,
    /// The two nodes, if at least one of them is a leaf. They then exchange only their own soft state.
    pub ends: Option<[End; 2]>,
}

/// One of the two nodes of an [`Audience`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    pub node: NodeId,
    /// Whether it holds only the soft state that it needs itself.
    pub is_leaf: bool,
}

impl Audience {
    /// Two invited members that are not leaves.
    pub const ALL: Self = Self {
        is_public: false,
        ends: None,
    };

    /// Whether the two nodes exchange an owner's soft state of this kind. Leaves need no sightings.
    pub(crate) fn includes_soft_state(self, kind: Kind, owner: NodeId) -> bool {
        let goes =
            |from: End, to: End| from.node == owner && !(kind == Kind::Sightings && to.is_leaf);
        self.ends.is_none_or(|[a, b]| goes(a, b) || goes(b, a))
    }

    /// Whether both nodes can hold this record. [`crate::Registry::is_exchanged`] also considers
    /// whether they need it.
    #[must_use]
    pub fn includes(self, record: &Record) -> bool {
        self.includes_kind(record.body().kind)
    }

    /// Whether both nodes can hold records of this kind.
    #[must_use]
    pub fn includes_kind(self, kind: Kind) -> bool {
        !(self.is_public && kind.is_private())
    }
}
