//! The routes that the host needs for the mesh and for subnets.
//!
//! ```text
//! networks of this machine          ──▶ their own routes, except for addresses of members and narrower subnets
//! members in ceded prefixes         ──▶ dropped; on a public member, the machine's own routes
//! the mesh, active subnets          ──▶ the interface
//! approved subnets without a route  ──▶ dropped
//! ```

use super::consent::is_narrow;
use super::{Context, Naming, RouteRefusal, RouteState};
use crate::members::Members;
use ipnet::IpNet;
use problem::Problem;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use wire::Claims;
use wire::address::ipv6_prefix;
use wire::record::AdvertisedRoute;

/// The routes that the host needs for the mesh and for subnets. The longest prefix wins.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HostRoutes {
    /// Prefixes of the mesh, except those that belong entirely to a network of this machine. They
    /// are routed to the interface.
    pub mesh: Vec<IpNet>,
    /// Addresses of members within this machine's own networks. They are routed to the interface.
    pub members: Vec<IpNet>,
    /// Subnets that other nodes are routers for. They are routed to the interface.
    pub taken: Vec<IpNet>,
    /// Those of them that overlap with a local network. Their hosts may also connect to this
    /// machine without the mesh.
    pub nearby: Vec<IpNet>,
    /// Approved subnets without a usable router, and addresses that both a member and a local
    /// network claim. Packets to them are dropped.
    pub blocked: Vec<IpNet>,
    /// Parts of the mesh's prefixes and of subnets that this machine reaches without the mesh.
    pub local: Vec<IpNet>,
    /// Subnets that this machine is a router for, and the default routes if it is an exit.
    pub served: Vec<AdvertisedRoute>,
    /// Whether the mesh carries this machine's broadcasts.
    pub carries_broadcast: bool,
}

/// The addresses that the network has on this machine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HostAddresses {
    /// This node's addresses, IPv4 first, each with the prefix length of its network. One that is
    /// ceded is left out.
    pub own: Vec<IpNet>,
    /// Parts of the network's own prefixes that do not lead into the mesh. DNS must not answer with
    /// or for them.
    pub ceded: Vec<IpNet>,
}

impl Naming {
    pub(crate) fn host_addresses(&self, claims: &Claims) -> HostAddresses {
        let consent = &self.subnets.consent;
        let v6 = IpNet::new_assert(
            claims.ipv6().into(),
            ipv6_prefix(&claims.network).prefix_len(),
        );
        let both = [IpNet::V4(claims.ipv4), v6].into_iter();
        let (own, withheld): (Vec<_>, Vec<_>) =
            both.partition(|own| consent.grants(&own.addr().into()));
        // Without an address of our own, no member can be reached in that family.
        let ceded = withheld
            .iter()
            .map(IpNet::trunc)
            .chain(consent.ceded.iter().copied())
            .collect();
        HostAddresses { own, ceded }
    }

    pub(super) fn host_routes(&self, carries_broadcast: bool, context: Context<'_>) -> HostRoutes {
        let of = |wanted: fn(&RouteState) -> bool| {
            self.subnets
                .states
                .iter()
                .filter(move |(_, state)| wanted(state))
                .map(|(prefix, _)| *prefix)
        };

        let own = context.own();
        let consent = &self.subnets.consent;
        let exit = self
            .subnets
            .own
            .iter()
            .filter(|offer| offer.is_exit() && !context.is_revoked);

        // Approved routers of a prefix do not drop packets to it, because they may reach it without
        // the mesh.
        let is_blocked = |prefix: &IpNet| consent.accepts(prefix) && !own.prefixes.contains(prefix);
        let mut blocked: Vec<IpNet> = of(is_lost).filter(is_blocked).collect();

        let network = own.network_prefixes();
        let parts = network.iter().flat_map(|prefix| {
            self.subnets
                .reached()
                .filter_map(|reached| overlap(prefix, &reached))
        });
        let taken: Vec<IpNet> = of(|state| matches!(state, RouteState::Active(_))).collect();
        let subnet_parts = taken.iter().chain(&blocked).flat_map(|subnet| {
            self.subnets
                .rivals_of(*subnet)
                .filter_map(|rival| overlap(subnet, &rival))
        });

        let mut local: BTreeSet<IpNet> = parts
            .chain(subnet_parts)
            .chain(consent.ceded.iter().copied())
            .collect();
        let mesh = network
            .into_iter()
            .filter(|prefix| !local.contains(prefix))
            .collect();

        let is_local = |address: &IpNet| local.iter().any(|part| part.contains(address));
        let within = self
            .member_prefixes(&local, context.members)
            .filter(|it| own.is_of_network(it) && is_local(it));
        let (members, contested): (Vec<IpNet>, Vec<IpNet>) =
            within.partition(|it| consent.grants(it));

        // Neither side gets a contested address: an admin could pose as the router, and a DHCP
        // server as a member. On a public member, the address is not even blocked.
        let is_host = |prefix: &IpNet| prefix.prefix_len() == prefix.max_prefix_len();
        let contested: Vec<IpNet> = contested
            .into_iter()
            .filter(|it| is_host(it) && !consent.is_public)
            .collect();
        local.retain(|part| !members.contains(part) && !contested.contains(part));
        blocked.extend(contested);

        let nearby = taken
            .iter()
            .copied()
            .filter(|subnet| self.subnets.is_nearby(subnet))
            .collect();
        let served = of(|state| matches!(state, RouteState::Serving))
            .filter_map(|prefix| self.subnets.offer(&own.node, &prefix))
            .chain(exit.copied())
            .collect();
        HostRoutes {
            mesh,
            members,
            nearby,
            taken,
            blocked,
            local: local.into_iter().collect(),
            served,
            carries_broadcast,
        }
    }

