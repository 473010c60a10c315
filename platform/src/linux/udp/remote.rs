//! Normalises remote addresses, and recognises those that the kernel would reject.

use std::net::{IpAddr, SocketAddr};

/// Converts an IPv4-mapped IPv6 address to IPv4. Returns other addresses unchanged.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::from((ip, address.port())),
        IpAddr::V6(_) => address,
    }
}

/// Whether the kernel accepts the address as a destination. If not, sending fails with EINVAL, which quinn-udp takes
/// as a sign that the socket does not support segmentation. An unauthenticated sender could disable segmentation with
/// such a candidate.
pub(super) fn is_reachable(remote: SocketAddr) -> bool {
    let valid = match remote {
        SocketAddr::V4(remote) => remote.ip().octets()[0] != 0,
        SocketAddr::V6(remote) => {
            !remote.ip().is_unspecified() && (!remote.ip().is_unicast_link_local() || remote.scope_id() != 0)
        }
    };
    valid && remote.port() != 0
}
