//! Rules for IP addresses.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};

/// The source addresses of this machine's default routes, if they are public. IPv4 is first.
pub(crate) fn public_ips() -> Vec<IpAddr> {
    // Connecting a UDP socket selects a route, and sends nothing.
    let source = |(local, remote)| {
        let socket = UdpSocket::bind(local).ok()?;
        socket.connect(remote).and_then(|()| socket.local_addr()).ok().map(|address| address.ip())
    };
    let routes = [("0.0.0.0:0", "203.0.113.1:9"), ("[::]:0", "[2001:db8:ffff::1]:9")];
    routes.into_iter().filter_map(source).filter(|&ip| is_public(ip)).collect()
}

pub(crate) fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            let is_special =
                matches!(ip.octets(), [0 | 127 | 224.., ..] | [100, 64..128, ..] | [192, 0, 0, _]);
            !(is_special || ip.is_private() || ip.is_link_local())
        }
        IpAddr::V6(ip) => ip.segments()[0] >> 13 == 1,
    }
}

/// Whether `gateway` may make us send to `address`. A host on the internet must not direct us into a local network.
pub(crate) fn may_refer(gateway: SocketAddr, address: SocketAddr) -> bool {
    is_public(address.ip()) || !is_public(gateway.ip())
}

/// The part of an address that one subscriber cannot vary.
pub(crate) fn prefix(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 72 << 72).into(),
    }
}
