//! The receiving side: reports arrivals, and restores the order of each TCP flow.
//!
//! A packet names the previous packet of its flow by its counter, so the receiver knows nothing
//! about flows, and a gap in one of them delays no other.

use crate::clock_us;
use crate::limits::{
    COUNTERS_REMEMBERED, PACKET_OVERHEAD, REPAIR_TIME, REPORT_COUNTERS_MIN, REPORTS_REPEATED,
    REQUESTS_MAX,
};
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;
use wire::datagram::{REPORT_ARRIVALS_MAX, REPORT_COUNTERS_MAX, Report, ShapedHeader};

const WORDS: usize = COUNTERS_REMEMBERED as usize / 64 + 1;

/// The latest counters of a session that have arrived: a ring of bits.
#[derive(Debug)]
struct Counters {
    session: u32,
    highest: u32,
    /// One word more than necessary, so that a new word can be cleared as a whole (RFC 6479).
    words: Box<[u64; WORDS]>,
}

impl Counters {
    fn new(session: u32) -> Self {
        Self {
            session,
            highest: 0,
            words: Box::new([0; _]),
        }
    }

    fn is_forgotten(&self, counter: u32) -> bool {
        self.highest.saturating_sub(counter) >= COUNTERS_REMEMBERED
    }

    fn contains(&self, counter: u32) -> bool {
        let (word, bit) = place(counter);
        counter <= self.highest && !self.is_forgotten(counter) && self.words[word] & bit != 0
    }

    fn insert(&mut self, counter: u32) {
        let entered = self.highest / 64 + 1..=counter / 64;
        for word in entered.take(WORDS) {
            self.words[word as usize % WORDS] = 0;
        }
        self.highest = self.highest.max(counter);
        if !self.is_forgotten(counter) {
            let (word, bit) = place(counter);
            self.words[word] |= bit;
        }
    }
}

/// The word and the bit of a counter in the ring.
fn place(counter: u32) -> (usize, u64) {
    (counter as usize / 64 % WORDS, 1 << (counter % 64))
}

/// A packet that waits for the previous one of its flow.
#[derive(Debug)]
struct Held<T> {
    packet: T,
    previous: u32,
    since: Instant,
}

/// Receives the shaped datagrams of one peer, over paths of type `P`, with packets of type `T`.
///
/// After each input, call [`Receiver::poll_packet`] and [`Receiver::poll_report`] until they return
/// `None`, and again at [`Receiver::deadline`].
#[derive(Debug)]
pub struct Receiver<P, T> {
    epoch: Instant,
    /// The session of the latest datagram, and the one before it. During a rekey, their datagrams
    /// can alternate.
    counters: Counters,
    other_counters: Option<Counters>,
    /// Counters and times since the last report.
    arrivals: VecDeque<(u32, u32)>,
    /// The lowest counter since the last report, then the same for the reports before.
    lowest: [u32; REPORTS_REPEATED],
    requests: Vec<(P, u32)>,
    /// The waiting packets by their counters, and those counters by the ones that they wait for.
    held: BTreeMap<u32, Held<T>>,
    awaited: BTreeMap<u32, u32>,
    held_memory: usize,
    ready: VecDeque<T>,
}

impl<P: Copy + PartialEq, T: AsRef<[u8]>> Receiver<P, T> {
    /// `epoch` is the origin of the clock in reports.
    #[must_use]
    pub fn new(epoch: Instant) -> Self {
        Self {
            epoch,
            counters: Counters::new(0),
            other_counters: None,
            arrivals: VecDeque::new(),
            lowest: [u32::MAX; _],
            requests: vec![],
            held: BTreeMap::new(),
            awaited: BTreeMap::new(),
            held_memory: 0,
            ready: VecDeque::new(),
        }
    }

    /// Sets the session of the following datagrams. A sender repairs only the packets of its
    /// current session, so a change releases all packets.
    pub fn set_session(&mut self, session: u32) {
        if self.counters.session == session {
            return;
        }
        while self.release_oldest() {}
        let known = self
            .other_counters
            .take()
            .filter(|counters| counters.session == session);
        let counters = known.unwrap_or_else(|| Counters::new(session));
        self.other_counters = Some(std::mem::replace(&mut self.counters, counters));
        self.arrivals.clear();
        self.requests.clear();
        self.lowest.fill(u32::MAX);
    }

