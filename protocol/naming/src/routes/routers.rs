//! Chooses the router of a subnet.
//!
//! 1. The first that admins have ranked, unless it is silent, has just returned, or cannot forward.
//! 2. Otherwise the nearest that answers. The current one stays unless another is clearly nearer.
//!
//! **Must never** choose the router of a wider subnet: another device may have the address there.

use super::{Context, Naming, RouteState};
use crate::NamingOutput;
use crate::limits::{ROUND_TRIP_INTERVAL, ROUTER_RECOVERY_REVIEWS, ROUTER_TRIES};
use component::ConnectState;
use ipnet::IpNet;
use membership::Members;
use overlay::{Peer, Peers};
use problem::RoleReason;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use wire::NodeId;

impl Naming {
    /// A node has become reachable or unreachable. If it is a router or an exit, another one may
    /// now be the best.
    pub fn handle_reachability(&mut self, node: &NodeId, peers: &Peers) {
        if self.subnets.offers.get(node).is_none_or(Vec::is_empty) {
            return;
        }
        self.routes_are_old = true;
        let peer = peers.get(node);
        if peer.is_some_and(Peer::is_missing) {
            self.subnets.silent.insert(*node);
        } else if peer.is_some_and(Peer::is_connected) && self.subnets.silent.remove(node) {
            self.subnets
                .recovering
                .insert(*node, ROUTER_RECOVERY_REVIEWS);
        }
    }

    /// Whether to look for better routers.
    pub(crate) fn are_routers_due(&self, now: Instant) -> bool {
        self.subnets.has_choice && self.subnets.next_review.is_none_or(|at| now >= at)
    }

    /// Checks which router or exit is the best, where there are several.
    pub(crate) fn refresh_routers(&mut self, context: Context<'_>, now: Instant) {
        if !self.are_routers_due(now) {
            return;
        }
        self.subnets.next_review = Some(now + ROUND_TRIP_INTERVAL);
        self.subnets.recovering.retain(|_, reviews| {
            *reviews -= 1;
            *reviews > 0
        });

        for node in self.subnets.offers.keys() {
            let unanswered = context
                .peers
                .get(node)
                .filter(|it| it.is_missing())
                .and_then(Peer::unanswered);
            if unanswered >= Some(ROUTER_TRIES) {
                self.routes_are_old |= self.subnets.silent.insert(*node);
            }
        }

        let is_outdone =
            |(prefix, current)| self.best_router(prefix, Some(current), context) != Some(current);
        self.routes_are_old |=
            self.active().any(is_outdone) || self.best_exit(context) != self.subnets.exit;
        self.wake_routers(context);
    }

    /// Connects to the idle routers that should take over, which they do only if they answer.
    fn wake_routers(&mut self, context: Context<'_>) {
        let mut wanted = BTreeSet::new();
        for (prefix, current) in self.active() {
            let carrier = context.peers.get(&current);
            let is_in_use = carrier.is_some_and(|it| it.is_connected() && !it.is_unused());

            let place = |node: &NodeId| {
                self.rank(prefix, node, context.members)
                    .unwrap_or(usize::MAX)
            };
            let is_better = |node: &NodeId| place(node) < place(&current);
            let has_fault = |node: &NodeId| self.fault(node, prefix).is_some();
            let should_take_over = |node: &NodeId| {
                !has_fault(node) && (has_fault(&current) || (is_in_use && is_better(node)))
            };

            for peer in self.routers_of(prefix, context) {
                if peer.connect_state() == ConnectState::Idle && should_take_over(&peer.node()) {
                    wanted.insert(peer.node());
                }
            }
        }
        self.outputs
            .extend(wanted.into_iter().map(NamingOutput::NeedSession));
    }

    /// The prefixes that go to a router, and that router.
    fn active(&self) -> impl Iterator<Item = (&IpNet, NodeId)> {
        let states = self.subnets.states.iter();
        states.filter_map(|(prefix, state)| Some((prefix, state.router()?)))
    }

