//! The sending side: queues TCP segments, chooses a path and a time for each, and retransmits the
//! lost ones. All other packets leave at once.

mod copies;
mod express;
mod pacer;
mod path;
mod queues;
mod statistics;

pub use copies::Copying;
pub use statistics::Statistics;

use crate::congestion::Congestion;
use crate::limits::{
    COUNTERS_REMEMBERED, DATAGRAM_OVERHEAD, OVERDRAFT_MIN, REPAIR_TIME, STREAM_BATCH_TIME,
};
use crate::packet::{Class, Packet};
use copies::Copies;
use express::Express;
use path::{Load, Path};
use queues::{Entry, Queues};
use statistics::Meter;
use std::time::Instant;
use wire::datagram::{Report, ShapedContent, ShapedHeader};

/// A datagram to send.
#[derive(Debug)]
pub struct Transmit<'a, P> {
    pub path: P,
    /// The start of its plaintext.
    pub header: ShapedHeader,
    /// The rest of its plaintext.
    pub payload: &'a [u8],
}

/// Sends the packets for one peer over paths of type `P`.
///
/// After each input, call [`Sender::poll_transmit`] until it returns `None`, and again at
/// [`Sender::deadline`].
#[derive(Debug)]
pub struct Sender<P> {
    epoch: Instant,
    express: Express,
    copies: Copies,
    queues: Queues,
    /// The best path first.
    paths: Vec<Path<P>>,
    /// Bytes that sparse flows have sent beyond the window, and when they are forgiven.
    overdraft: (usize, Instant),
    /// While a new session waits: when to stop repairing the segments of the current one.
    session_end: Option<Instant>,
    /// The payload of the latest [`Transmit`], unless it is kept for a repair.
    unkept: Vec<u8>,
    meter: Meter,
}

impl<P: Copy + PartialEq> Sender<P> {
    /// Starts without a path. Senders that may share a link should have the same `epoch`, modulo
    /// five seconds: they then drain its queue together.
    #[must_use]
    pub fn new(epoch: Instant, now: Instant) -> Self {
        Self {
            epoch,
            express: Express::default(),
            copies: Copies::default(),
            queues: Queues::default(),
            paths: vec![],
            overdraft: (0, now),
            session_end: None,
            unkept: vec![],
            meter: Meter::new(now),
        }
    }

    /// Sets the paths. The TCP segments in flight on a former path are retransmitted.
    pub fn set_paths(&mut self, ids: impl Iterator<Item = P> + Clone, now: Instant) {
        for mut gone in self
            .paths
            .extract_if(.., |path| ids.clone().all(|id| id != path.id))
        {
            gone.abandon()
                .for_each(|entry| self.queues.retransmit(entry));
        }
        for id in ids {
            if self.paths.iter().all(|path| path.id != id) {
                self.paths.push(Path::new(id, self.epoch, now));
            }
        }
    }

    /// This path is a TCP stream. While datagrams wait for it on our own machine, only sparse flows
    /// add to them.
    pub fn handle_stream(&mut self, id: P, has_backlog: bool, now: Instant) {
        for path in self.paths.iter_mut().filter(|path| path.id == id) {
            path.pacer.batch_time = STREAM_BATCH_TIME;
            path.congestion.is_stream = true;
            path.pacer.set_backlog(has_backlog, now);
        }
    }

    /// Sets when the packets of light flows are sent twice.
    pub fn set_copying(&mut self, copying: Copying) {
        self.copies.copying = copying;
    }

    /// A new session is ready. New segments wait from now on, while those of the current session
    /// are repaired.
    pub fn begin_rekey(&mut self, now: Instant) {
        self.session_end.get_or_insert(now + REPAIR_TIME);
        self.queues.holds_new_segments = true;
    }

    /// Whether those repairs are over, or hopeless because the peer does not answer in this
    /// session. Call [`Sender::handle_new_session`] then.
    #[must_use]
    pub fn may_leave_session(&self, now: Instant) -> bool {
        self.session_end.is_some_and(|end| now >= end)
            || !self.queues.has_outstanding()
            || !self.paths.iter().any(Path::answers)
    }

