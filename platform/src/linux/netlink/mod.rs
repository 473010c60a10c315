//! Reads, changes and watches the machine's links, addresses and routes through netlink.
//!
//! A [`Netlink`] works in the network namespace of the thread that opened it. [`Changes`] has a socket of its own.

mod changes;
mod configure;
mod diversion;
mod gateway;
mod links;
mod reached;
mod route_dump;
mod rules;
mod underlay;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, PoisonError};

use futures_util::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, AddressScope};
use rtnetlink::packet_route::link::{LinkFlags, LinkMessage};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteType};
use rtnetlink::{Handle, RouteMessageBuilder};
use rustix::io::Errno;
use tokio::task::JoinHandle;

pub use changes::Changes;
use configure::is_ipv6_off;
pub use configure::{Applied, Held};
use links::{has_neighbours, name_of};
use wire::address::is_private;

use crate::linux::mark::addresses_to_internet;
use crate::underlay::LocalAddress;
pub use underlay::open_underlay;

/// An open netlink socket.
#[derive(Debug)]
pub struct Netlink {
    handle: Handle,
    connection: JoinHandle<()>,
    /// The socket for listing routes. It serves one request at a time.
    dumps: Mutex<OwnedFd>,
}

/// The reason why a netlink request failed.
#[derive(Debug, thiserror::Error)]
pub enum NetlinkError {
    /// The socket could not be opened.
    #[error("the kernel provides no netlink socket, which Hopmesh needs to set addresses and routes: {0}")]
    Unavailable(io::Error),
    /// The process lacks permission to change the network.
    #[error("{what} needs root or CAP_NET_ADMIN: run hopmesh with sudo")]
    NotPermitted {
        /// The failed action.
        what: String,
    },
    /// The interface does not exist.
    #[error("there is no interface named {name}")]
    NoInterface {
        /// The requested name.
        name: String,
    },
    /// Another interface has a route with this prefix, which was not changed.
    #[error(
        "{prefix} is already routed elsewhere on this machine: remove that route, or choose another range"
    )]
    RouteTaken {
        /// The prefix.
        prefix: IpNet,
    },
    /// Any other error of the kernel.
    #[error("{what} failed: {source}")]
    Os {
        /// The failed action.
        what: String,
        /// The error of the kernel.
        source: io::Error,
    },
}

impl Netlink {
    /// Opens the socket. A task in the current tokio runtime serves it until this is dropped.
    ///
    /// # Errors
    /// [`NetlinkError::Unavailable`].
    pub fn open() -> Result<Self, NetlinkError> {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(NetlinkError::Unavailable)?;
        let dumps = route_dump::open().map_err(NetlinkError::Unavailable)?;
        Ok(Self { handle, connection: tokio::spawn(connection), dumps: Mutex::new(dumps) })
    }

    /// See [`crate::underlay::Underlay::routes`]. Reads all tables.
    async fn read_prefixes(&self) -> Result<Vec<IpNet>, NetlinkError> {
        let mut prefixes = BTreeSet::new();
        for route in self.dump_routes()?.iter().filter(|route| !is_cached(route)) {
            if !matches!(route.header.kind, RouteType::Broadcast | RouteType::Anycast | RouteType::Multicast)
            {
                prefixes.extend(destination(route));
            }
        }
        prefixes.extend(self.dump_addresses().await?.iter().filter_map(prefix_of_address));
        Ok(prefixes.into_iter().filter(is_choosable).collect())
    }

