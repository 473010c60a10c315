//! The fast path: how workers process packets and datagrams, over one snapshot of
//! [`Tables`].
//!
//! ```text
//! outbound   packet → parse → source behind its port? → route → session → fit, segment, encrypt in place → batch of datagrams
//! inbound    datagram → receiver index → decrypt in place → replay window → parse → source check → policy → coalesce
//! ```
//!
//! These are pure functions: no clock, no lock and no allocation per packet, except for packets
//! that arrive in two halves ([`Inbound::Fragment`]) and for shaped ones ([`Shaper`]). Anything
//! that they cannot decide becomes a [`SlowInput`] for the Node, and only then are bytes copied.
//! Datagrams of unauthenticated senders are dropped and counted here.

mod address_record_limiter;
mod backlog;
mod broadcast;
mod budgets;
mod coalescer;
mod drops;
mod fit;
mod forwarding;
mod fragment;
mod guest;
mod halves;
mod handshake_limiter;
mod header;
mod inbound;
mod knock_token;
pub mod limits;
mod mac1_keys;
mod outbound;
mod prefix;
mod replay;
mod segment_batch;
mod segmenter;
pub mod session;
mod shaping;
mod tables;
mod traffic_alarm;
mod vwire;
mod vwire_ends;

pub use address_record_limiter::AddressRecordLimiter;
pub use address_record_limiter::opens;
pub use backlog::Backlog;
pub use broadcast::outbound_copy;
pub use budgets::Budgets;
pub use coalescer::Coalescer;
pub use coalescer::Joins;
pub use coalescer::Written;
pub use drops::DropReason;
pub use drops::Drops;
pub use forwarding::Budget;
pub use forwarding::ExitShare;
pub use forwarding::Forward;
pub use forwarding::Label;
pub use forwarding::LabelTable;
pub use forwarding::Labels;
pub use forwarding::Relayed;
pub use guest::GUEST_MTU;
pub use guest::for_guest;
pub use guest::sum;
pub use handshake_limiter::HandshakeLimiter;
pub use handshake_limiter::address_of;
pub use header::sum_ipv4;
pub use inbound::inbound;
pub use knock_token::KnockToken;
pub use mac1_keys::Mac1Keys;
pub use outbound::complete;
pub use outbound::outbound;
pub use outbound::whole_packets;
pub use prefix::Prefix;
pub use replay::ReplayWindow;
pub use replay::WINDOW;
pub use segment_batch::Destination;
pub use segment_batch::SegmentBatch;
pub use segment_batch::SegmentBatches;
pub use segmenter::Segmenter;
pub use shaping::Arrival;
pub use shaping::Deliveries;
pub use shaping::Queued;
pub use shaping::Shaper;
pub use tables::ByFamily;
pub use tables::NO_PEER;
pub use tables::PeerRow;
pub use tables::PeerShared;
pub use tables::Port;
pub use tables::Routes;
pub use tables::SESSIONS_MAX;
pub use tables::ServicePolicy;
pub use tables::ShapingFigures;
pub use tables::Tables;
pub use tables::Way;
pub use tables::index_at;
pub use tables::position_of;
pub use traffic_alarm::TrafficAlarm;
pub use vwire::outbound_vwire;
pub use vwire_ends::VwireEnd;
pub use vwire_ends::VwirePath;
pub use vwire_ends::Vwires;
pub use wire::offload::RUN_MAX;

use nat::Remote;
use std::ops::Range;
use wire::icmp::Unreachable;
use wire::packet::Packet;
use wire::transport::Transport;

