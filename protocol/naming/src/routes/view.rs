//! Describes the subnet routes and their problems to people.

use super::{Context, Naming, RouteRefusal, RouteState};
use component::ConnectState;
use ipnet::IpNet;
use membership::{Members, Property};
use problem::Problem;
use std::collections::{BTreeMap, BTreeSet};
use wire::record::AdvertisedRoute;
use wire::{Name, NodeId};

/// A prefix that a node is a router for, or wants to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteView {
    pub prefix: IpNet,
    /// The state of the route on this machine.
    pub state: RouteState,
    /// Whether packets to it are dropped because it has no usable router.
    pub is_blocked: bool,
    /// Its routers, ordered by id.
    pub routers: Vec<RouterView>,
}

/// A router of a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouterView {
    pub node: NodeId,
    pub name: Name,
    /// The route that it advertises; `None` if it does not advertise one.
    pub offer: Option<AdvertisedRoute>,
    /// Whether an admin has approved it.
    pub is_approved: bool,
    /// Whether an admin has declined it, so that it no longer waits for an approval.
    pub is_declined: bool,
    /// Its place among the routers that admins prefer, starting with 0.
    pub rank: Option<usize>,
    /// Why it cannot forward the prefix.
    pub problem: Option<Problem>,
}

impl Naming {
    pub(crate) fn routes(&self, members: &Members) -> Vec<RouteView> {
        let mut views = BTreeMap::<IpNet, Vec<RouterView>>::new();
        let approved = members.with(Property::Prefixes).map(|claims| claims.node);
        let nodes: BTreeSet<NodeId> = approved
            .chain(self.subnets.offers.keys().copied())
            .collect();
        for claims in nodes.iter().filter_map(|node| members.credentials(node)) {
            let offers = self.subnets.offers.get(&claims.node).into_iter().flatten();
            let offered = offers
                .filter(|offer| !offer.is_exit())
                .map(|offer| offer.prefix);
            // List offers that no admin has approved, and approvals that the node does not offer.
            let prefixes: BTreeSet<IpNet> = offered.chain(claims.routed_prefixes()).collect();
            for prefix in prefixes {
                let is_approved = claims.prefixes.contains(&prefix);
                let machine = members.ledger().machine_id(&claims.node);
                views.entry(prefix).or_default().push(RouterView {
                    node: claims.node,
                    name: claims.name.clone(),
                    offer: self.subnets.offer(&claims.node, &prefix),
                    is_approved,
                    is_declined: !is_approved && self.subnets.rules.is_declined(prefix, &machine),
                    rank: self.rank(&prefix, &claims.node, members),
                    problem: self.router_problem(&claims.node, &claims.name, &prefix),
                });
            }
        }

        let view = |(prefix, routers)| {
            // Only approved prefixes have a state.
            let state = self
                .subnets
                .states
                .get(&prefix)
                .cloned()
                .unwrap_or(RouteState::PendingApproval);
            RouteView {
                prefix,
                state,
                is_blocked: self.subnets.emitted.blocks(&prefix),
                routers,
            }
        };
        views.into_iter().map(view).collect()
    }

    /// One problem for each subnet around this machine that it cannot reach, because no router
    /// answers or the machine does not accept it.
    pub(crate) fn lost_surroundings(&self, context: Context<'_>) -> Vec<Problem> {
        let is_silent = |node: &NodeId| {
            context.peers.get(node).is_some_and(|peer| {
                !peer.is_connected() && peer.connect_state() != ConnectState::Idle
            })
        };
        let is_lost = |(prefix, state): &(&IpNet, &RouteState)| match state {
            RouteState::Active(router) => is_silent(router),
            RouteState::Serving | RouteState::Rejected(RouteRefusal::Network) => false,
            RouteState::PendingApproval | RouteState::Rejected(_) => {
                self.subnets.emitted.blocks(prefix)
            }
        };

        let is_around = |prefix: &&IpNet| {
            self.subnets.is_nearby(prefix) && self.subnets.conflict_of(prefix).is_none()
        };
        let lost = self
            .subnets
            .states
            .iter()
            .filter(is_lost)
            .map(|(prefix, _)| prefix)
            .filter(is_around);

        let problem = |prefix: &IpNet| Problem::LocalSubnetUnreachable {
            prefix: prefix.to_string(),
            direct: self.subnets.consent.direct_with(prefix),
        };
        lost.map(problem).collect()
    }

    /// One problem for each approved prefix that is rejected, unless the owner does not want it.
    pub(crate) fn refused_routes(&self, context: Context<'_>) -> Vec<Problem> {
        self.subnets
            .states
            .iter()
            .filter_map(|(prefix, state)| match state {
                RouteState::Rejected(
                    RouteRefusal::NotAccepted | RouteRefusal::Direct | RouteRefusal::PublicMember,
                )
                | RouteState::Active(_)
                | RouteState::Serving
                | RouteState::PendingApproval => None,
                RouteState::Rejected(RouteRefusal::PublicAddresses) => {
                    Some(Problem::PublicRouteRejected {
                        prefix: prefix.to_string(),
                        accept: self.subnets.consent.accepted_with(prefix),
                    })
                }
                // A laptop at home reaches the subnet of its server without the mesh.
                RouteState::Rejected(RouteRefusal::Local(other))
                    if self.subnets.consent.networks.local.contains(other)
                        && !self.is_router_elsewhere(prefix, context) =>
                {
                    None
                }
                RouteState::Rejected(refusal) => Some(Problem::RouteRejected {
                    prefix: prefix.to_string(),
                    reason: refusal.to_string(),
                }),
            })
            .collect()
    }

    /// Whether the router of a prefix is connected, and not in one of this machine's local networks.
    fn is_router_elsewhere(&self, prefix: &IpNet, context: Context<'_>) -> bool {
        let router = self.best_router(prefix, None, context);
        let peer = router.and_then(|router| context.peers.get(&router));
        let local = &self.subnets.consent.networks.local;
        let is_local = |ip| local.iter().any(|network| network.contains(&ip));
        match peer
            .filter(|it| it.is_connected())
            .and_then(|it| it.primary())
        {
            Some(nat::Remote::Udp { address, .. }) => {
                wire::address::is_internet(address.ip()) && !is_local(address.ip())
            }
            Some(nat::Remote::Circuit(_)) => true,
            Some(nat::Remote::Stream(_)) | None => false,
        }
    }
}
