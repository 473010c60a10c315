//! Circuits that end at this node: paths through hops to peers that we cannot reach directly.
//!
//! ```text
//! a ── CircuitOpen{label La, route [c, d]} ──▶ b ── CircuitOpen{Lb, [d]} ──▶ c ── CircuitOpen{Lc, []} ──▶ d
//! a ◀── CircuitOpened{La, forward Fb} ── b ◀── CircuitOpened{Lb, Fc} ── c ◀── CircuitOpened{Lc, Ld} ── d
//! ```
//!
//! Each node chooses the label under which it receives a circuit's datagrams. Both ends use the
//! circuit like an address: handshakes, probes and packets travel over it, encrypted end to end.
//! Hops must never be able to read them.
//!
//! * `search` decides when a peer needs a circuit.
//! * `relay` handles circuits that lead through this node.
//! * `table` holds both kinds.

pub(super) mod relay;
pub(super) mod search;
pub(super) mod table;

use super::{Context, LinkStates, PeeringOutput, Reachability, Transport};
use crate::limits::{
    CIRCUIT_OPEN_TIME, CIRCUIT_OPEN_TIME_MIN, CIRCUITS_PER_PEER_MAX, HANDSHAKE_RETRY,
    STRANGER_CIRCUITS_MAX,
};
use crate::peer::SentInitiation;
use fastpath::DropReason;
use nat::{Remote, Route};
use relay::{Relay, RelayedCircuit};
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};
use table::{Circuit, End};
use wire::control::{CircuitEnd, Message, OBSERVED_MAX, ROUTE_MAX};
use wire::{Candidate, NodeId};

/// Opens, accepts and closes the circuits that end here.
#[derive(Default)]
pub(super) struct Circuits {
    /// Circuits of ours that are not open yet, by deadline.
    opening: BTreeSet<(Instant, u64)>,
    /// Labels of circuits from nodes that are not peers, oldest first, with the addresses that their hops have
    /// reported.
    strangers: VecDeque<(u64, Vec<Candidate>)>,
}

/// The content of a `CircuitOpen` message.
pub(super) struct CircuitRequest {
    /// The sender's label for the circuit.
    pub(super) label: u64,
    /// Hops after us, then the node at the end; empty if we are that node.
    pub(super) route: Vec<NodeId>,
    pub(super) origin: NodeId,
    /// Hops before us.
    pub(super) passed: Vec<NodeId>,
}

impl CircuitRequest {
    /// Whether the circuit is valid: no node occurs twice, we are not listed, `from` is the
    /// previous node, and the length is within [`ROUTE_MAX`].
    fn is_valid(&self, own: NodeId, from: NodeId) -> bool {
        if self.passed.len() + self.route.len() > ROUTE_MAX {
            return false;
        }
        let all: Vec<NodeId> = self
            .passed
            .iter()
            .chain(&self.route)
            .copied()
            .chain([self.origin])
            .collect();
        let twice = all
            .iter()
            .enumerate()
            .any(|(i, node)| all[..i].contains(node));
        // The sender must be the last hop so far, or the origin itself.
        let asks = self.passed.last().copied().unwrap_or(self.origin) == from;
        asks && !twice && !all.contains(&own)
    }
}

impl Circuits {
    /// Requests a circuit to a peer from the first hop of a route.
    pub(super) fn open(
        &mut self,
        peer: NodeId,
        route: Route,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Some((hop, others)) = route.hops.split_first() else {
            return;
        };

        make_room(&peer, context.transport, now);
        // A lost `CircuitOpen` is not sent again. A new circuit replaces it, sooner if the route is
        // short.
        let usual = Duration::from_millis(u64::from(route.cost_ms)) * 3;
        let late = now + usual.clamp(CIRCUIT_OPEN_TIME_MIN, CIRCUIT_OPEN_TIME);
        let end = End {
            peer,
            hop: *hop,
            forward: None,
            hops: route.hops.clone(),
            since: now,
            late,
        };
        let Some(label) = context
            .transport
            .circuits
            .insert(Circuit::End(end), context.random.u64())
        else {
            return;
        };

        self.opening.insert((late, label));
        if let Some(peer) = context.transport.peers.get_mut(&peer) {
            peer.circuit_search.opening = Some(label);
        }

        let route = others.iter().copied().chain([peer]).collect();
        let origin = context.own;
        context.transport.send(
            hop,
            &Message::CircuitOpen {
                label,
                route,
                origin,
                passed: vec![],
            },
            None,
        );
    }