    /// Counters start again, in a new session. The datagrams of the previous one are no longer
    /// repaired.
    pub fn handle_new_session(&mut self) {
        for path in &mut self.paths {
            path.abandon().for_each(|entry| self.queues.discard(&entry));
        }
        self.queues.discard_retransmissions();
        self.queues.holds_new_segments = false;
        self.copies.clear();
        self.session_end = None;
    }

    /// Takes a packet. If the segments would need more than `memory_max` bytes, the longest queue
    /// loses some.
    pub fn handle_packet(&mut self, packet: Packet, memory_max: usize, now: Instant) {
        if packet.class == Class::Segment && self.queues.admits(&packet.flow) {
            self.queues.push(packet, now);
            while self.queues.memory() > memory_max && self.queues.drop_from_longest() {}
        } else if !self.express.push(packet, now) {
            self.meter.statistics.dropped += 1;
        }
    }

    /// Handles a report on the current session. It may be false: that affects only these packets.
    pub fn handle_report(&mut self, report: &Report, now: Instant) {
        let (best, has_real_time) = (self.best(), self.express.has_real_time(now));
        let before = self.meter.outcomes;
        for (position, path) in self.paths.iter_mut().enumerate() {
            path.congestion
                .set_real_time(has_real_time && position == best, now);
            path.handle_report(report, &mut self.queues, &mut self.meter.outcomes, now);
        }
        if let Some(path) = self.paths.get(best) {
            let after = self.meter.outcomes;
            let (arrived, lost) = (after.arrived - before.arrived, after.lost - before.lost);
            self.copies
                .handle_report(path.congestion.foreign_queue(), arrived, lost, now);
        }

        // A path must be clearly better to move ahead, because that reorders the packets that are
        // not repaired. In a stream, each loss would also delay them.
        let cost = |path: &Path<P>| path.round_trip().saturating_sub(path.congestion.queue());
        for position in 1..self.paths.len() {
            let (ahead, path) = (&self.paths[position - 1], &self.paths[position]);
            let is_better = !path.congestion.is_stream
                && (ahead.congestion.is_stream || cost(path) * 3 / 2 < cost(ahead));
            if !path.is_stalled() && (ahead.is_stalled() || is_better) {
                self.paths.swap(position - 1, position);
            }
        }
    }

    /// The next datagram to send. `take_counter` is called once if there is one, and must return
    /// ever higher counters.
    pub fn poll_transmit(
        &mut self,
        take_counter: impl FnOnce() -> u32,
        now: Instant,
    ) -> Option<Transmit<'_, P>> {
        self.handle_timeouts(now);
        let best = self.best();
        self.paths.get(best)?;

        if let Some(packet) = self.express.pop() {
            return Some(self.transmit_express(best, packet, take_counter(), now));
        }
        if let Some((packet, original)) = self.copies.poll(now) {
            return Some(self.transmit_copy(best, packet, original, take_counter(), now));
        }
        if let Some((position, entry)) = self.next_segment(best, now) {
            return Some(self.transmit_segment(position, entry, take_counter(), now));
        }

