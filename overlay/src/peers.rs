//! All peers, and the times at which each needs attention.
//!
//! Only peers that were modified or whose deadline has passed are processed, so a node with many
//! peers stays cheap. Mutable access marks a peer as modified, so no change can be missed. In the
//! same way, the sets of connected and missing peers are kept up to date without iterating over all
//! peers, most of which are idle.

use crate::limits::CONNECTIONS_INTERVAL;
use crate::peer::Peer;
use component::{Connection, WaitReason, state};
use directory::limits::ANCHORS_TARGET;
use membership::{Connections, Members};
use nat::{Remote, Topology};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::time::{Duration, Instant};
use wire::NodeId;
use wire::enrolment::Contact;
use zeroize::Zeroizing;

/// When a peer needs attention next.
#[derive(Debug, Default)]
pub(crate) struct PeerSchedule {
    is_touched: bool,
    is_unreported: bool,
    next: Option<(Instant, WaitReason)>,
}

/// Modified peers, without duplicates.
#[derive(Default)]
struct Modified {
    /// Since [`Peers::take_touched`].
    touched: Vec<NodeId>,
    /// Since [`Peers::take_connections`].
    unreported: Vec<NodeId>,
}

impl Modified {
    fn mark<'a>(&mut self, peer: &'a mut Peer) -> &'a mut Peer {
        if !std::mem::replace(&mut peer.plan.is_touched, true) {
            self.touched.push(peer.node);
        }
        if !std::mem::replace(&mut peer.plan.is_unreported, true) {
            self.unreported.push(peer.node);
        }
        peer
    }
}

/// The peers by node id.
#[derive(Default)]
pub struct Peers {
    by_node: BTreeMap<NodeId, Peer>,
    modified: Modified,
    deadlines: BTreeSet<(Instant, NodeId)>,
    /// Connected peers and missing peers. Both sets are only valid for peers that were not modified
    /// since.
    connected: BTreeSet<NodeId>,
    missing: BTreeSet<NodeId>,
    /// The peers by their position in the workers' tables. Positions of removed peers are used
    /// again.
    positions: Vec<Option<NodeId>>,
    /// Whether the network is so large that members become peers only when they are needed.
    pub(crate) is_partial: bool,
}

/// Read access does not mark a peer as modified.
impl Deref for Peers {
    type Target = BTreeMap<NodeId, Peer>;

    fn deref(&self) -> &Self::Target {
        &self.by_node
    }
}

impl Peers {
    /// Whether the network is so large that members become peers only when they are needed.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// The position for a new peer.
    pub fn free_position(&self) -> usize {
        self.positions
            .iter()
            .position(Option::is_none)
            .unwrap_or(self.positions.len())
    }

    /// The peer at a position.
    pub fn at(&self, position: usize) -> Option<NodeId> {
        self.positions.get(position).copied().flatten()
    }

    /// The peers by position.
    pub fn positions(&self) -> &[Option<NodeId>] {
        &self.positions
    }

    /// Adds a peer at its position, which must be free.
    pub fn insert(&mut self, node: NodeId, peer: Peer) {
        self.remove(&node);
        if peer.position >= self.positions.len() {
            self.positions.resize(peer.position + 1, None);
        }
        self.positions[peer.position] = Some(node);
        self.by_node.insert(node, peer);
        self.get_mut(&node);
    }

    pub(crate) fn remove(&mut self, node: &NodeId) -> Option<Peer> {
        let peer = self.by_node.remove(node)?;
        self.positions[peer.position] = None;
        if let Some((at, _)) = peer.plan.next {
            self.deadlines.remove(&(at, *node));
        }
        self.modified.touched.retain(|touched| touched != node);
        self.modified
            .unreported
            .retain(|unreported| unreported != node);
        self.connected.remove(node);
        self.missing.remove(node);
        Some(peer)
    }

    /// Peers with which we have a session and a path.
    pub fn connected(&self) -> impl Iterator<Item = &Peer> {
        self.filed(&self.connected)
            .filter(|peer| peer.is_connected())
    }

    /// Peers with which we need a session and have none.
    pub fn missing(&self) -> impl Iterator<Item = &Peer> {
        self.filed(&self.missing).filter(|peer| peer.is_missing())
    }

    /// Whether no peer is connected.
    pub fn is_alone(&self) -> bool {
        self.connected().next().is_none()
    }

    /// Whether a peer is connected at this address.
    pub(crate) fn is_connected_at(&self, address: std::net::SocketAddr) -> bool {
        self.connected()
            .any(|peer| peer.paths.primary().and_then(|remote| remote.address()) == Some(address))
    }