    /// See [`crate::underlay::Underlay::local_addresses`].
    async fn read_local_addresses(&self, except: &str) -> Result<Vec<LocalAddress>, NetlinkError> {
        let is_wanted = |link: &&LinkMessage| {
            link.header.flags.contains(LinkFlags::Up)
                && name_of(link) != Some(except)
                && !reached::is_mesh(link)
        };
        let links = self.dump_links().await?;
        let up: BTreeMap<u32, bool> =
            links.iter().filter(is_wanted).map(|link| (link.header.index, has_neighbours(link))).collect();
        let outward = addresses_to_internet();
        let mut addresses = Vec::<LocalAddress>::new();
        let mut firsts = BTreeSet::new();
        for message in self.dump_addresses().await?.iter().filter(|message| is_dialable(message)) {
            let (Some(has_neighbours), Some(ip)) = (up.get(&message.header.index), address_of(message))
            else {
                continue;
            };
            if addresses.iter().any(|known| known.ip == ip) {
                continue;
            }
            let is_first = firsts.insert((message.header.index, ip.is_ipv4()));
            // Without a route to the internet, only neighbours can send datagrams.
            let is_nearby = || is_private(ip) || !outward.iter().any(|other| other.is_ipv4() == ip.is_ipv4());
            let is_answered_from = outward.contains(&ip) || (is_first && *has_neighbours && is_nearby());
            addresses.push(LocalAddress { ip, is_answered_from });
        }
        addresses.sort_by_key(|address| !outward.contains(&address.ip));
        Ok(addresses)
    }

    async fn index(&self, interface: &str) -> Result<u32, NetlinkError> {
        Ok(self.link(interface).await?.header.index)
    }

    async fn link(&self, interface: &str) -> Result<LinkMessage, NetlinkError> {
        let absent = || NetlinkError::NoInterface { name: interface.to_owned() };
        let mut links = self.handle.link().get().match_name(interface).execute();
        match links.try_next().await {
            Ok(link) => link.ok_or_else(absent),
            Err(error) if errno(&error) == Some(Errno::NODEV) => Err(absent()),
            Err(error) => Err(failure(format!("looking for the interface {interface}"), error)),
        }
    }

    async fn dump_addresses(&self) -> Result<Vec<AddressMessage>, NetlinkError> {
        let addresses = self.handle.address().get().execute().try_collect().await;
        addresses.map_err(|error| failure("listing the addresses".to_owned(), error))
    }

