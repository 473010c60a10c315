//! The threads that move packets. A worker moves them between its queue of the [`Device`] and its
//! UDP sockets via the fast path. It also serves the tunnels of [`guests`], and answers [`stun`].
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
mod limits;
mod outbound;
mod pacing;
mod pool;
mod ports;
mod shaping;
mod shared;
mod streamed;
pub mod stun;
pub mod vwire_devices;
mod vwires;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};

use anyhow::{Result, anyhow};
use fastpath::{Coalescer, Joins, SegmentBatches};
use node::{DropReason, Port, Tables};
use platform::device::{Device, Offloads};
use platform::poll::{Poll, Ready};
use platform::udp::{Lane as FurtherLane, ReceiveBuffers};
use wire::offload::OFFLOAD_LENGTH;

use guests::Scratch;
use limits::{BATCH_CAPACITY, PACKET_LENGTH_MAX};
use pacing::{Load, PAUSE, Priority};
use shaping::Shaping;

pub use internet::Gateway;
pub use limits::RELEASED_MAX;
pub use pool::{WorkerPool, count};
pub use shared::{Shared, ToNode, ToWorker};
pub use streamed::StreamQueues;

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
