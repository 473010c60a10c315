//! Circuits through this node: relays datagrams for other members, within their budgets.
//!
//! A circuit has two labels here, one for each direction, and each refers to the other. A neighbour's budget covers
//! everything that it sends through us ([`crate::node::budgets`]).

use super::circuit::{Circuit, Wanted};
use super::{Context, Peering, PeeringOutput};
use crate::drops::DropReason;
use crate::forwarding::{Budget, Forward, Relayed};
use crate::limits::{BUDGET_INTERVAL, LABELS_MAX, RELAY_IDLE_TIME, TRANSITS_PER_NEIGHBOUR_MAX};
use crate::node::budgets::Budgets;
use std::sync::Arc;
use std::time::Instant;
use wire::address::is_private;
use wire::control::{CircuitEnd, Message, OBSERVED_MAX};
use wire::{Candidate, NodeId, Revision};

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
        Self { enabled: true, rate_max: None }
    }
}

/// Our state as a hop.
pub(super) struct Hop {
    pub(super) params: HopParams,
    /// Budgets of all neighbours that send through us.
    budgets: Budgets,
    next_refill: Option<Instant>,
    next_look: Instant,
}

impl Hop {
    pub(super) fn new(params: HopParams, now: Instant) -> Self {
        Self { params, budgets: Budgets::new(params.rate_max), next_refill: None, next_look: now }
    }

    /// Sets new limits. Returns whether our link state has changed. Existing circuits stay open.
    pub(super) fn set_params(&mut self, params: HopParams) -> bool {
        self.budgets.set_rate(params.rate_max);
        std::mem::replace(&mut self.params, params).enabled != params.enabled
    }
}

