//! Circuits through this node: relays datagrams for other members, within their budgets.
//!
//! A circuit has two labels here, one for each direction, and each refers to the other. A
//! neighbour's budget covers everything that it sends through us ([`fastpath::budgets`]).

use super::CircuitRequest;
use crate::circuit::table::Circuit;
use crate::limits::{CIRCUIT_OPEN_TIME_MIN, RELAY_IDLE_TIME, RELAYED_CIRCUITS_PER_NEIGHBOUR_MAX};
use crate::peers::Peers;
use crate::{Context, PeeringOutput, Reachability, Transport};
use fastpath::limits::BUDGET_INTERVAL;
use fastpath::{Budget, Budgets, Forward, Relayed};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;
use wire::address::is_private;
use wire::control::{CircuitEnd, Message};
use wire::{Candidate, NodeId};

/// One direction of a circuit through us.
pub(super) struct RelayedCircuit {
    /// The neighbour that sends with this label.
    pub(super) from: NodeId,
    /// The neighbour that we forward to.
    pub(super) next: NodeId,
    /// The label under which `next` knows the circuit; `None` until we have received it.
    pub(super) forward: Option<u64>,
    /// The label of the other direction.
    twin: u64,
    /// Position of `next` among the peers.
    position: usize,
    /// Whether `from` is the end of the circuit. We are then the hop that sees its address.
    is_from_end: bool,
    /// The remaining budget of `from`.
    budget: Arc<Budget>,
    carried: Arc<Relayed>,
    seen_bytes: u64,
    last_used: Instant,
}

impl RelayedCircuit {
    /// The instructions for workers; `None` until the circuit is open.
    pub(super) fn forward(&self) -> Option<Forward> {
        Some(Forward {
            peer: self.position,
            label: self.forward?,
            budget: self.budget.clone(),
            carried: self.carried.clone(),
        })
    }
}

/// Limits on relaying for other nodes.
#[derive(Debug, Clone, Copy)]
pub struct HopParams {
    /// Whether this node relays at all.
    pub enabled: bool,
    /// Bytes a second for all nodes together; `None` is unlimited.
    pub rate_max: Option<u64>,
}

impl Default for HopParams {
    fn default() -> Self {
        Self {
            enabled: true,
            rate_max: None,
        }
    }
}

/// Our state as a hop.
pub(crate) struct Relay {
    params: HopParams,
    /// Whether this machine is on a metered link.
    is_metered: bool,
    /// Budgets of all neighbours that send through us.
    budgets: Budgets,
    next_refill: Option<Instant>,
    next_idle_check: Instant,
}

impl Relay {
    pub(crate) fn new(params: HopParams, now: Instant) -> Self {
        Self {
            params,
            is_metered: false,
            budgets: Budgets::new(params.rate_max),
            next_refill: None,
            next_idle_check: now,
        }
    }

    /// Whether this node relays for others.
    pub(crate) fn is_enabled(&self) -> bool {
        self.params.enabled && !self.is_metered
    }

    /// Sets whether this machine is on a metered link. If so, all circuits through it end.
    pub(crate) fn set_metered(
        &mut self,
        is_metered: bool,
        transport: &mut Transport,
        now: Instant,
    ) {
        self.is_metered = is_metered;
        if is_metered {
            let labels = transport.circuits.relayed().map(|(label, _)| label);
            for label in labels.collect::<Vec<_>>() {
                close_both_directions(label, CircuitEnd::Refused, transport, now);
            }
        }
    }

    /// Ends the circuits that we relay for a neighbour.
    pub(crate) fn end_circuits_of(neighbour: NodeId, transport: &mut Transport, now: Instant) {
        let relayed = transport.circuits.relayed();
        let theirs = relayed.filter(|(_, relayed)| relayed.from == neighbour);
        for label in theirs.map(|(label, _)| label).collect::<Vec<_>>() {
            close_both_directions(label, CircuitEnd::Refused, transport, now);
        }
    }

    /// Sets new limits. Returns whether our link state has changed. Existing circuits stay open.
    pub(crate) fn set_params(&mut self, params: HopParams) -> bool {
        self.budgets.set_rate(params.rate_max);
        std::mem::replace(&mut self.params, params).enabled != params.enabled
    }

