//! Connection manager: chooses the peers that a node keeps sessions with. All others become idle.
//!
//! ```text
//! kept     small network: all peers; larger one: neighbours, some anchors or lighthouses, hops of circuits, some members of our shard,
//!          the other ends of wires, the exits among which we choose
//! wanted   kept peers, and peers with recent traffic
//! idle     all others: no session and no probes, until there is a packet, a ping or an initiation from the peer
//! ```
//!
//! If neither end needs a session, both end it at the same time ([`Message::Rest`]). A later packet
//! then waits for a new session, instead of being lost on a path whose NAT mapping has expired. The
//! load on a node therefore depends on its connections and not on the size of the network.
//!
//! A node on a metered link keeps only one session, with a hop through which the others reach it.
//! They keep none with it. Without such a hop, both sides keep the usual ones.
//!
//! In an open network:
//!
//! ```text
//! unlisted member   keeps sessions with its supernodes, and connects to services; no node dials it
//! listed member     connects to other listed members as in any network, and accepts unlisted ones
//! invited member    also keeps sessions with the admins, to relay enrolments
//! ```

use super::{Context, Reachability, Transport};
use crate::limits::{
    ANCHOR_CONNECTIONS_MAX, CONNECTIONS_INTERVAL, CONTACTS_DIALLED_MAX, REBALANCING_INTERVAL,
    REPLICAS_TARGET, REST_INTERVAL, REST_INTERVAL_MAX, UNLISTED_USED_SESSION_LIFE,
    USED_SESSION_LIFE,
};
use crate::peer::Peer;
use crate::peers::Peers;
use component::PeerState;
use directory::Directory;
use directory::limits::{ANCHORS_TARGET, LIGHTHOUSES_MAX, NEIGHBOUR_TRIES, WEB_LIGHTHOUSES};
use fastpath::Vwires;
use membership::limits::{FULL_MESH_MAX, SUPERNODES_TARGET};
use membership::open::Supernodes;
use nat::Topology;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::{NodeId, Shard};

/// The chosen anchors, and when to review the connections. In a full mesh there is no review until
/// something changes.
pub(crate) struct ConnectionManager {
    next: Option<Instant>,
    /// Peers that are kept for another reason, for example as neighbours or for a circuit, do not
    /// displace these.
    anchors: BTreeSet<NodeId>,
    /// When each anchor was last given up. All others are tried before it.
    silent_anchors: BTreeMap<NodeId, Instant>,
    /// When the farthest anchor must next compete with all lighthouses.
    next_rebalancing: Instant,
    /// In a full mesh, the peer through which the others reach us on a metered link.
    hop: Option<NodeId>,

    /// Present in an open network, from the first review on.
    open: Option<OpenConnections>,
}

