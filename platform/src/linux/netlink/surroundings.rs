//! Distinguishes the internet from this machine and its attached networks.
//!
//! Each answer comes from the kernel at that moment, so it holds when addresses change, and needs
//! no firewall.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::sync::Mutex;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_core::NLM_F_DUMP;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::AddressMessage;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteNextHop, RouteNextHopAttribute,
    RouteType, RouteVia,
};

use super::{address_of, ip_of, output_of, route_dump};
use crate::sync::lock;

/// VPNs cover the internet with two routes of this length, which take precedence over a default
/// route.
const DEFAULT_LENGTH_MAX: u8 = 1;

/// Ranges that look public, but can lead to the machine's surroundings.
const DISGUISED: [IpNet; 3] = [
    // Azure's agent of the host, which serves the secrets of a virtual machine.
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(168, 63, 129, 16), 32)),
    // Teredo (RFC 4380) and 6to4 (RFC 3056) stand for IPv4 addresses, which would escape the
    // checks.
    IpNet::V6(Ipv6Net::new_assert(
        Ipv6Addr::new(0x2001, 0, 0, 0, 0, 0, 0, 0),
        32,
    )),
    IpNet::V6(Ipv6Net::new_assert(
        Ipv6Addr::new(0x2002, 0, 0, 0, 0, 0, 0, 0),
        16,
    )),
];

/// Asks the kernel about destinations. No method waits. After a failure, an address counts as
/// near, and as without a route.
#[derive(Debug)]
pub struct Surroundings {
    socket: Mutex<OwnedFd>,
    mesh_index: u32,
}

impl Surroundings {
    /// `mesh_index` is the index of the node's own interface.
    ///
    /// # Errors
    /// If the process has no free descriptors.
    pub fn open(mesh_index: u32) -> io::Result<Self> {
        Ok(Self {
            socket: Mutex::new(route_dump::open()?),
            mesh_index,
        })
    }

    /// Whether packets to an address take a default route or pass a router, outside the mesh. That
    /// excludes this machine, its neighbours, the router itself, and every address while the kill
    /// switch is closed.
    pub fn is_routed_away(&self, destination: IpAddr) -> bool {
        let Some(route) = &self.route_to(destination) else {
            return false;
        };
        let routers = routers(route);
        route.header.kind == RouteType::Unicast
            && output_of(route) != Some(self.mesh_index)
            && !routers.contains(&destination)
            && (!routers.is_empty() || route.header.destination_prefix_length <= DEFAULT_LENGTH_MAX)
    }

    /// Whether packets to an address end on this machine. That includes addresses that no interface
    /// has: those of a `local` route, and anycast addresses.
    pub fn is_local(&self, destination: IpAddr) -> bool {
        self.route_to(destination)
            .is_some_and(|route| matches!(route.header.kind, RouteType::Local | RouteType::Anycast))
    }

    /// Whether an address is in the prefix of one of this machine's addresses. Such a prefix need
    /// not have a route. Public ranges that can lead to the machine's surroundings count too.
    pub fn is_near(&self, destination: IpAddr) -> bool {
        DISGUISED.iter().any(|range| range.contains(&destination)) || self.is_attached(destination)
    }

    fn is_attached(&self, destination: IpAddr) -> bool {
        let contains = |reply: &RouteNetlinkMessage| {
            let RouteNetlinkMessage::NewAddress(address) = reply else {
                return false;
            };
            address_of(address).is_some_and(|prefix| prefix.contains(&destination))
        };
        let replies = self.ask(
            RouteNetlinkMessage::GetAddress(AddressMessage::default()),
            NLM_F_DUMP,
        );
        replies
            .ok()
            .is_none_or(|replies| replies.iter().any(contains))
    }

    /// The entry of the routing tables that matches an address.
    fn route_to(&self, destination: IpAddr) -> Option<RouteMessage> {
        let length = IpNet::from(destination).prefix_len();
        let builder = RouteMessageBuilder::<IpAddr>::new().destination_prefix(destination, length);
        let mut request = builder.build();
        request.header.flags = RouteFlags::FibMatch;
        let mut replies = self.ask(RouteNetlinkMessage::GetRoute(request), 0).ok()?;
        let RouteNetlinkMessage::NewRoute(route) = replies.pop()? else {
            return None;
        };
        Some(route)
    }

    fn ask(
        &self,
        request: RouteNetlinkMessage,
        flags: u16,
    ) -> io::Result<Vec<RouteNetlinkMessage>> {
        route_dump::exchange(&lock(&self.socket), request, flags)
    }
}

/// The next hops of a route.
fn routers(route: &RouteMessage) -> Vec<IpAddr> {
    let hops = attribute!(route, RouteAttribute::MultiPath)
        .into_iter()
        .flatten();
    let of_hop = |hop: &RouteNextHop| {
        router(
            attribute!(hop, RouteNextHopAttribute::Gateway),
            attribute!(hop, RouteNextHopAttribute::Via),
        )
    };
    let own = router(
        attribute!(route, RouteAttribute::Gateway),
        attribute!(route, RouteAttribute::Via),
    );
    own.into_iter().chain(hops.filter_map(of_hop)).collect()
}

/// A next hop is a gateway of the route's own family, or an IPv6 router for an IPv4 route.
fn router(gateway: Option<&RouteAddress>, via: Option<&RouteVia>) -> Option<IpAddr> {
    if let Some(RouteVia::Inet6(ip)) = via {
        return Some((*ip).into());
    }
    ip_of(gateway?)
}
