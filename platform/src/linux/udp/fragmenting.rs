//! Changes how datagrams of excessive length are sent: never in fragments, or in IPv4 fragments regardless of what
//! the kernel knows about the path.
//!
//! Linux has only socket options for this, not a flag for a single datagram, so the options are changed for the
//! duration of a call. Threads that change them take turns. They also affect datagrams that other threads send in the
//! meantime. This does no harm, because the length of those was chosen to fit the path.

use std::io;
use std::sync::{Mutex, PoisonError};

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

/// Serialises changes to a socket's options.
#[derive(Debug, Default)]
pub(super) struct OptionLock(Mutex<()>);

impl OptionLock {
    /// Calls `act` while the socket has this treatment, then restores the default.
    pub(super) fn with<T>(
        &self,
        socket: &Socket,
        is_ipv4: bool,
        fragmenting: Fragmenting,
        act: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let _turn = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let result = set(socket, is_ipv4, fragmenting).and_then(|()| act());
        set(socket, is_ipv4, Fragmenting::WhereKnown)?;
        result
    }
}

/// Sets the treatment for all further datagrams of a socket.
pub(super) fn set(socket: &Socket, is_ipv4: bool, fragmenting: Fragmenting) -> io::Result<()> {
    if is_ipv4 {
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