impl Peering {
    /// Extends a neighbour's circuit to the next node, if we are allowed to and can reach it.
    pub(super) fn extend_circuit(
        &mut self,
        from: NodeId,
        back: u64,
        next: NodeId,
        wanted: &Wanted,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<(), CircuitEnd> {
        // The route begins with `next`.
        let others = wanted.route.get(1..).unwrap_or_default();
        let of_neighbour = |(_, circuit): &(u64, &Circuit)| matches!(circuit, Circuit::Relayed(relayed) if relayed.from == from);
        let is_full = self.circuits.table.iter().filter(of_neighbour).count() >= TRANSITS_PER_NEIGHBOUR_MAX;
        if !self.hop.params.enabled || is_full {
            return Err(CircuitEnd::Refused);
        }
        if self.peers.straight_remote(&next).is_none() {
            return Err(CircuitEnd::Unreachable);
        }
        let (first, second) = (context.random.u64(), context.random.u64());
        let position = |node: &NodeId| self.peers.get(node).map(|peer| peer.position);
        let (Some(position_back), Some(position_on)) = (position(&from), position(&next)) else {
            return Err(CircuitEnd::Unreachable);
        };
        let (budget_on, budget_back) = (self.hop.budgets.of(from), self.hop.budgets.of(next));
        let ends = (wanted.passed.is_empty(), others.is_empty());
        let relayed = |(from, budget, is_from_end), (next, position), forward, twin| {
            let (carried, seen_bytes, last_used) = (Arc::default(), 0, now);
            Circuit::Relayed(RelayedCircuit {
                from,
                next,
                forward,
                twin,
                position,
                is_from_end,
                budget,
                carried,
                seen_bytes,
                last_used,
            })
        };
        let there = self.circuits.table.insert(
            relayed((from, budget_on, ends.0), (next, position_on), None, 0),
            first,
            LABELS_MAX,
        );
        let there = there.ok_or(CircuitEnd::Refused)?;
        let twin = relayed((next, budget_back, ends.1), (from, position_back), Some(back), there);
        let Some(here) = self.circuits.table.insert(twin, second, LABELS_MAX) else {
            self.circuits.table.remove(there);
            return Err(CircuitEnd::Refused);
        };
        if let Some(Circuit::Relayed(relayed)) = self.circuits.table.get_mut(there) {
            relayed.twin = here;
        }
        self.push(PeeringOutput::TablesChanged);
        let passed = wanted.passed.iter().copied().chain([self.own]).collect();
        let (route, origin) = (others.to_vec(), wanted.origin);
        self.send(&next, &Message::CircuitOpen { label: here, route, origin, passed }, None);
        Ok(())
    }

    /// The next node has sent its label for the circuit, so send ours to the previous node.
    pub(super) fn relayed_circuit_opened(
        &mut self,
        here: u64,
        forward: u64,
        context: &Context<'_>,
        now: Instant,
    ) {
        let Some(Circuit::Relayed(RelayedCircuit { next: before, forward: Some(back), twin, .. })) =
            self.circuits.table.get(here)
        else {
            return;
        };
        let (before, back, there) = (*before, *back, *twin);
        if let Some(Circuit::Relayed(relayed)) = self.circuits.table.get_mut(there) {
            relayed.forward = Some(forward);
        }
        // The workers must know the label before a datagram can arrive with it.
        self.push(PeeringOutput::PublishTables);
        self.send(&before, &Message::CircuitOpened { label: back, forward: there }, None);
        self.report_observed(|label, _| [here, there].contains(&label), context, now);
    }

    /// Tells the far ends of circuits through us at which address we see the near ends. The far end then does not have
    /// to trust the near end's own claim.
    pub(super) fn report_observed(
        &mut self,
        is_wanted: impl Fn(u64, &RelayedCircuit) -> bool,
        context: &Context<'_>,
        now: Instant,
    ) {
        let observed = |(label, circuit): (u64, &Circuit)| match circuit {
            Circuit::Relayed(relayed) if relayed.is_from_end && is_wanted(label, relayed) => {
                Some((relayed.next, relayed.forward?, self.observed(&relayed.from, context, now)?))
            }
            Circuit::Relayed(_) | Circuit::End(_) => None,
        };
        let all: Vec<_> = self.circuits.table.iter().filter_map(observed).collect();
        for (next, label, addresses) in all {
            self.send_observed(&next, label, addresses);
        }
    }

    /// The addresses at which we see a neighbour. If its address is private, it is behind the same NAT as we are, so
    /// others see it at our public address.
    fn observed(&self, neighbour: &NodeId, context: &Context<'_>, now: Instant) -> Option<Vec<Candidate>> {
        let seen = self.peers.straight_remote(neighbour)?.candidate()?;
        let own = self.own_side(context, now).public.filter(|_| is_private(seen.socket_address().ip()));
        Some([seen].into_iter().chain(own).collect())
    }

    fn send_observed(&mut self, next: &NodeId, label: u64, addresses: Vec<Candidate>) {
        if self.revision_with(next) >= Revision::THIRD {
            self.send(next, &Message::Observed { label, addresses }, None);
        }
    }

    /// Handles a hop's report of the address of a circuit's far end.
    pub(super) fn handle_observed(&mut self, from: NodeId, label: u64, addresses: Vec<Candidate>) {
        match self.circuits.table.get(label) {
            _ if addresses.len() > OBSERVED_MAX => self.count_drop(DropReason::Control),
            Some(Circuit::End(end)) if end.hop == from => {
                if let Some(peer) = self.peers.get_mut(&end.peer) {
                    peer.paths.handle_observed(&addresses);
                } else if let Some(open) = &mut self.connections.open {
                    open.handle_observed(label, addresses);
                }
            }
            Some(Circuit::Relayed(RelayedCircuit { from: sender, next, forward: Some(label), .. }))
                if *sender == from =>
            {
                let (next, label) = (*next, *label);
                self.send_observed(&next, label, addresses);
            }
            Some(_) | None => self.count_drop(DropReason::Control),
        }
    }

    /// One direction of a circuit was closed, so close the other one.
    pub(super) fn relayed_circuit_is_gone(&mut self, relayed: &RelayedCircuit, reason: CircuitEnd) {
        self.circuits.table.remove(relayed.twin);
        self.push(PeeringOutput::TablesChanged);
        if let Some(label) = relayed.forward {
            self.send(&relayed.next, &Message::CircuitClosed { label, reason }, None);
        }
    }

    /// A worker relays again after a pause, or has found a budget exhausted.
    pub(in crate::node) fn refill_hop_budgets(&mut self, now: Instant) {
        if self.hop.next_refill.is_none() {
            self.hop.budgets.refill(Budget::refill);
            self.hop.budgets.wake();
            self.hop.next_refill = Some(now + BUDGET_INTERVAL);
        }
    }

    pub(super) fn run_relayed_circuit_timers(&mut self, now: Instant) {
        if self.hop.next_refill.is_some_and(|at| now >= at) {
            self.hop.budgets.refill(Budget::refill);
            // Idle budgets are full, so the next datagrams can pass without a refill.
            self.hop.next_refill = (!self.hop.budgets.is_quiet()).then_some(now + BUDGET_INTERVAL);
        }
        if now < self.hop.next_look {
            return;
        }
        self.hop.next_look = now + RELAY_IDLE_TIME / 4;
        self.close_idle_transits(now);
    }

    fn close_idle_transits(&mut self, now: Instant) {
        let labels: Vec<u64> = self.circuits.table.iter().map(|(label, _)| label).collect();
        let mut idle = vec![];
        for label in labels {
            let Some(Circuit::Relayed(relayed)) = self.circuits.table.get_mut(label) else {
                continue;
            };
            let bytes = relayed.carried.bytes();
            if bytes != relayed.seen_bytes {
                (relayed.seen_bytes, relayed.last_used) = (bytes, now);
            }
            let (twin, last_used) = (relayed.twin, relayed.last_used);
            let other = match self.circuits.table.get(twin) {
                Some(Circuit::Relayed(other)) => other.last_used,
                Some(Circuit::End(_)) | None => last_used,
            };
            if now >= last_used.max(other) + RELAY_IDLE_TIME {
                idle.push(label);
            }
        }
        for label in idle {
            if let Some(Circuit::Relayed(relayed)) = self.circuits.table.remove(label) {
                let back = match self.circuits.table.get(relayed.twin) {
                    Some(Circuit::Relayed(twin)) => twin.forward,
                    Some(Circuit::End(_)) | None => None,
                };
                if let Some(label) = back {
                    let reason = CircuitEnd::Done;
                    self.send(&relayed.from, &Message::CircuitClosed { label, reason }, None);
                }
                self.relayed_circuit_is_gone(&relayed, CircuitEnd::Done);
            }
        }
        let used: std::collections::BTreeSet<NodeId> = self.transits().map(|relayed| relayed.from).collect();
        self.hop.budgets.retain(|neighbour| used.contains(neighbour));
    }

    fn transits(&self) -> impl Iterator<Item = &RelayedCircuit> {
        self.circuits.table.iter().filter_map(|(_, circuit)| match circuit {
            Circuit::Relayed(relayed) => Some(relayed),
            Circuit::End(_) => None,
        })
    }

    pub(super) fn relayed_circuit_deadline(&self) -> Option<Instant> {
        let look = self.transits().next().is_some().then_some(self.hop.next_look);
        look.into_iter().chain(self.hop.next_refill).min()
    }

    /// Number of circuits through us.
    pub(in crate::node) fn relayed_circuits(&self) -> usize {
        self.transits().count() / 2
    }
}
