//! The datagrams in flight on one path: which have arrived, which are lost, and when to request a
//! report.
//!
//! A datagram is lost if a later one has arrived (RACK, RFC 8985). A timeout only causes another
//! request (RFC 9002 section 6.2), so a path that merely pauses, such as a TCP stream, sees no
//! retransmissions.

use super::pacer::Pacer;
use super::queues::{Entry, Queues};
use crate::congestion::{Congestion, Departure};
use crate::limits::{
    FLIGHT_DATAGRAMS_MAX, LOST_REMEMBERED, REORDER_MEMORY, REORDER_WINDOW_MIN, REPAIR_TIME,
    REQUEST_DATAGRAMS_MAX, REQUEST_INTERVAL, REQUEST_INTERVAL_SPARSE, ROUND_TRIP_INITIAL,
    STALL_TIMEOUTS, TIMEOUT_INITIAL, TIMEOUT_MARGIN_MIN,
};
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use wire::datagram::Report;

/// What a datagram carries.
#[derive(Debug)]
pub(super) enum Load {
    /// A TCP segment that may still need a repair. Only these count against the window.
    Segment(Entry),
    /// Anything that needs none, including a segment that has arrived.
    Unkept,
    /// A packet that is sent again in any case. Reports do not show whether this transmission or
    /// the next one has arrived, so it measures nothing.
    HasCopy,
}

#[derive(Debug)]
struct Sent {
    counter: u32,
    departure: Departure,
    is_request: bool,
    has_arrived: bool,
    /// The receiver's clock at its arrival, unless the report with that was lost.
    arrival_us: Option<u32>,
    load: Load,
}

/// The datagrams whose fate a report has decided.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Outcomes {
    pub(super) arrived: u64,
    pub(super) arrived_bytes: u64,
    pub(super) lost: u64,
    pub(super) lost_segments: u64,
    /// The part of `arrived_bytes` that a stream has carried.
    pub(super) stream_bytes: u64,
}

/// The state of one path.
#[derive(Debug)]
pub(super) struct Path<P> {
    pub(super) id: P,
    pub(super) congestion: Congestion,
    pub(super) pacer: Pacer,
    /// The longest datagram that has arrived since the sender last took this length, with the outer
    /// headers.
    pub(super) longest_datagram: usize,
    /// From the oldest datagram whose fate is open to the newest.
    flight: VecDeque<Sent>,
    /// The bytes of the segments among them that have not arrived.
    flight_bytes: usize,
    /// The smoothed round trip and its mean deviation (RFC 9002 section 5.3).
    round_trip: Option<(Duration, Duration)>,
    /// The latest departure of a datagram that has arrived.
    newest_arrived: Option<Instant>,
    /// How much later than that a datagram may still arrive, and when that was last necessary.
    reorder_window: Duration,
    reordered: Instant,
    /// Counters and departures of the latest lost datagrams.
    lost: VecDeque<(u32, Instant)>,
    /// The departure of the latest request, and the number of datagrams since then.
    requested: Option<Instant>,
    unrequested: u32,
    /// Since when we wait for a report, and the timeouts since the last one.
    awaited_since: Option<Instant>,
    timeouts: u32,
}

impl<P> Path<P> {
    pub(super) fn new(id: P, epoch: Instant, now: Instant) -> Self {
        Self {
            id,
            congestion: Congestion::new(epoch, now),
            pacer: Pacer::new(now),
            flight: VecDeque::new(),
            flight_bytes: 0,
            longest_datagram: 0,
            round_trip: None,
            newest_arrived: None,
            reorder_window: REORDER_WINDOW_MIN,
            reordered: now,
            lost: VecDeque::new(),
            requested: None,
            unrequested: 0,
            awaited_since: None,
            timeouts: 0,
        }
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.round_trip
            .map_or(ROUND_TRIP_INITIAL, |(smoothed, _)| smoothed)
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.timeouts >= STALL_TIMEOUTS
    }

    /// Whether a report has arrived on this path, and it has not stalled since.
    pub(super) fn answers(&self) -> bool {
        self.round_trip.is_some() && !self.is_stalled()
    }

    /// Whether the window allows another datagram.
    pub(super) fn has_room(&self) -> bool {
        self.flight_bytes < self.congestion.window() && !self.is_full()
    }

    /// Whether not even a sparse flow may send.
    pub(super) fn is_full(&self) -> bool {
        self.flight.len() >= FLIGHT_DATAGRAMS_MAX
    }

    /// Whether there is room to remember a packet that is not repaired. A flood must leave room
    /// for segments.
    pub(super) fn can_track_express(&self) -> bool {
        self.flight.len() < FLIGHT_DATAGRAMS_MAX / 2
    }

