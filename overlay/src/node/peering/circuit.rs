//! Circuits that end at this node: paths through hops to peers that we cannot reach directly.
//!
//! ```text
//! a ── CircuitOpen{label La, route [c, d]} ──▶ b ── CircuitOpen{Lb, [d]} ──▶ c ── CircuitOpen{Lc, []} ──▶ d
//! a ◀── CircuitOpened{La, forward Fb} ── b ◀── CircuitOpened{Lb, Fc} ── c ◀── CircuitOpened{Lc, Ld} ── d
//! ```
//!
//! Each node chooses the label under which it receives a circuit's datagrams. Both ends use the circuit like an
//! address: handshakes, probes and packets travel over it, encrypted end to end. Hops must never be able to read them.

use super::relay::RelayedCircuit;
use super::{Context, Peering, PeeringOutput};
use crate::drops::DropReason;
use crate::forwarding::{Label, LabelTable, Labels};
use crate::limits::{
    CIRCUIT_OPEN_TIME, CIRCUIT_OPEN_TIME_MIN, CIRCUIT_RETRY, CIRCUIT_RETRY_MAX, CIRCUIT_TRIAL,
    CIRCUITS_PER_PEER_MAX, COOKIE_LIFE, DIALLED_FIRST, LABELS_MAX, TRIED_HOPS_MAX,
};
use crate::peer::{ConnectState, Peer};
use nat::{Remote, Route};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use wire::NodeId;
use wire::control::{CircuitEnd, Message, ROUTE_MAX};
use wire::record::LinkState;

/// All circuits that end here or lead through us, by our label.
#[derive(Default)]
pub(super) struct Circuits {
    pub(super) table: LabelTable<Circuit>,
    /// The workers' copy of `table`.
    pub(super) labels: Labels,
    /// Circuits of ours that are not open yet, by deadline.
    opening: BTreeSet<(Instant, u64)>,
}

/// The circuit that belongs to one of our labels.
pub(super) enum Circuit {
    /// The circuit ends here.
    End(End),
    /// One direction of a circuit that we relay.
    Relayed(RelayedCircuit),
}

/// A circuit that ends here.
pub(super) struct End {
    /// The other end.
    pub(super) peer: NodeId,
    /// The first hop.
    pub(super) hop: NodeId,
    /// The first hop's label for this circuit; `None` until the hop has answered.
    pub(super) forward: Option<u64>,
    /// All hops, nearest first.
    pub(super) hops: Vec<NodeId>,
    pub(super) since: Instant,
    /// Deadline for the answer to `CircuitOpen`.
    pub(super) late: Instant,
}

/// The content of a `CircuitOpen` message.
pub(super) struct Wanted {
    /// Hops after us, then the node at the end; empty if we are that node.
    pub(super) route: Vec<NodeId>,
    pub(super) origin: NodeId,
    /// Hops before us.
    pub(super) passed: Vec<NodeId>,
}

impl Wanted {
    /// Whether the circuit is valid: no node occurs twice, we are not listed, `from` is the previous node, and the
    /// length is within [`ROUTE_MAX`].
    fn is_sound(&self, own: NodeId, from: NodeId) -> bool {
        if self.passed.len() + self.route.len() > ROUTE_MAX {
            return false;
        }
        let all: Vec<NodeId> = self.passed.iter().chain(&self.route).copied().chain([self.origin]).collect();
        let twice = all.iter().enumerate().any(|(i, node)| all[..i].contains(node));
        // The sender must be the last hop so far, or the origin itself.
        let asks = self.passed.last().copied().unwrap_or(self.origin) == from;
        asks && !twice && !all.contains(&own)
    }
}

impl Peering {
    /// The address of a circuit's first hop, and the hop's label for the circuit.
    pub(super) fn first_hop(&self, label: u64) -> Option<(Remote, u64)> {
        match self.circuits.table.get(label)? {
            Circuit::End(End { hop, forward: Some(forward), .. }) => {
                Some((self.peers.straight_remote(hop)?, *forward))
            }
            Circuit::End(End { forward: None, .. }) | Circuit::Relayed(_) => None,
        }
    }

