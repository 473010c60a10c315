//! A Node's requests to its environment, and the events that it reports.

use crate::StreamAddress;
use crate::app_record::AppRecords;
use crate::guest::HostedGuests;
use crate::state::StateFile;
use crate::tables::Tables;
use ipnet::IpNet;
use nat::{Remote, SocketId};
use registry::Zone;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::icmp::Unreachable;
use wire::{Name, NodeId};
use zeroize::Zeroizing;

/// One action. Actions must be carried out in order; [`Output::Wait`] comes only when the queue is
/// empty.
pub enum Output {
    /// Send a datagram.
    Transmit {
        /// Destination.
        remote: Remote,
        /// UDP payload.
        bytes: Vec<u8>,
        /// IP time to live, if it has to be short.
        ttl: Option<u8>,
    },
    /// Send an unfragmented UDP datagram, to measure the path MTU. If the host knows that it is too
    /// long, call [`crate::PeeringCommands::handle_refused`].
    TransmitWhole {
        /// Destination.
        remote: Remote,
        /// UDP payload.
        bytes: Vec<u8>,
        /// The peer whose path is measured.
        node: NodeId,
        /// The token of the probe.
        token: u64,
    },
    /// Set the MTU of the interface, in bytes.
    InterfaceMtu(u16),
    /// Open a TCP stream to this address, then call
    /// [`crate::PeeringCommands::handle_stream_opened`].
    Dial(StreamAddress),
    /// Close a stream that another node opened.
    CloseStream(u32),
    /// Open UDP sockets on any free ports, with consecutive ids.
    OpenSockets {
        /// Id of the first socket.
        first: SocketId,
        /// Number of sockets.
        count: u16,
    },
    /// Close these sockets. Ignore ids that were never opened.
    CloseSockets {
        /// Id of the first socket.
        first: SocketId,
        /// Number of sockets.
        count: u16,
    },
    /// Send this datagram to the multicast group on the host's local networks.
    Beacon(Vec<u8>),
    /// Send a request to the DHT, and pass its results to [`crate::PeeringCommands::handle_dht`].
    Dht(super::DhtRequest),
    /// Give this snapshot to the workers before any later output is carried out.
    Publish(Arc<Tables>),
    /// Run these packets through the fast path again, because there is a session now.
    Release(Vec<Vec<u8>>),
    /// Send a copy of a packet to each of these peers, with [`crate::fastpath::outbound_copy`].
    Broadcast {
        /// The packet, with all its checksums.
        packet: Vec<u8>,
        /// Positions in the tables.
        peers: Vec<usize>,
    },
    /// Tell the local sender that this packet cannot be delivered.
    Unreachable {
        /// The packet.
        packet: Vec<u8>,
        /// The reason.
        reason: Unreachable,
    },
    /// Write a state file, then report the result through [`super::Node::handle_persisted`].
    /// Actions that depend on the write wait for that.
    Persist {
        /// The file.
        file: StateFile,
        /// If 0, `bytes` replace the content. Otherwise they are appended, and the write must fail
        /// unless the content has exactly this size.
        offset: usize,
        /// The new bytes.
        bytes: Zeroizing<Vec<u8>>,
        /// Identifies this write.
        ticket: u64,
    },
    /// An overlay ping has finished.
    PingDone {
        /// From [`crate::PeeringCommands::ping`].
        ticket: u64,
        /// Round trip and remote address of the path; `None` if no answer arrived in time.
        outcome: Option<(Duration, Remote)>,
    },
    /// A request about a user's device has ended.
    Answered {
        /// From [`crate::UserCommands::ask`].
        ticket: u64,
        /// The result.
        result: Result<super::Granted, super::CommandError>,
    },
    /// Our own mesh addresses have changed.
    Addresses(Vec<IpAddr>),
    /// The current guests. The tunnels of all others must be closed at once.
    Guests(HostedGuests),
    /// The host's routes for subnets have changed.
    Routes(super::HostRoutes),
    /// The zone has changed. An earlier [`Output::Publish`] has the routes and filters for its
    /// names.
    Zone(Arc<Zone>),
    /// The application records that we hold, after a possible change.
    AppRecords(Arc<AppRecords>),
    /// The result of [`crate::DirectoryCommands::find`].
    Found {
        /// The name.
        name: Name,
        /// A zone that contains the service, or is empty if it does not exist; `None` if no replica
        /// of its shard has answered.
        zone: Option<Arc<Zone>>,
    },
    /// Verify these proofs of decisions from before the ledger, with [`super::Node::extend_legacy`].
    Proofs(Vec<minicbor::bytes::ByteVec>),
    /// A state change, for the log.
    Event(Event),
    /// Nothing to do until the deadline.
    Wait(Instant, WaitReason),
}

