//! A worker: a thread that moves packets between its queue of the [`Device`] and its UDP sockets
//! via the fast path.
//!
//! ```text
//! device ─read─▶ superpacket ─fastpath::outbound─▶ segmented, encrypted in place ─▶ batch ─one call─▶ UDP
//! UDP ────batch─▶ datagrams ─fastpath::inbound─▶ decrypted in place ─▶ coalesced ─one gather write─▶ device
//! ```
//!
//! There is one worker per core, up to a limit. The kernel gives all datagrams of a remote to the
//! same worker, and the packets of a flow to the worker that receives its replies, so their order
//! is preserved.
//!
//! In each round, a worker loads the Node's latest tables and takes a batch from each input. If it
//! cannot decide something, it passes it to the Node through a bounded channel. If the channel is
//! full, the worker drops and counts the message instead of waiting.

pub mod guests;
mod inbound;
mod internet;
mod outbound;
mod pacing;
mod pool;
mod ports;
mod shaping;
mod streamed;
pub mod stun;
pub mod vwire_devices;
mod vwires;

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc;
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::{Result, anyhow};
use arc_swap::ArcSwap;
use fastpath::{Arrival, Backlog, Coalescer, Joins, Opened, RUN_MAX, SegmentBatches, SlowInput};
use node::{DropReason, Drops, Port, Remote, Tables};
use wire::icmp::Unreachable;
use wire::offload::OFFLOAD_LENGTH;

use guests::{Guests, Scratch};
use pacing::{Load, PAUSE, Priority};
use platform::device::{Device, Offloads};
use platform::poll::{Poll, Ready, Wake};
use platform::udp::{Lane as FurtherLane, ReceiveBuffers, SEGMENT_BATCHES_MAX, Udp};
use shaping::{Shaping, Shard};
use vwire_devices::Devices;
use wire::limiter::PrefixLimiter;

pub use internet::Gateway;
pub use pool::{WorkerPool, count};
pub use streamed::StreamQueues;

/// Maximum number of packets that wait for the first worker: many times the number that one peer
/// stages.
pub const RELEASED_MAX: usize = 4096;
/// Maximum length of a packet or superpacket, with the Ethernet header of a wire.
const PACKET_LENGTH_MAX: usize = 65_535 + wire::frame::LINK_LENGTH_MAX;
/// Maximum number of reads from a device or socket before the other inputs get their turn.
const READS_MAX: usize = 64;
/// Maximum number of bytes in a round from the device, from sockets, and from wires. Beyond it,
/// each input gets one read.
const READ_BYTES_MAX: usize = 256 << 10;
/// Usual number of datagrams in a batch. Buffers grow if there are more.
const BATCH_CAPACITY: usize = SEGMENT_BATCHES_MAX * RUN_MAX;

/// A message from a worker to the Node.
#[derive(Debug)]
pub enum ToNode {
    /// A datagram that the fast path could not handle, and its sender.
    Slow(SlowInput, Remote),
    /// A datagram that may be the answer of a STUN server.
    Stun(SocketAddr, Vec<u8>),
    /// The response to a query of the DHT client.
    Dht(SocketAddr, Vec<u8>),
    /// A packet for the peer at this position, which has no session.
    Packet(Option<usize>, Vec<u8>),
    /// A broadcast or multicast packet of a local program.
    Broadcast(Vec<u8>),
    /// Datagrams to this remote had to be fragmented.
    TooLong(Remote),
    /// The device of the wire with this port was deleted.
    DeviceGone(u32),
    /// An idle path carries packets again.
    Traffic,
}

/// A message from the Node to the first worker.
pub enum ToWorker {
    /// A packet that was waiting for a session.
    Released(Vec<u8>),
    /// A broadcast or multicast packet, and the positions of the peers that get a copy.
    Broadcast(Vec<u8>, Vec<usize>),
    /// A packet that arrived over TCP, and its position in the bytes.
    Received(Opened, Vec<u8>),
    /// A shaped datagram that arrived over TCP.
    Shaped(Box<Arrival>),
    /// A packet that cannot be delivered.
    Unreachable(Vec<u8>, Unreachable),
}

/// The state that the workers and the control thread share.
pub struct Shared {
    pub udp: Udp,
    pub tables: ArcSwap<Tables>,
    pub drops: Arc<Drops>,
    /// Counts each [`ToNode::Slow`] until the control thread takes it.
    pub backlog: Backlog,
    /// Sends datagrams over TCP.
    streams: Option<Arc<dyn StreamQueues>>,
    /// Set by a worker when it reports fragmentation, cleared when the Node handles the report.
    pub too_long_reported: AtomicBool,
    /// Whether we query STUN servers. If not, their answers are unexpected.
    asks_stun: bool,
    /// The responses that the DHT client waits for.
    dht_responses: dht::ExpectedResponses,
    /// Whether workers may use real-time priority.
    is_realtime: bool,
    /// The WireGuard guests of this machine.
    pub guests: Arc<Guests>,
    /// The devices of wires.
    pub devices: Arc<Devices>,
    internet: OnceLock<Arc<dyn Gateway>>,
    /// Limits how many STUN requests we answer.
    stun_budget: Mutex<PrefixLimiter>,
    /// Limits the ICMP errors for other machines behind this one (RFC 4443 section 2.4 f).
    report_budget: Mutex<PrefixLimiter>,
    shards: Box<[Mutex<Shard>]>,
    to_worker: mpsc::SyncSender<ToWorker>,
    /// One for each worker, by its number.
    wakes: Box<[Wake]>,
    stop: AtomicBool,
}

