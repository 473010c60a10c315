//! The content of all entries, in about as much memory as their encoding takes.
//!
//! Signers and parents are numbers, and statements stay encoded. Most entries are read once when
//! they are judged, and then only to send them to a new member.

use std::borrow::Cow;

use wire::{EntryId, NodeId};

use super::Position;
use crate::Entry;
use crate::entry::Body;
use crate::growth::{Grow, NumberedMap};

#[derive(Clone, Default)]
pub(super) struct Archive {
    entries: NumberedMap<EntryId, Packed>,
    signers: NumberedMap<NodeId, ()>,
    /// The parents of all entries, one after the other.
    parents: Vec<Position>,
    /// Their parts of statements, in the same way.
    parts: Vec<u8>,
}

#[derive(Clone)]
struct Packed {
    signature: [u8; 64],
    time_s: u64,
    signer: u32,
    /// Where its parents and its part end. They begin where those of the previous entry end.
    parents_end: u32,
    part_end: u32,
    part_count: u8,
}

impl Archive {
    /// Adds an entry. `parents` are the positions of its own, in their order.
    pub(super) fn push(&mut self, entry: &Entry, parents: &[Position]) -> Position {
        self.entries.grow_for(1);
        self.parts.grow_for(entry.body().part.len());

        let (signer, _) = self.signers.insert_full(entry.signer(), ());
        self.parents.extend_from_slice(parents);
        self.parts.extend_from_slice(&entry.body().part);

        let packed = Packed {
            signature: entry.signature(),
            time_s: entry.time_s(),
            signer: narrow(signer),
            parents_end: narrow(self.parents.len()),
            part_end: narrow(self.parts.len()),
            part_count: entry.body().parts,
        };
        self.entries.insert(entry.id(), packed);
        Position(narrow(self.entries.len()))
    }

    pub(super) fn position(&self, id: &EntryId) -> Option<Position> {
        Some(Position(narrow(self.entries.get_index_of(id)? + 1)))
    }

    pub(super) fn entry(&self, position: Position) -> Entry {
        let packed = self.packed(position);
        let parents = self.parents(position).iter();
        let body = Body {
            signer: self.signer(position),
            parents: parents.map(|parent| self.id(*parent)).collect(),
            time_s: packed.time_s,
            parts: packed.part_count,
            part: self.part(position).to_vec().into(),
        };
        Entry::assemble(self.id(position), body, packed.signature)
    }

    pub(super) fn id(&self, position: Position) -> EntryId {
        self.entries.keys()[position.0 as usize - 1]
    }

    pub(super) fn signer(&self, position: Position) -> NodeId {
        self.signers.keys()[self.packed(position).signer as usize]
    }

    pub(super) fn time_s(&self, position: Position) -> u64 {
        self.packed(position).time_s
    }

    pub(super) fn part_count(&self, position: Position) -> u8 {
        self.packed(position).part_count
    }

    pub(super) fn parents(&self, position: Position) -> &[Position] {
        &self.parents[self.span(position, |it| it.parents_end)]
    }

    /// The encoded statement that ends in an entry.
    pub(super) fn statement(&self, position: Position) -> Cow<'_, [u8]> {
        match self.part_count(position) {
            0 | 1 => self.part(position).into(),
            count => self
                .parts_before(&[position], count.into(), self.signer(position))
                .unwrap_or_default()
                .into(),
        }
    }

    /// The joined parts of the `count` entries before one with these parents. `None` unless they form
    /// a line of single parents with this signer.
    pub(super) fn parts_before(
        &self,
        parents: &[Position],
        count: usize,
        signer: NodeId,
    ) -> Option<Vec<u8>> {
        let mut parts = vec![];
        let mut parents = parents;
        while parts.len() < count {
            let &[parent] = parents else {
                return None;
            };
            if self.signer(parent) != signer {
                return None;
            }
            parts.push(self.part(parent));
            parents = self.parents(parent);
        }

        parts.reverse();
        Some(parts.concat())
    }

    fn part(&self, position: Position) -> &[u8] {
        &self.parts[self.span(position, |it| it.part_end)]
    }

    fn span(&self, position: Position, end: impl Fn(&Packed) -> u32) -> std::ops::Range<usize> {
        let previous = (position.0 > 1).then(|| self.packed(Position(position.0 - 1)));
        previous.map_or(0, &end) as usize..end(self.packed(position)) as usize
    }

    fn packed(&self, position: Position) -> &Packed {
        &self.entries[position.0 as usize - 1]
    }
}

fn narrow(number: usize) -> u32 {
    u32::try_from(number).expect("the limits keep the ledger far smaller")
}