impl ConnectionManager {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            next: Some(now),
            anchors: BTreeSet::new(),
            silent_anchors: BTreeMap::new(),
            next_rebalancing: now + REBALANCING_INTERVAL,
            hop: None,
            open: None,
        }
    }

    /// Whether the network is small enough to keep sessions with all peers.
    pub(crate) fn is_full_mesh(&self, peers: &Peers) -> bool {
        self.open
            .as_ref()
            .map_or(!peers.is_partial && peers.len() <= FULL_MESH_MAX, |open| {
                open.is_full_mesh
            })
    }

    /// Whether we keep sessions with all peers, so that one without a session is offline.
    pub(crate) fn keeps_all(&self, peers: &Peers, directory: &Directory) -> bool {
        self.is_full_mesh(peers) && !directory.is_any_metered()
    }

    /// Whether the network is open. False until the first review.
    pub(super) fn is_open_network(&self) -> bool {
        self.open.is_some()
    }

    /// Schedules a review now, because something that influences the choice has changed.
    pub(crate) fn handle_change(&mut self, now: Instant) {
        self.next = Some(now);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next
    }

    /// The members to keep sessions with. Pass them to [`ConnectionManager::keep`] once they are peers.
    pub(super) fn choose(
        &mut self,
        vwires: &Vwires,
        reachability: &Reachability,
        topology: &Topology,
        context: &mut Context<'_>,
        now: Instant,
    ) -> BTreeSet<NodeId> {
        let mut kept = BTreeSet::new();
        if context.members.is_open() {
            let open = self
                .open
                .get_or_insert_with(|| OpenConnections::new(context.random.u64(), now));
            kept = open.wanted_peers(topology, context, now);
        }

        kept.extend(self.wanted_peers(vwires, reachability, topology, context, now));
        kept
    }

    /// Keeps sessions with these peers, and proposes to end the others.
    pub(super) fn keep(
        &mut self,
        kept: &BTreeSet<NodeId>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        // A full mesh needs no regular review. In an open network, sessions with unlisted members
        // must still end when they are unused.
        let has_idle_peers = !self.keeps_all(&context.transport.peers, context.directory)
            || context.members.is_open();
        self.next = has_idle_peers.then_some(now + CONNECTIONS_INTERVAL);

        let has_changed = |peer: &Peer| peer.keep_reason.is_kept != kept.contains(&peer.node);
        for peer in context.transport.peers.matching_mut(has_changed) {
            peer.keep_reason.set_kept(kept.contains(&peer.node));
            if peer.keep_reason.is_kept && !peer.is_connected() {
                peer.start_handshake(now);
            }
        }

        // A session that is no longer kept does not end at once: both ends must agree.
        if has_idle_peers {
            let is_listed = context.members.is_listed(&context.own);
            let life = if is_listed {
                USED_SESSION_LIFE
            } else {
                UNLISTED_USED_SESSION_LIFE
            };
            propose_rest(life, context.transport, now);
        }
    }

    /// The peers to keep sessions with.
    fn wanted_peers(
        &mut self,
        vwires: &Vwires,
        reachability: &Reachability,
        topology: &Topology,
        context: &Context<'_>,
        now: Instant,
    ) -> BTreeSet<NodeId> {
        let peers = &context.transport.peers;
        let is_full_mesh = self.is_full_mesh(peers);
        let mut kept = BTreeSet::new();
        if is_full_mesh {
            kept = self.wanted_in_full_mesh(reachability, topology, context);
        }
        if self.keeps_all(peers, context.directory) {
            return kept;
        }

        kept.extend(vwires.nodes());
        kept.extend(context.routing.exit_candidates(context.members));
        if !is_full_mesh && context.members.is_listed(&context.own) {
            self.choose_anchors(reachability, topology, context, now);
            kept.extend(&self.anchors);
            kept.extend(wanted_replicas(context, now));
            kept.extend(context.directory.neighbours().wanted());
        }
        kept.extend(context.transport.circuits.needed_neighbours(peers, now));
        kept
    }

    /// All listed peers, except where a hop can spare a metered link the session.
    fn wanted_in_full_mesh(
        &mut self,
        reachability: &Reachability,
        topology: &Topology,
        context: &Context<'_>,
    ) -> BTreeSet<NodeId> {
        let (peers, directory) = (&context.transport.peers, context.directory);
        let all = peers.keys().copied();
        let all = all.filter(|node| context.members.is_listed(node));

        // The hop that we have chosen stays, because each change costs a handshake and a record.
        let is_hop = |node: &NodeId| topology.is_dialable_hop(node) && !directory.is_metered(node);
        let hops = peers.links().into_iter().filter(|(node, _)| is_hop(node));
        let hop = hops
            .min_by_key(|(node, ms)| (self.hop != Some(*node), !topology.is_anchor(node), *ms))
            .map(|(node, _)| node);

        if directory.is_metered(&context.own) {
            self.hop = hop;
            return hop.map_or_else(|| all.collect(), |hop| BTreeSet::from([hop]));
        }
        let is_reachable = hop.is_some() || reachability.may_be_dialled();
        all.filter(|node| !(is_reachable && directory.is_metered(node)))
            .collect()
    }

    /// Whether our link state lists this link. Sessions that last only as long as their traffic are
    /// left out.
    pub(super) fn is_long_lived(&self, node: &NodeId, context: &Context<'_>) -> bool {
        (self.is_full_mesh(&context.transport.peers) && context.members.is_listed(node))
            || context.directory.neighbours().is_active(node)
            || self.anchors.contains(node)
    }

    /// Keeps the chosen anchors, and fills free places with those whose ids are nearest to ours. Each
    /// node has its own order, so no anchor is chosen by all nodes. One place goes to an anchor that we
    /// already reach without a hop, because circuits to us need such a link. Anchors keep sessions with
    /// each other, so that circuits through them lead everywhere.
    fn choose_anchors(
        &mut self,
        reachability: &Reachability,
        topology: &Topology,
        context: &Context<'_>,
        now: Instant,
    ) {
        let own = context.own;
        // The XOR distance of Kademlia.
        let distance = |node: &NodeId| {
            let mut distance = node.0;
            distance
                .iter_mut()
                .zip(own.0)
                .for_each(|(byte, own)| *byte ^= own);
            distance
        };

        let peers = &context.transport.peers;
        let is_usable = |node: &NodeId| !peers.get(node).is_some_and(is_silent);
        let is_connected = |node: &NodeId| peers.get(node).is_some_and(Peer::is_connected);
        let silent = self.anchors.iter().filter(|node| !is_usable(node));
        self.silent_anchors.extend(silent.map(|node| (*node, now)));
        self.silent_anchors.retain(|node, _| {
            let is_meeting_point =
                topology.is_anchor(node) || context.directory.is_lighthouse(node);
            is_meeting_point && !is_connected(node)
        });

        // Free one place now and then, or the first lighthouses of an election keep all leaves.
        let has_lighthouses = context.directory.lighthouses().next().is_some();
        if has_lighthouses && now >= self.next_rebalancing {
            self.next_rebalancing = now + REBALANCING_INTERVAL;
            let farthest = self.anchors.iter().copied().max_by_key(distance);
            self.anchors.retain(|node| Some(*node) != farthest);
        }

        let candidates = self.anchor_candidates(topology, context);
        let mut anchors: Vec<NodeId> = candidates.into_iter().filter(is_usable).collect();
        // `false` and `None` sort first.
        anchors.sort_by_cached_key(|node| {
            let given_up_at = self.silent_anchors.get(node);
            (!self.anchors.contains(node), given_up_at, distance(node))
        });
        let is_linked = |node: &NodeId| peers.direct_remote(node).is_some();
        if let Some(first_linked) = anchors.iter().position(is_linked) {
            anchors[..=first_linked].rotate_right(1);
        }

        let count = if context.directory.is_lighthouse(&own) {
            LIGHTHOUSES_MAX + WEB_LIGHTHOUSES
        } else if context.directory.is_metered(&own) {
            1
        } else if reachability.is_anchor && !has_lighthouses {
            ANCHOR_CONNECTIONS_MAX
        } else {
            ANCHORS_TARGET
        };
        self.anchors = anchors.into_iter().take(count).collect();
    }

    /// The other members at which nodes meet: the chosen lighthouses, or without those all anchors.
    /// Silent ones are included, so that we notice when they return.
    fn anchor_candidates(&self, topology: &Topology, context: &Context<'_>) -> BTreeSet<NodeId> {
        let answers = |node: &NodeId| !self.silent_anchors.contains_key(node);
        let mut candidates = context
            .directory
            .chosen_lighthouses(answers, context.members);
        if candidates.is_empty() {
            let anchors = topology.states().filter(|(_, state)| state.is_anchor);
            candidates.extend(anchors.map(|(node, _)| *node));
        }
        candidates.extend(self.silent_anchors());
        candidates.remove(&context.own);
        candidates
    }

    /// The anchors that have ignored our initiations.
    pub(super) fn silent_anchors(&self) -> impl Iterator<Item = NodeId> {
        self.silent_anchors.keys().copied()
    }

    /// Whether we have so few sessions that a new address of an idle peer justifies a handshake.
    pub(super) fn below_min_connections(&self, context: &Context<'_>) -> bool {
        let peers = &context.transport.peers;
        if self.open.is_some() || context.directory.is_metered(&context.own) {
            return peers.is_alone();
        }
        !self.is_full_mesh(peers) && peers.connected().count() < ANCHORS_TARGET
    }
}

