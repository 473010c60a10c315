//! Peering: sessions with other nodes, and the paths to them.
//!
//! ```text
//! datagrams, messages of peers, packets without a session, addresses of this machine ─▶ handle_*
//! deadline, then handle_timeout until it returns false                               ─▶ Peering
//! poll_output ─▶ datagrams to send, connected and lost peers, actions for the host
//! ```
//!
//! Each part has private state, and its signatures name the other parts that it borrows.
//! They share only the `transport`: the table of peers, the table of circuits and the queue of
//! outputs. `router` passes the results of one part to the next, and `timers` runs
//! their deadlines in the order of `steps`.
//!
//! * Sessions: `handshake`, `session`, `indices` and `secrecy`. `staging` holds packets until there
//!   is one.
//! * Paths: `circuit` leads over other nodes, `punching` replaces circuits with direct paths, and
//!   `stream` uses TCP where UDP is blocked. `path_mtu` measures their MTU, `keepalive` how long
//!   our NAT keeps mappings, and `ping` answers the user. `shaping` decides which packets the
//!   workers shape.
//! * `calls` meets peers and joiners through the DHT, when no member can introduce them.
//! * This node's own addresses: `reachability`.
//! * Choice of peers: `connections` and `discovery`; `roster` adds them. `link_state` advertises
//!   our links, and `endpoints` our DNS names and URLs. `sweep` forgets public members.
//! * The public functions: `commands`, `inputs` and `vwires`. `status` describes peers to people.
//!
//! [`View`] contains everything that peering reads from the other components, and
//! [`PeeringOutput`] lists its effects.

mod calls;
mod circuit;
mod commands;
mod connections;
mod discovery;
mod endpoints;
#[doc(hidden)]
pub mod fixture;
mod handshake;
mod indices;
mod inputs;
mod io;
mod keepalive;
pub mod limits;
mod link_state;
mod path_mtu;
mod peer;
mod peers;
mod ping;
mod punching;
mod reachability;
mod roster;
mod router;
mod secrecy;
mod sent;
mod session;
mod shaping;
mod staging;
mod status;
mod steps;
mod stream;
mod stream_address;
mod sweep;
mod timers;
mod transport;
mod vwires;

pub use circuit::relay::HopParams;
pub use commands::PeeringCommands;
pub use commands::PeeringQueries;
pub use commands::View;
pub(crate) use dht::session::Event as DhtEvent;
pub(crate) use dht::session::Request as DhtRequest;
pub use discovery::Carriers;
pub use io::Io;
pub use shaping::ShapingParams;
pub use shaping::ShapingState;
pub use shaping::ShapingView;

pub use peer::Peer;
pub use peers::Peers;
pub use sent::Counter;
pub use sent::Handshakes;
pub use sent::TrafficStats;
pub use stream::DialStreams;
pub use stream_address::StreamAddress;
pub(crate) use transport::Transport;

use crate::sweep::Sweep;
use calls::Calls;
use circuit::Circuits;
use circuit::relay::Relay;
use connections::ConnectionManager;
use directory::Directory;
use discovery::Discovery;
use discovery::discovered::DiscoveredPeers;
use fastpath::{DropReason, Vwires};
use handshake::initiator::Initiator;
use handshake::responder::Responder;
use keepalive::Keepalive;
use keys::{Identity, Random, Secrets};
use link_state::LinkStates;
use membership::Connections;
use membership::{Members, Membership};
use nat::Remote;
use path_mtu::InterfaceMtu;
use ping::Pings;
use punching::Puncher;
use reachability::Reachability;
pub(crate) use reachability::prober::Prober;
pub(crate) use roster::Roster;
use session::SessionTable;
use staging::Staging;
pub use status::PathView;
pub use status::PeerView;
pub use status::diagnosis::AnchorView;
pub use status::diagnosis::DhtView;
pub use status::diagnosis::Ipv6View;
pub use status::diagnosis::Netcheck;
pub use status::diagnosis::Observed;
pub use status::diagnosis::PortMappingView;
pub use status::diagnosis::Reach;
pub use status::diagnosis::Why;
pub use status::diagnosis::WhyAttempt;
pub use status::diagnosis::advice::describe_nat;
pub use status::mesh::MeshNode;
pub use status::mesh::MeshView;
pub use status::problems::clock_mismatches;
use std::net::SocketAddr;
use std::time::Duration;
use steps::Step;
use stream::Streams;
use wire::handshake::{HandshakeRefusal, Suite};
use wire::record::{Content, Key};
use wire::{Candidate, Chain, NodeId, Revisions};

/// The keys and settings with which peering starts.
pub struct Params<'a> {
    /// The keys of this node.
    pub identity: &'a Identity,
    /// The network secrets.
    pub secrets: &'a Secrets,
    /// Age at which a session is replaced.
    pub rekey_after: Duration,
    /// Ciphers that are fast on this machine, best first.
    pub suites: &'a [Suite],
    /// Protocol revisions that the node speaks.
    pub revisions: Revisions,
    /// Settings for relaying circuits of other members.
    pub hop: HopParams,
    /// When to dial peers over TCP.
    pub streams: DialStreams,
    /// Largest MTU that the interface may get, in bytes.
    pub mtu_max: u16,
    /// UDP port of [`nat::SocketId::TEST`].
    pub test_port: u16,
    /// 32 bytes of entropy.
    pub seed: &'a [u8; 32],
}

