//! The network below the mesh: the machine's own addresses, links and routes, and the sockets that
//! use them.
//!
//! An [`Underlay`] never changes the machine, and needs no privileges.

mod reached;

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use async_trait::async_trait;
use ipnet::IpNet;
use wire::address::is_private;

use crate::udp::{BindError, Udp};

pub(crate) use reached::{InterfaceRole, NAME_START, is_choosable};

/// Opens UDP sockets, and reports how the machine is connected. [`crate::open_underlay`] returns
/// the one of this system.
///
/// `interface` is the name of the node's own device. The system need not have such an interface.
/// The text of an error names the failed action.
#[async_trait]
pub trait Underlay: Send + Sync {
    /// Opens the node's sockets on `port` of every address; 0 selects a free port. Their datagrams
    /// bypass the routes of the mesh.
    ///
    /// # Errors
    /// [`BindError`].
    fn bind(&self, port: u16) -> Result<Udp, BindError>;

    /// The addresses at which other machines may dial this one: usable, of global scope, and on
    /// interfaces that are up, except for `interface` and those of other meshes. The addresses that
    /// this machine uses towards the internet come first, because there may be dozens of container
    /// networks.
    async fn local_addresses(&self, interface: &str) -> io::Result<Vec<LocalAddress>>;

    /// All interfaces that have an address.
    async fn uplinks(&self) -> io::Result<Vec<Uplink>>;

    /// The names of the interfaces that the system reports as metered: on Linux, those of
    /// NetworkManager, including its guesses for modems and phones. It may take seconds.
    async fn metered_interfaces(&self) -> io::Result<Vec<String>>;

    /// The interfaces that are up and have neighbours that can receive multicast, ordered by index.
    /// Excludes loopback, and tunnels, because the operator of the remote end would see the
    /// beacons.
    async fn lan_interfaces(&self) -> io::Result<Vec<Interface>>;

    /// Every prefix that the machine has a route to or an address in, sorted. A new network must
    /// not overlap with them. Excludes default routes, loopback, link-local and multicast prefixes,
    /// and routes to the internet, from which no network is chosen.
    async fn routes(&self) -> io::Result<Vec<IpNet>>;

    /// The networks that this machine reaches through interfaces other than `interface`.
    async fn reached_beside(&self, interface: &str) -> io::Result<Reached>;

    /// The gateway of the best IPv4 default route. `None` if there is no default route, or if the
    /// best one has no gateway, as with a tunnel: then our traffic does not pass a router on the
    /// local network.
    async fn default_gateway(&self) -> io::Result<Option<DefaultGateway>>;

    /// Subscribes to changes of addresses, links and routes. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// If the system cannot report them.
    fn changes(&self) -> io::Result<Box<dyn NetworkChanges>>;
}

/// A subscription to changes of the machine's network. It does not say what has changed: query the
/// [`Underlay`] again.
#[async_trait]
pub trait NetworkChanges: Send + Sync {
    /// Waits for the next change. A burst of changes counts as one. Cancel-safe.
    async fn next(&mut self) -> io::Result<()>;
}

/// An address of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalAddress {
    pub ip: IpAddr,
    /// Whether the kernel probably uses this address as the source of its replies to datagrams that
    /// arrive there. For further addresses of an interface, and for addresses on an interface
    /// without neighbours, it uses another source.
    pub is_answered_from: bool,
    /// False if its interface is known to have no link, like a pulled cable or an empty bridge.
    pub has_carrier: bool,
}

impl LocalAddress {
    /// `is_first_of_lan`: `ip` is the first address of its family on an interface with neighbours.
    /// `outward` are the source addresses of packets to the internet.
    pub(crate) fn new(ip: IpAddr, is_first_of_lan: bool, outward: &[IpAddr]) -> Self {
        // Without a route to the internet, only neighbours can send datagrams.
        let is_nearby =
            is_private(ip) || !outward.iter().any(|other| other.is_ipv4() == ip.is_ipv4());
        Self {
            ip,
            is_answered_from: outward.contains(&ip) || (is_first_of_lan && is_nearby),
            has_carrier: true,
        }
    }
}

/// A network interface, as a way to other machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uplink {
    /// The kernel's name of the interface.
    pub name: String,
    /// All of its addresses, including temporary ones.
    pub addresses: Vec<IpAddr>,
    /// Whether it has a default route, preferred or not.
    pub has_default_route: bool,
}

/// A network interface of the machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interface {
    /// The kernel's index of the interface.
    pub index: u32,
    /// The kernel's name of the interface.
    pub name: String,
}

/// A bridge of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bridge {
    /// The kernel's name of the interface.
    pub name: String,
    /// The kernel's index of the interface.
    pub index: u32,
    /// The prefixes of its containers or virtual machines. Empty if it may also lead to other
    /// machines.
    pub containers: Vec<IpNet>,
}

impl Bridge {
    /// The prefixes of the containers on all of these bridges.
    #[must_use]
    pub fn all_containers(bridges: &[Self]) -> Vec<IpNet> {
        bridges
            .iter()
            .flat_map(|bridge| &bridge.containers)
            .copied()
            .collect()
    }
}

/// The router that receives this machine's IPv4 packets to the internet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultGateway {
    /// The router's address in the local network.
    pub gateway: Ipv4Addr,
    /// The source address of our packets to the router.
    pub local: Ipv4Addr,
}

/// The networks that this machine reaches through interfaces other than ours, and its name servers.
/// The lists of networks are sorted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reached {
    /// All prefixes that have a route.
    pub routes: Vec<IpNet>,
    /// Networks in which the machine has an address, or which it reaches through a tunnel. A DHCP
    /// server can add routes, but none of these.
    pub attached: Vec<IpNet>,
    /// Prefixes that a mesh holds, even without a usable route, each with the number of its table.
    /// This includes our own table.
    pub held: Vec<(u32, IpNet)>,
    /// Those of them that belong to no mesh, and the address of the default gateway.
    pub local: Vec<IpNet>,
    /// Networks with a route that belongs to no mesh.
    pub routed: Vec<IpNet>,
    /// The address of the IPv4 default gateway, if there is one.
    pub gateways: Vec<IpNet>,
    /// The machine's bridges.
    pub bridges: Vec<Bridge>,
    /// The machine's addresses in networks that belong to no mesh.
    pub local_addresses: Vec<IpAddr>,
    /// The machine's addresses in other meshes.
    pub mesh_addresses: Vec<IpAddr>,
    /// The addresses of our interface.
    pub own_addresses: Vec<IpAddr>,
    /// The name servers that the machine queries, and those behind a resolver that runs on it. Ours
    /// may be among them.
    pub name_servers: Vec<IpAddr>,
    /// The domains that the machine appends to short names, in lower case and without a final dot.
    pub search_domains: Vec<String>,
}
