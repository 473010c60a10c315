//! Which addresses the machine's owner lets the network have.
//!
//! | | invited member | public member |
//! |---|---|---|
//! | subnets, unless `routes.accept` is set | private ones | none |
//! | a range that is public, or overlaps when joining | the machine does not join | ceded |
//! | parts of the range in a local network | ceded, unless that network is wide | ceded |
//! | parts of the range in another route or mesh | members keep their addresses | ceded |
//!
//! Nothing is ceded of a range that `routes.accept` names. No admin can change a member's range or
//! make a public member an invited one, so all this depends only on the machine and on how it
//! joined.

use crate::routes::host::overlap;
use ipnet::IpNet;
use routing::RouteTable;
use std::collections::BTreeSet;
use std::net::IpAddr;
use wire::Claims;
use wire::address::{PRIVATE, is_private_range};

/// A local network with a shorter prefix, for IPv4 and IPv6, is wide. Hotels and VPNs claim
/// 10.0.0.0/8 and use little of it.
const NARROW_LENGTH_MIN: [u8; 2] = [16, 48];

/// The networks and name servers that this machine reaches without this mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNetworks {
    /// Networks in which it has an address or which it reaches through a tunnel, including other
    /// meshes.
    pub attached: Vec<IpNet>,
    /// The attached networks that are not meshes, and the address of the machine's router.
    pub local: Vec<IpNet>,
    /// Prefixes of its other routes. A DHCP server can choose these freely.
    pub routed: Vec<IpNet>,
    /// The addresses of its name servers.
    pub name_servers: Vec<IpAddr>,
    /// Its addresses in the local networks.
    pub local_addresses: Vec<IpAddr>,
    /// Its addresses in other meshes, which it never advertises.
    pub mesh_addresses: Vec<IpAddr>,
    /// `routes.direct`: the subnets within these prefixes follow the machine's own routes.
    pub direct: Vec<IpNet>,
}

/// The addresses that a network may have on this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Consent {
    pub(super) networks: HostNetworks,
    /// `routes.accept`, if the owner has set it.
    pub(super) accept: Option<Vec<IpNet>>,
    /// The network's range and subnets with public addresses, if an earlier version has accepted
    /// them. They are accepted by default.
    pub(super) inherited: Vec<IpNet>,
    pub(super) is_public: bool,
    /// The network's own prefixes, except those that `accept` names.
    unnamed: Vec<IpNet>,
    /// The parts of these in which the network gets no address.
    pub(super) ceded: Vec<IpNet>,
}

impl Consent {
    /// The consent of the member with these claims. `accept` is `routes.accept`, if the owner has
    /// set it.
    #[must_use]
    pub fn new(networks: HostNetworks, accept: Option<Vec<IpNet>>, own: &Claims) -> Self {
        let is_public = own.roles.is_public();
        let is_named = |range: &IpNet| accept.iter().flatten().any(|named| named == range);
        let unnamed: Vec<IpNet> = own
            .network_prefixes()
            .into_iter()
            .filter(|it| !is_named(it))
            .collect();

        let rivals: Vec<IpNet> = if is_public {
            let used = || {
                networks
                    .attached
                    .iter()
                    .chain(&networks.local)
                    .chain(&networks.routed)
            };
            // While a part of the range is in use, its fallback route in the main table overrides
            // the default route for the whole range.
            let is_far = |server: &&IpAddr| !used().any(|prefix| prefix.contains(*server));
            let has_far_server = |range: &IpNet| {
                networks
                    .name_servers
                    .iter()
                    .filter(is_far)
                    .any(|it| range.contains(it))
            };
            let whole = unnamed
                .iter()
                .filter(|range| !is_private_range(range) || has_far_server(range));
            whole.chain(used()).copied().collect()
        } else {
            networks.local.iter().copied().filter(is_narrow).collect()
        };

        let parts = unnamed
            .iter()
            .flat_map(|range| rivals.iter().filter_map(|rival| overlap(range, rival)));
        let ceded = parts.collect::<BTreeSet<IpNet>>().into_iter().collect();
        Self {
            networks,
            accept,
            inherited: vec![],
            is_public,
            unnamed,
            ceded,
        }
    }

    /// Keeps what an earlier version has accepted, unless the owner has set `routes.accept` or
    /// joined with a link.
    pub(super) fn inherit(&mut self, inherited: Vec<IpNet>) {
        if self.accept.is_none() && !self.is_public {
            self.ceded
                .retain(|part| !inherited.iter().any(|prefix| prefix.contains(part)));
        }
        self.inherited = inherited;
    }