/// Members of our shard to keep sessions with: the nearest ones in each half of it. Between them
/// they hold all records that we should have.
fn wanted_replicas(context: &Context<'_>, now: Instant) -> Vec<NodeId> {
    let shard = context.directory.registry().shard();
    // A node that holds all records has no shard whose members it must find.
    if shard == Shard::WHOLE {
        return vec![];
    }

    let own = context.directory.registry().position();
    let near_half = Shard::around(own, shard.depth() + 1);
    let is_offline = |node: &NodeId| {
        let peer = context.transport.peers.get(node);
        peer.is_some_and(|peer| peer.state(now) == PeerState::Offline)
    };
    let nearest = |half: Shard| {
        let members = move || context.directory.nearest_members(half, own);
        // Offline peers only fill places that would otherwise stay empty.
        let others = members().filter(move |node| !is_offline(node));
        others
            .chain(members().filter(is_offline))
            .take(REPLICAS_TARGET)
    };

    nearest(near_half)
        .chain(nearest(near_half.sibling()))
        .collect()
}

/// Whether a peer has ignored so many initiations that another one should take its place.
fn is_silent(peer: &Peer) -> bool {
    peer.unanswered()
        .is_some_and(|count| count > NEIGHBOUR_TRIES)
}

/// Proposes to end each session that we do not need. A session that has carried packets since the
/// last review is needed for `life`.
fn propose_rest(life: Duration, transport: &mut Transport, now: Instant) {
    let connected: Vec<NodeId> = transport.peers.connected().map(|peer| peer.node).collect();
    for node in connected {
        let Some(peer) = transport.peers.get(&node) else {
            continue;
        };

        let flows = peer.keep_reason.traffic != peer.shared.traffic();
        if !flows && (peer.is_wanted(now) || !peer.keep_reason.is_proposal_due(now)) {
            continue;
        }

        let Some(peer) = transport.peers.get_mut(&node) else {
            continue;
        };
        if flows {
            peer.keep_reason.traffic = peer.shared.traffic();
            peer.keep_reason.note_need(life, now);
            continue;
        }

        peer.keep_reason.note_proposal(now);
        transport.send(&node, &Message::Rest { is_agreed: false }, None);
    }
}

