//! The event queue of a large network.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::time::Instant;
use wire::ViewMessage;
use wire::control::HaveEntry;
use wire::gossip::GossipMessage;

/// A message from one member to another.
#[derive(Debug)]
pub(super) enum Payload {
    View(ViewMessage),
    Gossip(GossipMessage),
    Record(HaveEntry),
}

/// A scheduled event. Members are identified by number.
#[derive(Debug)]
pub(super) enum EventKind {
    Join(u32),
    Timer(u32),
    Arrival {
        from: u32,
        to: u32,
        payload: Payload,
    },
    Connected {
        by: u32,
        to: u32,
    },
    Unreachable {
        by: u32,
        to: u32,
    },
    EndIdleSessions,
}

#[derive(Debug)]
struct Event {
    at: Instant,
    number: u64,
    what: EventKind,
}

impl Ord for Event {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

impl PartialOrd for Event {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Event {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Event {}

/// The event queue. Events at the same instant happen in the order in which they were added.
#[derive(Debug, Default)]
pub(super) struct Events {
    heap: BinaryHeap<Reverse<Event>>,
    count: u64,
}

impl Events {
    pub(super) fn push(&mut self, at: Instant, what: EventKind) {
        self.count += 1;
        self.heap.push(Reverse(Event {
            at,
            number: self.count,
            what,
        }));
    }

    /// Removes and returns the next event, unless it is later than `until`.
    pub(super) fn pop(&mut self, until: Instant) -> Option<(Instant, EventKind)> {
        if self.heap.peek()?.0.at > until {
            return None;
        }
        self.heap.pop().map(|Reverse(event)| (event.at, event.what))
    }
}