    fn dump_routes(&self) -> Result<Vec<RouteMessage>, NetlinkError> {
        let v4 = RouteMessageBuilder::<std::net::Ipv4Addr>::new().build();
        let v6 = RouteMessageBuilder::<std::net::Ipv6Addr>::new().build();
        let socket = self.dumps.lock().unwrap_or_else(PoisonError::into_inner);
        let mut routes = Vec::new();
        for family in [v4, v6] {
            let part: Vec<_> = match route_dump::dump(&socket, family) {
                Ok(part) => part,
                // A kernel without IPv6 has no IPv6 routes.
                Err(error)
                    if matches!(
                        Errno::from_io_error(&error),
                        Some(Errno::OPNOTSUPP | Errno::AFNOSUPPORT)
                    ) =>
                {
                    continue;
                }
                Err(source) => {
                    return Err(NetlinkError::Os { what: "listing the routes".to_owned(), source });
                }
            };
            routes.extend(part);
        }
        Ok(routes)
    }
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

/// Whether the kernel has derived this route from another one, after a redirect or for a host with a small path MTU.
/// Such a route is not a prefix of the machine.
fn is_cached(route: &RouteMessage) -> bool {
    route.header.flags.contains(RouteFlags::Cloned)
}

fn destination(route: &RouteMessage) -> Option<IpNet> {
    let address = route.attributes.iter().find_map(|attribute| {
        let RouteAttribute::Destination(address) = attribute else { return None };
        if let RouteAddress::Inet(address) = address {
            Some(IpAddr::from(*address))
        } else if let RouteAddress::Inet6(address) = address {
            Some(IpAddr::from(*address))
        } else {
            None
        }
    })?;
    IpNet::new(address, route.header.destination_prefix_length).ok()
}

/// The interface's own address. If both attributes are present, `Address` is the remote end's, so `Local` takes
/// precedence.
fn address_of(message: &AddressMessage) -> Option<IpAddr> {
    let own = message.attributes.iter().find_map(|attribute| {
        if let AddressAttribute::Local(address) = attribute { Some(*address) } else { None }
    });
    let other = || {
        message.attributes.iter().find_map(|attribute| {
            if let AddressAttribute::Address(address) = attribute { Some(*address) } else { None }
        })
    };
    own.or_else(other)
}

/// The network of an address.
fn prefix_of_address(message: &AddressMessage) -> Option<IpNet> {
    IpNet::new(address_of(message)?, message.header.prefix_len).ok().map(|prefix| prefix.trunc())
}

fn is_dialable(message: &AddressMessage) -> bool {
    let long_flags = message.attributes.iter().find_map(|attribute| {
        if let AddressAttribute::Flags(flags) = attribute { Some(*flags) } else { None }
    });
    let flags = long_flags.unwrap_or(AddressFlags::from_bits_retain(message.header.flags.bits().into()));
    let mut unusable = AddressFlags::Tentative | AddressFlags::Dadfailed | AddressFlags::Deprecated;
    let Some(address) = address_of(message) else { return false };
    // For IPv6, this bit marks temporary privacy addresses, which are meant for outgoing connections.
    if address.is_ipv6() {
        unusable |= AddressFlags::Secondary;
    }
    matches!(message.header.scope, AddressScope::Universe | AddressScope::Site)
        && !flags.intersects(unusable)
        && is_choosable(&IpNet::from(address))
}

/// Whether a prefix can belong to a network: it is not a default route, loopback, link-local or multicast.
fn is_choosable(prefix: &IpNet) -> bool {
    if prefix.prefix_len() == 0 {
        return false;
    }
    match prefix.network() {
        IpAddr::V4(ip) => !(ip.is_loopback() || ip.is_link_local() || ip.is_multicast() || ip.is_broadcast()),
        IpAddr::V6(ip) => !(ip.is_loopback() || ip.is_unicast_link_local() || ip.is_multicast()),
    }
}

fn errno(error: &rtnetlink::Error) -> Option<Errno> {
    let rtnetlink::Error::NetlinkError(message) = error else { return None };
    Some(Errno::from_raw_os_error(message.raw_code().abs()))
}

fn failure(what: String, error: rtnetlink::Error) -> NetlinkError {
    match errno(&error) {
        Some(Errno::PERM) => NetlinkError::NotPermitted { what },
        Some(errno) => NetlinkError::Os { what, source: errno.into() },
        None => NetlinkError::Os { what, source: io::Error::other(error) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::underlay::Underlay;

    #[test]
    fn only_prefixes_that_a_network_could_use_are_considered() {
        for (prefix, counts) in [
            ("0.0.0.0/0", false),
            ("::/0", false),
            ("127.0.0.0/8", false),
            ("169.254.0.0/16", false),
            ("224.0.0.0/4", false),
            ("255.255.255.255/32", false),
            ("::1/128", false),
            ("fe80::/64", false),
            ("ff00::/8", false),
            ("10.0.0.0/8", true),
            ("100.64.0.0/10", true),
            ("fd00::/8", true),
        ] {
            assert_eq!(is_choosable(&prefix.parse().unwrap()), counts, "{prefix}");
        }
    }

    #[tokio::test]
    async fn this_machine_can_be_read_without_privilege() {
        let netlink = Netlink::open().unwrap();
        let routes = netlink.routes().await.unwrap();
        for LocalAddress { ip: address, .. } in netlink.local_addresses("no-such-device").await.unwrap() {
            assert!(!address.is_loopback());
            assert!(
                routes.iter().any(|prefix| prefix.contains(&address)),
                "{address} is in none of {routes:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_missing_interface_is_named_in_the_error() {
        let netlink = Netlink::open().unwrap();
        let error = netlink.index("no-such-device").await.unwrap_err();
        assert_eq!(error.to_string(), "there is no interface named no-such-device");
    }
}
