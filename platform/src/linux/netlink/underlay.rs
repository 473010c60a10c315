//! The [`Underlay`] of Linux.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use ipnet::IpNet;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressFlags, AddressMessage, AddressScope,
};
use rtnetlink::packet_route::link::{LinkFlags, LinkMessage};
use rtnetlink::packet_route::route::{
    RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteType,
};

use super::reached::is_mesh;
use super::{
    Netlink, address_of, destination, has_neighbours, ip_of, is_choosable, name_of, output_of,
};
use crate::linux::changes::Changes;
use crate::linux::resolver::{System, metered_interfaces};
use crate::mark::addresses_to_internet;
use crate::udp::{BindError, Udp};
use crate::underlay::{
    DefaultGateway, Interface, LocalAddress, NetworkChanges, Reached, Underlay, Uplink,
};

/// Opens the [`Underlay`] of this system. Must be called in a tokio runtime.
///
/// # Errors
/// If the system provides no way to read its network.
pub fn open_underlay() -> io::Result<Arc<dyn Underlay>> {
    Ok(Arc::new(Netlink::open()?))
}

#[async_trait]
impl Underlay for Netlink {
    fn bind(&self, port: u16) -> Result<Udp, BindError> {
        Udp::bind(port)
    }

    async fn local_addresses(&self, interface: &str) -> io::Result<Vec<LocalAddress>> {
        let is_wanted = |link: &&LinkMessage| {
            link.header.flags.contains(LinkFlags::Up)
                && name_of(link) != Some(interface)
                && !is_mesh(link)
        };
        let links = self.dump_links()?;
        let up: BTreeMap<u32, &LinkMessage> = links
            .iter()
            .filter(is_wanted)
            .map(|link| (link.header.index, link))
            .collect();

        let outward = addresses_to_internet();
        let mut addresses = Vec::<LocalAddress>::new();
        let mut firsts = BTreeSet::new();
        for message in self.dump_addresses()? {
            let Some(link) = up.get(&message.header.index) else {
                continue;
            };
            let Some(ip) = dialable_address(&message) else {
                continue;
            };
            if addresses.iter().any(|known| known.ip == ip) {
                continue;
            }

            // The kernel replies from an interface's first address of each family.
            let is_first = firsts.insert((message.header.index, ip.is_ipv4()));
            addresses.push(LocalAddress {
                has_carrier: link.header.flags.contains(LinkFlags::LowerUp),
                ..LocalAddress::new(ip, is_first && has_neighbours(link), &outward)
            });
        }

        // The addresses towards the internet come first: there may be dozens of container networks.
        addresses.sort_by_key(|address| !outward.contains(&address.ip));
        Ok(addresses)
    }

    /// Reads the main table.
    async fn uplinks(&self) -> io::Result<Vec<Uplink>> {
        let addresses = self.dump_addresses()?;
        let routes = self.dump_routes()?;
        let defaults = routes.iter().filter(|route| is_default(route));
        let with_default: BTreeSet<u32> = defaults.filter_map(output_of).collect();

        let uplink = |link: &LinkMessage| {
            let index = link.header.index;
            let own = addresses.iter().filter(|it| it.header.index == index);
            Some(Uplink {
                name: name_of(link)?.to_owned(),
                addresses: own.filter_map(address_of).map(|it| it.addr()).collect(),
                has_default_route: with_default.contains(&index),
            })
        };
        let links = self.dump_links()?;
        let uplinks = links.iter().filter_map(uplink);
        Ok(uplinks.filter(|it| !it.addresses.is_empty()).collect())
    }

    async fn metered_interfaces(&self) -> io::Result<Vec<String>> {
        metered_interfaces(&System::default())
            .await
            .map_err(io::Error::other)
    }

    async fn lan_interfaces(&self) -> io::Result<Vec<Interface>> {
        let mut interfaces: Vec<_> = self
            .dump_links()?
            .iter()
            .filter_map(lan_interface)
            .collect();
        interfaces.sort();
        Ok(interfaces)
    }

