//! Two sockets on one port: one for IPv4, one for IPv6.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;

use super::family_socket::{FamilySocket, Use};
use super::{BindError, Family};

/// Number of attempts to find a port that is free in both families.
pub(super) const FREE_PORT_ATTEMPTS: usize = 16;

/// An IPv4 and an IPv6 socket on the same port.
#[derive(Debug)]
pub(super) struct Pair {
    pub(super) v4: FamilySocket,
    /// `None` if the kernel has no IPv6.
    pub(super) v6: Option<FamilySocket>,
}

impl Pair {
    /// Binds to `port`. 0 selects a port that is free in both families.
    pub(super) fn bind_free(port: u16, buffer_size: usize) -> Result<Self, BindError> {
        for _ in 1..FREE_PORT_ATTEMPTS {
            match Self::bind(port, buffer_size) {
                // The port is free for IPv4 but not for IPv6. Try another one.
                Err(BindError::PortInUse { .. }) if port == 0 => {}
                done => return done,
            }
        }
        Self::bind(port, buffer_size)
    }

    /// Binds to `port` in both families.
    pub(super) fn bind(port: u16, buffer_size: usize) -> Result<Self, BindError> {
        Self::bind_as(Use::Alone, port, buffer_size)
    }

    /// Binds to the port of another pair, which must be shared ([`Pair::share`]).
    pub(super) fn bind_beside(other: &Self, buffer_size: usize) -> Result<Self, BindError> {
        Self::bind_as(Use::Shared, other.v4.local.port(), buffer_size)
    }

    /// Permits other pairs to use the same port.
    pub(super) fn share(&self) -> io::Result<()> {
        [Some(&self.v4), self.v6.as_ref()].into_iter().flatten().try_for_each(FamilySocket::share)
    }

    fn bind_as(use_of_port: Use, port: u16, buffer_size: usize) -> Result<Self, BindError> {
        let bind = |local: SocketAddr| FamilySocket::bind(local, use_of_port, buffer_size);
        let v4 = bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)))?;
        let port = v4.local.port();
        let v6 = match bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))) {
            Ok(v6) => Some(v6),
            Err(BindError::Os(error)) if has_no_ipv6(&error) => None,
            Err(error) => return Err(error),
        };
        Ok(Self { v4, v6 })
    }

    /// The socket of this family, if it exists.
    pub(super) fn of(&self, family: Family) -> Option<&FamilySocket> {
        match family {
            Family::V4 => Some(&self.v4),
            Family::V6 => self.v6.as_ref(),
        }
    }

    /// The socket that can reach `remote`.
    pub(super) fn half(&self, remote: SocketAddr) -> io::Result<&FamilySocket> {
        let family = if remote.is_ipv4() { Family::V4 } else { Family::V6 };
        self.of(family).ok_or_else(|| Errno::AFNOSUPPORT.into())
    }
}

fn has_no_ipv6(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw_os_error);
    matches!(errno, Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL))
}
