//! The desired state of a machine, as a plain value.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use wire::NetworkId;
use wire::record::AdvertisedRoute;
use wire::service::Protocol;

use super::{ContainerDns, Fence, PortRedirect, ResolverPlan};
use crate::underlay::Bridge;

/// Everything that a node wants from its machine. A starting node fills in one part after the
/// other.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostState {
    /// The kill switch. `None` does not open one that is closed.
    pub kill_switch: Option<KillSwitch>,
    /// The mesh interface.
    pub interface: Option<Interface>,
    /// Routes and forwarding, which need the interface. `None` keeps the routes of the last run.
    pub routing: Option<Routing>,
    /// The settings of the machine's resolver. `None` restores its own.
    pub dns: Option<ResolverPlan>,
}

/// Blocks the traffic that must use an exit, unless it does, even after the node has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KillSwitch {
    /// Identifies it on the machine, across processes and versions.
    pub name: String,
    /// The mesh interface. `None` before it exists.
    pub interface: Option<String>,
    /// Prefixes of local networks, if they may be reached directly.
    pub lan: Option<Vec<IpNet>>,
    /// The default gateways, unless they are in `lan`. They keep their routes, but must not be
    /// reached.
    pub gateways: Vec<IpAddr>,
    /// The machine's bridges. Packets may cross them, and reach their containers.
    pub bridges: Vec<Bridge>,
    /// The destinations that it concerns.
    pub scope: ExitScope,
}

impl KillSwitch {
    /// Whether it blocks packets to an address outside the mesh, other than DNS queries.
    #[must_use]
    pub fn blocks(&self, address: IpAddr) -> bool {
        let is_local = self.lan.iter().flatten().any(|it| it.contains(&address));
        self.scope.includes(address) && !is_local
    }
}

/// The destinations that use an exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExitScope {
    /// All but these. DNS queries use the exit even if their server is among them.
    Except(Vec<IpNet>),
    /// Only these.
    Only(Vec<IpNet>),
}

impl ExitScope {
    /// Every destination.
    pub const ALL: Self = Self::Except(Vec::new());

    /// Whether packets to an address use the exit.
    #[must_use]
    pub fn includes(&self, address: IpAddr) -> bool {
        let is_within = |prefixes: &[IpNet]| prefixes.iter().any(|it| it.contains(&address));
        match self {
            Self::Except(prefixes) => !is_within(prefixes),
            Self::Only(prefixes) => is_within(prefixes),
        }
    }

    /// The prefixes that bypass the exit although [`Self::routed`] contains them.
    #[must_use]
    pub fn exceptions(&self) -> &[IpNet] {
        match self {
            Self::Except(prefixes) => prefixes,
            Self::Only(_) => &[],
        }
    }

    /// The prefixes that are routed to the exit, before exceptions.
    #[must_use]
    pub fn routed(&self) -> Vec<IpNet> {
        match self {
            Self::Except(_) => everything().into(),
            Self::Only(prefixes) => prefixes.clone(),
        }
    }
}

/// The mesh interface, which exists already.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    /// Whether the node is a public member, whose addresses yield to those of other nodes on the
    /// machine.
    pub is_public_member: bool,
    /// The MTU in bytes.
    pub mtu: u32,
    /// The addresses, each with the prefix length of its network. With `None`, the interface is
    /// only labelled as a mesh's, and stays down.
    pub addresses: Option<Vec<IpNet>>,
}

/// The packets that the machine routes into the mesh, accepts and forwards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Routing {
    /// Name of the network.
    pub network: String,
    /// The protections for the time after the node has ended.
    pub fence: Fence,
    /// The subnets of `fence` that are fenced off while the node runs, because it does not accept
    /// them.
    pub unaccepted: Vec<IpNet>,
    /// See [`table_number`].
    pub table_number: u32,
    /// The routes. The kill switch lets [`Table::beside`] pass its own routes too.
    pub table: Table,
    /// Prefixes whose packets may leave only through the mesh interface, except those in
    /// [`Table::beside`].
    pub confined: Vec<IpNet>,
    /// Addresses in [`Table::beside`] that a member has too. They get only DNS, DHCP and ICMP.
    pub essential: Vec<IpNet>,
    /// Confined prefixes whose hosts may also connect from outside the mesh. Replies to them take
    /// the same way back.
    pub nearby: Vec<IpNet>,
    /// The subnets to forward packets to.
    pub served: Vec<AdvertisedRoute>,
    /// The node's UDP port, if peers may have addresses in prefixes that are routed into the mesh.
    /// Their datagrams must pass a reverse-path filter.
    pub underlay_port: Option<u16>,
    /// Whether internet traffic is routed into the mesh, behind a kill switch.
    pub has_exit: bool,
    /// Whether the replies to `nearby` hosts pass that kill switch.
    pub allows_lan: bool,
    /// DNS addresses whose port may belong to another program.
    pub port_redirects: Vec<PortRedirect>,
    /// Mesh addresses whose DNS queries are redirected, in addition to this machine's own.
    pub dns_clients: Vec<IpNet>,
    /// Published ports whose proxy listens on another port.
    pub service_redirects: Vec<ServiceRedirect>,
    /// The ports of this machine's published servers.
    pub servers: Vec<ServerPort>,
    /// The machine's bridges. Their containers count as a part of this machine.
    pub bridges: Vec<Bridge>,
    /// The DNS server for these containers, if it runs.
    pub container_dns: Option<ContainerDns>,
}

/// A published port that must stay free for its server. Packets sent to it must be redirected to
/// our proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceRedirect {
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The mesh address and the port that clients use.
    pub published: SocketAddr,
    /// The port that we listen on, at the same IP address. Clients must not reach it directly.
    pub port: u16,
}

/// The port of a published server. Only the sockets of `users` may answer there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerPort {
    /// TCP or UDP.
    pub protocol: Protocol,
    pub port: u16,
    /// User IDs; never empty.
    pub users: Vec<u32>,
    /// Whether another user has the port, so that no client may reach it.
    pub is_taken: bool,
}

/// The content of our routing table. The longest prefix decides.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    /// Prefixes of the mesh. They are routed to our interface, and have a fallback in the main
    /// table.
    pub mesh: Vec<IpNet>,
    /// Other prefixes that are routed to our interface.
    pub through: Vec<IpNet>,
    /// Prefixes that must not be reached.
    pub blocked: Vec<IpNet>,
    /// Prefixes for which the machine's other tables decide.
    pub beside: Vec<IpNet>,
    /// Prefixes of containers, each with the index of the bridge to which it is routed. The kill
    /// switch has these routes too. Unlike `beside`, they also take DNS queries past it, and can
    /// never lead to another interface.
    pub containers: Vec<(u32, IpNet)>,
}

/// The default routes of both address families.
#[must_use]
pub fn everything() -> [IpNet; 2] {
    [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
        .map(|any: IpAddr| IpNet::new_assert(any, 0))
}

/// The number of a network's routing table: "HM" and two bytes of the network's id, which keeps
/// several networks on one machine apart.
#[must_use]
pub fn table_number(network: &NetworkId) -> u32 {
    u32::from_be_bytes([b'H', b'M', network.0[0], network.0[1]])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_network_has_a_table_number_above_the_reserved_ones() {
        let of = |first: u8| table_number(&NetworkId([first; 16]));
        assert_ne!(of(1), of(2));
        assert!(of(0) > 255 && of(255) > 255);
    }
}