    /// The session that reports are about.
    #[must_use]
    pub fn session(&self) -> u32 {
        self.counters.session
    }

    /// Handles an authenticated datagram. `packet` is `None` if it has none, or one that has
    /// arrived before.
    pub fn handle_datagram(
        &mut self,
        path: P,
        counter: u32,
        header: ShapedHeader,
        packet: Option<T>,
        now: Instant,
    ) {
        let original = counter.saturating_sub(header.original_distance.into());
        self.counters.insert(counter);
        self.counters.insert(original);
        self.lowest[0] = self.lowest[0].min(counter);

        if self.arrivals.len() == REPORT_ARRIVALS_MAX {
            self.arrivals.pop_front();
        }
        self.arrivals
            .push_back((counter, clock_us(self.epoch, now)));

        if header.is_request {
            self.requests.retain(|(other, _)| *other != path);
            self.requests.truncate(REQUESTS_MAX - 1);
            self.requests.push((path, counter));
        }

        let Some(packet) = packet else {
            if self.held.contains_key(&original) {
                return;
            }
            // The original may have arrived before this state existed.
            return self.release_from(self.awaited.get(&original).copied());
        };

        let previous = original.saturating_sub(header.previous_distance.into());
        let has_arrived = self.counters.contains(previous) || self.counters.is_forgotten(previous);
        // Only a dishonest sender lets two packets wait for the same one.
        let may_wait = previous < original && !self.awaited.contains_key(&previous);
        if may_wait
            && (!has_arrived || self.held.contains_key(&previous))
            && !self.held.contains_key(&original)
        {
            self.held_memory += packet.as_ref().len() + PACKET_OVERHEAD;
            self.held.insert(
                original,
                Held {
                    packet,
                    previous,
                    since: now,
                },
            );
            self.awaited.insert(previous, original);
        } else {
            self.ready.push_back(packet);
            self.release_from(self.awaited.get(&original).copied());
        }
    }

    /// The next packet to deliver. Packets stop waiting when no repair can come any more, or while
    /// [`Receiver::memory`] exceeds `memory_max`.
    pub fn poll_packet(&mut self, memory_max: usize, now: Instant) -> Option<T> {
        if self.ready.is_empty()
            && let Some((_, oldest)) = self.held.first_key_value()
            && (now >= oldest.since + REPAIR_TIME
                || self.counters.is_forgotten(oldest.previous)
                || self.held_memory > memory_max)
        {
            self.release_oldest();
        }
        self.ready.pop_front()
    }

    /// The next report, and the path on which it was requested.
    pub fn poll_report(&mut self, now: Instant) -> Option<(P, Report)> {
        let (path, request) = self.requests.pop()?;
        let highest = self.counters.highest;
        let first = self
            .lowest
            .into_iter()
            .fold(highest.saturating_sub(REPORT_COUNTERS_MIN - 1), u32::min);
        let first = first.max(highest.saturating_sub(REPORT_COUNTERS_MAX - 1));

        let mut bitmap = vec![0; (highest - first) as usize / 8 + 1];
        for bit in (0..=highest - first).filter(|bit| self.counters.contains(first + bit)) {
            bitmap[bit as usize / 8] |= 1 << (bit % 8);
        }

        self.lowest.rotate_right(1);
        self.lowest[0] = u32::MAX;
        let arrivals = self.arrivals.drain(..).collect();
        Some((
            path,
            Report {
                request,
                first,
                time_us: clock_us(self.epoch, now),
                arrivals,
                bitmap,
            },
        ))
    }

    /// When to call [`Receiver::poll_packet`] again.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.held
            .first_key_value()
            .map(|(_, oldest)| oldest.since + REPAIR_TIME)
    }

    /// The memory of the waiting packets, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.held_memory
    }

    /// Returns whether a packet was waiting.
    fn release_oldest(&mut self) -> bool {
        let oldest = self.held.keys().next().copied();
        self.release_from(oldest);
        oldest.is_some()
    }

    /// Releases a packet, and those of its flow that have waited only for it.
    fn release_from(&mut self, mut next: Option<u32>) {
        while let Some((counter, held)) = next.and_then(|counter| self.held.remove_entry(&counter))
        {
            self.awaited.remove(&held.previous);
            self.held_memory -= held.packet.as_ref().len() + PACKET_OVERHEAD;
            self.ready.push_back(held.packet);
            next = self.awaited.get(&counter).copied();
        }
    }
}
