//! Exits: members that route other members' internet traffic, and the one that this machine uses.
//!
//! The owner names exits in order, or wants the fastest. This machine keeps a session with each, and
//! uses the best that is connected. If none is, the latest stays in use, and packets to the internet
//! are dropped. The host decides which of this machine's packets enter the mesh at all (`src/host`).

use super::{Context, Naming};
use crate::limits::{EXIT_TRAFFIC_MEMORY, EXITS_MAX};
use crate::routes::routers::is_clearly_nearer;
use component::{Event, PeerState};
use fastpath::{ByFamily, Routes};
use membership::Members;
use overlay::{Peer, Peers};
use problem::{ExitAbsence, Problem, RoleReason};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use wire::record::AdvertisedRoute;
use wire::{Name, NodeId};

/// The exits that a machine's owner has chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExitChoice {
    /// The first of these that works. There are 1 to [`EXITS_MAX`].
    Ordered(Vec<NodeId>),
    /// The one with the shortest round trip, among those that an admin runs or has approved.
    Fastest,
}

impl ExitChoice {
    pub(super) fn has_alternatives(&self) -> bool {
        !matches!(self, Self::Ordered(nodes) if nodes.len() < 2)
    }

    pub(super) fn includes(&self, node: &NodeId) -> bool {
        match self {
            Self::Ordered(nodes) => nodes.contains(node),
            Self::Fastest => true,
        }
    }
}

