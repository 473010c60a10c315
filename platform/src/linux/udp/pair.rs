//! Two sockets on one port: one for IPv4, one for IPv6.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;

use super::family_socket::{FamilySocket, PortUse};
use super::{BindError, Family, SocketId};
use crate::linux::poll::{Epoll, Token};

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
            match Self::bind(port, PortUse::Alone, buffer_size) {
                // The port is free for IPv4 but not for IPv6. Try another one.
                Err(BindError::PortInUse { .. }) if port == 0 => {}
                done => return done,
            }
        }
        Self::bind(port, PortUse::Alone, buffer_size)
    }

    /// Permits other pairs to use the same port.
    pub(super) fn share(&self) -> io::Result<()> {
        self.sockets().try_for_each(|half| half.socket.set_reuse_port(true))
    }

    /// Adds both sockets to a set.
    pub(super) fn add_to(&self, epoll: &Epoll, id: SocketId) -> io::Result<()> {
        epoll.add(&self.v4.socket, Token::Udp(id, Family::V4))?;
        self.v6.as_ref().map_or(Ok(()), |v6| epoll.add(&v6.socket, Token::Udp(id, Family::V6)))
    }

    pub(super) fn sockets(&self) -> impl Iterator<Item = &FamilySocket> {
        std::iter::once(&self.v4).chain(&self.v6)
    }

    /// Binds to `port` in both families.
    pub(super) fn bind(port: u16, use_of_port: PortUse, buffer_size: usize) -> Result<Self, BindError> {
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
    matches!(
        Errno::from_io_error(error),
        Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL)
    )
}