    /// Handles a neighbour's request for a circuit to us or through us. `is_open_network` admits
    /// circuits from unknown nodes.
    pub(super) fn handle_open(
        &mut self,
        from: NodeId,
        request: &CircuitRequest,
        is_open_network: bool,
        relay: &mut Relay,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if !request.is_valid(context.own, from) {
            return context.transport.count_drop(DropReason::Control);
        }
        let outcome = match request.route.first() {
            None => self.accept(from, request, is_open_network, context, now),
            Some(next) => relay.extend(from, *next, request, context, now),
        };
        if let Err(reason) = outcome {
            context.transport.send(
                &from,
                &Message::CircuitClosed {
                    label: request.label,
                    reason,
                },
                None,
            );
        }
    }

    fn accept(
        &mut self,
        from: NodeId,
        request: &CircuitRequest,
        is_open_network: bool,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<(), CircuitEnd> {
        let CircuitRequest {
            label,
            ref origin,
            ref passed,
            ..
        } = *request;

        // Accept only nodes that we know. Others can connect when their entry or record has arrived.
        // Unlisted members of an open network have neither.
        let is_stranger = !context.transport.peers.contains_key(origin);
        let is_known =
            context.members.claims_of(origin).is_some() && !context.members.is_former(origin);
        if (is_stranger && !is_known && !is_open_network) || passed.is_empty() {
            return Err(CircuitEnd::Refused);
        }

        make_room(origin, context.transport, now);
        let hops = passed.iter().rev().copied().collect();
        let end = End {
            peer: *origin,
            hop: from,
            forward: Some(label),
            hops,
            since: now,
            late: now,
        };
        let own = context
            .transport
            .circuits
            .insert(Circuit::End(end), context.random.u64());
        let own = own.ok_or(CircuitEnd::Refused)?;

        if is_stranger {
            self.note_stranger(own, context.transport, now);
        }

        // Workers must know the label before the first datagram arrives.
        context.transport.push(PeeringOutput::PublishTables);
        context.transport.send(
            &from,
            &Message::CircuitOpened {
                label,
                forward: own,
            },
            None,
        );
        Ok(())
    }

    /// Notes a circuit from a node that is not a peer, and closes the oldest one if there are too many.
    fn note_stranger(&mut self, label: u64, transport: &mut Transport, now: Instant) {
        self.strangers.push_back((label, vec![]));
        if self.strangers.len() > STRANGER_CIRCUITS_MAX
            && let Some((oldest, _)) = self.strangers.pop_front()
            && transport
                .circuits
                .end(oldest)
                .is_some_and(|end| !transport.peers.contains_key(&end.peer))
        {
            close(oldest, CircuitEnd::Refused, transport, now);
        }
    }

    /// The reported addresses of a node that has proved its membership over this circuit.
    pub(super) fn take_stranger(&mut self, remote: Remote) -> Option<Vec<Candidate>> {
        let at = self
            .strangers
            .iter()
            .position(|(label, _)| Remote::Circuit(*label) == remote)?;
        self.strangers.remove(at).map(|(_, observed)| observed)
    }

    /// Handles a neighbour's answer to `CircuitOpen`, which contains its label for the circuit.
    pub(super) fn handle_opened(
        &mut self,
        from: NodeId,
        label: u64,
        forward: u64,
        reachability: &Reachability,
        transport: &mut Transport,
        now: Instant,
    ) {
        match transport.circuits.entries.get_mut(label) {
            Some(Circuit::End(end)) if end.hop == from && end.forward.is_none() => {
                end.forward = Some(forward);
                let peer = end.peer;
                self.opening.remove(&(end.late, label));
                transport.push(PeeringOutput::TablesChanged);
                use_opened(peer, label, transport, now);
            }
            Some(Circuit::Relayed(relayed)) if relayed.from == from => {
                relay::handle_opened(label, forward, reachability, transport, now);
            }
            Some(_) => transport.count_drop(DropReason::Control),
            None => {
                // We no longer have this circuit, so let the neighbour free its label.
                let reason = CircuitEnd::Unknown;
                transport.send(
                    &from,
                    &Message::CircuitClosed {
                        label: forward,
                        reason,
                    },
                    None,
                );
            }
        }
    }

    /// Handles a hop's report of the address of a circuit's far end.
    pub(super) fn handle_observed(
        &mut self,
        from: NodeId,
        label: u64,
        addresses: Vec<Candidate>,
        transport: &mut Transport,
    ) {
        match transport.circuits.entries.get(label) {
            _ if addresses.len() > OBSERVED_MAX => transport.count_drop(DropReason::Control),
            Some(Circuit::End(end)) if end.hop == from => {
                if let Some(peer) = transport.peers.get_mut(&end.peer) {
                    peer.paths.handle_observed(&addresses);
                } else if let Some((_, observed)) =
                    self.strangers.iter_mut().find(|(known, _)| *known == label)
                {
                    *observed = addresses;
                }
            }
            Some(Circuit::Relayed(RelayedCircuit {
                from: sender,
                next,
                forward: Some(label),
                ..
            })) if *sender == from => {
                relay::send_observed(*next, *label, addresses, transport);
            }
            Some(_) | None => transport.count_drop(DropReason::Control),
        }
    }

    /// Closes circuits that were not opened in time.
    pub(super) fn handle_timeout(
        &mut self,
        link_states: &mut LinkStates,
        transport: &mut Transport,
        now: Instant,
    ) {
        while let Some((_, label)) = self
            .opening
            .first()
            .copied()
            .filter(|(late, _)| now >= *late)
        {
            self.opening.pop_first();
            abandon(label, link_states, transport, now);
        }
    }

    /// When an unanswered `CircuitOpen` expires.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.opening.first().map(|(late, _)| *late)
    }
}