impl Shared {
    /// # Errors
    /// If the process lacks the resources for its workers.
    pub fn new(
        tables: Arc<Tables>,
        drops: Arc<Drops>,
        udp: Udp,
        streams: Option<Arc<dyn StreamQueues>>,
        guests: Arc<Guests>,
        to_worker: mpsc::SyncSender<ToWorker>,
        settings: &config::Settings,
    ) -> io::Result<Self> {
        let workers = count(settings.interface.workers).get();
        Ok(Self {
            udp,
            tables: ArcSwap::new(tables),
            backlog: Backlog::default(),
            streams,
            too_long_reported: AtomicBool::new(false),
            guests,
            shards: shaping::shards(workers, &drops),
            drops,
            to_worker,
            devices: Arc::new(Devices::new(workers)?),
            internet: OnceLock::new(),
            dht_responses: dht::ExpectedResponses::default(),
            asks_stun: !settings.stun.servers.is_empty(),
            is_realtime: settings.interface.realtime,
            stun_budget: Mutex::new(stun::budget()),
            report_budget: Mutex::new(stun::budget()),
            wakes: (0..workers)
                .map(|_| Wake::new())
                .collect::<io::Result<_>>()?,
            stop: AtomicBool::new(false),
        })
    }

    /// Queues a message for the first worker, which reads it after [`Shared::wake_first`]. A full
    /// queue counts as a drop.
    pub fn queue(&self, message: ToWorker) {
        if self.to_worker.try_send(message).is_err() {
            self.drops.count(DropReason::StagedFull);
        }
    }

    /// Wakes the worker that receives the Node's messages.
    pub fn wake_first(&self) {
        self.wakes[0].wake();
    }

    /// Sends a datagram. Failures are counted.
    pub fn send(&self, remote: Remote, bytes: &[u8]) {
        self.send_with_ttl(remote, bytes, None);
    }

    /// Sends a query of the DHT client. Many referrals are unreachable, so a failure is no drop.
    pub fn send_to_dht(&self, to: SocketAddr, query: &[u8]) {
        self.dht_responses.add(query);
        if let Err(error) = self.udp.send(to, query) {
            tracing::trace!(%to, %error, "a DHT query could not be sent");
        }
    }

    /// Sends a datagram without fragmentation. Returns false if the machine knows that it is too
    /// long for the path.
    pub fn send_whole(&self, remote: Remote, bytes: &[u8]) -> bool {
        let Remote::Udp { socket, address } = remote else {
            self.send(remote, bytes);
            return true;
        };
        self.udp
            .send_whole(socket, address, bytes)
            .unwrap_or_else(|_| {
                self.drops.count(DropReason::SendError);
                true
            })
    }

    /// Like [`Shared::send`], with an optional TTL.
    pub fn send_with_ttl(&self, remote: Remote, bytes: &[u8], ttl: Option<u8>) {
        let sent = match remote {
            Remote::Udp { socket, address } => {
                self.udp.send_from(socket, address, bytes, ttl).is_ok()
            }
            Remote::Stream(number) => self
                .streams
                .as_ref()
                .is_some_and(|streams| streams.queue(number, bytes.to_vec())),
            // Circuits are resolved earlier: their datagrams are sent to the first hop.
            Remote::Circuit(_) => false,
        };
        if !sent {
            self.drops.count(DropReason::SendError);
        }
    }
}

/// The sockets that a worker reads, and its number.
enum Lane {
    /// The sockets that always exist, and the channel from the Node.
    First(mpsc::Receiver<ToWorker>),
    /// Additional sockets on the main port.
    Further { number: usize, lane: FurtherLane },
}

impl Lane {
    fn number(&self) -> usize {
        match self {
            Self::First(_) => 0,
            Self::Further { number, .. } => *number,
        }
    }
}

/// The state of one worker.
struct Worker {
    device: Box<dyn Device>,
    lane: Lane,
    shared: Arc<Shared>,
    to_node: tokio::sync::mpsc::Sender<ToNode>,
}

/// A worker's buffers, which are allocated once.
struct Buffers {
    /// The offload header, followed by the packet.
    packet: Box<[u8]>,
    received: ReceiveBuffers,
    coalescer: Coalescer,
    sending: Sending,
    shaping: Shaping,
    load: Load,
}

