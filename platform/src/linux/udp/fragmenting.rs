//! Changes how datagrams of excessive length are sent: never in fragments, or in IPv4 fragments regardless of what
//! the kernel knows about the path.
//!
//! Linux has only socket options for this, not a flag for a single datagram, so the options are changed for the
//! duration of a call. Threads that change them take turns. They also affect datagrams that other threads send in the
//! meantime. This does no harm, because the length of those was chosen to fit the path.

use std::io;
use std::net::SocketAddr;

use nix::sys::socket::{setsockopt, sockopt};
use rustix::net::sockopt::{
    Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, set_ip_mtu_discover, set_ipv6_mtu_discover,
};
use socket2::Socket;

/// The treatment of datagrams that are too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fragmenting {
    /// The kernel fragments them if it knows that they are too long, from the interface's MTU or from a router's
    /// report.
    WhereKnown,
    /// Sending fails with EMSGSIZE if they are too long for the interface. No router may fragment them, and earlier
    /// reports of routers are ignored.
    Never,
    /// Like [`Fragmenting::WhereKnown`], but over IPv4 routers may fragment them too.
    Anywhere,
}

impl Fragmenting {
    /// Sets the treatment for all further datagrams of the socket at `local`.
    pub(super) fn set(self, socket: &Socket, local: SocketAddr) -> io::Result<()> {
        if local.is_ipv4() {
            let discovery = match self {
                Self::WhereKnown => Ipv4PathMtuDiscovery::WANT,
                Self::Never => Ipv4PathMtuDiscovery::PROBE,
                Self::Anywhere => Ipv4PathMtuDiscovery::DONT,
            };
            return Ok(set_ip_mtu_discover(socket, discovery)?);
        }
        let (discovery, is_whole) = match self {
            // Routers never fragment IPv6. Only the kernel does, if it knows the path MTU.
            Self::WhereKnown | Self::Anywhere => (Ipv6PathMtuDiscovery::WANT, false),
            Self::Never => (Ipv6PathMtuDiscovery::PROBE, true),
        };
        set_ipv6_mtu_discover(socket, discovery)?;
        Ok(setsockopt(socket, sockopt::Ipv6DontFrag, &is_whole)?)
    }
}
