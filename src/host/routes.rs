//! Routes to the mesh and to subnets: the ones that this machine advertises, and the ones that it
//! wants in the kernel.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use node::{HostRoutes, Node};
use platform::clock;
use platform::host::{
    ClosedPort, ContainerDns, ExitScope, Fence, PortRedirect, Routing, ServerPort, ServiceRedirect,
    Table, table_number,
};
use platform::underlay::Bridge;
use wire::NetworkId;
use wire::record::AdvertisedRoute;

use super::RequestError;
use crate::driver::state;
use crate::store::StateDirectory;

/// The IPv4 destinations for which a program that chooses no interface would get that of the
/// default route.
const GROUPS: [IpNet; 2] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::BROADCAST), 32),
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0)), 4),
];

/// The traffic that does not use the exit.
pub(super) struct Bypass {
    /// The prefixes that keep their routes. They include the gateways, although the kill switch
    /// blocks them: with `rp_filter`, Linux answers ARP requests only from addresses that it can
    /// route to.
    pub(super) prefixes: Vec<IpNet>,
    /// Whether local networks are among them.
    pub(super) allows_lan: bool,
    /// The destinations that use the exit.
    pub(super) scope: ExitScope,
}

/// The routes that this machine advertises, as chosen by the user.
#[derive(Clone)]
pub struct Offers(pub(super) Vec<AdvertisedRoute>);

impl Offers {
    /// Whether this machine advertises itself as an exit.
    pub(super) fn has_exit(&self) -> bool {
        self.0.iter().any(AdvertisedRoute::is_exit)
    }

    /// Whether both have the same routes, in any order.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().all(|it| other.0.contains(it))
    }

    /// Advertises a subnet.
    pub(super) fn advertise(
        &mut self,
        offer: AdvertisedRoute,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        node.membership().check_prefix(offer.prefix)?;
        let mut offers = self.0.clone();
        offers.retain(|other| other.prefix != offer.prefix);
        if let Some(other) = offers.iter().find(|other| other.subnet() == offer.subnet()) {
            return Err(RequestError::AlreadyAdvertised {
                subnet: offer.subnet(),
                prefix: other.prefix,
            });
        }
        offers.push(offer);
        if !AdvertisedRoute::all_fit(&offers) {
            return Err(RequestError::TooManySubnets);
        }
        self.replace(offers, node, directory)
    }

    /// Stops advertising a subnet.
    pub fn withdraw(
        &mut self,
        prefix: IpNet,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        let mut offers = self.0.clone();
        offers.retain(|offer| offer.prefix != prefix || offer.is_exit());
        if offers.len() == self.0.len() {
            return Err(RequestError::NotAdvertised(prefix));
        }
        self.replace(offers, node, directory)
    }

    /// Replaces the default routes that this machine advertises as an exit.
    pub(super) fn set_exit(
        &mut self,
        default_routes: impl Iterator<Item = IpNet>,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        let subnets = self.0.iter().copied().filter(|offer| !offer.is_exit());
        self.replace(
            subnets
                .chain(default_routes.map(AdvertisedRoute::exit))
                .collect(),
            node,
            directory,
        )
    }

    /// Saves the routes before the Node advertises them.
    fn replace(
        &mut self,
        offers: Vec<AdvertisedRoute>,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        if !offers.is_empty() {
            node.membership().must_be_invited()?;
        }
        state::save_offers(directory, &offers)?;
        self.0.clone_from(&offers);
        node.naming_mut().handle_offers(offers, clock::now());
        Ok(())
    }
}

/// The inputs of the machine's routing.
#[derive(Default)]
pub(super) struct Routes {
    pub(super) network: String,
    table_number: u32,
    /// The node's UDP port.
    port: u16,
    /// The Node's routes.
    pub(super) wanted: HostRoutes,
    /// With `Some`, internet traffic is routed into the mesh, with these exceptions.
    pub(super) exit_bypass: Option<Bypass>,
    /// Whether the machine routes [`GROUPS`] into the mesh while that carries them.
    pub(super) takes_groups: bool,
    /// Redirects to our DNS server, for this machine and for `dns_clients`.
    pub(super) port_redirects: Vec<PortRedirect>,
    pub(super) dns_clients: Vec<IpNet>,
    pub(super) service_redirects: Vec<ServiceRedirect>,
    pub(super) servers: Vec<ServerPort>,
    pub(super) closed_ports: Vec<ClosedPort>,
    pub(super) bridges: Vec<Bridge>,
}

