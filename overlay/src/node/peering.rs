//! Peering: sessions with other nodes, and the paths to them.
//!
//! ```text
//! datagrams, messages of peers, packets without a session, addresses of this machine ─▶ handle_*
//! deadline, then handle_timeout until it returns false                               ─▶ Peering
//! Transport::poll_output ─▶ datagrams to send, connected and lost peers, actions for the host
//! ```
//!
//! Each component has private state, and its signatures name the other components that it borrows.
//! They share only the `transport`: the table of peers, the table of circuits and the queue of
//! outputs. `router` passes the results of one component to the next, and `timers` runs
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
//!   our links, and `endpoints` our DNS names and URLs. `older_peers` avoids nodes that cannot read
//!   our credential.
//! * The public functions: `commands` and `vwires`.
//!
//! Peering must not call the Node's other components: [`Context`] contains everything that it reads
//! from them, and [`PeeringOutput`] lists its effects.

mod calls;
mod circuit;
mod commands;
mod connections;
mod discovery;
pub(super) mod endpoints;
mod handshake;
mod indices;
mod keepalive;
mod link_state;
pub(super) mod path_mtu;
mod ping;
mod punching;
mod reachability;
mod roster;
mod router;
mod secrecy;
mod session;
mod shaping;
mod staging;
mod steps;
mod stream;
mod timers;
mod transport;
mod vwires;

pub(crate) use calls::LastMeeting;
pub use circuit::relay::HopParams;
pub(crate) use circuit::search::CircuitSearch;
pub(crate) use connections::KeepReason;
pub use dht::session::{Event as DhtEvent, Request as DhtRequest, State as DhtState};
pub use discovery::Carriers;
pub(crate) use discovery::knocks::KnockToken;
#[cfg(test)]
pub(super) use discovery::{AddressRecordSource, Received};
pub(super) use handshake::initiator::handle_cookie_reply;
pub(crate) use punching::{PUNCH_FIRST, Punching};
pub(crate) use shaping::{PathTerms, PeerShaping};
pub use shaping::{ShapingParams, ShapingState, ShapingView};

pub(super) use steps::wake_connected;
pub use stream::DialStreams;
pub(super) use stream::is_cut_off;
pub(super) use transport::Transport;

use super::Node;
use crate::drops::DropReason;
use crate::identity::Identity;
use crate::members::Members;
use crate::node::Output;
use crate::node::directory::Directory;
use crate::node::membership::Membership;
use crate::node::naming::Naming;
use crate::random::Random;
use crate::secrets::Secrets;
use crate::vwire::Vwires;
use calls::Calls;
use circuit::Circuits;
use circuit::relay::Relay;
use connections::ConnectionManager;
use discovery::Discovery;
use discovery::discovered::DiscoveredPeers;
use handshake::initiator::Initiator;
use handshake::responder::Responder;
use keepalive::Keepalive;
use link_state::LinkStates;
use nat::Remote;
use path_mtu::InterfaceMtu;
use ping::Pings;
use punching::Puncher;
use reachability::Reachability;
pub(super) use reachability::prober::Prober;
pub(super) use roster::{Roster, is_always_peer};
use session::SessionTable;
use staging::Staging;
use std::net::SocketAddr;
use steps::Step;
use stream::Streams;
use wire::handshake::HandshakeRefusal;
use wire::record::LinkState;
use wire::{Chain, NodeId};

/// The commands and inputs for sessions and paths, from [`Node::peering_mut`].
pub struct PeeringCommands<'a> {
    pub(super) node: &'a mut Node,
}

/// The queries for sessions and paths, from [`Node::peering`].
#[derive(Clone, Copy)]
pub struct PeeringQueries<'a> {
    pub(super) node: &'a Node,
}

/// The components. The Node passes an input that concerns only one of them to that one directly.
pub(super) struct Peering {
    pub(super) roster: Roster,
    pub(super) responder: Responder,
    pub(super) initiator: Initiator,
    pub(super) sessions: SessionTable,
    pub(super) staging: Staging,
    pub(super) relay: Relay,
    pub(super) link_states: LinkStates,
    pub(super) streams: Streams,
    pub(super) discovery: Discovery,
    pub(super) connections: ConnectionManager,
    pub(super) vwires: Vwires,
    pub(super) pings: Pings,
    pub(super) prober: Prober,
    pub(super) shaping: ShapingParams,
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

/// The Node's state that a component of peering may read, and the two things that it may change:
/// the transport and the random generator. It contains no component of peering.
pub(crate) struct Context<'a> {
    /// The id of this node.
    pub(super) own: NodeId,
    /// The keys of this node.
    pub(super) identity: &'a Identity,
    /// Credentials, invites and network secrets.
    pub(super) membership: &'a Membership,
    /// The members of `membership`.
    pub(super) members: &'a Members,
    /// Records and neighbours.
    pub(super) directory: &'a Directory,
    /// The networks that this machine is attached to.
    pub(super) naming: &'a Naming,
    /// The network time, in seconds since 1970.
    pub(super) network_s: u64,
    /// This machine's own clock, in seconds since 1970.
    pub(super) system_s: u64,
    /// For keys, tokens and jitter.
    pub(super) random: &'a mut Random,
    /// Peers, circuits and outputs.
    pub(super) transport: &'a mut Transport,
}

impl<'a> Context<'a> {
    fn secrets(&self) -> &'a Secrets {
        &self.members.network.secrets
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
        self.naming.is_inside(address, self.members)
    }

    /// Sends a ping to a peer, over its primary path unless `to` is given.
    fn ping(&mut self, node: &NodeId, token: u64, to: Option<Remote>) {
        self.transport
            .send(node, &self.directory.ping_to(node, token), to);
    }
}

/// One action. Actions must be carried out in order, before the next input.
pub(crate) enum PeeringOutput {
    /// Pass this action to the environment of the Node.
    External(Output),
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
    /// Publish our links.
    LinkState(LinkState),
    /// IPv6 was switched on or off on another node.
    Ipv6Changed,
}

#[cfg(test)]
mod tests;
