//! The directory's side of HyParView ([`registry::HyParView`]): requests the sessions that it needs
//! and carries its messages.
//!
//! A small network keeps sessions with all peers, so there it looks for no neighbours and only
//! answers. In a larger network the neighbours keep the network connected.

use super::{Directory, DirectoryOutput};
use crate::limits::{NEIGHBOUR_SUGGESTIONS_MAX, NEIGHBOUR_TRIES};
use crate::peers::DirectoryPeer;
use component::ConnectState;
use keys::Random;
use registry::{HyParView, HyParViewOutput};
use std::collections::BTreeSet;
use std::time::Instant;
use wire::control::Message;
use wire::{Kind, NodeId, ViewMessage};

/// Our neighbours, and nodes that may become neighbours.
pub struct Neighbours {
    pub(super) views: HyParView,
    /// Nodes that we want a session with, to ask them to become neighbours.
    tried: BTreeSet<NodeId>,
    next: Instant,
    /// Whether a message has arrived that may need an answer.
    is_asked: bool,
}

impl Neighbours {
    pub(crate) fn new(own: NodeId, seed: u64, now: Instant) -> Self {
        Self {
            views: HyParView::new(own, seed, now),
            tried: BTreeSet::new(),
            next: now,
            is_asked: false,
        }
    }

    /// Whether a node is a neighbour.
    pub fn is_active(&self, node: &NodeId) -> bool {
        self.views.is_active(node)
    }

    /// Neighbours and candidates, which need sessions.
    pub fn wanted(&self) -> impl Iterator<Item = NodeId> {
        self.views.active().chain(self.tried.iter().copied())
    }
}

impl Directory {
    /// Adds a peer. It may become a neighbour.
    pub fn handle_known(&mut self, node: NodeId, now: Instant) {
        self.peers.handle_known(node);
        self.neighbours.views.handle_known(node, now);
        self.neighbours.next = now;
    }

    /// A member that may not be a peer has announced its addresses. It may become a neighbour.
    pub fn handle_announced(&mut self, node: NodeId, now: Instant) {
        if self.peers.get(&node).is_none() {
            self.neighbours.views.handle_known(node, now);
            self.neighbours.next = now;
        }
    }

    /// A peer that had no session is connected.
    pub fn handle_connected(&mut self, node: NodeId, now: Instant) {
        self.introduce_to(&node, now);
        self.neighbours.tried.remove(&node);
        if self.peers.may_be_neighbours(&node) {
            self.neighbours.views.handle_connected(node, now);
        }
        self.neighbours.next = now;
        self.gossip_neighbours_changed(now);
        self.handle_peer_change(now);
        self.lookups.handle_connections(now);
    }

    /// The session with a peer was lost, or could not be established.
    pub fn handle_unreachable(&mut self, node: &NodeId, now: Instant) {
        self.neighbours.tried.remove(node);
        self.neighbours.views.handle_unreachable(node, now);
        self.neighbours.next = now;
        self.gossip_neighbours_changed(now);
        self.handle_peer_change(now);
    }

    pub(super) fn forget_neighbour(&mut self, node: &NodeId, now: Instant) {
        self.neighbours.tried.remove(node);
        self.neighbours.views.handle_gone(node, now);
        self.neighbours.next = now;
        self.gossip_neighbours_changed(now);
    }

    /// Handles a message about the active and passive views.
    pub fn handle_view(&mut self, node: NodeId, message: &ViewMessage, now: Instant) {
        if !self.peers.may_be_neighbours(&node) {
            return;
        }
        self.neighbours.views.handle_message(node, message, now);
        self.neighbours.next = now;
        self.neighbours.is_asked = true;
    }

    /// The next deadline; `None` in a small network without messages to answer.
    pub(super) fn neighbours_deadline(&self) -> Option<Instant> {
        let is_needed = self.neighbours.is_asked || !self.peers.is_full_mesh();
        let takes_part = !self.peers.are_we_unlisted && !self.peers.are_we_metered();
        (is_needed && takes_part).then_some(self.neighbours.next)
    }

    pub(super) fn run_neighbours(&mut self, random: &mut Random, now: Instant) {
        self.give_up_neighbours(now);
        if self.neighbours_deadline().is_none_or(|at| now < at) {
            return;
        }
        self.neighbours.is_asked = false;
        loop {
            match self.neighbours.views.poll_output(now) {
                HyParViewOutput::Connect(node) => self.try_neighbour(node, now),
                HyParViewOutput::Send(node, message) => self.send(&node, Message::View(message)),
                HyParViewOutput::Joined(_) | HyParViewOutput::Left(_) => {
                    self.push(DirectoryOutput::ConnectionsChanged);
                    self.gossip_neighbours_changed(now);
                }
                HyParViewOutput::NeedPeers => self.find_more_peers(random, now),
                HyParViewOutput::Wait(until) => {
                    self.neighbours.next = until;
                    return;
                }
            }
        }
    }

    fn try_neighbour(&mut self, node: NodeId, now: Instant) {
        let peer = self.peers.get(&node);
        let has_addresses = self.registry.of_owner(Kind::Member, node).next().is_some();
        let is_known = peer.is_some() || has_addresses || self.peers.are_we_leaf;
        if !is_known || !self.peers.may_be_neighbours(&node) {
            self.neighbours.views.handle_unreachable(&node, now);
        } else if peer.is_some_and(DirectoryPeer::is_connected) {
            self.neighbours.views.handle_connected(node, now);
        } else {
            self.neighbours.tried.insert(node);
            self.push(DirectoryOutput::NeedNeighbour(node));
        }
    }

    /// Offers random members as candidates when HyParView has run out of them: peers, members that have
    /// recently had links, and any that have announced addresses.
    fn find_more_peers(&mut self, random: &mut Random, now: Instant) {
        let peers = self.peers.values().map(|peer| peer.node);
        let peers = peers
            .filter(|node| self.peers.may_be_neighbours(node))
            .collect();
        let mut known = BTreeSet::from_iter(random.some_of(peers, NEIGHBOUR_SUGGESTIONS_MAX));
        if !self.peers.is_full_mesh() {
            for kind in [Kind::LinkState, Kind::Member].repeat(NEIGHBOUR_SUGGESTIONS_MAX) {
                known.extend(self.registry.owner_from(kind, NodeId(random.bytes())));
            }
        }

        known.retain(|node| *node != self.own && self.peers.may_be_neighbours(node));
        for node in random.some_of(Vec::from_iter(known), NEIGHBOUR_SUGGESTIONS_MAX) {
            self.neighbours.views.handle_known(node, now);
        }
    }

    /// Gives up candidates that have not answered several initiations.
    fn give_up_neighbours(&mut self, now: Instant) {
        let state = |node: &NodeId| {
            self.peers
                .get(node)
                .map(|peer| peer.connection.connect_state)
        };
        let is_silent = |node: &&NodeId| match state(node) {
            Some(ConnectState::Handshaking { attempts, .. }) => attempts > NEIGHBOUR_TRIES,
            other => other.is_none(),
        };
        let unresponsive: Vec<NodeId> = self
            .neighbours
            .tried
            .iter()
            .filter(is_silent)
            .copied()
            .collect();
        for node in unresponsive {
            self.handle_unreachable(&node, now);
        }
    }
}
