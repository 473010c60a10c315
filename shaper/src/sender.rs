//! The sending side: queues packets, chooses a path and a time for each, and retransmits lost TCP
//! segments.

mod pacer;
mod path;
mod queues;

use crate::congestion::Congestion;
use crate::limits::{
    COUNTERS_REMEMBERED, DATAGRAM_OVERHEAD, OVERDRAFT_MIN, STATISTICS_PERIOD, STREAM_BATCH_TIME,
};
use path::{Outcomes, Path};
use queues::{Entry, Queues};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};
use wire::datagram::{Report, ShapedContent, ShapedHeader};
use wire::transport::{Transport, TransportKind, tcp_flag};

/// The packets that share a queue, and whose order is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    /// The source and destination ports; zeros for fragments and for protocols without ports.
    ports: [u8; 4],
    protocol: u8,
    source: IpAddr,
    destination: IpAddr,
}

impl Flow {
    /// All flows beyond the maximum number.
    const OTHERS: Self = {
        let none = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        Self {
            ports: [0; 4],
            protocol: 0,
            source: none,
            destination: none,
        }
    };
}

/// An inner packet to send.
#[derive(Debug)]
pub struct Packet {
    bytes: Vec<u8>,
    is_checksum_offloaded: bool,
    flow: Flow,
    /// Whether it is repaired and delivered in order.
    is_reliable: bool,
}

impl Packet {
    /// Classifies an IP packet. `None` if it is malformed.
    #[must_use]
    pub fn new(bytes: Vec<u8>, is_checksum_offloaded: bool) -> Option<Self> {
        let parsed = wire::packet::Packet::parse(&bytes).ok()?;
        let transport = Transport::of(&parsed, &bytes);
        let ports = transport.and_then(|transport| bytes[transport.start..].first_chunk().copied());

        let wire::packet::Packet {
            protocol,
            source,
            destination,
            ..
        } = parsed;
        let flow = Flow {
            ports: ports.unwrap_or_default(),
            protocol,
            source,
            destination,
        };

        // A bare acknowledgement needs no repair, because the next one replaces it.
        let is_reliable = transport.is_some_and(
            |Transport {
                 kind,
                 start,
                 headers,
             }| {
                let control = tcp_flag::SYN | tcp_flag::FIN | tcp_flag::RST;
                kind == TransportKind::Tcp
                    && (parsed.length > headers || bytes[start + 13] & control != 0)
            },
        );

        Some(Self {
            bytes,
            is_checksum_offloaded,
            flow,
            is_reliable,
        })
    }
}

/// A datagram to send.
#[derive(Debug)]
pub struct Transmit<'a, P> {
    /// Its path.
    pub path: P,
    /// The start of its plaintext.
    pub header: ShapedHeader,
    /// The rest of its plaintext.
    pub payload: &'a [u8],
}

/// The measurements of a sender.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Bytes per second that arrived in the last second, with the outer headers.
    pub rate: u64,
    /// Lost datagrams per million, over about the last thousand.
    pub loss_ppm: u32,
    /// The queue that the latest datagram has met on the best path.
    pub queue: Duration,
    /// Whether packets had to wait for most of that second.
    pub is_saturated: bool,
    /// Retransmissions since the last call of [`Sender::take_statistics`].
    pub repairs: u64,
    /// Packets that were dropped from the queues since then.
    pub dropped: u64,
    /// Whether the best path has stopped answering since then.
    pub has_stalled: bool,
}

/// The measurements of the current second.
#[derive(Debug)]
struct Period {
    start: Instant,
    outcomes: Outcomes,
    /// Datagrams that were sent, and those of them that had to wait.
    sent: u32,
    delayed: u32,
}

impl Period {
    fn new(start: Instant) -> Self {
        Self {
            start,
            outcomes: Outcomes::default(),
            sent: 0,
            delayed: 0,
        }
    }
}

/// Sends the packets for one peer over paths of type `P`.
///
/// After each input, call [`Sender::poll_transmit`] until it returns `None`, and again at
/// [`Sender::deadline`].
#[derive(Debug)]
pub struct Sender<P> {
    epoch: Instant,
    queues: Queues,
    /// The best path first.
    paths: Vec<Path<P>>,
    /// Bytes that sparse flows have sent beyond the window, and when they are forgiven.
    overdraft: (usize, Instant),
    /// The packet of the latest [`Transmit`], unless it is kept for a repair.
    unkept: Option<Entry>,
    period: Period,
    /// The datagrams on which `statistics.loss_ppm` rests.
    loss_weight: u64,
    statistics: Statistics,
}