/// Closes the oldest circuits to a peer, so that one more is within [`CIRCUITS_PER_PEER_MAX`].
/// Those that either side uses, at most four, stay open even beyond that: they may recover before
/// the new one works.
fn make_room(peer: &NodeId, transport: &mut Transport, now: Instant) {
    let to_peer = transport
        .circuits
        .ends()
        .filter(|(_, end)| end.peer == *peer);
    let mut ends: Vec<(Instant, u64)> = to_peer.map(|(label, end)| (end.since, label)).collect();
    let excess = (ends.len() + 1).saturating_sub(CIRCUITS_PER_PEER_MAX);
    let paths = transport.peers.get(peer).map(|peer| &peer.paths);
    ends.retain(|(_, label)| !paths.is_some_and(|paths| paths.uses(Remote::Circuit(*label))));
    ends.sort_unstable();
    for (_, label) in ends.into_iter().take(excess) {
        close(label, CircuitEnd::Done, transport, now);
    }
}

fn use_opened(node: NodeId, label: u64, transport: &mut Transport, now: Instant) {
    let first_link = transport
        .circuits
        .end(label)
        .and_then(|end| transport.peers.direct_remote(&end.hop));
    let Some(peer) = transport.peers.get_mut(&node) else {
        return;
    };

    peer.circuit_search.forget_failures();
    peer.paths.handle_circuit(Remote::Circuit(label));
    if peer.is_connected() {
        return;
    }

    let is_over_tcp = matches!(first_link, Some(Remote::Stream(_)));
    if is_over_tcp {
        peer.untried_fallback = Some(Remote::Circuit(label));
    }

    // Keep the count of attempts: if the circuit leads nowhere, the peer's addresses are tried as well.
    peer.retry_now(now);

    // The next initiation may have to wait, so repeat a recent one. The peer ignores it if it has
    // arrived on another path.
    let is_recent = |attempt: &&SentInitiation| now < attempt.sent + HANDSHAKE_RETRY;
    let pending = peer.attempts.back().filter(is_recent);
    let pending = pending.map(|attempt| attempt.initiation(peer.fresh_cookie(now).as_ref()));
    if let Some(initiation) = pending {
        transport.transmit(Remote::Circuit(label), initiation);
    }
}

