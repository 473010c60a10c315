//! Receiver indices of sessions and of pending initiations. They share one table, so that an index is never ambiguous.

use crate::random::Random;
use crate::session::Session;
use crate::tables::{SESSIONS_MAX, index_at, position_of};
use std::sync::Arc;
use wire::NodeId;

enum Slot {
    Free,
    SentInitiation { index: u32, peer: NodeId },
    Session(Arc<Session>),
}

/// The table of all receiver indices.
#[derive(Default)]
pub(super) struct Indices {
    slots: Vec<Slot>,
    free: Vec<usize>,
}

impl Indices {
    /// Reserves an index for an initiation to a peer; `None` if the table is full.
    pub(super) fn reserve(&mut self, peer: NodeId, random: &mut Random) -> Option<u32> {
        let position = match self.free.pop() {
            Some(position) => position,
            None if self.slots.len() < SESSIONS_MAX => {
                self.slots.push(Slot::Free);
                self.slots.len() - 1
            }
            None => return None,
        };
        let index = index_at(position, random.u32());
        self.slots[position] = Slot::SentInitiation { index, peer };
        Some(index)
    }

    /// Installs a session in place of the initiation that led to it.
    pub(super) fn install(&mut self, session: Arc<Session>) {
        let position = position_of(session.local_index);
        self.slots[position] = Slot::Session(session);
    }

    /// Frees an index of a session or an initiation. Outdated indices have no effect.
    pub(super) fn free(&mut self, index: u32) {
        let position = position_of(index);
        let holds = match self.slots.get(position) {
            Some(Slot::SentInitiation { index: held, .. }) => *held == index,
            Some(Slot::Session(session)) => session.local_index == index,
            Some(Slot::Free) | None => false,
        };
        if holds {
            self.slots[position] = Slot::Free;
            self.free.push(position);
        }
    }

    /// The peer to which the initiation with this index was sent.
    pub(super) fn attempt(&self, index: u32) -> Option<NodeId> {
        match self.slots.get(position_of(index))? {
            Slot::SentInitiation { index: held, peer } if *held == index => Some(*peer),
            Slot::SentInitiation { .. } | Slot::Free | Slot::Session(_) => None,
        }
    }

    /// The session with this index.
    pub(super) fn session(&self, index: u32) -> Option<&Arc<Session>> {
        match self.slots.get(position_of(index))? {
            Slot::Session(session) if session.local_index == index => Some(session),
            Slot::Session(_) | Slot::Free | Slot::SentInitiation { .. } => None,
        }
    }

    /// All sessions by position, for the workers' tables.
    pub(super) fn sessions(&self) -> Vec<Option<Arc<Session>>> {
        let session = |slot: &Slot| match slot {
            Slot::Session(session) => Some(session.clone()),
            Slot::Free | Slot::SentInitiation { .. } => None,
        };
        self.slots.iter().map(session).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freed_index_is_invalid_and_its_slot_is_reused() {
        let mut indices = Indices::default();
        let mut random = Random::new([1; 32]);
        let peer = NodeId([2; 32]);
        let first = indices.reserve(peer, &mut random).unwrap();
        assert_eq!(indices.attempt(first), Some(peer));
        indices.free(first);
        indices.free(first);
        assert_eq!(indices.attempt(first), None);
        let second = indices.reserve(peer, &mut random).unwrap();
        assert_eq!(position_of(first), position_of(second));
        assert_ne!(first, second);
        indices.free(first);
        assert_eq!(indices.attempt(second), Some(peer), "a stale index must not free the reused slot");
    }
}
