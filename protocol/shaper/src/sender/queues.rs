//! One queue for each TCP flow. Flows take turns by deficit round robin, and CoDel keeps each
//! queue short (RFC 8290).

use crate::limits::{
    CODEL_INTERVAL_MIN, CODEL_INTERVAL_ROUND_TRIPS, CODEL_TARGET_MIN, DROP_BATCH_MAX, FLOWS_MAX,
    REPAIR_TIME, SATURATED_SOJOURN, SEGMENT,
};
use crate::packet::{Flow, Packet};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// A segment that is queued or in flight.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) packet: Packet,
    /// When it was queued, or else first sent.
    since: Instant,
    /// The counter of its first transmission, and that of the packet that the receiver must deliver
    /// before it.
    pub(super) original: Option<u32>,
    pub(super) previous: Option<u32>,
}

impl Entry {
    /// Whether it has waited for longer than the pacer needs to spread a burst.
    pub(super) fn was_delayed(&self, now: Instant) -> bool {
        self.original.is_none() && now >= self.since + SATURATED_SOJOURN
    }
}

#[derive(Debug, Default)]
struct Queue {
    /// Retransmissions come first.
    entries: VecDeque<Entry>,
    /// Whether the flow is in the rotation, and the bytes that it may still send in its turn.
    is_listed: bool,
    deficit: isize,
    /// The number of its packets that were sent and may need a repair, and the counter of the
    /// latest.
    outstanding: usize,
    latest: Option<u32>,
    /// While the queue is above its target: when to drop the next packet, and the number of drops
    /// so far.
    dropping: Option<(Instant, u32)>,
}

impl Queue {
    /// Whether to drop a packet that is about to be sent (RFC 8289).
    fn should_drop(&mut self, entry: &Entry, round_trip: Duration, now: Instant) -> bool {
        let sojourn = now.saturating_duration_since(entry.since);
        if sojourn > REPAIR_TIME || entry.original.is_some() {
            return sojourn > REPAIR_TIME;
        }

        // With a queue of one round trip, TCP still fills the path after it has backed off.
        let target = CODEL_TARGET_MIN.max(round_trip);
        if sojourn < target || self.entries.is_empty() {
            self.dropping = None;
            return false;
        }

        let interval = CODEL_INTERVAL_MIN.max(CODEL_INTERVAL_ROUND_TRIPS * round_trip);
        let (next, drops) = *self.dropping.get_or_insert((now + interval, 0));
        if now >= next {
            self.dropping = Some((
                now + interval.div_f64(f64::from(drops + 1).sqrt()),
                drops + 1,
            ));
        }
        now >= next
    }
}

/// The segments to one peer that have not arrived yet.
#[derive(Debug, Default)]
pub(super) struct Queues {
    flows: BTreeMap<Flow, Queue>,
    /// The flows that take turns.
    rotation: VecDeque<Flow>,
    /// The flows whose only packet has just arrived.
    sparse: VecDeque<Flow>,
    /// Memory of the queued packets and of those that may need a repair, in bytes.
    memory: usize,
    /// Packets that were dropped, until the sender takes the number.
    pub(super) dropped: u64,
    /// Whether only retransmissions may leave.
    pub(super) holds_new_segments: bool,
}

impl Queues {
    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    /// Whether a segment waits for the window or the pacer.
    pub(super) fn has_backlog(&self) -> bool {
        self.next_in_turn().is_some()
    }

    /// Whether a segment that was sent may still need a repair.
    pub(super) fn has_outstanding(&self) -> bool {
        self.flows.values().any(|queue| queue.outstanding > 0)
    }

    /// Whether this flow has a queue, or can get one.
    pub(super) fn admits(&self, flow: &Flow) -> bool {
        self.flows.len() < FLOWS_MAX || self.flows.contains_key(flow)
    }

    pub(super) fn push(&mut self, packet: Packet, now: Instant) {
        let flow = packet.flow;
        let entry = Entry {
            packet,
            since: now,
            original: None,
            previous: None,
        };
        self.memory += entry.packet.memory();
        let queue = self.flows.entry(flow).or_default();
        queue.entries.push_back(entry);
        if !std::mem::replace(&mut queue.is_listed, true) {
            self.sparse.push_back(flow);
        }
    }

    /// Drops segments of the longest queue. Returns whether there were any.
    pub(super) fn drop_from_longest(&mut self) -> bool {
        let Some(longest) = self
            .flows
            .values_mut()
            .max_by_key(|queue| queue.entries.len())
        else {
            return false;
        };
        let count = longest.entries.len().div_ceil(2).min(DROP_BATCH_MAX);
        for entry in longest.entries.split_off(longest.entries.len() - count) {
            self.give_up(&entry);
        }
        count > 0
    }

