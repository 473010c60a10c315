//! Connection manager: chooses the peers that a node keeps sessions with. All others become idle.
//!
//! ```text
//! kept     small network: all peers; larger one: neighbours, some anchors, hops of circuits, some members of our shard,
//!          the other ends of wires
//! wanted   kept peers, and peers with recent traffic
//! idle     all others: no session and no probes, until there is a packet, a ping or an initiation from the peer
//! ```
//!
//! If neither end needs a session, both end it at the same time ([`Message::Rest`]). A later packet then waits for a
//! new session, instead of being lost on a path whose NAT mapping has expired. The load on a node therefore depends on
//! its connections and not on the size of the network.

use super::circuit::Circuit;
use super::open::OpenConnections;
use super::{Context, Peering};
use crate::limits::{
    ANCHOR_CONNECTIONS_MAX, ANCHORS_KEPT, APPROACHED_MAX, CONNECTIONS_INTERVAL, FULL_MESH_MAX,
    NEIGHBOUR_TRIES, REPLICAS_KEPT, REST_INTERVAL, UNLISTED_USED_LIFE, USED_LIFE,
};
use crate::peer::{ConnectState, Peer, PeerState};
use crate::wires::WireEnds;
use nat::prefix_of;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::{NodeId, Shard, record::LinkState};

/// The chosen anchors, and when to review the connections. In a full mesh there is no review until something changes.
pub(super) struct ConnectionManager {
    next: Option<Instant>,
    /// Peers that are kept for another reason, for example as neighbours or for a circuit, do not displace these.
    anchors: BTreeSet<NodeId>,
    /// Our ends of wires, by the node of the other end.
    pub(super) wires: BTreeMap<NodeId, WireEnds>,
    /// Present in an open network, from the first review on.
    pub(super) open: Option<OpenConnections>,
}

impl ConnectionManager {
    pub(super) fn new(now: Instant) -> Self {
        Self { next: Some(now), anchors: BTreeSet::new(), wires: BTreeMap::new(), open: None }
    }
}

impl Peering {
    /// Whether the network is small enough to keep sessions with all peers.
    pub(in crate::node) fn is_full_mesh(&self) -> bool {
        self.connections.open.as_ref().map_or(self.peers.len() <= FULL_MESH_MAX, |open| open.is_full_mesh)
    }

    /// Schedules a review now, because something that influences the choice has changed.
    pub(in crate::node) fn connections_changed(&mut self, now: Instant) {
        self.connections.next = Some(now);
    }

    pub(super) fn connections_deadline(&self) -> Option<Instant> {
        self.connections.next
    }

    pub(super) fn run_connections(&mut self, context: &mut Context<'_>, now: Instant) {
        if self.connections.next.is_none_or(|at| now < at) {
            return;
        }
        let mut kept = self.wanted_in_open_network(context, now);
        let has_idle_peers = !self.is_full_mesh() || context.members().is_open();
        self.connections.next = has_idle_peers.then_some(now + CONNECTIONS_INTERVAL);
        kept.extend(self.wanted_peers(context, now));
        let is_other = |peer: &&Peer| peer.keep_reason.is_kept != kept.contains(&peer.node);
        let others: Vec<NodeId> = self.peers.values().filter(is_other).map(|peer| peer.node).collect();
        for node in others {
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            peer.keep_reason.is_kept = kept.contains(&node);
            if peer.keep_reason.is_kept && !peer.is_connected() {
                peer.start_handshake(now);
            }
        }
        if has_idle_peers {
            let life = if context.members().is_listed(&self.own) { USED_LIFE } else { UNLISTED_USED_LIFE };
            self.rest_the_others(life, now);
        }
    }

    /// The peers to keep sessions with.
    fn wanted_peers(&mut self, context: &Context<'_>, now: Instant) -> BTreeSet<NodeId> {
        if self.is_full_mesh() {
            return self.peers.keys().copied().filter(|node| context.members().is_listed(node)).collect();
        }
        let mut kept: BTreeSet<NodeId> = self.connections.wires.keys().copied().collect();
        if context.members().is_listed(&self.own) {
            self.choose_anchors();
            kept.extend(&self.connections.anchors);
            kept.extend(self.wanted_replicas(context, now));
            kept.extend(context.directory.neighbours().wanted());
        }
        for (_, circuit) in self.circuits.table.iter() {
            match circuit {
                Circuit::End(end) => {
                    let is_wanted = |peer: &Peer| peer.is_wanted(now);
                    kept.extend(self.peers.get(&end.peer).is_some_and(is_wanted).then_some(end.hop));
                }
                Circuit::Relayed(relayed) => _ = kept.insert(relayed.from),
            }
        }
        kept
    }

    /// Whether our link state lists this link. Sessions that last only as long as their traffic are left out.
    pub(super) fn is_lasting(&self, node: &NodeId, context: &Context<'_>) -> bool {
        (self.is_full_mesh() && context.members().is_listed(node))
            || context.directory.neighbours().is_active(node)
            || self.connections.anchors.contains(node)
    }

