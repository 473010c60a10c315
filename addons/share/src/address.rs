//! Rules for IP addresses.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use sdk::is_internet;

/// The source addresses of this machine's default routes, if they are public. IPv4 is first.
pub(crate) fn public_ips() -> Vec<IpAddr> {
    // Connecting a UDP socket selects a route, and sends nothing.
    let source = |(local, remote)| {
        let socket = UdpSocket::bind(local).ok()?;
        socket.connect(remote).and_then(|()| socket.local_addr()).ok().map(|address| address.ip())
    };
    let routes = [("0.0.0.0:0", "203.0.113.1:9"), ("[::]:0", "[2001:db8:ffff::1]:9")];
    routes.into_iter().filter_map(source).filter(|&ip| is_internet(ip) && !is_in_mesh(ip)).collect()
}

/// Whether `ip` is this machine's address in a Hopmesh network. With an exit, that address is the source of
/// all traffic, so a gateway or DHT node on the exit reports it.
pub(crate) fn is_in_mesh(ip: IpAddr) -> bool {
    let has_ip = |entry: &InterfaceAddress| {
        let v4 = entry.address.as_ref().and_then(|it| it.as_sockaddr_in()).map(|it| IpAddr::V4(it.ip()));
        let v6 = entry.address.as_ref().and_then(|it| it.as_sockaddr_in6()).map(|it| IpAddr::V6(it.ip()));
        v4.or(v6) == Some(ip)
    };
    // The node sets this interface alias. The interface name is only a default.
    let is_mesh = |name: &str| {
        let alias = std::fs::read_to_string(format!("/sys/class/net/{name}/ifalias"));
        name.starts_with("hm-") || alias.is_ok_and(|alias| alias.starts_with("hopmesh"))
    };
    getifaddrs().is_ok_and(|all| all.filter(has_ip).any(|entry| is_mesh(&entry.interface_name)))
}

/// Whether `gateway` may make us send to `address`. A host on the internet must not direct us into a local network.
pub(crate) fn may_refer(gateway: SocketAddr, address: SocketAddr) -> bool {
    is_internet(address.ip()) || !is_internet(gateway.ip())
}