/// The reason for the next deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitReason {
    /// Send the next initiation to a peer, or refill the budgets for incoming initiations.
    Handshake,
    /// Check which sessions are still needed.
    ConnectionManager,
    /// Exchange entries of the ledger with a peer.
    Ledger,
    /// Create or request a new network secret.
    Epoch,
    /// Maintain the set of neighbours.
    Neighbours,
    /// Advertise new records, or request advertised ones that have not arrived.
    Gossip,
    /// Probe a path, or give up on the answer.
    Path(nat::WaitReason),
    /// Measure a path's MTU, or change the interface's.
    Mtu,
    /// Replace or end a session.
    Session,
    /// Drop a packet that has waited too long for a session.
    StagedPacket,
    /// Retry or expire a circuit, of ours or through us.
    Circuit,
    /// Advertise our links.
    LinkState,
    /// Look for members.
    Discovery,
    /// Find out how we are reachable.
    Reach,
    /// Continue hole punching.
    Punch,
    /// Open streams, or try UDP again.
    Stream,
    /// Compare records with a peer.
    Sync,
    /// Review which shard we hold.
    Shard,
    /// Continue a lookup of a name.
    Find,
    /// Expire a lease.
    Lease,
    /// Renew a lease of ours.
    PublishedService,
    /// Attest a claim, or withdraw an attestation.
    Attestation,
    /// Rebuild the zone.
    Zone,
    /// Rebuild the snapshot of application records, or write our own ones again.
    AppRecords,
    /// Refill the budgets of the nodes that use this exit.
    Exit,
    /// Apply the access policy.
    Policy,
    /// Write state.
    Persist,
    /// Time out an overlay ping.
    Ping,
    /// Ask an admin to rename this node.
    Rename,
    /// Repeat a request about a user's device.
    UserRequest,
    /// Time out an enrolment.
    Enrolment,
    /// Do the regular upkeep.
    CredentialRenewal,
    /// Assign guest addresses to a host, as an admin.
    Grant,
    /// Request or renew certificates.
    Certificates,
}

/// A state change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A peer is connected, through this path.
    Connected(NodeId, Name, Remote),
    /// The primary path of a peer has changed.
    Moved(NodeId, Name, Remote),
    /// The peer no longer answers.
    Lost(NodeId, Name),
    /// The peer announced that it is shutting down.
    Closed(NodeId, Name),
    /// A node was enrolled with an invite of ours.
    Enrolled(NodeId, Name),
    /// A node is no longer a member.
    Revoked(NodeId, Name),
    /// The addresses of all suspended devices and removed guests, after a change of these.
    Blocked(Vec<IpNet>),
    /// The lease of an ephemeral member has ended.
    Vanished(NodeId, Name),
    /// The network secret of this epoch is in use.
    Epoch(u32),
    /// This node was revoked.
    SelfRevoked,
    /// This node is a member again, because its revocation was lifted or has become void.
    SelfReinstated,
    /// A peer refuses sessions with us.
    RefusedBy(Name, wire::handshake::HandshakeRefusal),
    /// A node was given another address.
    Reissued(NodeId, Name, IpAddr),
    /// Packets for a subnet now go to this router.
    Routed(IpNet, NodeId, Name),
    /// Packets for the internet now go to this exit, although the owner's choice is the same.
    ExitChanged(NodeId, Name),
    /// A service name that we publish under belongs to another node, so our instances are ignored.
    NameLost(Name, NodeId, Name),
    /// Such a name now belongs to us.
    NameWon(Name),
    /// This name has a new certificate; see [`crate::CertificatesQueries::certificate`].
    Certified(Name),
}
