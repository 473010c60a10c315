//! Decides when a peer needs a new circuit, and over which hops.

use super::table::{Circuit, End};
use crate::limits::{
    CIRCUIT_RETRY, CIRCUIT_RETRY_MAX, CIRCUIT_TRIAL, DIRECT_DIAL_HEAD_START, HOP_CANDIDATES_MAX,
    TRIED_HOPS_MAX,
};
use crate::node::peering::link_state::LinkStates;
use crate::node::peering::transport::Transport;
use crate::peer::{ConnectState, Peer};
use crate::peers::Peers;
use nat::{Remote, Route, Topology, prefix_of};
use std::time::Instant;
use wire::NodeId;
use wire::control::CircuitEnd;
use wire::record::LinkState;

/// State of the search for a circuit to one peer.
pub(crate) struct CircuitSearch {
    /// Earliest time of the next request for a circuit.
    pub(super) next: Instant,
    /// Number of consecutive failed requests, and the first hops that were tried.
    failures: u32,
    tried_hops: Vec<NodeId>,
    /// The latest circuit that we requested.
    pub(super) opening: Option<u64>,
}

impl CircuitSearch {
    pub(crate) fn new(now: Instant) -> Self {
        Self { next: now, failures: 0, tried_hops: vec![], opening: None }
    }

    /// Whether the latest request has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// The first hops that the next circuit must avoid.
    pub(crate) fn tried_hops(&self) -> &[NodeId] {
        &self.tried_hops
    }

    /// Allows the next request at this time at the latest.
    pub(crate) fn retry_by(&mut self, at: Instant) {
        self.next = self.next.min(at);
    }

    pub(crate) fn forget_failures(&mut self) {
        self.failures = 0;
        self.tried_hops.clear();
    }
}

/// The route for a new circuit to a peer whose paths are missing or suspect. `None` if another circuit can be used or
/// is being opened.
pub(crate) fn route_if_due(
    node: NodeId,
    link_states: &mut LinkStates,
    transport: &mut Transport,
    now: Instant,
) -> Option<Route> {
    close_unanswered(node, link_states, transport, now);
    let peer = transport.peers.get(&node)?;
    let is_needed = peer.is_missing() || peer.paths.is_overdue();
    if !is_needed
        || has_spare_circuit(peer, transport)
        || now < next_request(peer, link_states.topology())
        || is_opening(peer, transport)
    {
        return None;
    }
    if let Some(Remote::Circuit(label)) = peer.paths.primary() {
        // The circuit in use does not answer: choose other hops.
        let hops = transport.circuits.hops_of(label);
        link_states.handle_failure(&hops, now);
    }
    let route = link_states.route_to(&node, &transport.peers, now);
    let peer = transport.peers.get_mut(&node)?;
    let doublings = peer.circuit_search.failures.min(6);
    peer.circuit_search.next = now + (CIRCUIT_RETRY * (1 << doublings)).min(CIRCUIT_RETRY_MAX);
    match route {
        Some(route) => return Some(route),
        // There is no route until links change.
        None if peer.circuit_search.tried_hops.is_empty() => {
            peer.circuit_search.next = now + CIRCUIT_RETRY_MAX;
            connect_to_its_links(&node, link_states.topology(), &mut transport.peers, now);
        }
        // All first hops were tried: start again with the first one.
        None => peer.circuit_search.tried_hops.clear(),
    }
    None
}

/// When to open a circuit to a peer, or to give one up.
pub(crate) fn deadline(peer: &Peer, topology: &Topology, transport: &Transport) -> Option<Instant> {
    let is_needed = peer.is_missing() || peer.paths.is_overdue();
    let is_possible = is_needed
        && !has_spare_circuit(peer, transport)
        && !is_opening(peer, transport)
        && !transport.peers.is_alone();
    let setup_at = is_possible.then(|| next_request(peer, topology));
    setup_at.into_iter().chain(unanswered_circuit(peer, transport).map(|(_, at)| at)).min()
}

/// Closes a circuit over which no session was established in time. A restarted hop has forgotten the circuit and
/// does not answer. The next circuit uses other hops if there are any.
fn close_unanswered(node: NodeId, link_states: &mut LinkStates, transport: &mut Transport, now: Instant) {
    let unanswered = transport.peers.get(&node).and_then(|peer| unanswered_circuit(peer, transport));
    let Some((label, _)) = unanswered.filter(|(_, at)| now >= *at) else { return };
    let hops = transport.circuits.hops_of(label);
    link_states.handle_failure(&hops, now);
    super::close(label, CircuitEnd::Done, transport, now);
}

