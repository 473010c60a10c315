//! The routes that the host needs for the mesh and for subnets.
//!
//! ```text
//! networks of this machine          ──▶ their own routes, except for addresses of members and narrower subnets
//! members in ceded prefixes         ──▶ dropped; on a public member, the machine's own routes
//! the mesh, active subnets          ──▶ the interface
//! approved subnets without a route  ──▶ dropped
//! approved subnets, not accepted    ──▶ dropped; on a public member, the machine's own routes
//! ```

use super::{Context, Naming, RouteRefusal, RouteState};
use crate::routes::consent::is_narrow;
use ipnet::IpNet;
use membership::{Members, Property};
use problem::Problem;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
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
    /// The addresses that both claim, if the gateway or a name server has them. They are in `local`,
    /// but get only DNS, DHCP and ICMP.
    pub essential: Vec<IpNet>,
    /// Approved subnets that this machine does not accept, or whose routers it may not use, as after
    /// its revocation. Packets to them must not pass the gateway.
    pub unaccepted: Vec<IpNet>,
    /// The prefixes for which that holds while the node is stopped.
    pub fenced: Box<Fenced>,
    /// Parts of the mesh's prefixes and of subnets that this machine reaches without the mesh.
    pub local: Vec<IpNet>,
    /// Subnets that this machine is a router for, and the default routes if it is an exit.
    pub served: Vec<AdvertisedRoute>,
    /// Whether the mesh carries this machine's broadcasts.
    pub carries_broadcast: bool,
}

impl HostRoutes {
    /// Whether the packets to an approved subnet are dropped.
    pub(super) fn blocks(&self, subnet: &IpNet) -> bool {
        self.blocked.contains(subnet) || self.unaccepted.contains(subnet)
    }
}

/// The destinations that a machine reaches through the mesh, on an attached network, or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fenced {
    /// The network's own prefixes.
    pub ranges: Vec<IpNet>,
    /// Approved subnets.
    pub subnets: Vec<IpNet>,
    /// The machine's name servers within these prefixes.
    pub name_servers: Vec<IpAddr>,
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
        let taken: Vec<IpNet> = of(|state| matches!(state, RouteState::Active(_))).collect();
        let mut local = self.local_parts(&network, &taken, &blocked);
        let mesh = network
            .into_iter()
            .filter(|prefix| !local.contains(prefix))
            .collect();

        let [members, essential, contested] = self.members_within(&local, context.members);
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
        let fenced = Box::new(self.fenced(context.members));
        let is_routed = |it: &IpNet| consent.accepts(it) && self.subnets.states.contains_key(it);
        let subnets = fenced.subnets.iter().copied();
        HostRoutes {
            unaccepted: subnets.filter(|it| !is_routed(it)).collect(),
            fenced,
            essential,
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

    /// The members' addresses within local networks: those that lead into the mesh, the contested
    /// ones of the gateway and the name servers, and the other contested ones.
    fn members_within(&self, local: &BTreeSet<IpNet>, members: &Members) -> [Vec<IpNet>; 3] {
        let (own, consent) = (members.own(), &self.subnets.consent);
        let is_local = |address: &IpNet| local.iter().any(|part| part.contains(address));
        let within = self
            .member_prefixes(local, members)
            .filter(|it| own.is_of_network(it) && is_local(it));
        let (granted, contested): (Vec<IpNet>, Vec<IpNet>) =
            within.partition(|it| consent.grants(it));

        // Neither side gets a contested address: an admin could pose as the router, and a DHCP
        // server as a member. On a public member, the address is not even blocked.
        let is_host = |prefix: &IpNet| prefix.prefix_len() == prefix.max_prefix_len();
        let (essential, contested): (Vec<IpNet>, Vec<IpNet>) = contested
            .into_iter()
            .filter(|it| is_host(it) && !consent.is_public)
            .partition(|it| consent.is_gateway_or_name_server(it.addr()));
        [granted, essential, contested]
    }

    /// The parts of the network's prefixes and of subnets that this machine reaches without the mesh.
    fn local_parts(
        &self,
        network: &[IpNet],
        taken: &[IpNet],
        blocked: &[IpNet],
    ) -> BTreeSet<IpNet> {
        let subnets = &self.subnets;
        let mut parts = BTreeSet::from_iter(subnets.consent.ceded.iter().copied());
        for prefix in network {
            parts.extend(subnets.reached().filter_map(|it| overlap(prefix, &it)));
        }
        for subnet in taken.iter().chain(blocked) {
            let rivals = subnets.rivals_of(*subnet);
            parts.extend(rivals.filter_map(|it| overlap(subnet, &it)));
        }

        // A DHCP server can name a name server anywhere, so only those near this machine count.
        for subnet in blocked.iter().filter(|it| subnets.is_nearby(it)) {
            let servers = subnets.consent.networks.name_servers.iter().copied();
            parts.extend(servers.filter(|it| subnet.contains(it)).map(IpNet::from));
        }
        parts
    }

    /// Strangers choose the prefixes of an open network, so a public member fences off only those
    /// that it has granted.
    fn fenced(&self, members: &Members) -> Fenced {
        let (own, consent) = (members.own(), &self.subnets.consent);
        let mut ranges = own.network_prefixes().to_vec();
        ranges.retain(|range| !consent.is_public || consent.grants(range));

        // A suspension or a ledger in doubt ends no approval.
        let routers = members.known_with(Property::Prefixes);
        let routers = routers.filter(|router| !members.is_former(&router.node));
        let approved = BTreeSet::from_iter(routers.flat_map(Claims::routed_prefixes));
        let mut subnets = Vec::from_iter(approved);
        subnets.retain(|subnet| {
            (!consent.is_public || consent.accepts(subnet))
                && !consent.is_direct(subnet)
                && !own.prefixes.contains(subnet)
        });

        let mut name_servers = consent.networks.name_servers.clone();
        name_servers.retain(|server| ranges.iter().chain(&subnets).any(|it| it.contains(server)));
        Fenced {
            ranges,
            subnets,
            name_servers,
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
            RouteRefusal::NotAccepted
            | RouteRefusal::Direct
            | RouteRefusal::PublicMember
            | RouteRefusal::PublicAddresses,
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