/// The facts about routes and services that peering reads.
pub trait Routing {
    /// Whether a datagram to this address would travel through the mesh.
    fn is_inside(&self, address: SocketAddr, members: &Members) -> bool;
    /// The exits among which this machine chooses.
    fn exit_candidates(&self, members: &Members) -> Vec<NodeId>;
    /// Whether this machine may use a node as its exit.
    fn needs_exit(&self, node: &NodeId) -> bool;
    /// Whether this machine publishes a service.
    fn has_services(&self) -> bool;
}

/// The state of peering.
pub struct Peering {
    parts: Parts,
    transport: Transport,
}

/// The parts that share the transport.
struct Parts {
    roster: Roster,
    responder: Responder,
    initiator: Initiator,
    sessions: SessionTable,
    staging: Staging,
    relay: Relay,
    link_states: LinkStates,
    streams: Streams,
    discovery: Discovery,
    connections: ConnectionManager,
    vwires: Vwires,
    pings: Pings,
    prober: Prober,
    shaping: ShapingParams,
    sweep: Sweep,
    calls: Calls,
    circuits: Circuits,
    keepalive: Keepalive,
    puncher: Puncher,
    mtu: InterfaceMtu,
    discovered: DiscoveredPeers,
    /// The DNS names and URLs of this node; `None` until the caller has set them.
    own_endpoints: Option<Vec<wire::Endpoint>>,
    /// The rest of the current round, the next step last.
    steps: Vec<Step>,
}

/// The state that a part of peering may read, and the two things that it may change:
/// the transport and the random generator. It contains no part of peering.
pub struct Context<'a> {
    /// The id of this node.
    own: NodeId,
    /// The keys of this node.
    identity: &'a Identity,
    /// Credentials, invites and network secrets.
    membership: &'a Membership,
    /// The members of `membership`.
    members: &'a Members,
    /// Records and neighbours.
    directory: &'a Directory,
    /// Exits, and the networks that this machine is attached to.
    routing: &'a dyn Routing,
    /// The network time, in seconds since 1970.
    network_s: u64,
    /// This machine's own clock, in seconds since 1970.
    system_s: u64,
    /// For keys, tokens and jitter.
    random: &'a mut Random,
    /// Peers, circuits and outputs.
    transport: &'a mut Transport,
}

impl<'a> Context<'a> {
    fn secrets(&self) -> &'a Secrets {
        &self.members.network().secrets
    }

    /// The secret for the beacon or the ask with this number. While no peer answers, we may have
    /// missed more secrets than they keep.
    fn secret_for_search(&self, attempt: usize) -> &wire::NetworkSecret {
        let permanent = self.secrets().permanent_for(attempt);
        let permanent = permanent.filter(|_| self.transport.peers.is_alone());
        permanent.unwrap_or(self.secrets().current())
    }

    /// Whether a datagram to this address would travel through the mesh that it is supposed to
    /// carry.
    fn is_inside(&self, address: SocketAddr) -> bool {
        self.routing.is_inside(address, self.members)
    }

    /// The addresses that a node advertises in its member record.
    fn announced_candidates(&self, node: &NodeId) -> Vec<Candidate> {
        let (peers, registry) = (&self.transport.peers, self.directory.registry());
        peers.announced_candidates(node, self.members, registry)
    }

    /// Sends a ping to a peer, over its primary path unless `to` is given.
    fn ping(&mut self, node: &NodeId, token: u64, to: Option<Remote>) {
        self.transport
            .send(node, &self.directory.ping_to(node, token), to);
    }
}

/// One action. Actions must be carried out in order, before the next input.
pub enum PeeringOutput {
    /// Pass this action to the environment of the Node.
    External(Io),
    /// Count a dropped datagram, message or packet.
    Dropped(DropReason),
    /// The workers' tables have changed.
    TablesChanged,
    /// Peers were added or removed, so the workers' routes have changed.
    PeersChanged,
    /// Establish a session with a member that may not be a peer yet.
    NeedSession(NodeId),
    /// Ask for the addresses and links of a peer, after this many unanswered initiations.
    Locate { node: NodeId, attempt: u32 },
    /// Give the workers new tables before the next action.
    PublishTables,
    /// Let a worker try this packet again. It had outdated tables, or the peer's exit budget was
    /// used up.
    Retry { node: NodeId, packet: Vec<u8> },
    /// A node with this verified credential was refused.
    RefusedCredential(Box<Chain>),
    /// A revoked admin gets a session, only so that we can read its log.
    Hearing(NodeId),
    /// A node has become a peer.
    Added(NodeId),
    /// A node is no longer a peer.
    Removed(NodeId),
    /// There is a new session with a peer.
    Established {
        node: NodeId,
        /// Its path, unless the session replaces another one on the same path.
        path: Option<Remote>,
        /// Whether the peer was not connected before.
        is_new: bool,
    },
    /// The workers can use the new session with this peer, so further messages may follow.
    Ready(NodeId),
    /// The primary path of a peer has changed.
    Moved(NodeId, Remote),
    /// A peer does not answer on its path.
    Suspect(NodeId),
    /// A peer no longer answers.
    Lost(NodeId),
    /// The session with a peer was closed.
    Disconnected(NodeId),
    /// A peer refuses sessions with us.
    RefusedBy(NodeId, HandshakeRefusal),
    /// A handshake has shown this credential.
    Credential(Box<Chain>),
    /// Another machine is running with our keys.
    Duplicate,
    /// The addresses that we advertise have changed.
    AddressesChanged,
    /// Sign a record of this node and publish it.
    Publish { content: Box<Content>, key: Key },
    /// IPv6 was switched on or off on another node.
    Ipv6Changed,
}