    /// Keeps the chosen anchors and fills free places: first with connected anchors, then with those whose ids are
    /// nearest to ours. Each node has its own order, so no anchor is chosen by everyone. Anchors keep sessions with
    /// each other, so that circuits through them lead everywhere.
    fn choose_anchors(&mut self) {
        let own = self.own;
        let distance = |node: &NodeId| {
            let mut distance = node.0;
            distance.iter_mut().zip(own.0).for_each(|(byte, own)| *byte ^= own);
            distance
        };
        let is_anchor = |node: &NodeId| self.links.topology.state(node).is_some_and(|state| state.is_anchor);
        let offline = |peer: &Peer| matches!(peer.connect_state, ConnectState::Handshaking { attempts, .. } if attempts > NEIGHBOUR_TRIES);
        let mut anchors: Vec<&Peer> =
            self.peers.values().filter(|peer| is_anchor(&peer.node) && !offline(peer)).collect();
        let chosen = &self.connections.anchors;
        let rank = |peer: &&Peer| {
            let is_chosen = chosen.contains(&peer.node);
            (!is_chosen, !peer.is_connected(), distance(&peer.node))
        };
        anchors.sort_by_cached_key(rank);
        let count = if self.reachability.is_anchor { ANCHOR_CONNECTIONS_MAX } else { ANCHORS_KEPT };
        self.connections.anchors = anchors.into_iter().take(count).map(|peer| peer.node).collect();
    }

    /// Members of our shard to keep sessions with: the nearest ones in each half of it. Between them they hold all
    /// records that we should have.
    fn wanted_replicas(&self, context: &Context<'_>, now: Instant) -> Vec<NodeId> {
        let part = context.directory.registry().part();
        if part == Shard::WHOLE {
            return vec![];
        }
        let own = context.directory.registry().position();
        let near_half = Shard::around(own, part.depth() + 1);
        let place = |peer: &Peer| {
            let position = context.directory.position_of(&peer.node);
            (peer.state(now) == PeerState::Offline, own.distance(position), peer.node)
        };
        let nearest = |half: Shard, count| {
            let in_half =
                self.peers.values().filter(|peer| half.covers(context.directory.position_of(&peer.node)));
            let mut replicas: Vec<_> = in_half.map(place).collect();
            replicas.sort_unstable();
            replicas.into_iter().take(count).map(|(.., node)| node).collect::<Vec<_>>()
        };
        [nearest(near_half, REPLICAS_KEPT), nearest(near_half.sibling(), REPLICAS_KEPT)].concat()
    }

    /// Proposes to end each session that we do not need. A session that has carried packets since the last review is
    /// needed for `life`.
    fn rest_the_others(&mut self, life: Duration, now: Instant) {
        let traffic = |peer: &Peer| peer.shared.traffic();
        let connected: Vec<NodeId> = self.peers.connected().map(|peer| peer.node).collect();
        for node in connected {
            let Some(peer) = self.peers.get(&node) else { continue };
            let flows = peer.keep_reason.traffic != traffic(peer);
            let is_due = peer.keep_reason.offered.is_none_or(|at| now >= at + REST_INTERVAL);
            if !flows && (peer.is_wanted(now) || !is_due) {
                continue;
            }
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            if flows {
                peer.keep_reason.traffic = traffic(peer);
                peer.keep_reason.note(life, now);
                continue;
            }
            peer.keep_reason.offered = Some(now);
            self.send(&node, &Message::Rest { is_agreed: false }, None);
        }
    }

    /// Handles a peer's proposal to end the session, or its agreement to ours.
    pub(super) fn handle_rest(&mut self, node: NodeId, is_agreed: bool, now: Instant) {
        let Some(peer) = self.peers.get(&node) else { return };
        let is_wanted = peer.is_wanted(now) || peer.keep_reason.traffic != peer.shared.traffic();
        if is_wanted && !is_agreed {
            return;
        }
        if !is_agreed {
            self.send(&node, &Message::Rest { is_agreed: true }, None);
        }
        self.close_circuits_to(&node, now);
        self.disconnect(node, now);
    }

    /// Called if there is no route to a peer. Starts handshakes with idle peers that are linked to it and can be
    /// dialled.
    pub(super) fn approach(&mut self, node: &NodeId, now: Instant) {
        let Some(state) = self.links.topology.state(node) else { return };
        let leads = |peer: &&Peer| {
            let is_linked = state.links.iter().any(|link| link.node == prefix_of(&peer.node));
            is_linked
                && peer.connect_state == ConnectState::Idle
                && self.links.topology.state(&peer.node).is_some_and(LinkState::may_be_dialled)
        };
        let leading: Vec<NodeId> =
            self.peers.values().filter(leads).take(APPROACHED_MAX).map(|peer| peer.node).collect();
        for node in leading {
            self.need_session(&node, now);
        }
    }

    /// Whether we have so few sessions that a new address of an idle peer justifies a handshake.
    pub(super) fn below_min_connections(&self) -> bool {
        if self.connections.open.is_some() {
            return self.peers.is_alone();
        }
        !self.is_full_mesh() && self.peers.connected().count() < ANCHORS_KEPT
    }
}

/// Why we want a session with a peer.
#[derive(Debug, Default)]
pub(crate) struct KeepReason {
    /// We keep the session even if it is not used.
    pub(crate) is_kept: bool,
    /// Until then, the last packet, ping or handshake keeps the session.
    until: Option<Instant>,
    /// Traffic at the last review.
    traffic: nat::Traffic,
    /// When we last proposed to end the session.
    offered: Option<Instant>,
}

impl KeepReason {
    /// Whether the session was used recently.
    pub(crate) fn is_used(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Keeps the session for at least `life`.
    pub(crate) fn note(&mut self, life: Duration, now: Instant) {
        self.until = self.until.max(Some(now + life));
    }
}