/// A circuit without a session, and when to give it up.
fn unanswered_circuit(peer: &Peer, transport: &Transport) -> Option<(u64, Instant)> {
    match (peer.paths.circuit()?, peer.connect_state) {
        (Remote::Circuit(label), ConnectState::Handshaking { since, .. }) if !peer.is_connected() => {
            let Circuit::End(end) = transport.circuits.entries.get(label)? else { return None };
            Some((label, end.since.max(since) + CIRCUIT_TRIAL))
        }
        _ => None,
    }
}

/// Whether a circuit over another first hop can take over from a suspect path. Once that path is silent, the
/// circuit no longer counts.
fn has_spare_circuit(peer: &Peer, transport: &Transport) -> bool {
    let first_hop = |remote: Option<Remote>| match remote {
        Some(Remote::Circuit(label)) => transport.circuits.hops_of(label).first().copied(),
        Some(Remote::Udp { .. } | Remote::Stream(_)) | None => None,
    };
    let other = first_hop(peer.paths.circuit());
    other.is_some() && other != first_hop(peer.paths.primary()) && !peer.paths.is_silent()
}

/// When the next circuit to a peer may be opened. A peer that can be dialled gets [`DIRECT_DIAL_HEAD_START`] to
/// answer.
fn next_request(peer: &Peer, topology: &Topology) -> Instant {
    let may_be_dialled = || topology.state(&peer.node).is_some_and(LinkState::may_be_dialled);
    match peer.connect_state {
        ConnectState::Handshaking { since, .. } if !peer.is_connected() && may_be_dialled() => {
            peer.circuit_search.next.max(since + DIRECT_DIAL_HEAD_START)
        }
        ConnectState::Handshaking { .. } | ConnectState::Established | ConnectState::Idle => {
            peer.circuit_search.next
        }
    }
}

fn is_opening(peer: &Peer, transport: &Transport) -> bool {
    let circuit = peer.circuit_search.opening.and_then(|label| transport.circuits.entries.get(label));
    matches!(circuit, Some(Circuit::End(End { forward: None, .. })))
}

/// Called if there is no route to a peer. Starts handshakes with idle peers that are linked to it and can be
/// dialled.
fn connect_to_its_links(node: &NodeId, topology: &Topology, peers: &mut Peers, now: Instant) {
    let Some(state) = topology.state(node) else { return };
    let leads = |peer: &&Peer| {
        let is_linked = state.links.iter().any(|link| link.node == prefix_of(&peer.node));
        is_linked
            && peer.connect_state == ConnectState::Idle
            && topology.state(&peer.node).is_some_and(LinkState::may_be_dialled)
    };
    let leading: Vec<NodeId> =
        peers.values().filter(leads).take(HOP_CANDIDATES_MAX).map(|peer| peer.node).collect();
    for node in leading {
        peers.need_session(&node, now);
    }
}

/// Records a failed circuit. The first hop has answered, so the fault is at a later hop or at the peer.
pub(super) fn handle_failure(
    end: &End,
    reason: CircuitEnd,
    link_states: &mut LinkStates,
    peers: &mut Peers,
    now: Instant,
) {
    if reason == CircuitEnd::Done || end.hops.is_empty() {
        return;
    }
    link_states.handle_failure(&end.hops[1..], now);
    if let Some(peer) = peers.get_mut(&end.peer) {
        peer.circuit_search.failures += 1;
        if !peer.circuit_search.tried_hops.contains(&end.hop)
            && peer.circuit_search.tried_hops.len() < TRIED_HOPS_MAX
        {
            peer.circuit_search.tried_hops.push(end.hop);
            peer.circuit_search.next = now;
        }
    }
}

/// Probes the first hop of a circuit that does not answer. We may have moved ourselves, and the hop must learn our new
/// address before it can forward answers.
pub(crate) fn probe_first_hop(node: NodeId, transport: &mut Transport, now: Instant) {
    let Some(Remote::Circuit(label)) = transport.peers.get(&node).and_then(|peer| peer.paths.circuit())
    else {
        return;
    };
    let hop = transport.circuits.hops_of(label).first().and_then(|hop| transport.peers.get_mut(hop));
    // Skip a hop that is being probed itself: two nodes that are each other's hops would otherwise suspect each other
    // forever, and neither path would ever be declared lost.
    if let Some(hop) = hop.filter(|hop| !hop.paths.awaits_answer()) {
        hop.paths.handle_local_change(now);
    }
}
