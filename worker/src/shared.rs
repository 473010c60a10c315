//! The state that the workers share with the control thread, and the messages between them.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, mpsc};

use arc_swap::ArcSwap;
use fastpath::{Arrival, Backlog, Opened, SlowInput};
use node::{DropReason, Drops, Remote, Tables};
use platform::poll::Wake;
use platform::udp::Udp;
use wire::icmp::Unreachable;
use wire::limiter::PrefixLimiter;

use crate::guests::Guests;
use crate::shaping::{self, Shard};
use crate::vwire_devices::Devices;
use crate::{Gateway, StreamQueues, count, stun};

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
    pub(crate) streams: Option<Arc<dyn StreamQueues>>,
    /// Set by a worker when it reports fragmentation, cleared when the Node handles the report.
    pub too_long_reported: AtomicBool,
    /// Whether we query STUN servers. If not, their answers are unexpected.
    pub(crate) asks_stun: bool,
    /// The responses that the DHT client waits for.
    pub(crate) dht_responses: dht::ExpectedResponses,
    /// Whether workers may use real-time priority.
    pub(crate) is_realtime: bool,
    /// The WireGuard guests of this machine.
    pub guests: Arc<Guests>,
    /// The devices of wires.
    pub devices: Arc<Devices>,
    pub(crate) internet: OnceLock<Arc<dyn Gateway>>,
    /// Limits how many STUN requests we answer.
    pub(crate) stun_budget: Mutex<PrefixLimiter>,
    /// Limits the ICMP errors for other machines behind this one (RFC 4443 section 2.4 f).
    pub(crate) report_budget: Mutex<PrefixLimiter>,
    pub(crate) shards: Box<[Mutex<Shard>]>,
    to_worker: mpsc::SyncSender<ToWorker>,
    /// One for each worker, by its number.
    pub(crate) wakes: Box<[Wake]>,
    pub(crate) stop: AtomicBool,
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
