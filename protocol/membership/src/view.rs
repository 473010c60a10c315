//! The facts of other components that membership reads. Those depend on this crate, so they
//! implement its traits.

use crate::members::Members;
use component::{Clock, CommandError};
use fastpath::HandshakeLimiter;
use keys::{Identity, Random};
use nat::{Remote, Topology};
use registry::{Ownership, Registry, Zone, ZoneGuest};
use std::net::SocketAddr;
use std::time::Instant;
use wire::enrolment::Contact;
use wire::{Candidate, Claims, Name, NodeId};

/// The state of the other components, as far as membership reads it.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The keys of this node.
    pub identity: &'a Identity,
    /// Its records.
    pub registry: &'a Registry,
    /// The names that are in use.
    pub names: &'a dyn Names,
    pub peers: &'a dyn Connections,
    /// The links of other members.
    pub topology: &'a Topology,
    /// Addresses that this node advertises.
    pub candidates: &'a [Candidate],
    /// Protects against floods of enrolments.
    pub limiter: &'a HandshakeLimiter,
    /// The wall clock.
    pub clock: Clock,
}

/// The [`View`] at the time of one input.
pub struct Context<'a> {
    pub(crate) identity: &'a Identity,
    pub(crate) registry: &'a Registry,
    pub(crate) naming: &'a dyn Names,
    pub(crate) peers: &'a dyn Connections,
    pub(crate) topology: &'a Topology,
    /// Addresses that this node advertises.
    pub(crate) candidates: &'a [Candidate],
    /// Protects against floods of enrolments.
    pub(crate) limiter: &'a HandshakeLimiter,
    pub(crate) now: Instant,
    /// The network time, in seconds since 1970. It never judges another node.
    pub(crate) network_s: u64,
    /// This machine's own clock, in seconds since 1970.
    pub(crate) system_s: u64,
    pub(crate) random: &'a mut Random,
}

impl<'a> Context<'a> {
    pub(crate) fn new(view: View<'a>, random: &'a mut Random, now: Instant) -> Self {
        Self {
            identity: view.identity,
            registry: view.registry,
            naming: view.names,
            peers: view.peers,
            topology: view.topology,
            candidates: view.candidates,
            limiter: view.limiter,
            now,
            network_s: view.clock.network_s(now),
            system_s: view.clock.system_s(now),
            random,
        }
    }
}

/// The peers of this node.
pub trait Connections {
    /// All peers, in ascending order.
    fn peers(&self) -> Vec<NodeId>;
    /// Whether a node is a peer.
    fn is_peer(&self, node: &NodeId) -> bool;
    /// The peers with a session and a path.
    fn connected(&self) -> Box<dyn Iterator<Item = NodeId> + '_>;
    /// The contact of a peer, with the addresses that it advertises.
    fn contact(&self, node: &NodeId) -> Option<Contact>;
    /// Whether there is a session with a node, even one that cannot be used yet.
    fn has_session(&self, node: &NodeId) -> bool;
    /// The remote of the primary path to a node.
    fn primary(&self, node: &NodeId) -> Option<Remote>;
    /// The remotes at which a handshake with a node is tried.
    fn targets(&self, node: &NodeId) -> Vec<Remote>;
    /// The peers that we reach without a hop, with round trips in milliseconds.
    fn links(&self) -> Vec<(NodeId, u32)>;
    /// The anchors among them, nearest first.
    fn anchors(&self, topology: &Topology) -> Vec<NodeId>;
    /// Whether there is a session with a node, and a path to it.
    fn is_connected(&self, node: &NodeId) -> bool;
    /// The address of a connected peer that we reach without a hop.
    fn direct_remote(&self, node: &NodeId) -> Option<Remote>;

    /// The addresses that a node advertises in its member record.
    fn announced_candidates(
        &self,
        node: &NodeId,
        members: &Members,
        registry: &Registry,
    ) -> Vec<Candidate> {
        match self.contact(node) {
            Some(contact) => contact.candidates,
            None => members.recorded_candidates(node, registry),
        }
    }
}

/// The names of services and guests, which machines must not take.
pub trait Names {
    /// The current zone.
    fn zone(&self) -> &Zone;
    /// The member that a name refers to.
    fn named_node(&self, name: &Name, members: &Members) -> Option<NodeId>;
    /// The owner of a name among services and guests.
    fn ownership(&self, name: &Name, members: &Members) -> Option<Ownership<'_>>;
    /// The node that uses a name for itself, a service or a guest.
    fn user_of_name(&self, name: &Name, members: &Members) -> Option<NodeId>;
    /// The names that services claim.
    fn claimed_names(&self) -> Box<dyn Iterator<Item = &Name> + '_>;
    /// The guests of all members, ordered by name.
    fn guests(&self, members: &Members) -> Vec<ZoneGuest>;
    /// The guests of one present or former member.
    fn guests_of(&self, host: &Claims) -> Vec<ZoneGuest>;
    /// Whether a datagram to this address would travel through the mesh.
    fn is_inside(&self, address: SocketAddr, members: &Members) -> bool;

    /// Checks that a new machine may get a name.
    ///
    /// # Errors
    /// If it is taken, promised or reserved.
    fn must_be_free(&self, name: &Name, members: &Members) -> Result<(), CommandError>;
}