    /// Hops of a circuit that ends here, nearest first.
    pub(in crate::node) fn hops_of(&self, label: u64) -> Vec<NodeId> {
        match self.circuits.table.get(label) {
            Some(Circuit::End(end)) => end.hops.clone(),
            Some(Circuit::Relayed(_)) | None => vec![],
        }
    }

    /// Opens a circuit to a peer whose paths are missing or suspect, unless another circuit can be used or is being
    /// opened.
    pub(super) fn ensure_circuit(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        self.give_up_vain_circuit(node, now);
        let Some(peer) = self.peers.get(&node) else { return };
        let is_needed = peer.is_missing() || peer.paths.is_overdue();
        if !is_needed || self.has_other_way(peer) || now < self.circuit_at(peer) || self.is_opening(peer) {
            return;
        }
        if let Some(Remote::Circuit(label)) = peer.paths.primary() {
            // The circuit in use does not answer: choose other hops.
            let hops = self.hops_of(label);
            self.links.topology.handle_failure(&hops, now);
            self.links.routes = None;
        }
        let route = self.route_to(&node, now);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let doublings = peer.circuit_failures.min(6);
        peer.next_circuit = now + (CIRCUIT_RETRY * (1 << doublings)).min(CIRCUIT_RETRY_MAX);
        match route {
            Some(route) => self.open_circuit(node, route, context, now),
            // There is no route until links change.
            None if peer.tried_hops.is_empty() => {
                peer.next_circuit = now + CIRCUIT_RETRY_MAX;
                self.approach(&node, now);
            }
            // All first hops were tried: start again with the first one.
            None => peer.tried_hops.clear(),
        }
    }

    /// Closes a circuit over which no session was established in time. A restarted hop has forgotten the circuit and
    /// does not answer. The next circuit uses other hops if there are any.
    fn give_up_vain_circuit(&mut self, node: NodeId, now: Instant) {
        let vain = self.peers.get(&node).and_then(|peer| self.vain_circuit(peer));
        let Some((label, _)) = vain.filter(|(_, at)| now >= *at) else { return };
        let hops = self.hops_of(label);
        self.links.topology.handle_failure(&hops, now);
        self.links.routes = None;
        self.close_circuit(label, CircuitEnd::Done, now);
    }

    /// A circuit without a session, and when to give it up.
    fn vain_circuit(&self, peer: &Peer) -> Option<(u64, Instant)> {
        match (peer.paths.circuit()?, peer.connect_state) {
            (Remote::Circuit(label), ConnectState::Handshaking { since, .. }) if !peer.is_connected() => {
                let Circuit::End(end) = self.circuits.table.get(label)? else { return None };
                Some((label, end.since.max(since) + CIRCUIT_TRIAL))
            }
            _ => None,
        }
    }

    /// Whether a circuit over another first hop can take over from a suspect path. Once that path is silent, the
    /// circuit no longer counts.
    fn has_other_way(&self, peer: &Peer) -> bool {
        let first_hop = |remote: Option<Remote>| match remote {
            Some(Remote::Circuit(label)) => self.hops_of(label).first().copied(),
            Some(Remote::Udp { .. } | Remote::Stream(_)) | None => None,
        };
        let other = first_hop(peer.paths.circuit());
        other.is_some() && other != first_hop(peer.paths.primary()) && !peer.paths.is_silent()
    }

    /// When the next circuit to a peer may be opened. A peer that can be dialled gets [`DIALLED_FIRST`] to answer.
    fn circuit_at(&self, peer: &Peer) -> Instant {
        let may_be_dialled = || self.links.topology.state(&peer.node).is_some_and(LinkState::may_be_dialled);
        match peer.connect_state {
            ConnectState::Handshaking { since, .. } if !peer.is_connected() && may_be_dialled() => {
                peer.next_circuit.max(since + DIALLED_FIRST)
            }
            ConnectState::Handshaking { .. } | ConnectState::Established | ConnectState::Idle => {
                peer.next_circuit
            }
        }
    }

