//! The routes that the host needs for the mesh and for subnets.
//!
//! ```text
//! networks of this machine          ──▶ their own routes, except for addresses of members
//! the mesh, active subnets          ──▶ the interface
//! approved subnets without a route  ──▶ dropped
//! ```

use super::{Naming, NamingContext, RouteRefusal, RouteState};
use crate::members::Members;
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use wire::record::AdvertisedRoute;

/// The routes that the host needs for the mesh and for subnets. The longest prefix wins.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HostRoutes {
    /// Prefixes of the mesh, except those that belong entirely to a network of this machine. They are routed to the
    /// interface.
    pub mesh: Vec<IpNet>,
    /// Addresses of members within this machine's own networks. They are routed to the interface.
    pub members: Vec<IpNet>,
    /// Subnets that other nodes are routers for. They are routed to the interface.
    pub taken: Vec<IpNet>,
    /// Approved subnets without a usable router. Packets to them are dropped.
    pub blocked: Vec<IpNet>,
    /// Parts of the mesh's prefixes and of blocked subnets that this machine reaches without the mesh.
    pub local: Vec<IpNet>,
    /// Subnets that this machine is a router for, and the default routes if it is an exit.
    pub served: Vec<AdvertisedRoute>,
}

impl Naming {
    pub(super) fn host_routes(&self, around: NamingContext<'_>) -> HostRoutes {
        let of = |wanted: fn(&RouteState) -> bool| {
            self.subnets.judged.iter().filter(move |(_, state)| wanted(state)).map(|(prefix, _)| *prefix)
        };
        let own = around.own();
        let exit = self.subnets.own.iter().filter(|offer| offer.is_exit() && !around.is_revoked);
        // Approved routers of a prefix do not drop packets to it, because they may reach it without the mesh.
        let is_blocked = |prefix: &IpNet| self.subnets.accepts(prefix) && !own.prefixes.contains(prefix);
        let blocked: Vec<IpNet> = of(is_lost).filter(is_blocked).collect();
        let network = own.network_prefixes();
        let parts = network
            .iter()
            .chain(&blocked)
            .flat_map(|prefix| self.subnets.reached().filter_map(|reached| overlap(prefix, &reached)));
        let mut local: BTreeSet<IpNet> = parts.collect();
        let mesh = network.into_iter().filter(|prefix| !local.contains(prefix)).collect();
        // A member's address belongs to the member, even within a network of this machine. Otherwise a DHCP server
        // could redirect packets for the member to itself.
        let is_local = |address: &IpNet| local.iter().any(|part| part.contains(address));
        let members: Vec<IpNet> = self.member_prefixes(around.members).filter(is_local).collect();
        local.retain(|part| !members.contains(part));
        HostRoutes {
            mesh,
            members,
            taken: of(|state| matches!(state, RouteState::Active(_))).collect(),
            blocked,
            local: local.into_iter().collect(),
            served: of(|state| matches!(state, RouteState::Serving))
                .filter_map(|prefix| self.subnets.offer(&own.node, &prefix))
                .chain(exit.copied())
                .collect(),
        }
    }

    /// The addresses of members and their guests.
    fn member_prefixes(&self, members: &Members) -> impl Iterator<Item = IpNet> {
        let guests = self.guests(members).into_iter().flat_map(|guest| guest.addresses).map(IpNet::from);
        members.owners().map(|(prefix, _)| prefix).chain(guests)
    }

    /// Whether a datagram to this address would travel through the mesh that it is supposed to carry. An address in the
    /// mesh's range may also belong to a host on the local network, for example in a hotel that uses the same range.
    pub(in crate::node) fn is_inside(&self, address: SocketAddr, members: &Members) -> bool {
        let ip = address.ip();
        let is_nearby = || self.subnets.attached.iter().any(|prefix| prefix.contains(&ip));
        let is_members = || members.owners().any(|(prefix, _)| prefix.contains(&ip));
        members.is_inside(ip) && (!is_nearby() || is_members())
    }

    /// One sentence if a network of this machine overlaps with the mesh.
    pub(in crate::node) fn range_problem(&self, members: &Members) -> Option<String> {
        let (range, other) = members.own().claims().network_prefixes().into_iter().find_map(|range| {
            let other = self.subnets.attached.iter().find(|other| overlap(&range, other).is_some())?;
            Some((range, *other))
        })?;
        Some(format!(
            "The network's range {range} overlaps with {other}, to which this machine is connected, so machines there that have the address of a member are not reachable. Renumber {other}, or create a new Hopmesh network with another `network.ipv4_range`."
        ))
    }
}

/// Whether an approved prefix should have a router here and has none.
fn is_lost(state: &RouteState) -> bool {
    match state {
        RouteState::PendingApproval
        | RouteState::Rejected(RouteRefusal::Network | RouteRefusal::Local(_)) => true,
        RouteState::Active(_) | RouteState::Serving | RouteState::Rejected(RouteRefusal::NotAccepted) => {
            false
        }
    }
}

/// The intersection of two prefixes: the longer one, or `None`.
pub(super) fn overlap(one: &IpNet, other: &IpNet) -> Option<IpNet> {
    match (one.contains(other), other.contains(one)) {
        (true, _) => Some(*other),
        (false, true) => Some(*one),
        (false, false) => None,
    }
}
