//! Adds and removes peers, and connects to those that other components need.

use super::{Context, Peering, PeeringOutput};
use crate::drops::DropReason;
use crate::limits::{FULL_MESH_MAX, GREETED_LIFE, PEERS_MAX};
use crate::peer::Peer;
use crate::state::{Contact, encode_contacts};
use nat::Source;
use std::time::Instant;
use wire::icmp::Unreachable;
use wire::{Candidate, NodeId, NoisePublicKey};
use zeroize::Zeroizing;

impl Peering {
    /// Starts handshakes with all peers without a session at once, instead of after a long backoff.
    pub(in crate::node) fn retry_all_peers(&mut self, now: Instant) {
        let lost = self.peers.values_mut().filter(|peer| !peer.is_connected());
        lost.for_each(|peer| peer.reset_backoff(now));
    }

    /// Forgets the clocks of all peers, and starts handshakes, in which both sides report theirs.
    pub(in crate::node) fn compare_clocks_again(&mut self, now: Instant) {
        for peer in self.peers.values_mut() {
            peer.clock = None;
            peer.reset_backoff(now);
        }
    }

    /// Starts a handshake with a peer, and keeps the session for a while.
    pub(in crate::node) fn need_session(&mut self, node: &NodeId, now: Instant) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.use_it(now);
            peer.retry_now(now);
        }
    }

    /// Like [`Peering::need_session`], unless the peer is connected.
    pub(in crate::node) fn need_connection(&mut self, node: &NodeId, now: Instant) {
        if let Some(peer) = self.peers.get_mut(node).filter(|peer| !peer.is_connected()) {
            peer.use_it(now);
            peer.retry_now(now);
        }
    }

    /// Connects for a short time to a node that may become a neighbour.
    pub(in crate::node) fn need_neighbour(&mut self, node: &NodeId, now: Instant) {
        if let Some(peer) = self.peers.get_mut(node).filter(|peer| !peer.is_wanted(now)) {
            peer.keep_reason.note(GREETED_LIFE, now);
            peer.retry_now(now);
        }
    }

    /// Adds a peer whose keys are known without a record, such as a stored contact. Ignores revoked nodes.
    pub(in crate::node) fn handle_contact(
        &mut self,
        contact: &Contact,
        source: Source,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let members = context.members();
        let is_out = members.chain(&contact.node).is_some_and(|chain| members.is_revoked(chain));
        if !is_out && let Some(peer) = self.ensure_peer(contact.node, contact.noise_key, context, now) {
            peer.paths.handle_candidates(source, &contact.candidates);
        }
    }

    /// Adds a member to the peers. `announced` are the addresses in its record.
    pub(in crate::node) fn handle_member(
        &mut self,
        node: NodeId,
        noise_key: NoisePublicKey,
        announced: &[Candidate],
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let is_outside = |candidate: &Candidate| !context.is_inside(candidate.socket_address());
        let outside: Vec<Candidate> = announced.iter().copied().filter(is_outside).collect();
        if let Some(peer) = self.ensure_peer(node, noise_key, context, now) {
            let before = peer.paths.targets();
            peer.paths.handle_candidates(Source::Record, &outside);
            if !peer.is_connected() && peer.paths.targets() != before {
                peer.reset_backoff(now);
            }
        }
    }

    /// Adds a machine that we have admitted to the peers, with the address of its enrolment. Returns whether we can
    /// dial it there.
    pub(in crate::node) fn handle_admitted(
        &mut self,
        node: NodeId,
        noise_key: NoisePublicKey,
        candidate: Option<Candidate>,
        context: &mut Context<'_>,
        now: Instant,
    ) -> bool {
        let peer = self.ensure_peer(node, noise_key, context, now);
        let Some((peer, candidate)) = peer.zip(candidate) else { return false };
        peer.paths.candidates.remember(candidate);
        true
    }

    /// Returns the peer with this id and creates it if necessary. `None` for our own id, for nodes that may not be
    /// peers, and beyond [`PEERS_MAX`].
    pub(super) fn ensure_peer(
        &mut self,
        node: NodeId,
        noise_key: NoisePublicKey,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<&mut Peer> {
        if node == self.own || !context.membership.may_be_peer(&node) {
            return None;
        }
        if !self.peers.contains_key(&node) {
            if self.peers.len() >= PEERS_MAX {
                return None;
            }
            let position = self.peers.free_position();
            let mut peer = Peer::new(node, position, noise_key, context.random.u64(), self.mtu.max(), now);
            if let Some(interval) = self.keepalive.interval() {
                peer.paths.handle_idle_interval(interval);
            }
            peer.keep_reason.is_kept = self.peers.len() < FULL_MESH_MAX && !context.members().is_open();
            peer.start_handshake(now);
            self.connections_changed(now);
            self.peers.insert(node, peer);
            self.push(PeeringOutput::RoutesChanged);
            self.push(PeeringOutput::Added(node));
        }
        self.peers.get_mut(&node)
    }

    /// The state file with the addresses at which we reached our peers.
    pub(in crate::node) fn encoded_contacts(&self) -> Zeroizing<Vec<u8>> {
        let contact = |peer: &Peer| Contact {
            node: peer.node,
            noise_key: peer.noise_key,
            candidates: peer.paths.candidates.remembered().to_vec(),
        };
        let contacts = self.peers.values().map(contact).filter(|contact| !contact.candidates.is_empty());
        encode_contacts(&contacts.collect())
    }

    /// Drops all state of a node that is no longer a peer.
    pub(in crate::node) fn forget_peer(&mut self, node: &NodeId, now: Instant) {
        let Some(mut peer) = self.peers.remove(node) else { return };
        for held in peer.sessions.take_all() {
            self.indices.free(held.session.local_index);
        }
        for attempt in &peer.attempts {
            self.indices.free(attempt.local_index);
        }
        self.staged -= peer.staged.len();
        for staged in peer.staged {
            self.refuse_packet(staged.packet, Unreachable::NoRoute, DropReason::NoRoute);
        }
        self.push(PeeringOutput::RoutesChanged);
        self.close_circuits_to(node, now);
        self.close_circuits_by(*node, now);
        self.push(PeeringOutput::Removed(*node));
        self.links_changed(now);
    }
}
