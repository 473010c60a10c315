//! Adds peers to the table.

use super::{Context, PeeringOutput};
use crate::limits::{FULL_MESH_MAX, PEERS_MAX};
use crate::peer::Peer;
use crate::peers::Peers;
use crate::state::Contact;
use nat::Source;
use std::time::{Duration, Instant};
use wire::{Candidate, NodeId, NoisePublicKey};

/// The settings of new peers.
pub(crate) struct Roster {
    mtu_max: u16,
    idle_interval: Option<Duration>,
}

impl Roster {
    pub(super) fn new(mtu_max: u16) -> Self {
        Self {
            mtu_max,
            idle_interval: None,
        }
    }

    /// Interval of the keepalives; `None` until the lifetime of NAT mappings is known.
    pub(crate) fn idle_interval(&self) -> Option<Duration> {
        self.idle_interval
    }

    /// Sets the interval of the keepalives, for present and future peers.
    pub(super) fn set_idle_interval(&mut self, interval: Duration, peers: &mut Peers) {
        if self.idle_interval.replace(interval) != Some(interval) {
            peers
                .values_mut()
                .for_each(|peer| peer.paths.idle_interval = Some(interval));
        }
    }

    /// Adds a peer whose keys are known without a record, such as a stored contact. Ignores revoked
    /// nodes.
    pub(crate) fn handle_contact(
        &mut self,
        contact: &Contact,
        source: Source,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if !context.members.is_former(&contact.node)
            && let Some(peer) = self.ensure_peer(contact.node, contact.noise_key, context, now)
        {
            peer.paths.candidates.replace(source, &contact.candidates);
        }
    }

    /// Adds a member to the peers. `announced` are the addresses in its record.
    pub(crate) fn handle_member(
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
            peer.paths.candidates.replace(Source::Record, &outside);
            if !peer.is_connected() && peer.paths.targets() != before {
                peer.reset_backoff(now);
            }
        }
    }

    /// Adds a machine that we have admitted to the peers, with the address of its enrolment.
    /// Returns whether we can dial it there.
    pub(crate) fn handle_admitted(
        &mut self,
        node: NodeId,
        noise_key: NoisePublicKey,
        candidate: Option<Candidate>,
        context: &mut Context<'_>,
        now: Instant,
    ) -> bool {
        let peer = self.ensure_peer(node, noise_key, context, now);
        let Some((peer, candidate)) = peer.zip(candidate) else {
            return false;
        };
        peer.paths.candidates.remember(candidate);
        true
    }

    /// Returns the peer with this id and creates it if necessary. `None` for our own id, for nodes
    /// that may not be peers, and beyond [`PEERS_MAX`].
    pub(super) fn ensure_peer<'a>(
        &mut self,
        node: NodeId,
        noise_key: NoisePublicKey,
        context: &'a mut Context<'_>,
        now: Instant,
    ) -> Option<&'a mut Peer> {
        if node == context.own || !context.membership.may_be_peer(&node) {
            return None;
        }
        self.accept_peer(node, noise_key, context, now)
    }

    /// Like [`Roster::ensure_peer`], for a node whose credential was accepted.
    pub(super) fn accept_peer<'a>(
        &mut self,
        node: NodeId,
        noise_key: NoisePublicKey,
        context: &'a mut Context<'_>,
        now: Instant,
    ) -> Option<&'a mut Peer> {
        if !context.transport.peers.contains_key(&node) {
            if context.transport.peers.len() >= PEERS_MAX {
                return None;
            }

            let position = context.transport.peers.free_position();
            let mut peer = Peer::new(
                node,
                position,
                noise_key,
                context.random.u64(),
                self.mtu_max,
                now,
            );
            peer.paths.idle_interval = self.idle_interval;
            peer.keep_reason.is_kept =
                context.transport.peers.len() < FULL_MESH_MAX && !context.members.is_open();
            peer.start_handshake(now);

            context.transport.peers.insert(node, peer);
            context.transport.push(PeeringOutput::RoutesChanged);
            context.transport.push(PeeringOutput::Added(node));
        }

        context.transport.peers.get_mut(&node)
    }
}
