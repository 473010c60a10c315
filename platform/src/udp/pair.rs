//! Two sockets on one port: one for IPv4, one for IPv6.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};

use super::{BindError, Family, SocketId};
use crate::mark::mark;
use crate::network::sockets::{set_buffers, share_port};
use crate::network::udp::FamilySocket;
use crate::poll::{SocketSet, Token};

/// Number of attempts to find a port that is free in both families.
pub(super) const FREE_PORT_ATTEMPTS: usize = 16;

/// The use of a socket's port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortUse {
    /// The socket has the port for itself.
    Alone,
    /// The socket shares the port with others of this node.
    Shared,
}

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
        self.sockets().try_for_each(|half| share_port(&half.socket))
    }

    /// Adds both sockets to a set.
    pub(super) fn add_to(&self, set: &SocketSet, id: SocketId) -> io::Result<()> {
        set.add(&self.v4.socket, Token::Udp(id, Family::V4))?;
        self.v6
            .as_ref()
            .map_or(Ok(()), |v6| set.add(&v6.socket, Token::Udp(id, Family::V6)))
    }

    pub(super) fn sockets(&self) -> impl Iterator<Item = &FamilySocket> {
        std::iter::once(&self.v4).chain(&self.v6)
    }

    /// Binds to `port` in both families.
    pub(super) fn bind(
        port: u16,
        use_of_port: PortUse,
        buffer_size: usize,
    ) -> Result<Self, BindError> {
        let bind = |local: SocketAddr| bind_socket(local, use_of_port, buffer_size);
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
        let family = if remote.is_ipv4() {
            Family::V4
        } else {
            Family::V6
        };
        self.of(family).ok_or_else(|| Errno::AFNOSUPPORT.into())
    }
}

/// Binds a socket to `local`, with buffers of `buffer_size` bytes or as large as the kernel
/// permits.
pub(super) fn bind_socket(
    local: SocketAddr,
    use_of_port: PortUse,
    buffer_size: usize,
) -> Result<FamilySocket, BindError> {
    let socket = Socket::new(Domain::for_address(local), Type::DGRAM, Some(Protocol::UDP))?;
    if local.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    mark(&socket)?;
    set_buffers(&socket, buffer_size);
    if use_of_port == PortUse::Shared {
        share_port(&socket)?;
    }
    socket
        .bind(&local.into())
        .map_err(|error| refusal(error, local.port()))?;
    let local = socket
        .local_addr()?
        .as_socket()
        .expect("a socket of an internet family has such an address");
    Ok(FamilySocket::new(socket, local)?)
}

fn refusal(error: io::Error, port: u16) -> BindError {
    let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
    // Windows has no privileged ports. It denies those that another user or Hyper-V has reserved.
    if error.kind() == io::ErrorKind::AddrInUse || (is_denied && cfg!(windows)) {
        BindError::PortInUse { port }
    } else if is_denied {
        BindError::NotPermitted { port }
    } else {
        BindError::Os(error)
    }
}

fn has_no_ipv6(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL)
    )
}
