//! Marks sockets with `SO_MARK`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};

pub(super) use crate::mark::MARK;

/// Marks everything that a socket sends. If the machine refuses marks, its packets stay unmarked.
///
/// # Errors
/// Any other error of the kernel.
pub fn mark(socket: &impl AsFd) -> io::Result<()> {
    match setsockopt(&socket.as_fd(), sockopt::Mark, &MARK) {
        Err(
            Errno::EPERM | Errno::EACCES | Errno::ENOPROTOOPT | Errno::EOPNOTSUPP | Errno::ENOSYS,
        ) => Ok(()),
        outcome => Ok(outcome?),
    }
}

/// Keeps a socket that is about to connect to `remote` out of the routes of the mesh.
pub(crate) fn bypass_mesh(socket: &impl AsFd, _remote: SocketAddr) -> io::Result<()> {
    mark(socket)
}

/// Whether the machine refuses marks, as some sandboxes do.
pub(super) fn is_refused() -> bool {
    UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
        .is_ok_and(|socket| setsockopt(&socket, sockopt::Mark, &MARK).is_err())
}
