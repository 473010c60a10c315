//! The gateway of the default route: the router between this machine and the internet.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use rtnetlink::packet_route::address::AddressMessage;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteType,
};

use super::{Netlink, NetlinkError, address_of};
use crate::underlay::DefaultGateway;

/// The relevant attributes of a route.
struct Route {
    metric: u32,
    interface: u32,
    gateway: Option<Ipv4Addr>,
    preferred: Option<Ipv4Addr>,
}

impl Netlink {
    /// See [`crate::underlay::Underlay::default_gateway`]. Reads the main table.
    pub(super) async fn read_default_gateway(&self) -> Result<Option<DefaultGateway>, NetlinkError> {
        let routes = self.dump_routes()?;
        // If two routes have the same metric, the kernel uses the first, and so does `min_by_key`.
        let Some(route) = routes.iter().filter_map(default_route).min_by_key(|route| route.metric) else {
            return Ok(None);
        };
        let Some(gateway) = route.gateway else { return Ok(None) };
        let local = match route.preferred {
            Some(preferred) => Some(preferred),
            None => source(&self.dump_addresses().await?, route.interface, gateway),
        };
        Ok(local.map(|local| DefaultGateway { gateway, local }))
    }
}

fn default_route(message: &RouteMessage) -> Option<Route> {
    let header = &message.header;
    let is_default = header.destination_prefix_length == 0
        && header.kind == RouteType::Unicast
        && header.table == RouteHeader::RT_TABLE_MAIN
        && !header.flags.intersects(RouteFlags::Dead | RouteFlags::Linkdown);
    if !is_default {
        return None;
    }
    let mut metric = 0;
    let mut interface = None;
    let mut gateway = None;
    let mut preferred = None;
    for attribute in &message.attributes {
        if let RouteAttribute::Priority(value) = attribute {
            metric = *value;
        } else if let RouteAttribute::Oif(value) = attribute {
            interface = Some(*value);
        } else if let RouteAttribute::Gateway(RouteAddress::Inet(value)) = attribute {
            gateway = Some(*value);
        } else if let RouteAttribute::PrefSource(RouteAddress::Inet(value)) = attribute {
            preferred = Some(*value);
        }
    }
    Some(Route { metric, interface: interface?, gateway, preferred })
}

/// The source address that the kernel uses for packets to a gateway: the interface's first address in the gateway's
/// network, or its first address if none is in that network.
fn source(addresses: &[AddressMessage], interface: u32, gateway: Ipv4Addr) -> Option<Ipv4Addr> {
    let own: Vec<Ipv4Net> = addresses
        .iter()
        .filter(|message| message.header.index == interface)
        .filter_map(|message| match address_of(message)? {
            IpAddr::V4(ip) => Ipv4Net::new(ip, message.header.prefix_len).ok(),
            IpAddr::V6(_) => None,
        })
        .collect();
    let near = own.iter().find(|net| net.contains(&gateway));
    near.or_else(|| own.first()).map(Ipv4Net::addr)
}