/// Handles a peer's proposal to end the session, or its agreement to ours. Returns whether the
/// session ends.
pub(super) fn handle_rest(
    node: NodeId,
    is_agreed: bool,
    transport: &mut Transport,
    now: Instant,
) -> bool {
    let Some(peer) = transport.peers.get(&node) else {
        return false;
    };
    let is_wanted = peer.is_wanted(now) || peer.keep_reason.traffic != peer.shared.traffic();
    if !is_agreed && !is_wanted {
        transport.send(&node, &Message::Rest { is_agreed: true }, None);
    }
    is_agreed || !is_wanted
}

/// Why we want a session with a peer.
#[derive(Debug, Default)]
pub(crate) struct KeepReason {
    /// We keep the session even if it is not used.
    pub(crate) is_kept: bool,
    /// Until then, the last packet, ping or handshake keeps the session.
    until: Option<Instant>,
    /// The same without handshakes.
    needed_until: Option<Instant>,
    /// Traffic at the last review.
    traffic: nat::Traffic,
    /// When we last proposed to end the session, and the pause before the next proposal. `None` if we
    /// have needed the session since.
    proposal: Option<(Instant, Duration)>,
}

impl KeepReason {
    /// Whether the session was used recently.
    pub(crate) fn is_used(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Whether a packet or a ping has needed the session recently.
    pub(crate) fn is_needed(&self, now: Instant) -> bool {
        self.needed_until.is_some_and(|until| now < until)
    }

    /// Keeps the session for at least `life`, because a packet or a ping has needed it.
    pub(crate) fn note_need(&mut self, life: Duration, now: Instant) {
        self.needed_until = self.needed_until.max(Some(now + life));
        self.note(life, now);
    }

    /// Keeps the session for at least `life`.
    pub(crate) fn note(&mut self, life: Duration, now: Instant) {
        self.until = self.until.max(Some(now + life));
        self.proposal = None;
    }

    /// Sets whether we keep the session even if it is not used.
    fn set_kept(&mut self, is_kept: bool) {
        self.is_kept = is_kept;
        self.proposal = None;
    }

    fn is_proposal_due(&self, now: Instant) -> bool {
        self.proposal.is_none_or(|(at, pause)| now >= at + pause)
    }

    /// Doubles the pause. A peer that still needs the session will propose its end itself.
    fn note_proposal(&mut self, now: Instant) {
        let pause = self.proposal.map_or(REST_INTERVAL, |(_, pause)| 2 * pause);
        self.proposal = Some((now, pause.min(REST_INTERVAL_MAX)));
    }
}

/// The state that only open networks need.
struct OpenConnections {
    /// Whether we keep sessions with all listed peers.
    is_full_mesh: bool,
    supernodes: Supernodes,
    /// Our supernodes, and when to choose again. While records arrive, the best ones change faster
    /// than handshakes finish.
    chosen: Vec<NodeId>,
    next_choice: Instant,
    /// [`Topology::dialable_hops_version`] at the last choice.
    dialable_hops_version: u64,
}

impl OpenConnections {
    fn new(seed: u64, now: Instant) -> Self {
        Self {
            is_full_mesh: false,
            supernodes: Supernodes::new(seed),
            chosen: vec![],
            next_choice: now,
            dialable_hops_version: 0,
        }
    }

