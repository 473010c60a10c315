//! The subnet router and exit of a node on its own stack. The stack ends the TCP connections and
//! UDP flows that members send to served addresses, and the proxy continues them with sockets of
//! the system.
//!
//! An exit that this machine uses does not concern them, as with a TUN device: the traffic of a
//! router's subnets is that of other machines.
//!
//! **Must never** reach this machine itself: only its published ports are open, and its servers
//! would take the caller for a local one. Nor may an exit reach an address outside the internet,
//! although the packet path checks that too.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};

use arc_swap::ArcSwap;
use ipnet::{IpNet, Ipv6Net};
use platform::vwire::Surroundings;
use problem::Problem;
use tokio::net::TcpStream;
use tokio::time::timeout;
use wire::address::is_internet;
use wire::packet::Forbidden;
use wire::record::AdvertisedRoute;

use super::DialError;
use super::limits::ROUTED_CONNECT_TIMEOUT;
use crate::net::{Connection, Datagrams, Diversion};
use crate::socket::connect_udp;

/// Contains the well-known and the local-use prefix of NAT64 (RFC 6052, RFC 8215).
const NAT64: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0), 32);

/// The subnets that this machine is a router for, and the default routes if it is an exit.
#[derive(Debug, Default)]
pub(super) struct ServedRoutes(ArcSwap<Vec<AdvertisedRoute>>);

impl ServedRoutes {
    pub(super) fn set(&self, routes: Vec<AdvertisedRoute>) {
        self.0.store(routes.into());
    }

    /// One problem for each route that was advertised while the node had a TUN device, and needs
    /// one.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let routes = self.0.load();
        let problem = |route: &AdvertisedRoute| Problem::RouteNeedsTun {
            prefix: route.prefix.to_string(),
        };
        routes
            .iter()
            .filter(|route| !route.is_masqueraded)
            .map(problem)
            .collect()
    }

    pub(super) async fn connect(&self, dialled: SocketAddr) -> Result<Connection, DialError> {
        let connecting = TcpStream::connect(self.permit(dialled)?);
        let connected = timeout(ROUTED_CONNECT_TIMEOUT, connecting)
            .await
            .map_err(io::Error::from)?;
        Ok(connected?.into())
    }

    pub(super) async fn associate(&self, dialled: SocketAddr) -> Result<Datagrams, DialError> {
        let socket = connect_udp(self.permit(dialled)?).await?;
        Ok(Datagrams::System(socket, Diversion::default()))
    }

    /// The real address of the host that a member has dialled, if members may reach it.
    fn permit(&self, dialled: SocketAddr) -> Result<SocketAddr, DialError> {
        let real = real_address(&self.0.load(), dialled.ip()).filter(|ip| !is_special(*ip));
        match real.map(|ip| SocketAddr::new(ip, dialled.port())) {
            Some(real) if !is_own(real)? => Ok(real),
            Some(_) | None => Err(DialError::NotRouted(dialled.ip())),
        }
    }
}

/// Applies the route with the longest prefix.
fn real_address(routes: &[AdvertisedRoute], dialled: IpAddr) -> Option<IpAddr> {
    let matching = routes
        .iter()
        .filter(|route| route.prefix.contains(&dialled));
    let route = matching.max_by_key(|route| route.prefix.prefix_len())?;
    if !route.is_masqueraded || (route.is_exit() && !is_internet(dialled)) {
        return None;
    }
    match (route.subnet(), dialled) {
        (IpNet::V4(subnet), IpAddr::V4(ip)) => {
            Some(IpAddr::V4(subnet.network() | (ip & subnet.hostmask())))
        }
        (IpNet::V6(subnet), IpAddr::V6(ip)) => {
            Some(IpAddr::V6(subnet.network() | (ip & subnet.hostmask())))
        }
        (IpNet::V4(_), IpAddr::V6(_)) | (IpNet::V6(_), IpAddr::V4(_)) => None,
    }
}

/// Whether an address is loopback, link-local or the like, or stands for an IPv4 address, which
/// would escape the checks.
fn is_special(ip: IpAddr) -> bool {
    let mut translated = [NAT64]
        .into_iter()
        .chain(platform::nat64::prefix())
        .map(IpNet::V6);
    Forbidden::of(ip).is_some() || translated.any(|prefix| prefix.contains(&ip))
}

/// Whether an address belongs to this machine. Unlike a list of its addresses, the answer is never
/// out of date.
pub(crate) fn is_own(address: SocketAddr) -> io::Result<bool> {
    if address.ip().is_loopback() {
        return Ok(true);
    }
    // Linux receives at some IPv6 addresses that no socket can be bound to.
    if address.is_ipv6() && Surroundings::open(0).is_ok_and(|it| it.is_local(address.ip())) {
        return Ok(true);
    }

    // With `ip_nonlocal_bind`, Linux binds any address, and notices only when the socket connects.
    let connected = UdpSocket::bind((address.ip(), 0)).and_then(|socket| socket.connect(address));
    let foreign = [
        ErrorKind::AddrNotAvailable,
        ErrorKind::NetworkUnreachable,
        ErrorKind::InvalidInput,
    ];
    match connected {
        Ok(()) => Ok(true),
        Err(error) if foreign.contains(&error.kind()) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn served(routes: &[(&str, Option<&str>, bool)]) -> ServedRoutes {
        let route =
            |(prefix, behind, is_masqueraded): &(&str, Option<&str>, bool)| AdvertisedRoute {
                prefix: prefix.parse().unwrap(),
                behind: behind.map(|behind| behind.parse().unwrap()),
                is_masqueraded: *is_masqueraded,
            };
        ServedRoutes(ArcSwap::from_pointee(routes.iter().map(route).collect()))
    }

    fn permit(routes: &ServedRoutes, ip: &str) -> Option<String> {
        routes
            .permit(SocketAddr::new(ip.parse().unwrap(), 80))
            .ok()
            .map(|real| real.ip().to_string())
    }

    #[test]
    fn a_userspace_exit_reaches_only_the_internet() {
        let exit = served(&[("0.0.0.0/0", None, true), ("::/0", None, true)]);
        assert_eq!(permit(&exit, "203.0.113.9").as_deref(), Some("203.0.113.9"));
        let refused = "127.0.0.1 0.0.0.0 192.168.1.1 100.64.0.1 169.254.169.254 224.0.0.1 \
            255.255.255.255 :: ::1 fe80::1 fd00:ec2::254 ::ffff:127.0.0.1 ::ffff:203.0.113.9 \
            64:ff9b::7f00:1";
        for ip in refused.split_whitespace() {
            assert_eq!(permit(&exit, ip), None, "{ip}");
        }
    }

    #[test]
    fn the_longest_prefix_decides_and_no_subnet_contains_special_addresses() {
        let router = served(&[
            ("198.51.0.0/16", None, true),
            ("198.51.100.0/24", Some("203.0.113.0/24"), true),
            ("198.51.101.0/24", None, false),
            ("10.9.0.0/16", Some("169.254.0.0/16"), true),
            ("64:ff9b::/96", None, true),
        ]);
        assert_eq!(
            permit(&router, "198.51.99.7").as_deref(),
            Some("198.51.99.7")
        );
        assert_eq!(
            permit(&router, "198.51.100.7").as_deref(),
            Some("203.0.113.7")
        );
        for ip in [
            "198.51.101.7",
            "10.9.169.254",
            "64:ff9b::7f00:1",
            "203.0.113.7",
        ] {
            assert_eq!(permit(&router, ip), None, "{ip}");
        }
        assert_eq!(router.problems().len(), 1);
    }
}