    /// Words for each thing that has addresses in a range of the network, for this machine.
    pub(super) fn other_uses(&self, range: &IpNet) -> Vec<String> {
        let HostNetworks {
            attached,
            local,
            routed,
            name_servers,
            ..
        } = &self.networks;
        let is_ceded =
            |other: &&IpNet| overlap(range, other).is_some_and(|part| self.ceded.contains(&part));
        let connected: BTreeSet<&IpNet> = attached.iter().chain(local).filter(is_ceded).collect();

        let mut uses = Vec::from_iter(connected.iter().map(|other| {
            if other.prefix_len() == other.max_prefix_len() {
                format!("the router {}", other.addr())
            } else {
                format!("the connected network {other}")
            }
        }));
        if self.is_public {
            let routes = routed.iter().filter(is_ceded);
            uses.extend(routes.map(|other| format!("the route to {other}")));
            let servers = name_servers.iter().filter(|it| range.contains(*it));
            uses.extend(servers.map(|server| format!("the name server {server}")));
            if !is_private_range(range) {
                uses.push("public addresses of the internet".to_owned());
            }
        }
        uses
    }

    /// Why this machine must not join with an invite, and how its owner can consent. A public
    /// member can always join, because it cedes whatever conflicts.
    #[must_use]
    pub fn objection(&self) -> Option<String> {
        if self.is_public {
            return None;
        }

        self.unnamed.iter().find_map(|range| {
            let mut attached = self.networks.attached.iter();
            let conflict = match attached.find(|other| overlap(range, other).is_some()) {
                Some(other) => format!("overlaps with {other}, to which this machine is connected"),
                None if is_private_range(range) => return None,
                None => "contains public addresses".to_owned(),
            };
            Some(format!(
                "the network's range {range} {conflict}. To let its members have addresses there, \
                 set {} in the configuration, and join again with the same invite",
                problem::accept_setting(&self.accepted_with(range))
            ))
        })
    }

    /// The addresses at which the machine receives packets in its local networks: its own, and the
    /// first and last of each subnet, which are for broadcast or for routers (RFC 4291 section
    /// 2.6.1). A subnet of two addresses has neither (RFC 3021, RFC 6164).
    pub fn receiving_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let own = &self.networks.local_addresses;
        let subnets = self.networks.local.iter().filter(|subnet| {
            subnet.prefix_len() + 1 < subnet.max_prefix_len()
                && own.iter().any(|address| subnet.contains(address))
        });
        let shared = subnets.flat_map(|subnet| [subnet.network(), subnet.broadcast()]);
        own.iter().copied().chain(shared)
    }

    /// Whether a prefix within the network's own may lead into the mesh.
    pub fn grants(&self, prefix: &IpNet) -> bool {
        self.ceded
            .iter()
            .all(|part| overlap(part, prefix).is_none())
    }

    /// Whether routes to subnets within this prefix are accepted.
    pub(super) fn accepts(&self, prefix: &IpNet) -> bool {
        self.accepted().any(|accepted| accepted.contains(prefix)) && !self.is_direct(prefix)
    }

    pub(super) fn is_gateway_or_name_server(&self, address: IpAddr) -> bool {
        self.networks.local.contains(&address.into())
            || self.networks.name_servers.contains(&address)
    }

    pub(super) fn is_direct(&self, prefix: &IpNet) -> bool {
        self.networks.direct.iter().any(|it| it.contains(prefix))
    }

    /// The networks around this machine, which its exit does not open. They include the nearby IPv6
    /// prefixes that a router announces, but not the machine's own addresses: the policy treats
    /// those as it does its mesh addresses.
    pub(super) fn surroundings(&self) -> RouteTable<bool> {
        let HostNetworks {
            local,
            routed,
            local_addresses,
            ..
        } = &self.networks;
        let announced = routed.iter().filter(|it| it.addr().is_ipv6());
        let mut table = RouteTable::default();
        for prefix in local.iter().chain(announced).filter(|it| is_narrow(it)) {
            table.insert(*prefix, true);
        }
        for own in local_addresses {
            table.insert((*own).into(), false);
        }
        table
    }

    /// The value of `routes.accept` that accepts a prefix in addition to those that are accepted
    /// now.
    pub(super) fn accepted_with(&self, prefix: &IpNet) -> Vec<String> {
        self.accepted()
            .chain([prefix])
            .map(IpNet::to_string)
            .collect()
    }

    /// The value of `routes.direct` that also contains a prefix.
    pub(super) fn direct_with(&self, prefix: &IpNet) -> Vec<String> {
        let direct = self.networks.direct.iter().chain([prefix]);
        direct.map(IpNet::to_string).collect()
    }

    fn accepted(&self) -> impl Iterator<Item = &IpNet> {
        let lists: [&[IpNet]; 2] = match &self.accept {
            Some(accept) => [accept, &[]],
            None if self.is_public => [&[], &[]],
            None => [&PRIVATE, &self.inherited],
        };
        lists.into_iter().flatten()
    }
}

pub(super) fn is_narrow(prefix: &IpNet) -> bool {
    prefix.prefix_len() >= NARROW_LENGTH_MIN[usize::from(prefix.addr().is_ipv6())]
}
