//! Connects the crate `shaper` with sessions and tables.
//!
//! ```text
//! outbound   packet → … → fit, segment → copy ([`Queued`]) → Shaper: queue, pace → encrypt → batch of datagrams
//! inbound    datagram → decrypt → copy ([`Arrival`]) → Shaper: report, restore the order → source check → policy → …
//! ```
//!
//! Unlike the rest of the fast path, a [`Shaper`] has state, needs the time, and allocates for each
//! packet.

use super::{Inbound, Opened, SlowInput};
use crate::drops::{DropReason, Drops};
use crate::inbound::{Sender, admit, notice, reason_of};
use crate::limits::SHAPING_REVIEW_INTERVAL;
use crate::segment_batch::{Destination, SegmentBatch, SegmentBatches};
use crate::session::Session;
use crate::tables::{PeerRow, PeerShared, Tables};
use crate::vwire;
use nat::Remote;
use shaper::{IDLE_TIME, PEER_BYTES_MAX, Receiver, TOTAL_BYTES_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use wire::datagram::{
    HEADER_LENGTH, OVERHEAD, Report, SHAPED_CLEAR_LENGTH, Sealed, ShapedContent, ShapedHeader,
    TAG_LENGTH,
};

/// A packet for a [`Shaper`].
#[derive(Debug)]
pub struct Queued {
    /// Position of its peer in the tables.
    pub peer: usize,
    /// Identifies that peer if the position has been reused since.
    session: u32,
    packet: shaper::Packet,
}

impl Queued {
    pub(super) fn new(session: &Session, packet: shaper::Packet) -> Self {
        Self {
            peer: session.peer,
            session: session.local_index,
            packet,
        }
    }
}

/// A decrypted datagram for a [`Shaper`].
#[derive(Debug, PartialEq, Eq)]
pub struct Arrival {
    /// Position of its peer in the tables.
    pub peer: usize,
    session: u32,
    remote: Remote,
    counter: u32,
    header: ShapedHeader,
    content: Content,
}

#[derive(Debug, PartialEq, Eq)]
enum Content {
    /// A mere request, or a packet that has arrived before.
    Nothing,
    Packet(Received),
    Report(Report),
}

/// A packet that has passed none of the checks yet.
#[derive(Debug, PartialEq, Eq)]
struct Received {
    bytes: Vec<u8>,
    content: ShapedContent,
}

impl AsRef<[u8]> for Received {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Decrypts a shaped datagram.
pub(super) fn inbound(
    tables: &Tables,
    sealed: Sealed,
    datagram: &mut [u8],
    remote: Remote,
) -> Result<Inbound, DropReason> {
    let session = tables
        .session(sealed.receiver)
        .ok_or(DropReason::NoSession)?;
    let peer = tables.peer(session.peer).ok_or(DropReason::NoSession)?;
    let range = session.open_shaped(sealed, datagram).map_err(reason_of)?;

    let header =
        ShapedHeader::parse(&datagram[range.clone()]).ok_or(DropReason::MalformedPacket)?;
    let payload = &datagram[HEADER_LENGTH..range.end];
    let original = sealed
        .counter
        .checked_sub(header.original_distance.into())
        .ok_or(DropReason::MalformedPacket)?;

    let content = match header.content {
        ShapedContent::Report => {
            Content::Report(Report::parse(payload).ok_or(DropReason::MalformedPacket)?)
        }
        ShapedContent::Empty => Content::Nothing,
        // All transmissions of a packet compete for one place in the replay window, so it is
        // delivered only once.
        _ if original != sealed.counter && !session.accept(original) => Content::Nothing,
        ShapedContent::Packet | ShapedContent::ChecksumOffloaded | ShapedContent::Vwire => {
            Content::Packet(Received {
                bytes: payload.to_vec(),
                content: header.content,
            })
        }
    };

    let counter = sealed.counter as u32;
    let arrival = Arrival {
        peer: session.peer,
        session: sealed.receiver,
        remote,
        counter,
        header,
        content,
    };
    Ok(Inbound::Shaped(
        Box::new(arrival),
        notice(Sender { session, peer }, remote),
    ))
}

/// The results of [`Shaper::run`] beside datagrams.
#[derive(Debug, Default)]
pub struct Deliveries {
    /// Packets for our ports, in order. Their ranges are in `bytes`.
    pub packets: Vec<Opened>,
    /// The packets, one after the other.
    pub bytes: Vec<u8>,
    /// Messages for the Node.
    pub notices: Vec<(SlowInput, Remote)>,
}

/// The state of one peer.
struct Shaped {
    /// Identifies the peer, whose position may be reused.
    shared: Arc<PeerShared>,
    sender: shaper::Sender<Remote>,
    /// Index of the session whose counters the sender uses.
    session: Option<u32>,
    receiver: Receiver<Remote, Received>,
    /// The path of the latest datagram.
    arrived_on: Option<Remote>,
    /// Its share of the memory of all shapers.
    memory: usize,
    last_input: Instant,
    deadline: Instant,
}

impl Shaped {
    /// The memory that this peer may use: at most as much as is left for others, so that no peer
    /// can take it all (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory
    /// packet switches", 1998).
    fn memory_max(&self, total: &AtomicUsize) -> usize {
        let others = total.load(Relaxed).saturating_sub(self.memory);
        PEER_BYTES_MAX.min(TOTAL_BYTES_MAX.saturating_sub(others) / 2)
    }

    fn update_memory(&mut self, total: &AtomicUsize) {
        let memory = self.sender.memory() + self.receiver.memory();
        total.fetch_add(
            memory.wrapping_sub(std::mem::replace(&mut self.memory, memory)),
            Relaxed,
        );
    }
}

/// Shapes the traffic of some peers. It has state only for those that had shaped traffic in the
/// last seconds.
///
/// After a batch of inputs, call [`Shaper::run`], and again at [`Shaper::deadline`].
pub struct Shaper {
    epoch: Instant,
    peers: BTreeMap<usize, Shaped>,
    deadlines: BTreeSet<(Instant, usize)>,
    /// Bytes of packets in all shapers of this node.
    memory: Arc<AtomicUsize>,
    drops: Arc<Drops>,
}

impl Shaper {
    /// Creates `count` shapers that share one limit of memory. See [`shaper::Sender::new`] for
    /// `epoch`.
    pub fn several(count: usize, drops: &Arc<Drops>, epoch: Instant) -> impl Iterator<Item = Self> {
        let new = move |memory| Self {
            epoch,
            peers: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            memory,
            drops: drops.clone(),
        };
        std::iter::repeat_n(Arc::default(), count).map(new)
    }

    /// Queues a packet from [`SegmentBatches::take_queued`].
    pub fn handle_packet(&mut self, tables: &Tables, queued: Queued, now: Instant) {
        let total = self.memory.clone();
        let Some(peer) = self.wake(tables, queued.session, queued.peer, now) else {
            return;
        };
        let memory_max = peer
            .memory_max(&total)
            .saturating_sub(peer.receiver.memory());
        peer.sender.handle_packet(queued.packet, memory_max, now);
        peer.update_memory(&total);
    }

    /// Handles a datagram from [`Inbound::Shaped`].
    pub fn handle_arrival(&mut self, tables: &Tables, arrival: Arrival, now: Instant) {
        let Arrival {
            peer,
            session,
            remote,
            counter,
            header,
            content,
        } = arrival;
        let Some(peer) = self.wake(tables, session, peer, now) else {
            return;
        };

        let packet = match content {
            Content::Report(report) if peer.session == Some(session) => {
                return peer.sender.handle_report(&report, now);
            }
            Content::Report(_) => return,
            Content::Nothing => None,
            Content::Packet(packet) => Some(packet),
        };

        peer.arrived_on = Some(remote);
        peer.receiver.set_session(session);
        peer.receiver
            .handle_datagram(remote, counter, header, packet, now);
    }

    /// The state of a session's peer, which is due now. `None` if the session has ended.
    fn wake(
        &mut self,
        tables: &Tables,
        session: u32,
        position: usize,
        now: Instant,
    ) -> Option<&mut Shaped> {
        let Some(row) = tables.session(session).and_then(|_| tables.peer(position)) else {
            self.drops.count(DropReason::NoSession);
            return None;
        };

        // The position may belong to another peer by now.
        if self
            .peers
            .get(&position)
            .is_some_and(|peer| !Arc::ptr_eq(&peer.shared, &row.shared))
        {
            self.remove(position);
        }

        let peer = self.peers.entry(position).or_insert_with(|| {
            self.deadlines.insert((now, position));
            let (sender, receiver) = (
                shaper::Sender::new(self.epoch, now),
                Receiver::new(self.epoch),
            );
            let shared = row.shared.clone();
            Shaped {
                shared,
                sender,
                session: None,
                receiver,
                arrived_on: None,
                memory: 0,
                last_input: now,
                deadline: now,
            }
        });

        peer.last_input = now;
        if peer.deadline > now {
            self.deadlines
                .remove(&(std::mem::replace(&mut peer.deadline, now), position));
            self.deadlines.insert((now, position));
        }
        Some(peer)
    }

    /// Encrypts everything that is due into `batches`, and sends batches that are full. Adds to
    /// `deliveries`. `has_backlog` tells whether datagrams still wait on this machine for the TCP
    /// stream with a number.
    pub fn run(
        &mut self,
        tables: &Tables,
        deliveries: &mut Deliveries,
        batches: &mut SegmentBatches,
        send: &mut dyn FnMut(&SegmentBatch),
        has_backlog: &dyn Fn(u32) -> bool,
        now: Instant,
    ) {
        let due: Vec<usize> = self
            .deadlines
            .extract_if(..=(now, usize::MAX), |_| true)
            .map(|(_, peer)| peer)
            .collect();
        for position in due {
            let Some(peer) = self.peers.get_mut(&position) else {
                continue;
            };

            let is_alive = |row: &&PeerRow| {
                Arc::ptr_eq(&peer.shared, &row.shared) && now < peer.last_input + IDLE_TIME
            };
            // The first datagrams of a session can arrive before the tables name it for sending.
            let receiving = tables
                .session(peer.receiver.session())
                .filter(|session| session.peer == position);
            let row = tables.peer(position).filter(is_alive);
            let sending = row.and_then(|row| row.session.as_ref());
            let Some((row, session)) = row.zip(sending.or(receiving)) else {
                self.remove(position);
                continue;
            };

            let mut turn = Turn {
                tables,
                row,
                session,
                batches,
                send,
                drops: &self.drops,
            };
            turn.receive(peer, peer.memory_max(&self.memory), deliveries, now);
            if row.session.is_some() {
                turn.transmit(peer, has_backlog, deliveries, now);
            } else {
                // The previous session must not carry packets any more.
                peer.session = None;
            }
            peer.update_memory(&self.memory);

            let send_at = if row.session.is_some() {
                peer.sender.deadline()
            } else {
                None
            };
            let deadlines = send_at.into_iter().chain(peer.receiver.deadline());
            peer.deadline = deadlines.fold(now + SHAPING_REVIEW_INTERVAL, Instant::min);
            self.deadlines.insert((peer.deadline, position));
        }
    }

    /// When to call [`Shaper::run`] again; `None` if there is no shaped traffic.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    fn remove(&mut self, position: usize) {
        if let Some(peer) = self.peers.remove(&position) {
            self.deadlines.remove(&(peer.deadline, position));
            self.memory.fetch_sub(peer.memory, Relaxed);
            peer.shared.shaping.store(&shaper::Statistics::default());
        }
    }
}

/// The work for one peer.
struct Turn<'a> {
    tables: &'a Tables,
    row: &'a PeerRow,
    session: &'a Session,
    batches: &'a mut SegmentBatches,
    send: &'a mut dyn FnMut(&SegmentBatch),
    drops: &'a Drops,
}