/// Handles a neighbour's message that a circuit is closed.
pub(super) fn handle_closed(
    from: NodeId,
    label: u64,
    reason: CircuitEnd,
    link_states: &mut LinkStates,
    transport: &mut Transport,
    now: Instant,
) {
    if transport
        .circuits
        .entries
        .get(label)
        .is_some_and(|circuit| circuit.neighbour() != from)
    {
        return transport.count_drop(DropReason::Control);
    }
    match transport.circuits.entries.remove(label) {
        Some(Circuit::End(end)) => {
            search::handle_failure(&end, reason, link_states, &mut transport.peers, now);
            end_is_gone(end.peer, label, transport, now);
        }
        Some(Circuit::Relayed(relayed)) => relay::close_twin(&relayed, reason, transport),
        None => {}
    }
}

/// Closes a circuit of ours that does not work, unless it is closed already. The next one avoids
/// its hops.
fn abandon(label: u64, link_states: &mut LinkStates, transport: &mut Transport, now: Instant) {
    if let Some(end) = transport.circuits.end(label) {
        link_states.handle_failure(&end.hops, now);
        if end.forward.is_none() {
            link_states.handle_silent_link(end.hop, end.peer, now);
            check_link(end.hop, transport, now);
        }
        close(label, CircuitEnd::Done, transport, now);
    }
}

/// Probes the path to a neighbour that has not answered a request for a circuit. If that path is
/// idle and dead, we would otherwise use and advertise it until its next keepalive.
fn check_link(neighbour: NodeId, transport: &mut Transport, now: Instant) {
    if let Some(peer) = transport.peers.get_mut(&neighbour) {
        peer.paths.advance_keepalive(now);
    }
}

/// Closes a circuit, and notifies the node to which we send on it.
fn close(label: u64, reason: CircuitEnd, transport: &mut Transport, now: Instant) {
    match transport.circuits.entries.remove(label) {
        Some(Circuit::End(end)) => {
            if let Some(forward) = end.forward {
                transport.send(
                    &end.hop,
                    &Message::CircuitClosed {
                        label: forward,
                        reason,
                    },
                    None,
                );
            }
            end_is_gone(end.peer, label, transport, now);
        }
        Some(Circuit::Relayed(relayed)) => relay::close_twin(&relayed, reason, transport),
        None => {}
    }
}

fn end_is_gone(node: NodeId, label: u64, transport: &mut Transport, now: Instant) {
    transport.push(PeeringOutput::TablesChanged);
    let Some(peer) = transport.peers.get_mut(&node) else {
        return;
    };
    if peer.paths.handle_gone(Remote::Circuit(label)) {
        peer.reconnect(now);
    }
}

/// Closes all circuits to a node.
pub(super) fn close_all_to(node: &NodeId, transport: &mut Transport, now: Instant) {
    let over: Vec<u64> = transport
        .circuits
        .ends()
        .filter(|(_, end)| end.peer == *node)
        .map(|(label, _)| label)
        .collect();
    for label in over {
        close(label, CircuitEnd::Done, transport, now);
    }
}

/// Closes all circuits through a neighbour that we no longer reach directly.
pub(super) fn close_all_via(neighbour: NodeId, transport: &mut Transport, now: Instant) {
    let via = transport
        .circuits
        .entries
        .iter()
        .filter(|(_, circuit)| circuit.neighbour() == neighbour);
    for label in via.map(|(label, _)| label).collect::<Vec<_>>() {
        close(label, CircuitEnd::Unreachable, transport, now);
    }
}