impl Routes {
    pub(super) fn new(network: String, id: &NetworkId, port: u16) -> Self {
        Self {
            network,
            table_number: table_number(id),
            port,
            ..Self::default()
        }
    }

    pub(super) fn desired(&self, container_dns: Option<ContainerDns>) -> Routing {
        let wanted = &self.wanted;
        let routes_outside_mesh = !wanted.taken.is_empty() || self.exit_bypass.is_some();
        let bypass = self.exit_bypass.as_ref();
        let mut table = content(wanted, bypass, &self.bridges);
        if self.takes_groups && wanted.carries_broadcast {
            table.through.extend(GROUPS);
        }
        Routing {
            network: self.network.clone(),
            fence: Fence {
                network: self.network.clone(),
                ranges: wanted.fenced.ranges.clone(),
                subnets: wanted.fenced.subnets.clone(),
                name_servers: wanted.fenced.name_servers.clone(),
                closed_ports: self.closed_ports.clone(),
                containers: self
                    .bridges
                    .iter()
                    .flat_map(|it| it.containers.clone())
                    .collect(),
            },
            unaccepted: wanted.unaccepted.clone(),
            table_number: self.table_number,
            table,
            confined: [
                &wanted.mesh[..],
                &wanted.taken,
                &wanted.blocked,
                &wanted.essential,
            ]
            .concat(),
            essential: wanted.essential.clone(),
            nearby: wanted.nearby.clone(),
            served: wanted.served.clone(),
            underlay_port: routes_outside_mesh.then_some(self.port),
            has_exit: bypass.is_some(),
            allows_lan: bypass.is_some_and(|it| it.allows_lan),
            port_redirects: self.port_redirects.clone(),
            dns_clients: self.dns_clients.clone(),
            service_redirects: self.service_redirects.clone(),
            servers: self.servers.clone(),
            bridges: self.bridges.clone(),
            container_dns,
        }
    }
}

/// The content of our routing table. With `bypass`, its scope uses the exit, except for its
/// prefixes and for containers.
fn content(wanted: &HostRoutes, bypass: Option<&Bypass>, bridges: &[Bridge]) -> Table {
    let through = || wanted.members.iter().chain(&wanted.taken);
    // Mesh prefixes never bypass the exit: a route from a DHCP server must not divert their
    // packets, which would leave unencrypted.
    let is_ours = |prefix: &IpNet| {
        through()
            .chain(&wanted.mesh)
            .chain(&wanted.blocked)
            .any(|ours| ours.contains(prefix))
    };
    let beside = bypass
        .into_iter()
        .flat_map(|bypass| bypass.prefixes.iter().chain(bypass.scope.exceptions()))
        .filter(|prefix| !is_ours(prefix));

    let containers = bridges
        .iter()
        .flat_map(|it| it.containers.iter().map(|prefix| (it.index, *prefix)));
    let is_direct =
        |prefix: &IpNet| bypass.is_some() && (!is_ours(prefix) || wanted.local.contains(prefix));

    Table {
        containers: containers.filter(|(_, prefix)| is_direct(prefix)).collect(),
        beside: wanted.local.iter().chain(beside).copied().collect(),
        blocked: wanted.blocked.clone(),
        mesh: wanted.mesh.clone(),
        through: through()
            .copied()
            .chain(bypass.into_iter().flat_map(|it| it.scope.routed()))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_prefixes_beside_an_exit_do_not_shadow_the_mesh() {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        let wanted = HostRoutes {
            mesh: vec![net("10.77.0.0/16")],
            taken: vec![net("192.168.9.0/24")],
            ..HostRoutes::default()
        };
        let lan = [
            "10.77.0.2/32",
            "10.0.0.0/8",
            "192.168.9.5/32",
            "192.168.1.0/24",
        ]
        .map(net);
        let bridges = [Bridge {
            name: "docker0".to_owned(),
            index: 3,
            containers: lan[2..].to_vec(),
        }];
        let bypass = Bypass {
            prefixes: lan.into(),
            allows_lan: true,
            scope: ExitScope::ALL,
        };
        let table = content(&wanted, Some(&bypass), &bridges);
        assert_eq!(table.containers, [(3, net("192.168.1.0/24"))]);
        assert_eq!(table.beside, ["10.0.0.0/8", "192.168.1.0/24"].map(net));
        assert_eq!((table.mesh.len(), table.through.len()), (1, 3));
        assert_eq!(
            content(&wanted, None, &bridges).through,
            [net("192.168.9.0/24")]
        );
    }
}