impl From<NodeId> for ExitChoice {
    fn from(node: NodeId) -> Self {
        Self::Ordered(vec![node])
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitState {
    /// It is connected and forwards packets.
    Reached,
    /// We have not chosen it, and need no session with it.
    Idle,
    /// It does not answer.
    Silent,
    /// It is a member, but does not advertise itself as an exit.
    NotOffered,
    /// It lacks the approval that admins require.
    NotApproved,
    /// It is no longer a member.
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExitView {
    pub node: NodeId,
    pub name: Name,
    /// Whether packets can leave through it.
    pub state: ExitState,
    /// The address families that it supports.
    pub families: ByFamily<bool>,
    /// Whether this machine uses it.
    pub is_chosen: bool,
    /// Whether this machine would use it if the one in use failed.
    pub is_standby: bool,
    /// Whether a packet from the internet has recently arrived through it.
    pub is_in_use: bool,
    /// Why it cannot forward for this machine.
    pub problem: Option<Problem>,
}

impl Naming {
    /// Sets the exits for this machine's internet traffic.
    pub fn handle_exit(&mut self, choice: Option<ExitChoice>, context: Context<'_>) {
        self.subnets.exit_choice = choice;
        self.subnets.exit = None;
        self.subnets.exit = self.best_exit(context);
        self.outdate_routes();
    }

    /// The exits among which this machine chooses, in the owner's order.
    pub fn exit_candidates(&self, members: &Members) -> Vec<NodeId> {
        match &self.subnets.exit_choice {
            None => vec![],
            Some(ExitChoice::Ordered(nodes)) => nodes.clone(),
            Some(ExitChoice::Fastest) => {
                // Exits that are off must not take the places of the others.
                let mut usable: Vec<NodeId> = self.automatic_exits(members).collect();
                usable.sort_by_key(|node| {
                    (
                        self.subnets.silent.contains(node),
                        self.subnets.exit != Some(*node),
                    )
                });
                usable.truncate(EXITS_MAX);
                usable
            }
        }
    }

    /// The exits among which [`ExitChoice::Fastest`] chooses.
    pub(crate) fn automatic_exits(&self, members: &Members) -> impl Iterator<Item = NodeId> {
        self.subnets.offers.keys().copied().filter(|node| {
            *node != members.own().node
                && self.is_usable_exit(node, members)
                && self.is_vouched_exit(node, members)
        })
    }

    /// Whether the owner has named a node as an exit, or this machine uses it.
    pub(crate) fn needs_exit(&self, node: &NodeId) -> bool {
        self.subnets.exit == Some(*node)
            || matches!(&self.subnets.exit_choice, Some(ExitChoice::Ordered(nodes)) if nodes.contains(node))
    }

    /// The nodes that advertise themselves as exits, including this one.
    pub fn offered_exits(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.subnets.offers.keys().copied();
        nodes.filter(|node| self.is_exit(node))
    }

    /// Notes whether packets from the internet have arrived since the last call. Keepalives to the
    /// exit wake the node often enough.
    pub fn review_exit_traffic(&mut self, peers: &Peers, now: Instant) {
        let exit = self.subnets.exit.and_then(|node| peers.get(&node));
        if let Some(exit) = exit.filter(|it| it.shared().has_internet_packet.swap(false, Relaxed)) {
            self.subnets.exit_traffic = Some((exit.node(), now));
        }
        let is_old = |(_, at): &mut (NodeId, Instant)| now >= *at + EXIT_TRAFFIC_MEMORY;
        self.subnets.exit_traffic.take_if(is_old);
    }

    /// Sets the exits that the policy denies to this machine.
    pub fn handle_forbidden_exits(&mut self, exits: BTreeSet<NodeId>) {
        self.routes_are_old |= exits != self.subnets.forbidden_exits;
        self.subnets.forbidden_exits = exits;
    }

    /// Changes to the best exit. Returns the event if that is another one.
    pub(super) fn choose_exit(&mut self, context: Context<'_>) -> Option<Event> {
        let best = self.best_exit(context);
        let before = std::mem::replace(&mut self.subnets.exit, best);
        let node = best.filter(|_| best != before)?;
        Some(Event::ExitChanged(node, context.members.name_of(&node)))
    }

    /// The exit to use. One that cannot forward or is forbidden is the last resort.
    pub(super) fn best_exit(&self, context: Context<'_>) -> Option<NodeId> {
        let candidates = self.exit_candidates(context.members);
        let is_usable = |node: &&NodeId| self.is_usable_exit(node, context.members);
        let peers = candidates
            .iter()
            .filter(is_usable)
            .filter_map(|node| context.peers.get(node));
        let connected: Vec<&Peer> = peers.filter(|peer| peer.is_connected()).collect();

        let is_fastest = self.subnets.exit_choice == Some(ExitChoice::Fastest);
        let merit = |peer: &Peer| {
            let name = context.members.name_of(&peer.node());
            let is_faulty = self.exit_fault(&peer.node(), &name).is_some();
            let round_trip = peer.expected_round_trip().filter(|_| is_fastest);
            let is_recovering = self.is_recovering(&peer.node(), self.subnets.exit);
            let doubt = 2 * u8::from(is_faulty) + u8::from(is_recovering);
            (doubt, round_trip.unwrap_or(Duration::ZERO))
        };
        let Some(best) = connected.iter().min_by_key(|peer| merit(peer)) else {
            let may_stay =
                |exit: &NodeId| !is_fastest || self.is_vouched_exit(exit, context.members);
            return self
                .subnets
                .exit
                .filter(may_stay)
                .or(candidates.first().copied());
        };

        // Another exit has another public address, which ends all connections.
        let should_stay = |current: &&&Peer| {
            let is_busy = merit(current).0 == merit(best).0 && !current.is_unused();
            is_fastest && (is_busy || !is_clearly_nearer(merit(best), merit(current)))
        };
        let current = connected
            .iter()
            .find(|it| Some(it.node()) == self.subnets.exit);
        Some(current.filter(should_stay).unwrap_or(best).node())
    }

    fn is_usable_exit(&self, node: &NodeId, members: &Members) -> bool {
        self.is_exit(node) && self.is_approved_exit(node, members)
    }

    /// Whether an admin runs a node, or has approved it as an exit.
    fn is_vouched_exit(&self, node: &NodeId, members: &Members) -> bool {
        members.is_admin(node) || self.subnets.rules.approves_exit(&members.machine_id(node))
    }

    /// Whether a node has the approval for exits, or needs none.
    pub fn is_approved_exit(&self, node: &NodeId, members: &Members) -> bool {
        let machine = members.ledger().machine_id(node);
        self.subnets.rules.allows_exit(&machine)
    }

    /// Why this machine uses a node as its exit, or why not.
    pub(super) fn exit_role(&self, node: &NodeId, context: Context<'_>) -> Option<RoleReason> {
        let name_of = |node| context.members.name_of(node).to_string();
        let current = self.subnets.exit.as_ref()?;
        if current != node {
            let is_standby = self.exit_candidates(context.members).contains(node);
            return is_standby.then(|| RoleReason::StandbyExit {
                current: name_of(current),
            });
        }

        Some(match self.subnets.exit_choice.as_ref()? {
            ExitChoice::Fastest => RoleReason::FastestExit,
            ExitChoice::Ordered(nodes) => match nodes.first() {
                Some(first) if first != node => RoleReason::SubstituteExit {
                    first: name_of(first),
                },
                Some(_) | None => RoleReason::FirstExit,
            },
        })
    }

    /// Whether a node advertises itself as an exit.
    pub fn is_exit(&self, node: &NodeId) -> bool {
        self.families_of(node) != ByFamily::default()
    }

    /// The exit in use, unless it lacks approval.
    pub fn exit_id(&self, members: &Members) -> Option<NodeId> {
        self.subnets
            .exit
            .filter(|exit| self.is_approved_exit(exit, members))
    }

    pub(crate) fn exit(&self, context: Context<'_>) -> Option<ExitView> {
        self.subnets
            .exit
            .map(|node| self.exit_view(node, true, context))
    }

    pub(crate) fn exits(&self, context: Context<'_>) -> Vec<ExitView> {
        let own = context.own().node;
        let mut nodes = BTreeSet::from_iter(self.offered_exits().filter(|node| *node != own));
        let candidates = self.exit_candidates(context.members);
        nodes.extend(&candidates);
        nodes.extend(self.subnets.exit);
        let mut views: Vec<ExitView> = nodes
            .into_iter()
            .map(|node| self.exit_view(node, candidates.contains(&node), context))
            .collect();
        views.sort_by(|one, other| (&one.name, one.node).cmp(&(&other.name, other.node)));
        views
    }

    /// The reason why packets to the internet are being dropped: ours, or those of our users.
    pub(crate) fn exit_problem(&self, context: Context<'_>, now: Instant) -> Option<Problem> {
        let own = context.own();
        if self.subnets.own.iter().any(AdvertisedRoute::is_exit)
            && !self.is_approved_exit(&own.node, context.members)
        {
            let name = own.name.to_string();
            return Some(Problem::ExitNotApproved { name });
        }
        self.exit_obstacle(context, now)
    }

    /// The reason why our own packets to the internet are being dropped.
    pub fn exit_obstacle(&self, context: Context<'_>, now: Instant) -> Option<Problem> {
        self.subnets.exit_choice.as_ref()?;
        let Some(ExitView {
            node,
            name,
            state,
            problem,
            ..
        }) = self.exit(context)
        else {
            return Some(Problem::NoExit);
        };
        let is_connecting = |peer: &Peer| peer.state(now) == PeerState::Connecting;
        let cause = match state {
            ExitState::Reached => return problem,
            // Each start and each wake-up begins with a handshake.
            ExitState::Silent if context.peers.get(&node).is_some_and(is_connecting) => {
                return problem;
            }
            ExitState::Idle | ExitState::Silent => ExitAbsence::Silent,
            ExitState::NotOffered => ExitAbsence::NotOffered,
            ExitState::NotApproved => ExitAbsence::NotApproved,
            ExitState::Gone => ExitAbsence::Removed,
        };
        Some(Problem::ExitUnavailable {
            exit: name.to_string(),
            cause,
        })
    }

    fn exit_view(&self, node: NodeId, is_candidate: bool, context: Context<'_>) -> ExitView {
        let peer = context.peers.get(&node);
        let is_chosen = self.subnets.exit == Some(node);
        let is_reached = peer.is_some_and(|peer| peer.is_connected() && !peer.is_overdue());

        let state = if context.credentials(&node).is_none() {
            ExitState::Gone
        } else if !self.is_exit(&node) {
            ExitState::NotOffered
        } else if !self.is_approved_exit(&node, context.members) {
            ExitState::NotApproved
        } else if is_reached {
            ExitState::Reached
        } else if !is_chosen && peer.is_none_or(|peer| !peer.is_connected() && !peer.is_missing()) {
            ExitState::Idle
        } else {
            ExitState::Silent
        };

        let has_traffic = self.subnets.exit_traffic.is_some_and(|it| it.0 == node)
            || peer.is_some_and(|it| it.shared().has_internet_packet.load(Relaxed));
        let name = context.members.name_of(&node);
        let problem = self.exit_fault(&node, &name);
        ExitView {
            node,
            is_in_use: is_chosen && has_traffic && state == ExitState::Reached && problem.is_none(),
            problem,
            name,
            state,
            families: self.families_of(&node),
            is_chosen,
            is_standby: !is_chosen && is_candidate,
        }
    }

    /// The address families for which a member advertises itself as an exit.
    fn families_of(&self, node: &NodeId) -> ByFamily<bool> {
        self.subnets
            .offers
            .get(node)
            .map(|offers| families(offers))
            .unwrap_or_default()
    }

    /// Adds to the workers' routes the exit that we use, and the address families for which we are
    /// one.
    pub(super) fn add_exits(&self, routes: &mut Routes, context: Context<'_>) {
        routes.network = context.own().network_prefixes().to_vec();
        // Both sides check the approval, because either may run a version that ignores it.
        if self.is_approved_exit(&context.own().node, context.members) {
            routes.is_exit = families(&self.subnets.emitted.served);
        }
        if routes.is_exit != ByFamily::default() {
            routes.surroundings = self.subnets.consent.surroundings();
        }

        // If the node is no longer a member, it has no advertised routes.
        let Some(exit) = self.exit_id(context.members) else {
            return;
        };
        let Some(position) = context.peers.get(&exit).map(|peer| peer.position()) else {
            return;
        };
        let ByFamily { v4, v6 } = self.families_of(&exit);
        routes.exit = ByFamily {
            v4: v4.then_some(position),
            v6: v6.then_some(position),
        };
    }
}

pub(super) fn families(offers: &[AdvertisedRoute]) -> ByFamily<bool> {
    let exits = || {
        offers
            .iter()
            .filter(|offer| offer.is_exit())
            .map(|offer| offer.prefix.addr())
    };
    ByFamily {
        v4: exits().any(|ip| ip.is_ipv4()),
        v6: exits().any(|ip| ip.is_ipv6()),
    }
}
