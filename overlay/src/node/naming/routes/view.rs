//! The status of subnets and their routers, for users and programs.

use super::{Naming, RouteRefusal, RouteState};
use crate::members::Members;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use wire::record::AdvertisedRoute;
use wire::{Name, NodeId};

/// A prefix that a node is a router for, or wants to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteView {
    /// The prefix.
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
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: Name,
    /// The route that it advertises; `None` if it does not advertise one.
    pub offer: Option<AdvertisedRoute>,
    /// Whether an admin has approved it.
    pub is_approved: bool,
}

impl Naming {
    pub(crate) fn routes(&self, members: &Members) -> Vec<RouteView> {
        let mut views = BTreeMap::<IpNet, Vec<RouterView>>::new();
        for claims in members.iter() {
            let offers = self.subnets.offers.get(&claims.node).into_iter().flatten();
            let offered = offers.filter(|offer| !offer.is_exit()).map(|offer| offer.prefix);
            let prefixes: BTreeSet<IpNet> = offered.chain(claims.routed_prefixes()).collect();
            for prefix in prefixes {
                views.entry(prefix).or_default().push(RouterView {
                    node: claims.node,
                    name: claims.name.clone(),
                    offer: self.subnets.offer(&claims.node, &prefix),
                    is_approved: claims.prefixes.contains(&prefix),
                });
            }
        }
        let view = |(prefix, routers)| {
            let state = self.subnets.states.get(&prefix).cloned().unwrap_or(RouteState::PendingApproval);
            RouteView { prefix, state, is_blocked: self.subnets.emitted.blocked.contains(&prefix), routers }
        };
        views.into_iter().map(view).collect()
    }

    /// One sentence for each approved prefix that is rejected, unless the owner does not want it.
    pub(crate) fn refused_routes(&self) -> impl Iterator<Item = String> {
        self.subnets.states.iter().filter_map(|(prefix, state)| match state {
            RouteState::Rejected(RouteRefusal::NotAccepted | RouteRefusal::PublicMember)
            | RouteState::Active(_)
            | RouteState::Serving
            | RouteState::PendingApproval => None,
            RouteState::Rejected(RouteRefusal::PublicAddresses) => Some(format!(
                "The route to {prefix} is rejected, because it contains public addresses. Packets to it do not use the mesh. To accept it, set {} and run `hopmesh reload`.",
                self.subnets.consent.setting_with(prefix)
            )),
            RouteState::Rejected(refusal) => Some(format!("The route to {prefix} is rejected: {refusal}.")),
        })
    }
}
