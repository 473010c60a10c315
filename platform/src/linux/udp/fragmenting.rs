//! Changes how datagrams of excessive length are sent: never in fragments, or in IPv4 fragments
//! regardless of what the kernel knows about the path.
//!
//! Linux has only socket options for this, not a flag for a single datagram, so the options are
//! changed for the duration of a call. Threads that change them take turns. They also affect
//! datagrams that other threads send in the meantime. This does no harm, because the length of
//! those was chosen to fit the path.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;

use nix::sys::socket::{setsockopt, sockopt};
use rustix::net::sockopt::{
    Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, set_ip_mtu_discover, set_ipv6_mtu_discover,
};

use crate::udp::Fragmenting;

/// Sets the treatment for all further datagrams of the socket at `local`.
pub(crate) fn set_fragmenting(
    socket: &impl AsFd,
    local: SocketAddr,
    fragmenting: Fragmenting,
) -> io::Result<()> {
    if local.is_ipv4() {
        let discovery = match fragmenting {
            Fragmenting::WhereKnown => Ipv4PathMtuDiscovery::WANT,
            Fragmenting::Never => Ipv4PathMtuDiscovery::PROBE,
            Fragmenting::Anywhere => Ipv4PathMtuDiscovery::DONT,
        };
        return Ok(set_ip_mtu_discover(socket, discovery)?);
    }
    let (discovery, is_whole) = match fragmenting {
        // Routers never fragment IPv6. Only the kernel does, if it knows the path MTU.
        Fragmenting::WhereKnown | Fragmenting::Anywhere => (Ipv6PathMtuDiscovery::WANT, false),
        Fragmenting::Never => (Ipv6PathMtuDiscovery::PROBE, true),
    };
    set_ipv6_mtu_discover(socket, discovery)?;
    Ok(setsockopt(socket, sockopt::Ipv6DontFrag, &is_whole)?)
}