    /// Peers that we reach without a hop, with round trips in milliseconds (50 if unknown).
    pub fn links(&self) -> Vec<(NodeId, u32)> {
        let link = |peer: &Peer| {
            let is_direct = peer
                .paths
                .primary()
                .is_some_and(|remote| remote.is_direct());
            let round_trip = peer.paths.round_trip().unwrap_or(Duration::from_millis(50));
            is_direct.then(|| {
                (
                    peer.node,
                    u32::try_from(round_trip.as_millis()).unwrap_or(u32::MAX),
                )
            })
        };
        let mut links: Vec<(NodeId, u32)> = self.connected().filter_map(link).collect();
        links.sort_unstable();
        links
    }

    /// Anchors that we have a direct path to, nearest first. Nodes that cannot dial us can reach us
    /// through them.
    pub fn anchors(&self, topology: &Topology) -> Vec<NodeId> {
        let mut links = self.links();
        links.retain(|(node, _)| topology.is_anchor(node));
        links.sort_by_key(|(_, ms)| *ms);
        links
            .into_iter()
            .map(|(node, _)| node)
            .take(ANCHORS_TARGET)
            .collect()
    }

    /// The address of a connected peer that we reach without a hop.
    pub(crate) fn direct_remote(&self, node: &NodeId) -> Option<Remote> {
        let peer = self.get(node).filter(|peer| peer.is_connected())?;
        peer.paths.primary().filter(Remote::is_direct)
    }

    /// Starts handshakes with all peers without a session at once, instead of after a long backoff.
    pub(crate) fn retry_all(&mut self, now: Instant) {
        let lost = self.values_mut().filter(|peer| !peer.is_connected());
        lost.for_each(|peer| peer.reset_backoff(now));
    }

    /// Forgets the clocks of all peers, and starts handshakes, in which both sides report theirs.
    pub(crate) fn compare_clocks_again(&mut self, now: Instant) {
        for peer in self.values_mut() {
            peer.clock = None;
            peer.reset_backoff(now);
        }
    }

    /// Starts a handshake with a peer, and keeps the session for a while.
    pub fn need_session(&mut self, node: &NodeId, now: Instant) {
        if let Some(peer) = self.get_mut(node) {
            peer.need_session(now);
        }
    }

    /// Like [`Self::need_session`], unless the peer is connected.
    pub(crate) fn need_connection(&mut self, node: &NodeId, now: Instant) {
        if let Some(peer) = self.get_mut(node).filter(|peer| !peer.is_connected()) {
            peer.need_session(now);
        }
    }

    /// Connects to a node that may become a neighbour. From its next review on, the connection manager
    /// decides whether we keep trying.
    pub(crate) fn need_neighbour(&mut self, node: &NodeId, now: Instant) {
        if let Some(peer) = self.get_mut(node).filter(|peer| !peer.is_wanted(now)) {
            peer.keep_reason.note(CONNECTIONS_INTERVAL, now);
            peer.retry_now(now);
        }
    }

    /// The state file with the addresses at which we reached our peers. Ephemeral members are left
    /// out, because a contact would outlive its member's lease.
    pub fn encoded_contacts(&self, members: &Members) -> Zeroizing<Vec<u8>> {
        let contact = |peer: &Peer| Contact {
            node: peer.node,
            noise_key: peer.noise_key,
            candidates: peer.paths.candidates.remembered().to_vec(),
        };
        let permanent = self
            .values()
            .filter(|peer| !members.is_ephemeral(&peer.node));
        let contacts = permanent
            .map(contact)
            .filter(|contact| !contact.candidates.is_empty());
        state::encode(&contacts.collect::<Vec<_>>())
    }

    /// Starts new handshakes with all wanted peers.
    pub(crate) fn renew_sessions(&mut self, now: Instant) {
        self.retry_all(now);
        for peer in self
            .values_mut()
            .filter(|peer| peer.is_connected() && peer.is_wanted(now))
        {
            peer.start_handshake(now);
        }
    }

    /// Probes all paths again, because the addresses of this machine may have changed.
    pub(crate) fn handle_local_change(&mut self, now: Instant) {
        for peer in self.values_mut() {
            peer.paths.handle_local_change(now);
            peer.path_mtu.handle_local_change(now);
            peer.circuit_search.requested_at = None;
            if !peer.is_connected() {
                peer.retry_now(now);
            }
        }
    }

    /// The unmodified peers in a set, and all modified ones, without duplicates.
    fn filed<'a>(&'a self, file: &'a BTreeSet<NodeId>) -> impl Iterator<Item = &'a Peer> {
        let untouched = file
            .iter()
            .filter_map(|node| self.by_node.get(node))
            .filter(|peer| !peer.plan.is_touched);
        untouched.chain(
            self.modified
                .touched
                .iter()
                .filter_map(|node| self.by_node.get(node)),
        )
    }

    /// Mutable access to one peer, which marks it as modified.
    pub(crate) fn get_mut(&mut self, node: &NodeId) -> Option<&mut Peer> {
        Some(self.modified.mark(self.by_node.get_mut(node)?))
    }

    /// Makes a peer due, as if it had been modified.
    pub(crate) fn mark_due(&mut self, node: &NodeId) {
        self.get_mut(node);
    }