impl<'a> Turn<'a> {
    /// Checks the packets that are ready against the current tables, and sends the requested
    /// reports.
    fn receive(
        &mut self,
        peer: &mut Shaped,
        memory_max: usize,
        deliveries: &mut Deliveries,
        now: Instant,
    ) {
        let memory_max = memory_max.saturating_sub(peer.sender.memory());
        while let Some(Received { bytes, content }) = peer.receiver.poll_packet(memory_max, now) {
            let Some(remote) = self.row.remote.or(peer.arrived_on) else {
                self.drops.count(DropReason::PeerOffline);
                continue;
            };

            let buffer = &mut deliveries.bytes;
            let range = buffer.len()..buffer.len() + bytes.len();
            buffer.extend(bytes);
            let verdict = if content == ShapedContent::Vwire {
                vwire::admit_shaped(self.row, buffer, range)
                    .map_or_else(Inbound::Drop, |opened| Inbound::Packet(opened, None))
            } else {
                let sender = Sender {
                    session: self.session,
                    peer: self.row,
                };
                let is_offloaded = content == ShapedContent::ChecksumOffloaded;
                admit(
                    self.tables,
                    sender,
                    buffer,
                    range,
                    is_offloaded,
                    None,
                    remote,
                )
            };

            if let Inbound::Packet(opened, notice) = verdict {
                deliveries.packets.push(opened);
                deliveries.notices.extend(notice);
            } else if let Inbound::Slow(input, remote) = verdict {
                deliveries.notices.push((input, remote));
            } else if let Inbound::Drop(reason) = verdict {
                self.drops.count(reason);
            }
        }

        while let Some((path, report)) = peer.receiver.poll_report(now) {
            // A report belongs to the session whose counters it lists. It goes only to an address
            // that has been verified.
            if let Some(session) = self.tables.session(peer.receiver.session())
                && let Some(to) = self
                    .row
                    .destination(path)
                    .or(self.row.way.map(|way| way.to))
                && let Ok(counter) = session.take_counters(1)
            {
                self.seal(
                    session,
                    to,
                    counter,
                    ShapedHeader::of(ShapedContent::Report),
                    &report.encode(),
                );
            }
        }
    }

