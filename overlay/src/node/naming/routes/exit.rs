//! Exits: members that route other members' internet traffic, and the one that this machine has
//! chosen.
//!
//! The choice remains valid while the exit is unavailable; packets to the internet are dropped
//! then. The host decides which of this machine's packets enter the mesh at all (`src/host`).

use super::{Context, Naming};
use crate::tables::{ByFamily, Routes};
use problem::{ExitAbsence, Problem};
use wire::record::AdvertisedRoute;
use wire::{Name, NodeId};

/// The state of an exit.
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
    /// It is no longer a member.
    Gone,
}

/// An exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExitView {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: Name,
    /// Whether packets can leave through it.
    pub state: ExitState,
    /// The address families that it supports.
    pub families: ByFamily<bool>,
    /// Whether this machine has chosen it.
    pub is_chosen: bool,
    /// Why it cannot forward.
    pub problem: Option<Problem>,
}

impl Naming {
    pub(crate) fn handle_exit(&mut self, exit: Option<NodeId>) {
        self.subnets.exit = exit;
        self.outdate_routes();
    }

    pub(crate) fn is_chosen_exit(&self, node: &NodeId) -> bool {
        self.subnets.exit == Some(*node)
    }

    /// Whether a node advertises itself as an exit.
    pub(crate) fn is_exit(&self, node: &NodeId) -> bool {
        self.families_of(node) != ByFamily::default()
    }

    pub(crate) fn exit(&self, context: Context<'_>) -> Option<ExitView> {
        self.subnets.exit.map(|node| self.exit_view(node, context))
    }

    pub(crate) fn exits(&self, context: Context<'_>) -> Vec<ExitView> {
        let own = context.own().node;
        let others = self
            .subnets
            .offers
            .keys()
            .filter(|node| **node != own && self.is_exit(node));
        let mut nodes: Vec<NodeId> = others.copied().collect();
        nodes.extend(self.subnets.exit.filter(|chosen| !nodes.contains(chosen)));
        let mut views: Vec<ExitView> = nodes
            .into_iter()
            .map(|node| self.exit_view(node, context))
            .collect();
        views.sort_by(|one, other| (&one.name, one.node).cmp(&(&other.name, other.node)));
        views
    }

    /// The reason why packets to the internet are being dropped.
    pub(crate) fn exit_problem(&self, context: Context<'_>) -> Option<Problem> {
        let ExitView {
            name,
            state,
            problem,
            ..
        } = self.exit(context)?;
        let cause = match state {
            ExitState::Reached => return problem,
            ExitState::Idle | ExitState::Silent => ExitAbsence::Silent,
            ExitState::NotOffered => ExitAbsence::NotOffered,
            ExitState::Gone => ExitAbsence::Removed,
        };
        Some(Problem::ExitUnavailable {
            exit: name.to_string(),
            cause,
        })
    }

    fn exit_view(&self, node: NodeId, context: Context<'_>) -> ExitView {
        let peer = context.peers.get(&node);
        let is_chosen = self.subnets.exit == Some(node);
        let is_reached = peer.is_some_and(|peer| peer.is_connected() && !peer.paths.is_overdue());

        let state = if context.credentials(&node).is_none() {
            ExitState::Gone
        } else if !self.is_exit(&node) {
            ExitState::NotOffered
        } else if is_reached {
            ExitState::Reached
        } else if !is_chosen && peer.is_none_or(|peer| !peer.is_connected() && !peer.is_missing()) {
            ExitState::Idle
        } else {
            ExitState::Silent
        };

        let name = context.members.name_of(&node);
        ExitView {
            node,
            problem: self.exit_fault(&node, &name),
            name,
            state,
            families: self.families_of(&node),
            is_chosen,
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
        routes.is_exit = families(&self.subnets.emitted.served);
        // If the node is no longer a member, it has no advertised routes.
        let Some(exit) = self.subnets.exit else {
            return;
        };
        let Some(position) = context.peers.get(&exit).map(|peer| peer.position) else {
            return;
        };
        let ByFamily { v4, v6 } = self.families_of(&exit);
        routes.exit = ByFamily {
            v4: v4.then_some(position),
            v6: v6.then_some(position),
        };
    }
}

fn families(offers: &[AdvertisedRoute]) -> ByFamily<bool> {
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