    /// Mutable access to all peers, which marks all of them as modified.
    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.matching_mut(|_| true)
    }

    /// Mutable access to the peers that match, which marks only these as modified.
    pub(crate) fn matching_mut(
        &mut self,
        matches: impl Fn(&Peer) -> bool,
    ) -> impl Iterator<Item = &mut Peer> {
        self.by_node
            .values_mut()
            .filter(move |peer| matches(peer))
            .map(|peer| self.modified.mark(peer))
    }

    /// Returns the connections of the peers that were modified since the last call.
    pub(crate) fn take_connections(&mut self) -> Vec<(NodeId, Connection)> {
        let unreported = std::mem::take(&mut self.modified.unreported);
        let connection = |node: NodeId| {
            let peer = self.by_node.get_mut(&node)?;
            peer.plan.is_unreported = false;
            Some((node, peer.connection()))
        };
        unreported.into_iter().filter_map(connection).collect()
    }

    /// Returns the peers that were modified since the last call.
    pub(crate) fn take_touched(&mut self) -> Vec<NodeId> {
        let touched = std::mem::take(&mut self.modified.touched);
        for node in &touched {
            if let Some(peer) = self.by_node.get_mut(node) {
                peer.plan.is_touched = false;
                file(&mut self.connected, *node, peer.is_connected());
                file(&mut self.missing, *node, peer.is_missing());
            }
        }
        touched
    }

    /// Returns the peers that were modified or whose deadline has passed. If one of them needs a
    /// path probe, peers whose probe is due within `early` are included, so that the node wakes up
    /// less often.
    pub(crate) fn take_due(&mut self, early: Duration, now: Instant) -> BTreeSet<NodeId> {
        let mut due: BTreeSet<NodeId> = self.take_touched().into_iter().collect();
        let is_probe_due = |node: &NodeId| {
            let next = self.by_node.get(node).and_then(|peer| peer.plan.next);
            matches!(
                next,
                Some((_, WaitReason::Path(nat::WaitReason::NextProbe)))
            )
        };
        let due_by = |end: Instant| {
            self.deadlines
                .iter()
                .take_while(move |(at, _)| *at <= end)
                .map(|(_, node)| *node)
        };
        due.extend(due_by(now));
        if due_by(now).any(|node| is_probe_due(&node)) {
            due.extend(due_by(now + early).filter(is_probe_due));
        }
        due
    }

    /// Sets when a peer needs attention next.
    pub(crate) fn plan(&mut self, node: &NodeId, next: Option<(Instant, WaitReason)>) {
        let Some(peer) = self.by_node.get_mut(node) else {
            return;
        };
        let before = std::mem::replace(&mut peer.plan.next, next);
        if before.map(|(at, _)| at) == next.map(|(at, _)| at) {
            return;
        }
        if let Some((at, _)) = before {
            self.deadlines.remove(&(at, *node));
        }
        if let Some((at, _)) = next {
            self.deadlines.insert((at, *node));
        }
    }

    /// The earliest deadline of all peers, and its reason.
    pub(crate) fn next(&self) -> Option<(Instant, WaitReason)> {
        let (_, node) = self.deadlines.first()?;
        self.by_node.get(node)?.plan.next
    }
}

impl Connections for Peers {
    fn peers(&self) -> Vec<NodeId> {
        self.keys().copied().collect()
    }

    fn is_peer(&self, node: &NodeId) -> bool {
        self.contains_key(node)
    }

    fn connected(&self) -> Box<dyn Iterator<Item = NodeId> + '_> {
        Box::new(self.connected().map(|peer| peer.node))
    }

    fn contact(&self, node: &NodeId) -> Option<Contact> {
        let peer = self.get(node)?;
        Some(Contact {
            node: peer.node,
            noise_key: peer.noise_key,
            candidates: peer.paths.candidates.announced().to_vec(),
        })
    }

    fn has_session(&self, node: &NodeId) -> bool {
        self.get(node).is_some_and(Peer::has_session)
    }

    fn primary(&self, node: &NodeId) -> Option<Remote> {
        self.get(node)?.paths.primary()
    }

    fn targets(&self, node: &NodeId) -> Vec<Remote> {
        let peer = self.get(node);
        peer.map(|peer| peer.paths.targets()).unwrap_or_default()
    }

    fn links(&self) -> Vec<(NodeId, u32)> {
        self.links()
    }

    fn anchors(&self, topology: &Topology) -> Vec<NodeId> {
        self.anchors(topology)
    }

    fn is_connected(&self, node: &NodeId) -> bool {
        self.get(node).is_some_and(Peer::is_connected)
    }

    fn direct_remote(&self, node: &NodeId) -> Option<Remote> {
        self.direct_remote(node)
    }
}

fn file(file: &mut BTreeSet<NodeId>, node: NodeId, belongs: bool) {
    if belongs {
        file.insert(node);
    } else {
        file.remove(&node);
    }
}