        let is_due = |path: &Path<P>| path.next_request().is_some_and(|at| now >= at);
        let position = self.paths.iter().position(is_due)?;
        Some(self.transmit_request(position, take_counter(), now))
    }

    /// When to call [`Sender::poll_transmit`] again.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let paced = self.paths.iter().filter_map(|path| path.pacer.deadline());
        paced
            .chain(self.paths.iter().filter_map(Path::next_request))
            .chain(self.session_end)
            .chain(self.copies.deadline().filter(|_| !self.paths.is_empty()))
            .min()
    }

    /// The memory of the packets that are queued or kept for a repair, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.queues.memory() + self.express.memory
    }

    /// Returns the measurements, and resets their counters.
    pub fn take_statistics(&mut self, now: Instant) -> Statistics {
        let statistics = &mut self.meter.statistics;
        let queue = self.paths.first().map(|path| path.congestion.queue());
        statistics.queue = queue.unwrap_or_default();
        statistics.has_intact_call = self.express.has_real_time(now) && !self.meter.is_overrun;
        statistics.dropped += std::mem::take(&mut self.queues.dropped);
        self.meter.statistics.longest_arrived = self.take_longest_arrived();
        self.meter.take(now)
    }

    /// The packet length that has arrived over every UDP path; 0 until each has had an arrival.
    fn take_longest_arrived(&mut self) -> u16 {
        let udp_paths = self.paths.iter().filter(|path| !path.congestion.is_stream);
        let proven = udp_paths.map(|path| path.longest_datagram).min();
        let Some(datagram @ 1..) = proven else {
            return 0;
        };

        for path in &mut self.paths {
            path.longest_datagram = 0;
        }
        let length = datagram.saturating_sub(DATAGRAM_OVERHEAD);
        length.try_into().unwrap_or(u16::MAX)
    }

    /// The position of the best path that has not stalled, or else 0.
    fn best(&self) -> usize {
        let works = |path: &Path<P>| !path.is_stalled();
        self.paths.iter().position(works).unwrap_or(0)
    }

    fn handle_timeouts(&mut self, now: Instant) {
        let has_alternative = self.paths.iter().filter(|path| !path.is_stalled()).count() > 1;
        for path in &mut self.paths {
            let has_stalled = path.handle_timeout(now);
            self.meter.statistics.has_stalled |= has_stalled && !has_alternative;
            if path.is_dead(now) {
                path.congestion = Congestion::new(self.epoch, now);
            } else if !(has_stalled && has_alternative) {
                continue;
            }
            path.abandon()
                .for_each(|entry| self.queues.retransmit(entry));
        }
    }

    /// The position of the path that segments try first: a stream that works, or else `best`.
    ///
    /// A stream is used beside UDP only to find out whether UDP is throttled. If segments filled
    /// UDP first, their repairs would slow the TCP inside, and it would never fill the stream.
    fn first_for_segments(&self, best: usize) -> usize {
        let is_working_stream = |path: &Path<P>| path.congestion.is_stream && !path.is_stalled();
        self.paths
            .iter()
            .position(is_working_stream)
            .unwrap_or(best)
    }

    /// The next segment that may leave, and the position of its path.
    fn next_segment(&mut self, best: usize, now: Instant) -> Option<(usize, Entry)> {
        let first = self.first_for_segments(best);
        let path = &self.paths[first];
        if now >= self.overdraft.1 {
            self.overdraft = (0, now + path.round_trip());
        }

        // Flows that were idle go first. They need not wait for the window or the pacer, up to an
        // allowance for each round trip.
        let is_open = path.has_room() && path.pacer.is_open(now);
        let allowance = OVERDRAFT_MIN
            .max(path.congestion.window() / 8)
            .saturating_sub(self.overdraft.0);
        let allowance = if path.is_full() { 0 } else { allowance };
        if let Some(entry) = self
            .queues
            .pop_sparse(if is_open { usize::MAX } else { allowance })
        {
            self.overdraft.0 += if is_open {
                0
            } else {
                entry.packet.datagram_length()
            };
            return Some((first, entry));
        }

        // The other flows take turns, on the first path whose window and pacer allow a packet.
        let round_trip = self.paths.iter().map(Path::round_trip).max()?;
        // The loop finds out again for which pacers a packet waits.
        self.paths.iter_mut().for_each(|path| path.pacer.cancel());
        let others = (0..self.paths.len()).filter(|position| *position != first);
        for position in std::iter::once(first).chain(others) {
            let path = &mut self.paths[position];
            let is_usable = position == first || !path.is_stalled();
            if !is_usable || !path.has_room() || !self.queues.has_backlog() {
                continue;
            }
            if !path.pacer.is_open(now) {
                path.pacer.await_next();
            } else if let Some(entry) = self.queues.pop(round_trip, now) {
                return Some((position, entry));
            }
        }
        None
    }

    /// Sends a packet that is not repaired. The receiver does not restore the order of such
    /// packets, so they all take the best path.
    fn transmit_express(
        &mut self,
        best: usize,
        packet: Packet,
        counter: u32,
        now: Instant,
    ) -> Transmit<'_, P> {
        let is_lossy = self.paths[best].congestion.is_lossy();
        let load = if self.copies.offer(&packet, counter, is_lossy, now) {
            Load::HasCopy
        } else {
            Load::Unkept
        };
        let header = ShapedHeader::of(packet.content);
        self.transmit_unkept(best, header, packet, load, counter, now)
    }

    fn transmit_copy(
        &mut self,
        best: usize,
        packet: Packet,
        original: u32,
        counter: u32,
        now: Instant,
    ) -> Transmit<'_, P> {
        let Some(original_distance) = distance(original, counter) else {
            return self.transmit_request(best, counter, now);
        };
        self.meter.statistics.copies += 1;
        let header = ShapedHeader {
            original_distance,
            ..ShapedHeader::of(packet.content)
        };
        self.transmit_unkept(best, header, packet, Load::Unkept, counter, now)
    }

    fn transmit_unkept(
        &mut self,
        position: usize,
        mut header: ShapedHeader,
        packet: Packet,
        load: Load,
        counter: u32,
        now: Instant,
    ) -> Transmit<'_, P> {
        let is_limited = self.queues.has_backlog();
        let path = &mut self.paths[position];
        if path.can_track_express() {
            header.is_request =
                !matches!(load, Load::HasCopy) && path.should_request(is_limited, now);
            let length = packet.datagram_length();
            path.handle_sent(counter, length, header.is_request, is_limited, load, now);
        }

        self.unkept = packet.bytes;
        Transmit {
            path: path.id,
            header,
            payload: &self.unkept,
        }
    }

    fn transmit_segment(
        &mut self,
        position: usize,
        mut entry: Entry,
        counter: u32,
        now: Instant,
    ) -> Transmit<'_, P> {
        self.meter
            .count_segment(entry.packet.datagram_length(), entry.was_delayed(now));
        if entry.original.is_some() {
            self.meter.statistics.repairs += 1;
        } else {
            self.queues.number(&mut entry, counter, now);
        }

        let Some(mut header) = header_of(&entry, counter) else {
            // The receiver could not tell whether it has this segment already, so TCP must repair
            // it.
            self.queues.give_up(&entry);
            return self.transmit_request(position, counter, now);
        };

        let is_limited = self.queues.has_backlog();
        let path = &mut self.paths[position];
        header.is_request = path.should_request(true, now);
        let (id, length) = (path.id, entry.packet.datagram_length());
        let load = Load::Segment(entry);
        let payload = path.handle_sent(counter, length, header.is_request, is_limited, load, now);
        Transmit {
            path: id,
            header,
            payload,
        }
    }

    /// Sends an empty datagram that requests a report.
    fn transmit_request(&mut self, position: usize, counter: u32, now: Instant) -> Transmit<'_, P> {
        let is_limited = self.queues.has_backlog();
        let path = &mut self.paths[position];
        let load = Load::Unkept;
        path.handle_sent(counter, DATAGRAM_OVERHEAD, true, is_limited, load, now);
        Transmit {
            path: path.id,
            header: ShapedHeader {
                is_request: true,
                ..ShapedHeader::of(ShapedContent::Empty)
            },
            payload: &[],
        }
    }
}

/// The header of a segment under this counter. `None` if it was first sent too long ago.
fn header_of(entry: &Entry, counter: u32) -> Option<ShapedHeader> {
    let original = entry.original.unwrap_or(counter);
    let previous_distance = entry.previous.and_then(|it| distance(it, original));
    Some(ShapedHeader {
        original_distance: distance(original, counter)?,
        previous_distance: previous_distance.unwrap_or(0),
        ..ShapedHeader::of(entry.packet.content)
    })
}

/// The distance between two counters; `None` if the receiver may have forgotten the first.
fn distance(from: u32, to: u32) -> Option<u16> {
    let distance = to.checked_sub(from)?;
    if distance >= COUNTERS_REMEMBERED {
        return None;
    }
    u16::try_from(distance).ok()
}