    /// When to open a circuit to a peer, or to give one up.
    pub(super) fn circuit_setup_deadline(&self, peer: &Peer) -> Option<Instant> {
        let is_needed = peer.is_missing() || peer.paths.is_overdue();
        let is_possible =
            is_needed && !self.has_other_way(peer) && !self.is_opening(peer) && !self.peers.is_alone();
        let setup_at = is_possible.then(|| self.circuit_at(peer));
        setup_at.into_iter().chain(self.vain_circuit(peer).map(|(_, at)| at)).min()
    }

    fn is_opening(&self, peer: &Peer) -> bool {
        let circuit = peer.opening.and_then(|label| self.circuits.table.get(label));
        matches!(circuit, Some(Circuit::End(End { forward: None, .. })))
    }

    /// Circuits that end here, with their labels.
    fn ends(&self) -> impl Iterator<Item = (u64, &End)> {
        self.circuits.table.iter().filter_map(|(label, circuit)| match circuit {
            Circuit::End(end) => Some((label, end)),
            Circuit::Relayed(_) => None,
        })
    }

    fn open_circuit(&mut self, peer: NodeId, route: Route, context: &mut Context<'_>, now: Instant) {
        let Some((hop, others)) = route.hops.split_first() else { return };
        self.make_room(&peer, now);
        // A lost `CircuitOpen` is not sent again. A new circuit replaces it, sooner if the route is short.
        let usual = Duration::from_millis(u64::from(route.cost_ms)) * 3;
        let late = now + usual.clamp(CIRCUIT_OPEN_TIME_MIN, CIRCUIT_OPEN_TIME);
        let end = End { peer, hop: *hop, forward: None, hops: route.hops.clone(), since: now, late };
        let random = context.random.u64();
        let Some(label) = self.circuits.table.insert(Circuit::End(end), random, LABELS_MAX) else {
            return;
        };
        self.circuits.opening.insert((late, label));
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.opening = Some(label);
        }
        let route = others.iter().copied().chain([peer]).collect();
        let origin = self.own;
        self.send(hop, &Message::CircuitOpen { label, route, origin, passed: vec![] }, None);
    }

    /// Closes the oldest circuits to a peer, so that one more is within [`CIRCUITS_PER_PEER_MAX`]. The circuit in use
    /// and the spare one stay open: they may recover before the new one works.
    pub(super) fn make_room(&mut self, peer: &NodeId, now: Instant) {
        let ends: Vec<(Instant, u64)> =
            self.ends().filter(|(_, end)| end.peer == *peer).map(|(label, end)| (end.since, label)).collect();
        let excess = (ends.len() + 1).saturating_sub(CIRCUITS_PER_PEER_MAX);
        let paths = self.peers.get(peer).map(|peer| &peer.paths);
        let is_used = |label: u64| paths.is_some_and(|paths| paths.uses(Remote::Circuit(label)));
        let mut idle: Vec<_> = ends.into_iter().filter(|(_, label)| !is_used(*label)).collect();
        idle.sort_unstable();
        for (_, label) in idle.into_iter().take(excess) {
            self.close_circuit(label, CircuitEnd::Done, now);
        }
    }

    /// Handles a neighbour's request for a circuit to us or through us.
    pub(super) fn handle_circuit_open(
        &mut self,
        from: NodeId,
        label: u64,
        wanted: &Wanted,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if !wanted.is_sound(self.own, from) {
            return self.count_drop(DropReason::Control);
        }
        let outcome = match wanted.route.first() {
            None => self.accept_circuit(from, label, wanted, context, now),
            Some(next) => self.extend_circuit(from, label, *next, wanted, context, now),
        };
        if let Err(reason) = outcome {
            self.send(&from, &Message::CircuitClosed { label, reason }, None);
        }
    }

    fn accept_circuit(
        &mut self,
        from: NodeId,
        label: u64,
        wanted: &Wanted,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<(), CircuitEnd> {
        let Wanted { origin, passed, .. } = wanted;
        // Accept only peers whose record we have. Other nodes can connect when their record has arrived.
        // Unlisted members of an open network have no record.
        let is_stranger = !self.peers.contains_key(origin);
        if (is_stranger && self.connections.open.is_none()) || passed.is_empty() {
            return Err(CircuitEnd::Refused);
        }
        self.make_room(origin, now);
        let hops = passed.iter().rev().copied().collect();
        let end = End { peer: *origin, hop: from, forward: Some(label), hops, since: now, late: now };
        let random = context.random.u64();
        let own =
            self.circuits.table.insert(Circuit::End(end), random, LABELS_MAX).ok_or(CircuitEnd::Refused)?;
        if is_stranger {
            self.note_stranger_circuit(own, now);
        }
        // Workers must know the label before the first datagram arrives.
        self.push(PeeringOutput::PublishTables);
        self.send(&from, &Message::CircuitOpened { label, forward: own }, None);
        Ok(())
    }

    /// Handles a neighbour's answer to `CircuitOpen`, which contains its label for the circuit.
    pub(super) fn handle_circuit_opened(
        &mut self,
        from: NodeId,
        label: u64,
        forward: u64,
        context: &Context<'_>,
        now: Instant,
    ) {
        match self.circuits.table.get_mut(label) {
            Some(Circuit::End(end)) if end.hop == from && end.forward.is_none() => {
                end.forward = Some(forward);
                let (peer, late) = (end.peer, end.late);
                self.circuits.opening.remove(&(late, label));
                self.push(PeeringOutput::TablesChanged);
                self.circuit_opened(peer, label, now);
            }
            Some(Circuit::Relayed(relayed)) if relayed.from == from => {
                self.relayed_circuit_opened(label, forward, context, now)
            }
            Some(_) => self.count_drop(DropReason::Control),
            None => {
                let reason = CircuitEnd::Unknown;
                self.send(&from, &Message::CircuitClosed { label: forward, reason }, None);
            }
        }
    }

    fn circuit_opened(&mut self, node: NodeId, label: u64, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.circuit_failures = 0;
        peer.tried_hops.clear();
        peer.paths.handle_circuit(Remote::Circuit(label));
        if peer.is_connected() {
            return;
        }
        // Send the pending initiation over the circuit as well; without one, start a handshake.
        let cookie = peer.cookie.filter(|(_, since)| now < *since + COOKIE_LIFE).map(|(cookie, _)| cookie);
        match peer.attempts.back() {
            Some(attempt) => {
                let bytes = attempt.initiation(cookie.as_ref());
                self.transmit(Remote::Circuit(label), bytes);
            }
            // Keep the count of attempts: if the circuit leads nowhere, the peer's addresses are tried as well.
            None => peer.retry_now(now),
        }
    }

    /// Handles a neighbour's message that a circuit is closed.
    pub(super) fn handle_circuit_closed(
        &mut self,
        from: NodeId,
        label: u64,
        reason: CircuitEnd,
        now: Instant,
    ) {
        let is_its_own = match self.circuits.table.get(label) {
            Some(Circuit::End(end)) => end.hop == from,
            Some(Circuit::Relayed(relayed)) => relayed.from == from,
            None => return,
        };
        if !is_its_own {
            return self.count_drop(DropReason::Control);
        }
        match self.circuits.table.remove(label) {
            Some(Circuit::End(end)) => {
                self.note_circuit_failure(&end, reason, now);
                self.end_is_gone(end.peer, label, now);
            }
            Some(Circuit::Relayed(relayed)) => self.relayed_circuit_is_gone(&relayed, reason),
            None => {}
        }
    }

    /// Records a failed circuit. The first hop has answered, so the fault is at a later hop or at the peer.
    fn note_circuit_failure(&mut self, end: &End, reason: CircuitEnd, now: Instant) {
        if reason == CircuitEnd::Done || end.hops.is_empty() {
            return;
        }
        self.links.topology.handle_failure(&end.hops[1..], now);
        self.links.routes = None;
        if let Some(peer) = self.peers.get_mut(&end.peer) {
            peer.circuit_failures += 1;
            if !peer.tried_hops.contains(&end.hop) && peer.tried_hops.len() < TRIED_HOPS_MAX {
                peer.tried_hops.push(end.hop);
                peer.next_circuit = now;
            }
        }
    }

    /// Closes a circuit that ends here.
    pub(super) fn close_circuit(&mut self, label: u64, reason: CircuitEnd, now: Instant) {
        let Some(Circuit::End(end)) = self.circuits.table.remove(label) else { return };
        if let Some(forward) = end.forward {
            self.send(&end.hop, &Message::CircuitClosed { label: forward, reason }, None);
        }
        self.end_is_gone(end.peer, label, now);
    }

    fn end_is_gone(&mut self, node: NodeId, label: u64, now: Instant) {
        self.push(PeeringOutput::TablesChanged);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if peer.paths.handle_gone(Remote::Circuit(label)) {
            peer.next_circuit = now;
            peer.reset_backoff(now);
        }
    }

    /// Closes all circuits to a node.
    pub(super) fn close_circuits_to(&mut self, node: &NodeId, now: Instant) {
        let over: Vec<u64> =
            self.ends().filter(|(_, end)| end.peer == *node).map(|(label, _)| label).collect();
        for label in over {
            self.close_circuit(label, CircuitEnd::Done, now);
        }
    }

    /// Closes all circuits through a neighbour that we no longer reach directly.
    pub(super) fn close_circuits_by(&mut self, neighbour: NodeId, now: Instant) {
        if self.peers.straight_remote(&neighbour).is_some() {
            return;
        }
        self.forget_observer(&neighbour);
        let by = |(label, circuit): (u64, &Circuit)| match circuit {
            Circuit::End(end) => (end.hop == neighbour).then_some((label, true)),
            Circuit::Relayed(relayed) => (relayed.from == neighbour).then_some((label, false)),
        };
        let over: Vec<_> = self.circuits.table.iter().filter_map(by).collect();
        for (label, is_end) in over {
            if is_end {
                self.close_circuit(label, CircuitEnd::Unreachable, now);
            } else if let Some(Circuit::Relayed(relayed)) = self.circuits.table.remove(label) {
                self.relayed_circuit_is_gone(&relayed, CircuitEnd::Unreachable);
            }
        }
    }

    /// Closes circuits that were not opened in time.
    pub(super) fn run_circuit_timers(&mut self, now: Instant) {
        while let Some((_, label)) = self.circuits.opening.first().copied().filter(|(late, _)| now >= *late) {
            self.circuits.opening.pop_first();
            let hops = self.hops_of(label);
            if hops.is_empty() {
                // Closed in the meantime.
                continue;
            }
            self.links.topology.handle_failure(&hops, now);
            self.links.routes = None;
            self.close_circuit(label, CircuitEnd::Done, now);
        }
        self.run_relayed_circuit_timers(now);
    }

    /// When an unanswered `CircuitOpen` expires, or relayed circuits need attention.
    pub(super) fn circuit_deadline(&self) -> Option<Instant> {
        self.circuits
            .opening
            .first()
            .map(|(late, _)| *late)
            .into_iter()
            .chain(self.relayed_circuit_deadline())
            .min()
    }

    /// Whether a node may send from this remote. On a circuit, only the peer at the other end may.
    pub(super) fn is_end_of(&self, node: &NodeId, remote: Remote) -> bool {
        let Remote::Circuit(label) = remote else { return true };
        matches!(self.circuits.table.get(label), Some(Circuit::End(end)) if end.peer == *node)
    }
}

/// The instruction for workers on datagrams that carry one of our labels.
pub(super) fn label_of(circuit: &Circuit) -> Option<Label> {
    match circuit {
        Circuit::End(_) => Some(Label::End),
        Circuit::Relayed(relayed) => relayed.forward().map(Label::Forward),
    }
}
