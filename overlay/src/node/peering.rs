//! Peering: sessions with other nodes, and the paths to them.
//!
//! ```text
//! datagrams, messages of peers, packets without a session, addresses of this machine ─▶ handle_*
//! deadline, then handle_timeout until it returns false                               ─▶ Peering
//! poll_output ─▶ datagrams to send, connected and lost peers, actions for the host
//! ```
//!
//! * Sessions: `handshake`, `established`, `indices`, `secrecy` and `revision`. `staging` holds packets until there is one.
//! * Paths: `circuit` and `relay` lead over other nodes, `punching` replaces them with direct paths, and `stream` uses
//!   TCP where UDP is blocked. `path_mtu` measures their MTU, `keepalive` how long our NAT keeps mappings, and `ping`
//!   answers the user.
//! * This node's own addresses: `reachability`.
//! * Choice of peers: `connections` and `discovery`; `roster` adds and removes them. `link_state` tells others about our
//!   links.
//! * `messages` passes on messages of peers, `transmit` sends, `steps` does the work that has a deadline, and `tables`
//!   gives the workers what they need.
//!
//! Peering must not call the other components: `context` contains everything that it reads from them, and `output` lists
//! its effects.

mod circuit;
mod connections;
mod context;
mod discovery;
mod established;
mod handshake;
mod indices;
mod keepalive;
mod link_state;
mod messages;
mod open;
mod output;
mod path_mtu;
mod ping;
mod punching;
mod reachability;
mod relay;
mod revision;
mod roster;
mod secrecy;
mod staging;
mod steps;
mod stream;
mod tables;
mod transmit;
mod wires;

pub(crate) use connections::KeepReason;
pub(super) use context::Context;
pub use discovery::{AddressRecordSource, Carriers, DhtEvent, DhtRequest, DhtState};
pub(super) use output::PeeringOutput;
pub(crate) use punching::Punching;
pub(super) use reachability::Reachability;
pub use relay::HopParams;
pub use stream::DialStreams;

use super::{Output, Params};
use crate::drops::DropReason;
use crate::handshake_limiter::HandshakeLimiter;
use crate::peer::{Connection, Peer};
use crate::peers::Peers;
use crate::random::Random;
use crate::sent::{Handshakes, TrafficStats};
use circuit::Circuits;
use connections::ConnectionManager;
use discovery::Discovery;
use handshake::Handshaking;
use indices::Indices;
use keepalive::Keepalive;
use link_state::LinkStates;
use nat::Topology;
use path_mtu::InterfaceMtu;
use ping::Pings;
use punching::PunchSockets;
use relay::Hop;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use steps::Step;
use stream::Dialling;
use wire::{Candidate, NodeId};

/// The state of peering.
pub(super) struct Peering {
    own: NodeId,
    peers: Peers,
    /// Packets of all peers that wait for a session.
    staged: usize,
    indices: Indices,
    handshakes: Handshaking,
    circuits: Circuits,
    hop: Hop,
    links: LinkStates,
    reachability: Reachability,
    keepalive: Keepalive,
    punch_sockets: PunchSockets,
    dialling: Dialling,
    mtu: InterfaceMtu,
    discovery: Discovery,
    connections: ConnectionManager,
    pings: Pings,
    sent: TrafficStats,
    outputs: VecDeque<PeeringOutput>,
    /// The rest of the work that is due.
    steps: VecDeque<Step>,
}

impl Peering {
    pub(super) fn new(params: &Params, random: &mut Random, now: Instant) -> Self {
        Self {
            own: params.identity.node(),
            peers: Peers::default(),
            staged: 0,
            indices: Indices::default(),
            handshakes: Handshaking::new(params, random, now),
            circuits: Circuits::default(),
            hop: Hop::new(params.hop, now),
            links: LinkStates::new(now),
            reachability: Reachability::new(params.test_port),
            keepalive: Keepalive::new(now),
            punch_sockets: PunchSockets::default(),
            dialling: Dialling::new(params.streams, now),
            mtu: InterfaceMtu::new(params.mtu_max),
            discovery: Discovery::new(&params.network.secrets),
            connections: ConnectionManager::new(now),
            pings: Pings::default(),
            sent: TrafficStats::default(),
            outputs: VecDeque::new(),
            steps: VecDeque::new(),
        }
    }

    /// All peers.
    pub(super) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(super) fn peer(&self, node: &NodeId) -> Option<&Peer> {
        self.peers.get(node)
    }

    #[cfg(test)]
    pub(super) fn peer_mut(&mut self, node: &NodeId) -> Option<&mut Peer> {
        self.peers.get_mut(node)
    }

    /// Returns the connections that may have changed since the last call.
    pub(super) fn take_connections(&mut self) -> Vec<(NodeId, Connection)> {
        self.peers.take_connections()
    }

    /// The links that all nodes advertise.
    pub(super) fn topology(&self) -> &Topology {
        &self.links.topology
    }

    /// Forgets the links of a node that is no longer a member.
    pub(super) fn forget_links_of(&mut self, node: NodeId) {
        self.links.topology.handle_state(node, None);
    }

    /// How other nodes can reach us.
    pub(super) fn reachability(&self) -> &Reachability {
        &self.reachability
    }

    /// Addresses that we advertise.
    pub(super) fn candidates(&self) -> &[Candidate] {
        &self.reachability.advertised
    }

    /// Interval of the keepalives; `None` until the lifetime of NAT mappings is known.
    pub(super) fn keepalive_interval(&self) -> Option<Duration> {
        self.keepalive.interval()
    }

    /// Whether this node relays for others.
    pub(super) fn is_hop(&self) -> bool {
        self.hop.params.enabled
    }

    /// Protects against floods of handshakes and enrolments.
    pub(super) fn handshake_limiter(&self) -> &HandshakeLimiter {
        &self.handshakes.limiter
    }

    /// Number of handshakes that led to a session.
    pub(super) fn handshake_counts(&self) -> Handshakes {
        self.handshakes.counts
    }

    /// Applies changed settings: the age at which sessions are replaced, and the limits for relaying.
    pub(super) fn handle_settings(&mut self, rekey_after: Duration, hop: HopParams, now: Instant) {
        self.handshakes.rekey_after = rekey_after;
        if self.hop.set_params(hop) {
            self.links_changed(now);
        }
    }

    /// Makes this node an anchor, or none.
    #[cfg(test)]
    pub(super) fn set_anchor(&mut self, is_anchor: bool) {
        self.reachability.is_anchor = is_anchor;
    }

    /// Returns the next action. Call it after each input, until there is none.
    pub(super) fn poll_output(&mut self) -> Option<PeeringOutput> {
        self.outputs.pop_front()
    }

    fn push(&mut self, output: PeeringOutput) {
        self.outputs.push_back(output);
    }

    fn emit(&mut self, output: Output) {
        self.push(PeeringOutput::External(output));
    }

    fn count_drop(&mut self, reason: DropReason) {
        self.push(PeeringOutput::Dropped(reason));
    }
}

#[cfg(test)]
mod tests;