    /// The peers that are approved for the prefix and advertise it.
    fn routers_of<'a>(
        &self,
        prefix: &IpNet,
        context: Context<'a>,
    ) -> impl Iterator<Item = &'a Peer> {
        let is_router = move |node: &&NodeId| {
            let claims = context.credentials(node);
            claims.is_some_and(|it| it.prefixes.contains(prefix))
                && self.subnets.offer(node, prefix).is_some()
        };
        let nodes = self.subnets.offers.keys().filter(is_router);
        nodes.filter_map(move |node| context.peers.get(node))
    }

    /// The best router of a prefix, by the rules above.
    pub(super) fn best_router(
        &self,
        prefix: &IpNet,
        current: Option<NodeId>,
        context: Context<'_>,
    ) -> Option<NodeId> {
        let routers = || self.routers_of(prefix, context);
        let is_steady = |peer: &&Peer| !self.is_recovering(&peer.node(), current);
        let ranked = routers().filter(is_steady).filter_map(|peer| {
            Some((
                self.working_rank(prefix, &peer.node(), context.members)?,
                peer.node(),
            ))
        });
        if let Some((_, first)) = ranked.min() {
            return Some(first);
        }

        let nearness = |peer: &Peer| nearness(peer, self.fault(&peer.node(), prefix).is_some());
        let best = routers().min_by_key(|peer| (nearness(peer), peer.node()))?;
        match routers().find(|peer| Some(peer.node()) == current) {
            Some(current) if !is_clearly_nearer(nearness(best), nearness(current)) => {
                Some(current.node())
            }
            Some(_) | None => Some(best.node()),
        }
    }

    /// Whether a router or an exit has returned too recently to replace the `current` one. Each
    /// change ends connections.
    pub(super) fn is_recovering(&self, node: &NodeId, current: Option<NodeId>) -> bool {
        self.subnets.recovering.contains_key(node) && current != Some(*node)
    }

    /// The place of a node among the routers that admins prefer for a prefix.
    pub(super) fn rank(&self, prefix: &IpNet, node: &NodeId, members: &Members) -> Option<usize> {
        let machine = members.ledger().machine_id(node);
        self.subnets.rules.rank(prefix, &machine)
    }

    /// The same, unless the node is silent or cannot forward.
    fn working_rank(&self, prefix: &IpNet, node: &NodeId, members: &Members) -> Option<usize> {
        if self.subnets.silent.contains(node) || self.fault(node, prefix).is_some() {
            return None;
        }
        self.rank(prefix, node, members)
    }

    /// Why this machine uses a node as a router, or why not.
    pub(super) fn router_roles(&self, node: &NodeId, context: Context<'_>) -> Vec<RoleReason> {
        let role = |(subnet, current): (&IpNet, NodeId)| {
            let prefix = subnet.to_string();
            let name_of = |router| context.members.name_of(&router).to_string();
            let is_router = self
                .routers_of(subnet, context)
                .any(|it| it.node() == *node);
            let is_ranked = self.working_rank(subnet, node, context.members).is_some();

            is_router.then(|| {
                if current != *node {
                    let current = name_of(current);
                    RoleReason::StandbyRouter { prefix, current }
                } else if is_ranked {
                    RoleReason::RankedRouter { prefix }
                } else {
                    RoleReason::NearestRouter { prefix }
                }
            })
        };
        self.active().filter_map(role).collect()
    }
}

impl RouteState {
    fn router(&self) -> Option<NodeId> {
        match self {
            Self::Active(router) => Some(*router),
            Self::Serving | Self::PendingApproval | Self::Rejected(_) => None,
        }
    }
}

/// Sort key of a router: how uncertain it is that the peer answers and forwards, and its round
/// trip. A fault may affect only some packets, so it is better than a router that may be switched
/// off.
fn nearness(peer: &Peer, has_fault: bool) -> (u8, Duration) {
    let certainty = match peer.connect_state() {
        _ if peer.is_connected() && !peer.is_overdue() => u8::from(has_fault),
        ConnectState::Idle => 2,
        _ if peer.is_connected() => 3,
        ConnectState::Established | ConnectState::Handshaking { .. } => 4,
    };
    (certainty, peer.round_trip().unwrap_or(Duration::MAX))
}

/// Whether a router is nearer by more than the usual variation of round trips.
pub(super) fn is_clearly_nearer(other: (u8, Duration), current: (u8, Duration)) -> bool {
    let nearer = || other.1.saturating_add(Duration::from_millis(2)) < current.1 - current.1 / 4;
    other.0 < current.0 || (other.0 == current.0 && nearer())
}
