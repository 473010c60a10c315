//! Decides when a peer needs a new circuit, and over which hops.

use crate::circuit::table::End;
use crate::limits::{
    ABSENT_CIRCUIT_RETRY, ANCHOR_DIAL_HEAD_START, BACKGROUND_CIRCUIT_RETRY_MAX, CIRCUIT_RETRY,
    CIRCUIT_RETRY_MAX, CIRCUIT_TRIAL, DIRECT_DIAL_HEAD_START, TRIED_HOPS_MAX,
};
use crate::peer::Peer;
use crate::peers::Peers;
use crate::{LinkStates, PeeringOutput, Transport};
use component::ConnectState;
use directory::limits::HOP_CANDIDATES_MAX;
use nat::{Remote, Route, Topology};
use std::time::{Duration, Instant};
use wire::NodeId;
use wire::control::CircuitEnd;

/// State of the search for a circuit to one peer.
pub(crate) struct CircuitSearch {
    /// Earliest time of the next request for a circuit.
    pub(super) next: Instant,
    /// Number of consecutive failed requests, and the first hops that the next circuit must avoid.
    pub(crate) failures: u32,
    pub(crate) tried_hops: Vec<NodeId>,
    /// The latest circuit that we requested.
    pub(super) opening: Option<u64>,
    /// When we requested it. `None` if there is a new reason to expect an answer.
    pub(crate) requested_at: Option<Instant>,
}

impl CircuitSearch {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            next: now,
            failures: 0,
            tried_hops: vec![],
            opening: None,
            requested_at: None,
        }
    }

    /// Allows the next request at this time at the latest.
    pub(crate) fn retry_by(&mut self, at: Instant) {
        self.next = self.next.min(at);
    }

    /// Ends the long pause for an absent peer at this time at the latest.
    pub(crate) fn resume_by(&mut self, at: Instant, now: Instant) {
        if self.next > now + CIRCUIT_RETRY_MAX {
            self.retry_by(at);
        }
    }

    pub(crate) fn forget_failures(&mut self) {
        self.failures = 0;
        self.tried_hops.clear();
    }
}

/// The route for a new circuit to a peer whose paths are missing or suspect. `None` if another
/// circuit can be used or is being opened.
pub(crate) fn route_if_due(
    node: NodeId,
    link_states: &mut LinkStates,
    transport: &mut Transport,
    now: Instant,
) -> Option<Route> {
    // A restarted hop has forgotten the circuit and does not answer.
    let unanswered = unanswered_circuit(transport.peers.get(&node)?, transport);
    if let Some((label, _)) = unanswered.filter(|(_, at)| now >= *at) {
        super::abandon(label, link_states, transport, now);
    }

    let peer = transport.peers.get(&node)?;
    if now < next_request(peer, link_states.topology(), transport)? {
        return None;
    }

    if let Some(label) = peer.primary_circuit() {
        // The circuit in use does not answer: choose other hops.
        link_states.handle_failure(&transport.circuits.hops_of(label), now);
    }
    let route = link_states.route_to(&node, &transport.peers, now);

    let peer = transport.peers.get_mut(&node)?;
    let doublings = peer.circuit_search.failures.min(6);
    let pause = (CIRCUIT_RETRY * (1 << doublings)).min(CIRCUIT_RETRY_MAX);
    let earliest = if peer.is_absent(now) {
        now + ABSENT_CIRCUIT_RETRY
    } else {
        now
    };
    peer.circuit_search.next = earliest.max(now + pause);
    match route {
        Some(route) => {
            peer.circuit_search.requested_at = Some(now);
            return Some(route);
        }
        // There is no route until links change.
        None if peer.circuit_search.tried_hops.is_empty() => {
            peer.circuit_search.next = earliest.max(now + CIRCUIT_RETRY_MAX);
            connect_to_its_links(&node, link_states.topology(), transport);
        }
        // All first hops were tried: start again with the first one.
        None => peer.circuit_search.tried_hops.clear(),
    }
    None
}

/// The route for a circuit that promises to be much better than the path in use, unless we have
/// that circuit already.
pub(crate) fn detour_if_due(
    node: NodeId,
    link_states: &LinkStates,
    transport: &mut Transport,
    now: Instant,
) -> Option<Route> {
    let limit = transport
        .peers
        .get_mut(&node)?
        .paths
        .take_detour_search(now)?;
    let route = link_states.route_to(&node, &transport.peers, now)?;
    let exists = transport
        .circuits
        .ends()
        .any(|(_, end)| end.peer == node && end.hops == route.hops);
    (!exists && Duration::from_millis(route.cost_ms.into()) < limit).then_some(route)
}

/// When to open a circuit to a peer, or to give one up.
pub(crate) fn deadline(peer: &Peer, topology: &Topology, transport: &Transport) -> Option<Instant> {
    let setup_at = if transport.peers.is_alone() {
        None
    } else {
        next_request(peer, topology, transport)
    };
    let give_up_at = unanswered_circuit(peer, transport).map(|(_, at)| at);
    setup_at.into_iter().chain(give_up_at).min()
}