/// A worker's resources for sending packets to peers and guests.
struct Sending {
    batches: SegmentBatches,
    guest: Scratch,
}

impl Buffers {
    fn new(offloads: Offloads, shards: usize) -> Self {
        let joins = match offloads {
            Offloads::None => Joins::Nothing,
            Offloads::Tcp => Joins::Tcp,
            Offloads::TcpAndUdp => Joins::TcpAndUdp,
        };
        Self {
            packet: vec![0; OFFLOAD_LENGTH + PACKET_LENGTH_MAX].into_boxed_slice(),
            received: ReceiveBuffers::new(),
            coalescer: Coalescer::with_room_for(BATCH_CAPACITY, joins),
            sending: Sending {
                batches: SegmentBatches::new(),
                guest: Scratch::default(),
            },
            shaping: Shaping::new(shards),
            load: Load::default(),
        }
    }
}

impl Worker {
    /// Moves packets until the worker is stopped or the interface is gone.
    fn run(&self) -> Result<()> {
        let mut buffers = Buffers::new(self.device.offloads(), self.shared.shards.len());
        let wake = &self.shared.wakes[self.lane.number()];
        let mut poll = match &self.lane {
            Lane::First(_) => Poll::new(Some(self.device.readiness()), &self.shared.udp, wake)?,
            Lane::Further { lane, .. } => Poll::new_on_lane(self.device.readiness(), lane, wake)?,
        };
        poll.add_vwires(self.shared.devices.join(self.lane.number()))?;
        let mut priority = self.shared.is_realtime.then(|| Priority::set(true));
        while !self.shared.stop.load(Relaxed) {
            let ready = poll.wait(buffers.shaping.timeout())?;
            self.round(&self.shared.tables.load(), ready, &mut buffers)?;
            if let Some(priority) = &mut priority {
                priority.finish_round(&buffers.load);
            }
            if buffers.load.finish_round() {
                std::thread::sleep(PAUSE);
            }
        }
        Ok(())
    }

    fn round(&self, tables: &Tables, ready: Ready<'_>, buffers: &mut Buffers) -> Result<()> {
        if ready.wake {
            self.take_from_node(tables, buffers);
        }
        for &(socket, family) in ready.sockets {
            self.drain_udp(tables, socket, family, buffers);
        }
        self.shape(buffers);

        // A session may have been published during this round, before a packet for it was queued.
        let tables = &self.shared.tables.load();
        // The kernel answers pings and TCP segments during our write, so replies can leave in the
        // same round.
        if ready.device || !ready.sockets.is_empty() {
            let send = |offload, packet: &mut [u8], sending: &mut Sending| {
                self.send_packet(tables, Port::Host, offload, packet, sending);
            };
            self.drain(buffers, |buffer| self.device.recv(buffer), send)
                .map_err(|error| {
                    anyhow!("the interface {} is gone: {error}", self.device.name())
                })?;
        }

        if ready.vwires {
            self.drain_vwires(buffers);
        }

        self.shape(buffers);
        self.flush(&mut buffers.sending);
        if tables.take_traffic_alarm() {
            // If the queue is full, the Node is awake anyway.
            let _full = self.to_node.try_send(ToNode::Traffic);
        }
        Ok(())
    }

    fn take_from_node(&self, tables: &Tables, buffers: &mut Buffers) {
        let Lane::First(from_node) = &self.lane else {
            return;
        };
        while let Ok(message) = from_node.try_recv() {
            match message {
                ToWorker::Released(mut packet) => {
                    self.send_own(tables, &mut packet, &mut buffers.sending)
                }
                ToWorker::Broadcast(packet, peers) => {
                    self.send_copies(&packet, &peers, &mut buffers.sending)
                }
                ToWorker::Received(opened, mut bytes) => {
                    buffers.load.received_bytes += bytes.len();
                    let Buffers {
                        coalescer, sending, ..
                    } = &mut *buffers;
                    self.deliver_opened(tables, &opened, &mut bytes, coalescer, sending);
                    self.write_merged(coalescer, &mut bytes);
                }
                ToWorker::Shaped(arrival) => {
                    // Its length is unknown here, but the round counts as answered.
                    buffers.load.received_bytes += 1;
                    buffers.shaping.arrivals.push(*arrival);
                }
                ToWorker::Unreachable(packet, reason) => {
                    self.refuse(tables, &packet, reason, &mut buffers.sending);
                }
            }
        }
    }

    fn notify_node(&self, message: ToNode) {
        let Ok(place) = self.to_node.try_reserve() else {
            return self.shared.drops.count(DropReason::SlowPathFull);
        };
        if let ToNode::Slow(input, _) = &message
            && !self.shared.backlog.enter(input)
        {
            return self.shared.drops.count(DropReason::SlowPathFull);
        }
        place.send(message);
    }
}
