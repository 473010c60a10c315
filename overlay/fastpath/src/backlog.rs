//! Decides which inputs may wait for a Node that is overloaded.
//!
//! Packets wait for handshakes, whereas gossip and probes are repeated anyway. So handshakes get more
//! places, but neither class can exclude the other. All inputs stay in one queue and in their order,
//! because a peer's last records must precede its goodbye. Other messages in that queue, such as the
//! packets of local programs, are not counted.

use super::SlowInput;
use crate::limits::{BACKLOG_MESSAGES_MIN, BACKLOG_SHARED, BACKLOG_URGENT_MIN};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use wire::control::Message;

/// Counts the inputs in the queue to the Node. Workers and the control thread share it.
#[derive(Debug, Default)]
pub struct Backlog {
    /// Control messages and rejected packets.
    messages: AtomicUsize,
    /// Datagrams outside sessions, such as handshakes; key exchanges; and notices, which are sent only once.
    urgent: AtomicUsize,
}

impl Backlog {
    /// The number of places that the queue needs.
    pub const CAPACITY: usize = BACKLOG_SHARED + BACKLOG_URGENT_MIN;

    /// Takes a place for an input. Returns false if there is none: drop the input then.
    #[must_use]
    pub fn enter(&self, input: &SlowInput) -> bool {
        let (count, guaranteed) = self.class_of(input);
        let total = self.messages.load(Relaxed) + self.urgent.load(Relaxed);
        let has_place = total < BACKLOG_SHARED || count.load(Relaxed) < guaranteed;
        if has_place {
            count.fetch_add(1, Relaxed);
        }
        has_place
    }

    /// Frees the place of an input that has [entered](Self::enter).
    pub fn leave(&self, input: &SlowInput) {
        let (count, _) = self.class_of(input);
        count.fetch_sub(1, Relaxed);
    }

    /// The counter of an input's class, and its guaranteed places.
    fn class_of(&self, input: &SlowInput) -> (&AtomicUsize, usize) {
        let is_urgent = match input {
            SlowInput::Control { message, .. } => Message::is_key_exchange(message),
            SlowInput::Rejected { .. } => false,
            SlowInput::Datagram(_)
            | SlowInput::Answer(_)
            | SlowInput::Notice { .. }
            | SlowInput::HopBudgetExhausted
            | SlowInput::ExitBudgetExhausted { .. }
            | SlowInput::Stalled { .. } => true,
        };
        if is_urgent {
            (&self.urgent, BACKLOG_URGENT_MIN)
        } else {
            (&self.messages, BACKLOG_MESSAGES_MIN)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handshake() -> SlowInput {
        SlowInput::Datagram(vec![])
    }

    fn gossip() -> SlowInput {
        SlowInput::Control {
            session: 1,
            message: wire::cbor::encode(&Message::Want { keys: vec![] }),
        }
    }

    /// Lets copies of an input enter until one is refused, and returns their number.
    fn flood(backlog: &Backlog, input: &SlowInput) -> usize {
        (0..).take_while(|_| backlog.enter(input)).count()
    }

    #[test]
    fn a_flood_of_gossip_leaves_places_for_handshakes() {
        let backlog = Backlog::default();
        assert_eq!(flood(&backlog, &gossip()), BACKLOG_SHARED);
        assert_eq!(flood(&backlog, &handshake()), BACKLOG_URGENT_MIN);
    }

    #[test]
    fn a_flood_of_handshakes_leaves_places_for_gossip() {
        let backlog = Backlog::default();
        assert_eq!(flood(&backlog, &handshake()), BACKLOG_SHARED);
        assert_eq!(flood(&backlog, &gossip()), BACKLOG_MESSAGES_MIN);

        backlog.leave(&gossip());
        assert_eq!(flood(&backlog, &handshake()), 0);
        assert_eq!(flood(&backlog, &gossip()), 1);
    }
}