    /// The addresses of the members within some prefixes, and those of all guests.
    fn member_prefixes(
        &self,
        within: &BTreeSet<IpNet>,
        members: &Members,
    ) -> impl Iterator<Item = IpNet> + use<> {
        let guests = self
            .guests(members)
            .into_iter()
            .flat_map(|guest| guest.addresses())
            .map(IpNet::from);
        let owners = within.iter().flat_map(|part| members.owners_within(*part));
        let prefixes: BTreeSet<IpNet> = owners.map(|(prefix, _)| prefix).collect();
        prefixes.into_iter().chain(guests)
    }

    /// Whether a datagram to this address would travel through the mesh that it is supposed to
    /// carry, or the address is this machine's in another mesh. An address in the mesh's range may
    /// also belong to a host on the local network, for example in a hotel that uses the same range.
    pub(crate) fn is_inside(&self, address: SocketAddr, members: &Members) -> bool {
        let ip = address.ip();
        let consent = &self.subnets.consent;
        let is_nearby = || {
            consent
                .networks
                .attached
                .iter()
                .any(|prefix| prefix.contains(&ip))
        };
        let belongs_to_member = || members.owner_around(ip).is_some();
        let is_ours = members.is_inside(ip)
            && consent.grants(&ip.into())
            && (!is_nearby() || belongs_to_member());
        is_ours || consent.networks.mesh_addresses.contains(&ip)
    }

    /// The problem if the mesh overlaps with a network of this machine, or with the internet.
    pub(crate) fn range_problem(&self, members: &Members) -> Option<Problem> {
        let consent = &self.subnets.consent;
        let ranges = members.own().network_prefixes();
        let overlap_with = |others: &[IpNet]| {
            ranges.into_iter().find_map(|range| {
                let other = others
                    .iter()
                    .find(|other| overlap(&range, other).is_some())?;
                Some((range, *other))
            })
        };

        if let Some((range, part)) = overlap_with(&consent.ceded) {
            return Some(Problem::RangeInOtherUse {
                range: range.to_string(),
                part: part.to_string(),
                uses: consent.other_uses(&range),
                is_blocked: !consent.is_public,
                accept: consent.accepted_with(&range),
            });
        }

        // Hotels and VPNs claim wide networks, and use little of them.
        let narrow = consent.networks.attached.iter().copied().filter(is_narrow);
        let (range, other) = overlap_with(&Vec::from_iter(narrow))?;
        if consent.accept.iter().flatten().any(|named| *named == range) {
            return None;
        }
        Some(Problem::RangeOverlapsLocalNetwork {
            range: range.to_string(),
            local: other.to_string(),
        })
    }
}

/// Whether an approved prefix should have a router here and has none.
fn is_lost(state: &RouteState) -> bool {
    match state {
        RouteState::PendingApproval
        | RouteState::Rejected(RouteRefusal::Network | RouteRefusal::Local(_)) => true,
        RouteState::Active(_)
        | RouteState::Serving
        | RouteState::Rejected(
            RouteRefusal::NotAccepted | RouteRefusal::PublicMember | RouteRefusal::PublicAddresses,
        ) => false,
    }
}

/// The intersection of two prefixes: the longer one, or `None`.
pub(super) fn overlap(one: &IpNet, other: &IpNet) -> Option<IpNet> {
    if one.contains(other) {
        Some(*other)
    } else {
        other.contains(one).then_some(*one)
    }
}