/// A circuit without a session, and when to give it up.
fn unanswered_circuit(peer: &Peer, transport: &Transport) -> Option<(u64, Instant)> {
    let ConnectState::Handshaking { since, .. } = peer.connect_state else {
        return None;
    };
    let label = peer.paths.circuit()?.label()?;
    if peer.is_connected() {
        return None;
    }

    let since = transport.circuits.end(label)?.since.max(since);
    Some((label, since + CIRCUIT_TRIAL))
}

/// Whether a circuit over another first hop can take over from a suspect path.
fn has_spare_circuit(peer: &Peer, transport: &Transport) -> bool {
    let first_hop = |remote: Option<Remote>| Some(transport.circuits.end(remote?.label()?)?.hop);
    let other = first_hop(peer.paths.circuit());
    other.is_some() && other != first_hop(peer.paths.primary()) && !peer.paths.is_circuit_silent()
}

/// When the next circuit to a peer may be opened; `None` if none is needed, or one is being opened.
fn next_request(peer: &Peer, topology: &Topology, transport: &Transport) -> Option<Instant> {
    let search = &peer.circuit_search;
    // Beyond a full mesh, most sessions carry only gossip, which has other ways. Circuits for all of
    // them would turn late answers of busy machines into more work.
    let is_partial = transport.peers.is_partial;
    let can_wait = is_partial && peer.paths.is_overdue_while_idle();
    let is_failing = peer.is_missing() || (peer.paths.is_overdue() && !can_wait);
    let is_needed = is_failing && !has_spare_circuit(peer, transport);
    let requested = search
        .opening
        .and_then(|label| transport.circuits.end(label));
    if !is_needed || requested.is_some_and(|end| end.forward.is_none()) {
        return None;
    }

    let ConnectState::Handshaking { since, .. } = peer.connect_state else {
        return Some(search.next);
    };
    if peer.is_connected() {
        return Some(search.next);
    }

    let is_background = is_partial && peer.staged.is_empty();
    let head_start = if is_background && topology.is_anchor(&peer.node) {
        ANCHOR_DIAL_HEAD_START
    } else if topology.may_be_dialled(&peer.node) {
        DIRECT_DIAL_HEAD_START
    } else {
        Duration::ZERO
    };
    // The pause equals the time spent searching so far. New link states do not shorten it.
    let pause_end = search.requested_at.filter(|_| is_background).map(|at| {
        let searched = at.saturating_duration_since(since);
        at + searched.min(BACKGROUND_CIRCUIT_RETRY_MAX)
    });
    pause_end.max(Some(search.next.max(since + head_start)))
}

/// Called if there is no route to a peer. Starts handshakes with idle members that are linked to it
/// and can be dialled.
fn connect_to_its_links(node: &NodeId, topology: &Topology, transport: &mut Transport) {
    let Some(state) = topology.state(node) else {
        return;
    };
    let is_idle = |node: &NodeId| {
        let peer = transport.peers.get(node);
        peer.is_none_or(|peer| peer.connect_state == ConnectState::Idle)
    };
    let linked = state
        .links
        .iter()
        .filter_map(|link| topology.node_with_prefix(link.node));
    let hops = linked.filter(|hop| is_idle(hop) && topology.may_be_dialled(hop));
    for hop in hops.take(HOP_CANDIDATES_MAX).collect::<Vec<_>>() {
        transport.push(PeeringOutput::NeedSession(hop));
    }
}

/// Records a failed circuit. The first hop has answered, so the fault is at a later hop or at the
/// peer.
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
    let Some(search) = peers
        .get_mut(&end.peer)
        .map(|peer| &mut peer.circuit_search)
    else {
        return;
    };
    search.failures += 1;
    if !search.tried_hops.contains(&end.hop) && search.tried_hops.len() < TRIED_HOPS_MAX {
        search.tried_hops.push(end.hop);
        search.next = now;
    }
}

/// Probes the first hop of a circuit that does not answer. We may have moved ourselves, and the hop
/// must learn our new address before it can forward answers.
pub(crate) fn probe_first_hop(node: NodeId, transport: &mut Transport, now: Instant) {
    let label = transport
        .peers
        .get(&node)
        .and_then(|peer| peer.paths.circuit()?.label());
    let hop = label.and_then(|label| transport.peers.get_mut(&transport.circuits.end(label)?.hop));
    // Start no new probe while one is under way: two nodes that are each other's hops would otherwise
    // suspect each other forever, and neither path would ever be declared lost.
    match hop {
        Some(hop) if hop.paths.awaits_answer() => hop.paths.hurry(now),
        Some(hop) => hop.paths.handle_local_change(now),
        None => {}
    }
}
