//! Receiver indices of sessions and of pending initiations. They share one table, so that an index
//! is never ambiguous.

use fastpath::session::Session;
use fastpath::{SESSIONS_MAX, index_at, position_of};
use keys::Random;
use std::sync::Arc;
use wire::NodeId;

/// The user of an index.
enum Slot {
    /// An initiation to this peer.
    Initiation(NodeId),
    Session(Arc<Session>),
}

impl Slot {
    fn session(&self) -> Option<&Arc<Session>> {
        if let Self::Session(session) = self {
            Some(session)
        } else {
            None
        }
    }
}

/// The table of all receiver indices.
#[derive(Default)]
pub(super) struct Indices {
    slots: Vec<Option<(u32, Slot)>>,
    free: Vec<usize>,
}

impl Indices {
    /// Reserves an index for an initiation to a peer; `None` if the table is full.
    pub(super) fn reserve(&mut self, peer: NodeId, random: &mut Random) -> Option<u32> {
        let position = match self.free.pop() {
            Some(position) => position,
            None if self.slots.len() < SESSIONS_MAX => {
                self.slots.push(None);
                self.slots.len() - 1
            }
            None => return None,
        };
        let index = index_at(position, random.u32());
        self.slots[position] = Some((index, Slot::Initiation(peer)));
        Some(index)
    }

    /// Installs a session in place of the initiation that led to it.
    pub(super) fn install(&mut self, session: Arc<Session>) {
        let index = session.local_index;
        self.slots[position_of(index)] = Some((index, Slot::Session(session)));
    }

    /// Frees an index of a session or an initiation. Outdated indices have no effect.
    pub(super) fn free(&mut self, index: u32) {
        if self.get(index).is_some() {
            self.slots[position_of(index)] = None;
            self.free.push(position_of(index));
        }
    }

    /// The peer to which the initiation with this index was sent.
    pub(super) fn attempt(&self, index: u32) -> Option<NodeId> {
        if let Slot::Initiation(peer) = self.get(index)? {
            Some(*peer)
        } else {
            None
        }
    }

    /// The session with this index.
    pub(super) fn session(&self, index: u32) -> Option<&Arc<Session>> {
        self.get(index)?.session()
    }

    /// All sessions by position, for the workers' tables.
    pub(super) fn sessions(&self) -> Vec<Option<Arc<Session>>> {
        self.slots
            .iter()
            .map(|slot| slot.as_ref().and_then(|(_, slot)| slot.session()).cloned())
            .collect()
    }

    fn get(&self, index: u32) -> Option<&Slot> {
        let (held, slot) = self.slots.get(position_of(index))?.as_ref()?;
        (*held == index).then_some(slot)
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
        assert_eq!(
            indices.attempt(second),
            Some(peer),
            "a stale index must not free the reused slot"
        );
    }
}