impl<P: Copy + PartialEq> Sender<P> {
    /// Starts without a path. Senders that may share a link should have the same `epoch`, modulo
    /// five seconds: they then drain its queue together.
    #[must_use]
    pub fn new(epoch: Instant, now: Instant) -> Self {
        Self {
            epoch,
            queues: Queues::default(),
            paths: vec![],
            overdraft: (0, now),
            unkept: None,
            period: Period::new(now),
            loss_weight: 0,
            statistics: Statistics::default(),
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

    /// Counters start again, in a new session. The datagrams of the previous one are no longer
    /// repaired.
    pub fn handle_new_session(&mut self) {
        for path in &mut self.paths {
            path.abandon().for_each(|entry| self.queues.discard(&entry));
        }
        self.queues.discard_retransmissions();
    }

    /// Queues a packet. If [`Sender::memory`] would exceed `memory_max`, the longest queue loses
    /// packets.
    pub fn handle_packet(&mut self, packet: Packet, memory_max: usize, now: Instant) {
        self.queues.push(packet, memory_max, now);
    }

    /// Handles a report on the current session. It may be false: that affects only these packets.
    pub fn handle_report(&mut self, report: &Report, now: Instant) {
        for path in &mut self.paths {
            path.handle_report(report, &mut self.queues, &mut self.period.outcomes, now);
        }
        // A path must be clearly better to move ahead, because that reorders the packets that are
        // not repaired.
        let cost = |path: &Path<P>| path.round_trip().saturating_sub(path.congestion.queue());
        for position in 1..self.paths.len() {
            let (ahead, path) = (&self.paths[position - 1], &self.paths[position]);
            if !path.is_stalled() && (ahead.is_stalled() || cost(path) * 3 / 2 < cost(ahead)) {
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
        if let Some((position, entry)) = self.next_packet(now) {
            return Some(self.transmit(position, entry, take_counter(), now));
        }

        let has_backlog = self.queues.has_backlog();
        let is_due = |path: &&mut Path<P>| path.next_request().is_some_and(|at| now >= at);
        let path = self.paths.iter_mut().find(is_due)?;
        path.handle_sent(
            take_counter(),
            DATAGRAM_OVERHEAD,
            true,
            has_backlog,
            None,
            now,
        );

        let header = ShapedHeader {
            is_request: true,
            ..ShapedHeader::of(ShapedContent::Empty)
        };
        Some(Transmit {
            path: path.id,
            header,
            payload: &[],
        })
    }

    /// When to call [`Sender::poll_transmit`] again.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let paced = self.paths.iter().filter_map(|path| path.pacer.deadline());
        paced
            .chain(self.paths.iter().filter_map(Path::next_request))
            .min()
    }

    /// The memory of the packets that are queued or kept for a repair, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.queues.memory()
    }

    /// Returns the measurements, and resets their counters.
    pub fn take_statistics(&mut self, now: Instant) -> Statistics {
        let elapsed = now.saturating_duration_since(self.period.start);
        if elapsed >= STATISTICS_PERIOD {
            let Period {
                outcomes,
                sent,
                delayed,
                ..
            } = std::mem::replace(&mut self.period, Period::new(now));
            self.statistics.rate = (outcomes.arrived_bytes as f64 / elapsed.as_secs_f64()) as u64;
            self.statistics.is_saturated = delayed > sent / 2;
            let earlier = self.loss_weight.min(1000);
            self.loss_weight = earlier + outcomes.arrived + outcomes.lost;
            let lost_ppm =
                earlier * u64::from(self.statistics.loss_ppm) + outcomes.lost * 1_000_000;
            self.statistics.loss_ppm = (lost_ppm / self.loss_weight.max(1)) as u32;
        }

        self.statistics.queue = self
            .paths
            .first()
            .map_or(Duration::ZERO, |path| path.congestion.queue());
        self.statistics.dropped = std::mem::take(&mut self.queues.dropped);

        let rest = Statistics {
            repairs: 0,
            has_stalled: false,
            ..self.statistics
        };
        std::mem::replace(&mut self.statistics, rest)
    }

    fn handle_timeouts(&mut self, now: Instant) {
        let has_alternative = self.paths.iter().filter(|path| !path.is_stalled()).count() > 1;
        for path in &mut self.paths {
            let has_stalled = path.handle_timeout(now);
            self.statistics.has_stalled |= has_stalled && !has_alternative;
            if path.is_dead(now) {
                path.congestion = Congestion::new(self.epoch, now);
            } else if !(has_stalled && has_alternative) {
                continue;
            }
            path.abandon()
                .for_each(|entry| self.queues.retransmit(entry));
        }
    }

    /// The next packet that may leave, and the position of its path. Only TCP uses other paths than
    /// the best one, because the receiver does not restore the order of other packets.
    fn next_packet(&mut self, now: Instant) -> Option<(usize, Entry)> {
        let best = self
            .paths
            .iter()
            .position(|path| !path.is_stalled())
            .unwrap_or(0);
        let path = self.paths.get(best)?;

        if now >= self.overdraft.1 {
            self.overdraft = (0, now + path.round_trip());
        }

        // Flows that were idle go first, on the best path. They need not wait for the window or the
        // pacer, up to an allowance for each round trip.
        let is_open = path.has_room() && path.pacer.is_open(now);
        let allowance = OVERDRAFT_MIN
            .max(path.congestion.window() / 8)
            .saturating_sub(self.overdraft.0);
        let allowance = if path.is_full() { 0 } else { allowance };
        if let Some(entry) = self
            .queues
            .pop_sparse(if is_open { usize::MAX } else { allowance })
        {
            self.overdraft.0 += if is_open { 0 } else { entry.datagram_length() };
            return Some((best, entry));
        }

        // The other flows take turns, on the first path whose window and pacer allow a packet.
        let usable =
            |(position, path): &(usize, &mut Path<P>)| *position == best || !path.is_stalled();
        let round_trip = self.paths.iter().map(Path::round_trip).max()?;
        // The loop finds out again for which pacers a packet waits.
        self.paths.iter_mut().for_each(|path| path.pacer.cancel());
        for (position, path) in self.paths.iter_mut().enumerate().filter(usable) {
            if !path.has_room() || !self.queues.has_backlog() {
                continue;
            }
            if !path.pacer.is_open(now) {
                path.pacer.await_next();
            } else if let Some(entry) = self.queues.pop(position != best, round_trip, now) {
                return Some((position, entry));
            }
        }
        None
    }

    fn transmit(
        &mut self,
        position: usize,
        mut entry: Entry,
        counter: u32,
        now: Instant,
    ) -> Transmit<'_, P> {
        let is_limited = self.queues.has_backlog();
        self.period.sent += 1;
        self.period.delayed += u32::from(entry.was_delayed(now));
        if entry.original.is_some() {
            self.statistics.repairs += 1;
        } else if entry.packet.is_reliable {
            self.queues.number(&mut entry, counter, now);
        }

        let path = &mut self.paths[position];
        let is_request = path.should_request(entry.packet.is_reliable || is_limited, now);
        let (id, length) = (path.id, entry.datagram_length());

        let Some(header) = header_of(&entry, counter, is_request) else {
            // The receiver could not tell whether it has this packet already, so TCP must repair
            // it.
            self.queues.give_up(&entry);
            path.handle_sent(
                counter,
                DATAGRAM_OVERHEAD,
                is_request,
                is_limited,
                None,
                now,
            );
            let header = ShapedHeader {
                is_request,
                ..ShapedHeader::of(ShapedContent::Empty)
            };
            return Transmit {
                path: id,
                header,
                payload: &[],
            };
        };

        let entry = if entry.packet.is_reliable {
            path.handle_sent(counter, length, is_request, is_limited, Some(entry), now)
        } else {
            self.queues.discard(&entry);
            path.handle_sent(counter, length, is_request, is_limited, None, now);
            Some(&*self.unkept.insert(entry))
        };
        Transmit {
            path: id,
            header,
            payload: entry.map_or(&[], |entry| &entry.packet.bytes),
        }
    }
}

/// The header of a packet under this counter. `None` if it was first sent too long ago.
fn header_of(entry: &Entry, counter: u32, is_request: bool) -> Option<ShapedHeader> {
    let distance = |from: u32, to: u32| {
        let distance = to.checked_sub(from)?;
        if distance >= COUNTERS_REMEMBERED {
            return None;
        }
        u16::try_from(distance).ok()
    };

    let original = entry.original.unwrap_or(counter);
    let is_offloaded = entry.packet.is_checksum_offloaded;
    Some(ShapedHeader {
        content: if is_offloaded {
            ShapedContent::ChecksumOffloaded
        } else {
            ShapedContent::Packet
        },
        is_request,
        original_distance: distance(original, counter)?,
        previous_distance: entry
            .previous
            .and_then(|previous| distance(previous, original))
            .unwrap_or(0),
    })
}