    /// Reads all tables.
    async fn routes(&self) -> io::Result<Vec<IpNet>> {
        let mut routes = self.dump_routes()?;
        routes.retain(|it| {
            !matches!(
                it.header.kind,
                RouteType::Broadcast | RouteType::Anycast | RouteType::Multicast
            )
        });
        let mut prefixes: BTreeSet<IpNet> = routes.iter().filter_map(destination).collect();
        prefixes.extend(
            self.dump_addresses()?
                .iter()
                .filter_map(address_of)
                .map(|own| own.trunc()),
        );
        Ok(prefixes.into_iter().filter(is_choosable).collect())
    }

    async fn reached_beside(&self, interface: &str) -> io::Result<Reached> {
        let networks = self.networks_beside(interface).await?;
        let system = System::default();
        Ok(Reached {
            name_servers: system.all_servers(),
            search_domains: system.search_domains(),
            ..networks
        })
    }

    /// Reads the main table.
    async fn default_gateway(&self) -> io::Result<Option<DefaultGateway>> {
        let metric = |route: &RouteMessage| {
            attribute!(route, RouteAttribute::Priority)
                .copied()
                .unwrap_or(0)
        };
        // If two routes have the same metric, the kernel uses the first, and so does `min_by_key`.
        let best = self
            .dump_routes()?
            .into_iter()
            .filter(is_usable_default)
            .min_by_key(metric);
        let Some(route) = best else { return Ok(None) };
        let Some(gateway) = attribute!(route, RouteAttribute::Gateway).and_then(ip_of) else {
            return Ok(None);
        };

        let local = match attribute!(route, RouteAttribute::PrefSource) {
            Some(preferred) => ip_of(preferred),
            None => source(&self.dump_addresses()?, output_of(&route), gateway),
        };
        let (IpAddr::V4(gateway), Some(IpAddr::V4(local))) = (gateway, local) else {
            return Ok(None);
        };
        Ok(Some(DefaultGateway { gateway, local }))
    }

    fn changes(&self) -> io::Result<Box<dyn NetworkChanges>> {
        Ok(Box::new(Changes::of_routing()?))
    }
}

fn dialable_address(message: &AddressMessage) -> Option<IpAddr> {
    let address = address_of(message)?.addr();
    let short_flags = AddressFlags::from_bits_retain(message.header.flags.bits().into());
    let flags = attribute!(message, AddressAttribute::Flags).unwrap_or(&short_flags);
    let mut unusable = AddressFlags::Tentative | AddressFlags::DadFailed | AddressFlags::Deprecated;
    // For IPv6, this bit marks temporary privacy addresses, which are meant for outgoing
    // connections.
    if address.is_ipv6() {
        unusable |= AddressFlags::Secondary;
    }
    let is_global = matches!(
        message.header.scope,
        AddressScope::Universe | AddressScope::Site
    );
    (is_global && !flags.intersects(unusable) && is_choosable(&address.into())).then_some(address)
}

fn lan_interface(link: &LinkMessage) -> Option<Interface> {
    if !link
        .header
        .flags
        .contains(LinkFlags::Up | LinkFlags::Multicast)
        || !has_neighbours(link)
    {
        return None;
    }
    Some(Interface {
        index: link.header.index,
        name: name_of(link)?.to_owned(),
    })
}

fn is_default(route: &RouteMessage) -> bool {
    route.header.destination_prefix_length == 0
        && route.header.kind == RouteType::Unicast
        && route.header.table == RouteHeader::RT_TABLE_MAIN
}

fn is_usable_default(route: &RouteMessage) -> bool {
    route.header.address_family == AddressFamily::Inet
        && is_default(route)
        && !route
            .header
            .flags
            .intersects(RouteFlags::Dead | RouteFlags::LinkDown)
        && output_of(route).is_some()
}

/// The source address that the kernel uses for IPv4 packets to a gateway: the interface's first
/// address in the gateway's network, or its first address if none is in that network.
fn source(addresses: &[AddressMessage], interface: Option<u32>, gateway: IpAddr) -> Option<IpAddr> {
    let on_interface = addresses
        .iter()
        .filter(|message| Some(message.header.index) == interface);
    let own: Vec<IpNet> = on_interface
        .filter_map(address_of)
        .filter(|own| own.addr().is_ipv4())
        .collect();
    own.iter()
        .find(|network| network.contains(&gateway))
        .or(own.first())
        .map(IpNet::addr)
}