    /// The additional peers to keep sessions with.
    fn wanted_peers(
        &mut self,
        topology: &Topology,
        context: &Context<'_>,
        now: Instant,
    ) -> BTreeSet<NodeId> {
        let members = context.members;
        let peers = &context.transport.peers;
        let mut kept = BTreeSet::new();

        self.is_full_mesh = context.directory.is_full_mesh();
        let is_cut_off = !peers.connected().any(|peer| members.is_listed(&peer.node));
        // Stored contacts, whose credentials we do not know yet, may be our only way in.
        if is_cut_off {
            kept.extend(
                peers
                    .keys()
                    .filter(|node| members.chain(node).is_none())
                    .take(CONTACTS_DIALLED_MAX),
            );
        }

        // The owners of the pools are the admins. An entry node relays enrolments to them.
        if is_cut_off || context.membership.is_entry_node() {
            kept.extend(&context.membership.settings().pools);
        }

        // No node dials an unlisted member, so it keeps sessions with a few supernodes.
        if !members.is_listed(&context.own) {
            for peer in peers.missing().filter(|peer| is_silent(peer)) {
                self.supernodes.handle_failure(peer.node);
            }
            self.supernodes
                .retain_failures(|node| peers.get(node).is_some_and(|peer| !peer.is_connected()));
            let is_connected = |node| peers.get(node).is_some_and(Peer::is_connected);
            let version = topology.dialable_hops_version();
            let may_improve =
                version != self.dialable_hops_version || !self.chosen.iter().all(is_connected);

            // While records arrive, the best supernodes change faster than handshakes finish, so a
            // complete choice holds for a while.
            if self.chosen.len() < SUPERNODES_TARGET || (may_improve && now >= self.next_choice) {
                self.dialable_hops_version = version;
                let reachable = context.directory.reachable();
                let listed = reachable.iter().filter(|node| members.is_listed(node));
                self.chosen = self
                    .supernodes
                    .choose(listed.map(|node| (*node, topology.is_dialable_hop(node))));
                self.next_choice = now + CONNECTIONS_INTERVAL;
            }
            kept.extend(&self.chosen);
        }
        kept
    }
}
