//! Peering: sessions with other nodes, and the paths to them.
//!
//! ```text
//! datagrams, messages of peers, packets without a session, addresses of this machine ─▶ handle_*
//! deadline, then handle_timeout until it returns false                               ─▶ Peering
//! Transport::poll_output ─▶ datagrams to send, connected and lost peers, actions for the host
//! ```
//!
//! Each component has private state, and its signatures name the other components that it borrows. They share only the
//! `transport`: the table of peers, the table of circuits and the queue of outputs. `router` passes the results of one
//! component to the next, in the order of `steps`.
//!
//! * Sessions: `handshake`, `session`, `indices` and `secrecy`. `staging` holds packets until there is one.
//! * Paths: `circuit` leads over other nodes, `punching` replaces circuits with direct paths, and `stream` uses TCP where
//!   UDP is blocked. `path_mtu` measures their MTU, `keepalive` how long our NAT keeps mappings, and `ping` answers the
//!   user.
//! * This node's own addresses: `reachability`.
//! * Choice of peers: `connections`, `vwire` and `discovery`; `roster` adds them. `link_state` advertises our links.
//! * `tables` gives the workers what they need.
//!
//! Peering must not call the Node's other components: `context` contains everything that it reads from them, and `output`
//! lists its effects.

mod circuit;
mod connections;
mod context;
mod discovery;
mod handshake;
mod indices;
mod keepalive;
mod link_state;
mod output;
pub(super) mod path_mtu;
mod ping;
mod punching;
mod reachability;
mod roster;
mod router;
mod secrecy;
mod session;
mod staging;
mod steps;
mod stream;
mod tables;
mod transport;
pub(super) mod vwire;

pub use circuit::relay::HopParams;
pub(crate) use circuit::search::CircuitSearch;
pub(crate) use connections::KeepReason;
pub(super) use context::Context;
pub(super) use discovery::Received;
pub use discovery::{AddressRecordSource, Carriers, DhtEvent, DhtRequest, DhtState};
pub(super) use handshake::initiator::handle_cookie_reply;
pub(super) use output::PeeringOutput;
pub(crate) use punching::Punching;

pub use stream::DialStreams;
pub(super) use transport::Transport;

use circuit::Circuits;
use circuit::relay::Relay;
use connections::ConnectionManager;
use discovery::Discovery;
use discovery::discovered::DiscoveredPeers;
use handshake::initiator::Initiator;
use handshake::responder::Responder;
use keepalive::Keepalive;
use link_state::LinkStates;
use path_mtu::InterfaceMtu;
use ping::Pings;
use punching::Puncher;
pub(super) use reachability::prober::Prober;
use roster::Roster;
use session::SessionTable;
use staging::Staging;
use steps::Steps;
use stream::Streams;
use vwire::Vwires;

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
    circuits: Circuits,
    keepalive: Keepalive,
    puncher: Puncher,
    mtu: InterfaceMtu,
    discovered: DiscoveredPeers,
    steps: Steps,
}

#[cfg(test)]
mod tests;
