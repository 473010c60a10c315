//! Adds peers to the table, and chooses those to forget.
//!
//! In a small network, every member is a peer. In a larger one, a member becomes a peer when there is
//! a packet for it, an initiation from it, or another reason for a session.

use super::{Context, PeeringOutput};
use crate::Routing;
use crate::limits::{IDLE_PEERS_MAX, PEERS_MAX};
use crate::peer::Peer;
use crate::peer::secrecy::Secrecy;
use crate::peers::Peers;
use directory::Directory;
use membership::Members;
use membership::limits::FULL_MESH_MAX;
use nat::{Mtu, PathMtu, Source};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wire::enrolment::Contact;
use wire::{Candidate, Kind, NodeId, NoisePublicKey};

/// The settings of new peers.
pub(crate) struct Roster {
    mtu_max: u16,
    idle_interval: Option<Duration>,
    /// At most one for each member of the ledger.
    dormant: BTreeMap<NodeId, Dormant>,
}

/// The handshake state of a removed idle peer. Without it, an attacker could replay the
/// peer's initiations, and its next packet would wait for another post-quantum secret.
struct Dormant {
    highest_timestamp: u64,
    secrecy: Secrecy,
}

impl Roster {
    pub(super) fn new(mtu_max: u16) -> Self {
        Self {
            mtu_max,
            idle_interval: None,
            dormant: BTreeMap::new(),
        }
    }

    /// The MTU of a new peer, until its path is measured.
    pub(crate) fn assumed_mtu(&self) -> Mtu {
        PathMtu::new(self.mtu_max, 0).mtu()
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

    /// The highest timestamp in a node's initiations; 0 if we have accepted none.
    pub(super) fn highest_timestamp(&self, node: &NodeId, peers: &Peers) -> u64 {
        let of_peer = peers.get(node).map(|peer| peer.highest_timestamp);
        let of_dormant = || Some(self.dormant.get(node)?.highest_timestamp);
        of_peer.or_else(of_dormant).unwrap_or(0)
    }

    /// Whether a node is a peer, or was one until it became idle.
    pub(crate) fn has_met(&self, node: &NodeId, peers: &Peers) -> bool {
        peers.contains_key(node) || self.dormant.contains_key(node)
    }

    /// Keeps the highest timestamp and the secrets of an idle peer that is about to be removed.
    pub(super) fn keep_dormant(&mut self, peer: &mut Peer, members: &Members) {
        // Anybody can create any number of public members.
        let is_member = members.credentials(&peer.node).is_some() && !members.is_public(&peer.node);
        let has_answered = peer.highest_timestamp > 0 || peer.last_handshake.is_some();
        if is_member && has_answered {
            let dormant = Dormant {
                highest_timestamp: peer.highest_timestamp,
                secrecy: std::mem::take(&mut peer.secrecy).without_exchange(),
            };
            self.dormant.insert(peer.node, dormant);
        }
    }

    /// Drops the state from [`Self::keep_dormant`].
    pub(super) fn forget_dormant(&mut self, node: &NodeId) {
        self.dormant.remove(node);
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

    /// Makes a node a peer, unless it is unknown or refused.
    pub(crate) fn handle_demand(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        if let Some(claims) = context.members.claims_of(&node)
            && !context.members.is_former(&node)
        {
            self.ensure_peer(node, claims.noise_key, context, now);
        }
    }

    /// Handles the addresses in a node's member record, if it is a peer.
    pub(crate) fn handle_announcement(
        node: NodeId,
        announced: &[Candidate],
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let outside = outside(announced, context);
        if let Some(peer) = context.transport.peers.get_mut(&node) {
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
            if let Some(dormant) = self.dormant.remove(&node) {
                peer.highest_timestamp = dormant.highest_timestamp;
                peer.secrecy = dormant.secrecy;
            }
            peer.paths.idle_interval = self.idle_interval;
            peer.keep_reason.is_kept = context.transport.peers.len() < FULL_MESH_MAX
                && context.members.is_small()
                && !context.members.is_open();
            let announced = context.announced_candidates(&node);
            peer.paths
                .candidates
                .replace(Source::Record, &outside(&announced, context));
            peer.start_handshake(now);

            context.transport.peers.insert(node, peer);
            context.transport.push(PeeringOutput::PeersChanged);
            context.transport.push(PeeringOutput::Added(node));
        }

        context.transport.peers.get_mut(&node)
    }
}

/// Whether a member is a peer even while nothing needs a session with it. Beyond a full mesh, these
/// are the few that this node may need at any moment: admins, routers, its exit, and members with DNS
/// names or URLs.
pub(crate) fn is_always_peer(
    node: &NodeId,
    members: &Members,
    directory: &Directory,
    routing: &dyn Routing,
) -> bool {
    let is_router = || {
        let claims = members.credentials(node);
        claims.is_some_and(|it| it.routed_prefixes().next().is_some())
    };
    let mut endpoints = directory.registry().of_owner(Kind::Endpoints, *node);

    members.is_small()
        || members.is_admin(node)
        || is_router()
        || routing.needs_exit(node)
        || endpoints.next().is_some()
}

/// The idle peers to forget beyond a full mesh: those about which we have learnt nothing, and beyond
/// [`IDLE_PEERS_MAX`] those that were added or had a session longest ago.
pub(super) fn surplus_peers(context: &Context<'_>, now: Instant) -> Vec<NodeId> {
    let Context {
        members,
        directory,
        routing,
        transport,
        ..
    } = context;
    if !transport.peers.is_partial {
        return vec![];
    }

    let is_spare = |peer: &&Peer| {
        peer.is_idle(now) && !is_always_peer(&peer.node, members, directory, *routing)
    };
    let is_blank =
        |peer: &&Peer| peer.last_handshake.is_none() && peer.paths.candidates.targets().is_empty();
    let (blank, mut others): (Vec<&Peer>, Vec<&Peer>) = transport
        .peers
        .values()
        .filter(is_spare)
        .partition(is_blank);

    others.sort_by_key(|peer| std::cmp::Reverse(peer.last_handshake.unwrap_or(peer.added_at)));
    let oldest = others.iter().skip(IDLE_PEERS_MAX);
    blank.iter().chain(oldest).map(|peer| peer.node).collect()
}

/// The addresses that are not inside the mesh.
fn outside(announced: &[Candidate], context: &Context<'_>) -> Vec<Candidate> {
    let is_outside = |candidate: &Candidate| !context.is_inside(candidate.socket_address());
    announced.iter().copied().filter(is_outside).collect()
}