    /// Takes the first packet of a flow that was idle, if it has at most `length_max` bytes. The
    /// others wait for their turn.
    pub(super) fn pop_sparse(&mut self, length_max: usize) -> Option<Entry> {
        while let Some(flow) = self.sparse.pop_front() {
            let Some(queue) = self.flows.get_mut(&flow) else {
                continue;
            };
            let may_leave = |entry: &mut Entry| {
                !self.holds_new_segments && entry.packet.datagram_length() <= length_max
            };
            let entry = queue.entries.pop_front_if(may_leave);
            queue.is_listed = !queue.entries.is_empty();
            if queue.is_listed {
                self.rotation.push_back(flow);
            }
            if entry.is_some() {
                return entry;
            }
            self.remove_if_unused(flow);
        }
        None
    }

    /// The place in the rotation of the first flow that may send.
    fn next_in_turn(&self) -> Option<usize> {
        let is_repair = |flow: &Flow| {
            let next = self.flows.get(flow).and_then(|queue| queue.entries.front());
            next.is_none_or(|entry| entry.original.is_some())
        };
        self.rotation
            .iter()
            .position(|flow| !self.holds_new_segments || is_repair(flow))
    }

    /// Takes the next segment in turn.
    pub(super) fn pop(&mut self, round_trip: Duration, now: Instant) -> Option<Entry> {
        loop {
            let position = self.next_in_turn()?;
            let flow = self.rotation[position];
            let queue = self.flows.get_mut(&flow)?;

            // Deficit round robin: a flow that has used up its bytes gets new ones, and goes to the
            // end of the rotation.
            if queue.deficit < 0 {
                queue.deficit += SEGMENT.cast_signed();
                self.rotation.remove(position);
                self.rotation.push_back(flow);
                continue;
            }

            let entry = queue.entries.pop_front();
            if queue.entries.is_empty() {
                (queue.is_listed, queue.dropping) = (false, None);
                self.rotation.remove(position);
            }
            match entry {
                None => self.remove_if_unused(flow),
                Some(entry) if queue.should_drop(&entry, round_trip, now) => self.give_up(&entry),
                Some(entry) => {
                    queue.deficit -= entry.packet.datagram_length().cast_signed();
                    return Some(entry);
                }
            }
        }
    }

    /// Notes the first transmission of a segment, and links it to the previous one of its
    /// flow.
    pub(super) fn number(&mut self, entry: &mut Entry, counter: u32, now: Instant) {
        let queue = self.flows.entry(entry.packet.flow).or_default();
        let latest = queue.latest.replace(counter);
        // If nothing is outstanding, the receiver has delivered everything.
        entry.previous = if queue.outstanding > 0 { latest } else { None };
        (entry.original, entry.since) = (Some(counter), now);
        queue.outstanding += 1;
    }

    /// Queues a lost packet again, ahead of the newer packets of its own flow.
    pub(super) fn retransmit(&mut self, entry: Entry) {
        let flow = entry.packet.flow;
        let queue = self.flows.entry(flow).or_default();
        let is_older = |other: &Entry| other.original.is_some() && other.original < entry.original;
        queue
            .entries
            .insert(queue.entries.partition_point(is_older), entry);
        if !std::mem::replace(&mut queue.is_listed, true) {
            self.rotation.push_back(flow);
        }
    }

    /// Forgets a packet that was taken from a queue: it has arrived, or will not be sent again.
    pub(super) fn discard(&mut self, entry: &Entry) {
        self.memory -= entry.packet.memory();
        if let Some(queue) = self.flows.get_mut(&entry.packet.flow) {
            queue.outstanding -= usize::from(entry.original.is_some());
        }
        self.remove_if_unused(entry.packet.flow);
    }

    /// Drops a packet. If the receiver waits for it, new packets of its flow need not wait too.
    pub(super) fn give_up(&mut self, entry: &Entry) {
        if entry.original.is_some()
            && let Some(queue) = self.flows.get_mut(&entry.packet.flow)
        {
            queue.latest = None;
        }
        self.dropped += 1;
        self.discard(entry);
    }

    /// Forgets the queued retransmissions, because their counters no longer mean anything.
    pub(super) fn discard_retransmissions(&mut self) {
        let take = |queue: &mut Queue| {
            let count = queue
                .entries
                .partition_point(|entry| entry.original.is_some());
            queue.entries.drain(..count).collect::<Vec<_>>()
        };
        for entry in self.flows.values_mut().flat_map(take).collect::<Vec<_>>() {
            self.discard(&entry);
        }
    }

    fn remove_if_unused(&mut self, flow: Flow) {
        if self
            .flows
            .get(&flow)
            .is_some_and(|queue| !queue.is_listed && queue.outstanding == 0)
        {
            self.flows.remove(&flow);
        }
    }
}