    /// Whether a datagram that is sent now should request a report.
    pub(super) fn should_request(&self, is_urgent: bool, now: Instant) -> bool {
        let is_urgent = is_urgent || 2 * self.flight_bytes > self.congestion.window();
        let interval = if is_urgent {
            REQUEST_INTERVAL
        } else {
            REQUEST_INTERVAL_SPARSE
        };
        self.unrequested + 1 >= REQUEST_DATAGRAMS_MAX
            || self.requested.is_none_or(|at| now >= at + interval)
    }

    /// Notes a datagram of `length` bytes. Returns the payload if it is kept for a repair.
    pub(super) fn handle_sent(
        &mut self,
        counter: u32,
        length: usize,
        is_request: bool,
        is_limited: bool,
        load: Load,
        now: Instant,
    ) -> &[u8] {
        if let Load::Segment(_) = load {
            self.flight_bytes += length;
            if self.round_trip.is_some() {
                let rate = self.congestion.pacing_rate(self.round_trip());
                self.pacer.take(length, rate, now);
            }
        }

        self.unrequested += 1;
        if is_request {
            (self.requested, self.unrequested) = (Some(now), 0);
            self.awaited_since.get_or_insert(now);
        }

        let departure = Departure {
            at: now,
            length,
            flight: self.flight_bytes,
            is_limited,
        };
        self.flight.push_back(Sent {
            counter,
            departure,
            is_request,
            has_arrived: false,
            arrival_us: None,
            load,
        });
        match self.flight.back().map(|sent| &sent.load) {
            Some(Load::Segment(entry)) => &entry.packet.bytes,
            Some(Load::Unkept | Load::HasCopy) | None => &[],
        }
    }

    /// Handles a report, which may have come over another path.
    pub(super) fn handle_report(
        &mut self,
        report: &Report,
        queues: &mut Queues,
        outcomes: &mut Outcomes,
        now: Instant,
    ) {
        if let Some(request) = self
            .sent(report.request)
            .filter(|sent| sent.is_request && !sent.has_arrived)
        {
            let sample = now.saturating_duration_since(request.departure.at);
            // The smoothed round trip and its deviation, with the weights of RFC 6298.
            self.round_trip = Some(self.round_trip.map_or(
                (sample, sample / 2),
                |(smoothed, deviation)| {
                    (
                        (smoothed * 7 + sample) / 8,
                        (deviation * 3 + smoothed.abs_diff(sample)) / 4,
                    )
                },
            ));
        }

        for &(counter, arrival_us) in &report.arrivals {
            match self.sent(counter) {
                Some(sent) => sent.arrival_us = Some(arrival_us),
                None => self.handle_late(counter, now),
            }
        }

        let end = u64::from(report.first) + 8 * report.bitmap.len() as u64;
        let newest_before = self.newest_arrived;
        let mut oldest_news = None;
        let start = self
            .flight
            .partition_point(|sent| sent.counter < report.first);
        for sent in self
            .flight
            .range_mut(start..)
            .take_while(|sent| u64::from(sent.counter) < end)
        {
            if sent.has_arrived || !report.contains(sent.counter) {
                continue;
            }
            sent.has_arrived = true;
            if let Load::HasCopy = sent.load {
                continue;
            }
            oldest_news.get_or_insert(sent.departure.at);
            self.newest_arrived = self.newest_arrived.max(Some(sent.departure.at));
            if let Load::Segment(entry) = std::mem::replace(&mut sent.load, Load::Unkept) {
                self.flight_bytes -= sent.departure.length;
                queues.discard(&entry);
            }
        }

        if let Some(departure) = oldest_news {
            self.note_order(departure, newest_before, now);
            self.resolve(queues, outcomes, now);
            let is_open =
                |sent: &&Sent| sent.is_request && Some(sent.departure.at) > self.newest_arrived;
            self.awaited_since = self
                .flight
                .iter()
                .find(is_open)
                .map(|sent| sent.departure.at);
            self.timeouts = 0;
        }
    }

    fn sent(&mut self, counter: u32) -> Option<&mut Sent> {
        let position = self
            .flight
            .binary_search_by_key(&counter, |sent| sent.counter)
            .ok()?;
        self.flight.get_mut(position)
    }

    /// Handles the arrival of a datagram that is no longer in flight. It may have been taken for
    /// lost.
    fn handle_late(&mut self, counter: u32, now: Instant) {
        let Ok(position) = self
            .lost
            .binary_search_by_key(&counter, |(counter, _)| *counter)
        else {
            return;
        };
        let Some((_, departure)) = self.lost.remove(position) else {
            return;
        };
        self.note_order(departure, self.newest_arrived, now);
        self.congestion.handle_spurious_loss(departure);
    }