    fn transmit(
        &mut self,
        peer: &mut Shaped,
        has_backlog: &dyn Fn(u32) -> bool,
        deliveries: &mut Deliveries,
        now: Instant,
    ) {
        let session = self.sending_session(peer, now);
        peer.sender.set_copying(self.row.copying);

        // If shaping has just ended, the queued packets leave over the usual path.
        let usual = if self.row.shaped_paths.is_empty() {
            self.row.way.map(|way| way.remote)
        } else {
            None
        };
        peer.sender
            .set_paths(self.row.shaped_paths.iter().copied().chain(usual), now);
        for path in self.row.shaped_paths.iter().copied().chain(usual) {
            if let Some(Remote::Stream(number)) = self.row.destination(path).map(|to| to.remote) {
                peer.sender.handle_stream(path, has_backlog(number), now);
            }
        }

        loop {
            let mut counter = u64::MAX;
            let take_counter = || {
                counter = session.take_counters(1).unwrap_or(u64::MAX);
                u32::try_from(counter).unwrap_or(u32::MAX)
            };
            let Some(transmit) = peer.sender.poll_transmit(take_counter, now) else {
                break;
            };
            if let Some(to) = self.row.destination(transmit.path) {
                self.seal(session, to, counter, transmit.header, transmit.payload);
            }
        }

        let statistics = peer.sender.take_statistics(now);
        peer.shared.shaping.store(&statistics);
        (0..statistics.dropped).for_each(|_| self.drops.count(DropReason::Queue));
        if statistics.has_stalled
            && let Some(remote) = self.row.remote
        {
            deliveries.notices.push((
                SlowInput::Stalled {
                    peer: self.session.peer,
                },
                remote,
            ));
        }
    }