    /// Extends a neighbour's circuit to the next node, if we are allowed to and can reach it.
    pub(super) fn extend(
        &mut self,
        from: NodeId,
        next: NodeId,
        request: &CircuitRequest,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<(), CircuitEnd> {
        // A suspended neighbour needs only the ledger, and gets that from us.
        if context.members.is_suspended(&from) || context.members.is_suspended(&next) {
            return Err(CircuitEnd::Refused);
        }

        // The route begins with `next`.
        let others = request.route.get(1..).unwrap_or_default();
        let Transport {
            peers, circuits, ..
        } = &mut *context.transport;

        let count = circuits
            .relayed()
            .filter(|(_, relayed)| relayed.from == from)
            .count();
        if !self.is_enabled() || count >= RELAYED_CIRCUITS_PER_NEIGHBOUR_MAX {
            return Err(CircuitEnd::Refused);
        }
        peers.direct_remote(&next).ok_or(CircuitEnd::Unreachable)?;

        let position = |node| {
            peers
                .get(node)
                .map(|peer| peer.position)
                .ok_or(CircuitEnd::Unreachable)
        };
        let mut direction = |from, next, position, is_from_end| RelayedCircuit {
            from,
            next,
            forward: None,
            twin: 0,
            position,
            is_from_end,
            budget: self.budgets.of(from),
            carried: Arc::default(),
            seen_bytes: 0,
            last_used: now,
        };
        let onward = direction(from, next, position(&next)?, request.passed.is_empty());
        let back = direction(next, from, position(&from)?, others.is_empty());

        let there = circuits
            .insert(Circuit::Relayed(onward), context.random.u64())
            .ok_or(CircuitEnd::Refused)?;
        let twin = Circuit::Relayed(RelayedCircuit {
            forward: Some(request.label),
            twin: there,
            ..back
        });
        let Some(here) = circuits.insert(twin, context.random.u64()) else {
            circuits.entries.remove(there);
            return Err(CircuitEnd::Refused);
        };
        if let Some(Circuit::Relayed(relayed)) = circuits.entries.get_mut(there) {
            relayed.twin = here;
        }

        if is_silent(next, context.transport, now) {
            super::check_link(next, context.transport, now);
        }
        context.transport.push(PeeringOutput::TablesChanged);
        let passed = request
            .passed
            .iter()
            .copied()
            .chain([context.own])
            .collect();
        let route = others.to_vec();
        let origin = request.origin;
        context.transport.send(
            &next,
            &Message::CircuitOpen {
                label: here,
                route,
                origin,
                passed,
            },
            None,
        );
        Ok(())
    }

    /// A worker relays again after a pause, or has found a budget exhausted.
    pub(crate) fn refill_budgets(&mut self, now: Instant) {
        if self.next_refill.is_none() {
            self.budgets.refill(Budget::refill);
            self.budgets.wake();
            self.next_refill = Some(now + BUDGET_INTERVAL);
        }
    }

    pub(crate) fn handle_timeout(&mut self, transport: &mut Transport, now: Instant) {
        if self.next_refill.is_some_and(|at| now >= at) {
            self.budgets.refill(Budget::refill);
            // Idle budgets are full, so the next datagrams can pass without a refill.
            self.next_refill = (!self.budgets.is_quiet()).then_some(now + BUDGET_INTERVAL);
        }
        if now < self.next_idle_check {
            return;
        }
        self.next_idle_check = now + RELAY_IDLE_TIME / 4;
        self.close_idle(transport, now);
    }

    fn close_idle(&mut self, transport: &mut Transport, now: Instant) {
        let circuits = &mut transport.circuits;
        let labels: Vec<u64> = circuits.relayed().map(|(label, _)| label).collect();
        // Workers count bytes but do not read the clock. Update all directions first, because a
        // circuit is idle only if both of its directions are.
        for label in &labels {
            let Some(Circuit::Relayed(relayed)) = circuits.entries.get_mut(*label) else {
                continue;
            };
            let bytes = relayed.carried.bytes();
            if std::mem::replace(&mut relayed.seen_bytes, bytes) != bytes {
                relayed.last_used = now;
            }
        }

        for label in labels {
            let direction = |label| transport.circuits.entries.get(label)?.relayed();
            let Some(onward) = direction(label) else {
                continue;
            };
            let Some(back) = direction(onward.twin) else {
                continue;
            };
            if now >= onward.last_used.max(back.last_used) + RELAY_IDLE_TIME {
                close_both_directions(label, CircuitEnd::Done, transport, now);
            }
        }

        let used: BTreeSet<NodeId> = transport
            .circuits
            .relayed()
            .map(|(_, relayed)| relayed.from)
            .collect();
        self.budgets.retain(|neighbour| used.contains(neighbour));
    }

    pub(crate) fn deadline(&self, transport: &Transport) -> Option<Instant> {
        let look = transport
            .circuits
            .relayed()
            .next()
            .is_some()
            .then_some(self.next_idle_check);
        look.into_iter().chain(self.next_refill).min()
    }
}

/// Whether a neighbour has left an earlier request for a circuit unanswered.
fn is_silent(neighbour: NodeId, transport: &Transport, now: Instant) -> bool {
    transport.circuits.relayed().any(|(_, relayed)| {
        relayed.next == neighbour
            && relayed.forward.is_none()
            && now >= relayed.last_used + CIRCUIT_OPEN_TIME_MIN
    })
}

/// The next node has sent its label for the circuit, so send ours to the previous node.
pub(super) fn handle_opened(
    here: u64,
    forward: u64,
    reachability: &Reachability,
    transport: &mut Transport,
    now: Instant,
) {
    let relayed = transport
        .circuits
        .entries
        .get(here)
        .and_then(Circuit::relayed);
    let Some(&RelayedCircuit {
        next: before,
        forward: Some(back),
        twin: there,
        ..
    }) = relayed
    else {
        return;
    };

    if let Some(Circuit::Relayed(relayed)) = transport.circuits.entries.get_mut(there) {
        relayed.forward = Some(forward);
    }

    // The workers must know the label before a datagram can arrive with it.
    transport.push(PeeringOutput::PublishTables);
    transport.send(
        &before,
        &Message::CircuitOpened {
            label: back,
            forward: there,
        },
        None,
    );

    report_observed(
        |label, _| [here, there].contains(&label),
        reachability,
        transport,
        now,
    );
}

/// Reports the new address of a neighbour on all circuits that it has opened through us.
pub(crate) fn handle_moved(
    node: NodeId,
    reachability: &Reachability,
    transport: &mut Transport,
    now: Instant,
) {
    report_observed(
        |_, relayed| relayed.from == node,
        reachability,
        transport,
        now,
    );
}

/// Tells the far ends of circuits through us at which address we see the near ends. The far end
/// then does not have to trust the near end's own claim.
fn report_observed(
    is_wanted: impl Fn(u64, &RelayedCircuit) -> bool,
    reachability: &Reachability,
    transport: &mut Transport,
    now: Instant,
) {
    let observed = |(_, relayed): (u64, &RelayedCircuit)| {
        let addresses = addresses_of(&relayed.from, reachability, &transport.peers, now)?;
        Some((relayed.next, relayed.forward?, addresses))
    };
    let wanted = transport
        .circuits
        .relayed()
        .filter(|(label, it)| it.is_from_end && is_wanted(*label, it));
    for (next, label, addresses) in wanted.filter_map(observed).collect::<Vec<_>>() {
        send_observed(next, label, addresses, transport);
    }
}

/// The addresses at which we see a neighbour. If its address is private, it is behind the same NAT
/// as we are, so others see it at our public address.
fn addresses_of(
    neighbour: &NodeId,
    reachability: &Reachability,
    peers: &Peers,
    now: Instant,
) -> Option<Vec<Candidate>> {
    let seen = peers.direct_remote(neighbour)?.candidate()?;
    let own = if is_private(seen.socket_address().ip()) {
        reachability.public(now)
    } else {
        None
    };
    Some([seen].into_iter().chain(own).collect())
}

pub(super) fn send_observed(
    next: NodeId,
    label: u64,
    addresses: Vec<Candidate>,
    transport: &mut Transport,
) {
    transport.send(&next, &Message::Observed { label, addresses }, None);
}

/// Closes a circuit through us, and tells both neighbours.
fn close_both_directions(label: u64, reason: CircuitEnd, transport: &mut Transport, now: Instant) {
    let direction = |label| transport.circuits.entries.get(label)?.relayed();
    let Some(back) = direction(label).and_then(|onward| direction(onward.twin)) else {
        return;
    };

    // `close` notifies only the next node.
    if let Some(label) = back.forward {
        let previous = back.next;
        transport.send(&previous, &Message::CircuitClosed { label, reason }, None);
    }
    super::close(label, reason, transport, now);
}

/// One direction of a circuit was closed, so close the other one.
pub(super) fn close_twin(relayed: &RelayedCircuit, reason: CircuitEnd, transport: &mut Transport) {
    transport.circuits.entries.remove(relayed.twin);
    transport.push(PeeringOutput::TablesChanged);
    if let Some(label) = relayed.forward {
        transport.send(
            &relayed.next,
            &Message::CircuitClosed { label, reason },
            None,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_in_either_direction_keeps_a_circuit_open() {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let start = Instant::now();
        for used in [0, 1] {
            let mut relay = Relay::new(HopParams::default(), start);
            let mut transport = Transport::default();
            let counters: [Arc<Relayed>; 2] = Default::default();
            for side in [0, 1] {
                let direction = RelayedCircuit {
                    from: NodeId([side; 32]),
                    next: NodeId([1 - side; 32]),
                    forward: Some(7),
                    // Without random bits, a label is its position in the table.
                    twin: u64::from(1 - side),
                    position: 0,
                    is_from_end: true,
                    budget: Arc::default(),
                    carried: counters[usize::from(side)].clone(),
                    seen_bytes: 0,
                    last_used: start,
                };
                assert_eq!(
                    transport.circuits.insert(Circuit::Relayed(direction), 0),
                    Some(side.into())
                );
            }
            counters[used].note(None, 100);
            relay.handle_timeout(&mut transport, start + RELAY_IDLE_TIME);
            assert_eq!(
                transport.circuits.relayed().count(),
                2,
                "direction {used} has carried a datagram"
            );
            relay.handle_timeout(&mut transport, start + RELAY_IDLE_TIME * 2);
            assert_eq!(transport.circuits.relayed().count(), 0);
        }
    }
}