    /// Adapts the reorder window to a datagram that has arrived after the one with the departure
    /// `newest`.
    fn note_order(&mut self, departure: Instant, newest: Option<Instant>, now: Instant) {
        let overtaken = newest.map_or(Duration::ZERO, |newest| {
            newest.saturating_duration_since(departure)
        });
        let needed = (overtaken * 5 / 4).min(self.round_trip());
        if 2 * needed >= self.reorder_window {
            (self.reorder_window, self.reordered) = (self.reorder_window.max(needed), now);
        } else if now >= self.reordered + REORDER_MEMORY {
            (self.reorder_window, self.reordered) =
                (REORDER_WINDOW_MIN.max(self.reorder_window / 2), now);
        }
    }

    /// Passes the oldest datagrams to the congestion control, as far as their fate is known.
    fn resolve(&mut self, queues: &mut Queues, outcomes: &mut Outcomes, now: Instant) {
        loop {
            let is_known = |sent: &mut Sent| {
                sent.has_arrived
                    || Some(sent.departure.at + self.reorder_window) <= self.newest_arrived
            };
            let Some(sent) = self.flight.pop_front_if(is_known) else {
                return;
            };

            if let Load::HasCopy = sent.load {
                continue;
            }

            if sent.has_arrived {
                outcomes.arrived += 1;
                outcomes.arrived_bytes += sent.departure.length as u64;
                if self.congestion.is_stream {
                    outcomes.stream_bytes += sent.departure.length as u64;
                }
                self.longest_datagram = self.longest_datagram.max(sent.departure.length);
                self.congestion
                    .handle_arrival(sent.departure, sent.arrival_us, now);
                continue;
            }

            outcomes.lost += 1;
            self.congestion.handle_loss(sent.departure, now);
            if self.lost.len() == LOST_REMEMBERED {
                self.lost.pop_front();
            }
            self.lost.push_back((sent.counter, sent.departure.at));
            if let Load::Segment(entry) = sent.load {
                outcomes.lost_segments += 1;
                self.flight_bytes -= sent.departure.length;
                queues.retransmit(entry);
            }
        }
    }

    /// When to send an empty request: no packet has carried one, or no report has answered it.
    pub(super) fn next_request(&self) -> Option<Instant> {
        let needs_report = self.flight_bytes > 0 || !self.can_track_express();
        let is_due = match self.awaited_since {
            // The report that is under way does not cover the latest datagrams.
            Some(_) => needs_report && self.unrequested > 0,
            // Only a request can show that a stalled path works again.
            None => needs_report || self.timeouts > 0,
        };

        let follow_up = if is_due {
            self.requested.map(|at| at + REQUEST_INTERVAL)
        } else {
            None
        };
        follow_up.into_iter().chain(self.timeout()).min()
    }

    fn timeout(&self) -> Option<Instant> {
        let usual = |(smoothed, deviation): (Duration, Duration)| {
            smoothed + TIMEOUT_MARGIN_MIN.max(4 * deviation)
        };
        let timeout = self.round_trip.map_or(TIMEOUT_INITIAL, usual);
        let doublings = (self.timeouts + 1).saturating_sub(STALL_TIMEOUTS).min(3);
        Some(self.awaited_since? + timeout * (1 << doublings))
    }

    /// Counts a timeout if one has passed. Returns whether the path has stalled with it.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> bool {
        if self.timeout().is_none_or(|at| now < at) {
            return false;
        }
        self.awaited_since = None;
        self.timeouts = self.timeouts.saturating_add(1);
        self.timeouts == STALL_TIMEOUTS
    }

    /// Whether the path has been silent for so long that its datagrams and its window are
    /// worthless.
    pub(super) fn is_dead(&self, now: Instant) -> bool {
        let patience = REPAIR_TIME.max(4 * self.round_trip());
        self.is_stalled()
            && self
                .flight
                .front()
                .is_some_and(|oldest| now >= oldest.departure.at + patience)
    }

    /// Forgets the datagrams in flight, and returns the packets that were kept for a repair.
    pub(super) fn abandon(&mut self) -> impl Iterator<Item = Entry> + use<P> {
        (self.flight_bytes, self.unrequested) = (0, 0);
        self.awaited_since = None;
        self.lost.clear();
        std::mem::take(&mut self.flight)
            .into_iter()
            .filter_map(|sent| match sent.load {
                Load::Segment(entry) => Some(entry),
                Load::Unkept | Load::HasCopy => None,
            })
    }
}