    /// The session to send in. After a rekey, that is still the previous one until its segments
    /// have arrived: the receiver restores the order only within a session.
    fn sending_session(&self, peer: &mut Shaped, now: Instant) -> &'a Session {
        let current = self.session.local_index;
        if peer.session == Some(current) {
            return self.session;
        }

        peer.sender.begin_rekey(now);
        let previous = peer.session.and_then(|index| self.tables.session(index));
        if let Some(previous) = previous.filter(|previous| previous.peer == self.session.peer)
            && !peer.sender.may_leave_session(now)
        {
            return previous;
        }
        peer.session = Some(current);
        peer.sender.handle_new_session();
        self.session
    }

    fn seal(
        &mut self,
        session: &Session,
        to: Destination,
        counter: u64,
        header: ShapedHeader,
        payload: &[u8],
    ) {
        // A session is replaced long before its counter exceeds four bytes.
        let Some(clear) = (Sealed {
            receiver: session.remote_index,
            counter,
        })
        .shaped_header() else {
            return self.drops.count(DropReason::NoSession);
        };
        let Some(slot) = self
            .batches
            .slot(to, payload.len() + OVERHEAD, &mut self.send)
        else {
            return self.drops.count(DropReason::MalformedPacket);
        };
        let end = slot.len() - TAG_LENGTH;
        slot[SHAPED_CLEAR_LENGTH..HEADER_LENGTH].copy_from_slice(&header.encode());
        slot[HEADER_LENGTH..end].copy_from_slice(payload);
        session
            .seal_with_header(counter, clear, slot)
            .expect("the slot has room for the header and the tag");
    }
}