/// The result for a packet that entered through a port.
#[derive(Debug, PartialEq, Eq)]
pub enum Outbound {
    /// Encrypted into a [`SegmentBatch`], which has been sent if it was full; or kept for a
    /// [`Shaper`], see [`SegmentBatches::take_queued`].
    Sealed,
    /// The peer at this position owns the destination, but has no session or has used up its exit
    /// budget. Without a position, a member that is not a peer may own it. Pass the packet to the
    /// Node, see [`whole_packets`].
    Stage(Option<usize>),
    /// A broadcast or multicast packet. Pass it to `Node::handle_broadcast`,
    /// see [`whole_packets`].
    Broadcast,
    /// The packet leaves through this port: see [`for_guest`] if it is a guest's.
    Deliver(Port),
    /// Send the source an ICMP error, and count the drop.
    Unreachable(Unreachable, DropReason),
    /// Drop the packet, and report this MTU, in bytes, to the source.
    TooBig(u16),
    /// Like [`Outbound::Sealed`], but a TCP segment exceeded this measured MTU and was split.
    /// Report the MTU to the source.
    Split(u16),
    /// Drop the packet.
    Drop(DropReason),
}

/// A decrypted packet from a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opened {
    /// Its range in the buffer. Bytes after the packet's length are padding.
    pub range: Range<usize>,
    /// Its addresses and length.
    pub packet: Packet,
    /// Its TCP or UDP header, if it has one.
    pub transport: Option<Transport>,
    /// Whether the sender left out its checksum, see [`Transport::complete`].
    pub is_checksum_offloaded: bool,
    /// Where it leaves the mesh.
    pub port: Port,
    /// Length of the Ethernet header before its range, in bytes; 0 except on a wire.
    pub link: u8,
}

impl Opened {
    /// Describes a packet in a buffer, which has all its checksums. `None` if it is malformed.
    #[must_use]
    pub fn at(range: Range<usize>, buffer: &[u8], port: Port) -> Option<Self> {
        let bytes = buffer.get(range.clone())?;
        let packet = Packet::parse(bytes).ok()?;
        Some(Self {
            range,
            packet,
            transport: Transport::of(&packet, bytes),
            is_checksum_offloaded: false,
            port,
            link: 0,
        })
    }
}

/// The result for a datagram from the network.
#[derive(Debug, PartialEq, Eq)]
pub enum Inbound {
    /// A packet for one of our ports, and possibly a notice for the Node.
    Packet(Opened, Option<(SlowInput, Remote)>),
    /// One half of a packet, and possibly a notice for the Node. If the other half had already
    /// arrived, this contains the packet and its buffer.
    Fragment(Option<(Opened, Vec<u8>)>, Option<(SlowInput, Remote)>),
    /// A datagram for a [`Shaper`], and possibly a notice for the Node.
    Shaped(Box<Arrival>, Option<(SlowInput, Remote)>),
    /// A message for the Node, and its remote: a circuit, if one ends here.
    Slow(SlowInput, Remote),
    /// Forward the whole buffer, which now has the next label, to this remote. If the budget is
    /// exhausted, the Node must be notified.
    Forward(Remote, Option<SlowInput>),
    /// Send this reply to the datagram's source.
    Answer(Vec<u8>),
    /// A message for the tunnels of guests.
    WireGuard,
    /// Drop the datagram.
    Drop(DropReason),
}

/// Input that only the Node can process. It comes from a member or from the holder of an invite,
/// which the MAC proves, or it answers our query to a DHT node or our knock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SlowInput {
    /// A handshake, enrolment or discovery message that passed the checks of the fast path.
    Datagram(Vec<u8>),
    /// A decrypted control message.
    Control {
        /// Index of its session.
        session: u32,
        /// The plaintext.
        message: Vec<u8>,
    },
    /// A packet that a filter has rejected, and whose sender should get an answer.
    Rejected {
        /// Index of its session.
        session: u32,
        packet: Vec<u8>,
        /// The filter that has rejected it.
        reason: DropReason,
    },
    /// A reply that must return over a circuit, whose hops only the Node knows.
    Answer(Vec<u8>),
    /// Members use us as a relay: their budgets must be refilled.
    HopBudgetExhausted,
    /// The peer at this position uses us as an exit: its budget must be refilled.
    ExitBudgetExhausted {
        /// Position in the tables.
        peer: usize,
    },
    /// The path of the shaped packets to the peer at this position has stopped answering.
    Stalled {
        /// Position in the tables.
        peer: usize,
    },
    /// A session was used for the first time, or a datagram of its peer came from another address,
    /// which is not verified yet.
    Notice {
        /// Index of the session.
        session: u32,
    },
}
