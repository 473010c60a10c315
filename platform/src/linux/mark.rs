//! Marks sockets with `SO_MARK`.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};

use nix::errno::Errno;
use nix::sys::socket::{SockType, SockaddrStorage, getsockname, getsockopt, setsockopt, sockopt};

pub(super) use crate::mark::MARK;

/// A copy of this process's UDP socket at `local`. For sockets that belong to a library, which does not expose them.
///
/// # Errors
/// Any error of the kernel, or [`io::ErrorKind::NotFound`] if there is no such socket.
pub fn socket_at(local: SocketAddrV4) -> io::Result<UdpSocket> {
    let is_wanted = |descriptor: BorrowedFd<'_>| {
        let address = || getsockname::<SockaddrStorage>(descriptor.as_raw_fd()).ok();
        getsockopt(&descriptor, sockopt::SockType) == Ok(SockType::Datagram)
            && address().is_some_and(|address| address.as_sockaddr_in() == Some(&local.into()))
    };
    for entry in fs::read_dir("/proc/self/fd")? {
        let Some(number) = entry?.file_name().to_str().and_then(|name| name.parse::<RawFd>().ok()) else {
            continue;
        };
        // SAFETY: the number is not -1. Even if it refers to another file by now, we only read its type and address,
        // and copy it only if it is a socket at that address.
        #[expect(unsafe_code, reason = "the socket is a library's, which gives only its address")]
        let descriptor = unsafe { BorrowedFd::borrow_raw(number) };
        if is_wanted(descriptor) {
            // Another thread may have reused the number since, so check the copy too.
            let copy = descriptor.try_clone_to_owned()?;
            if is_wanted(copy.as_fd()) {
                return Ok(copy.into());
            }
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// Marks everything that a socket sends. If the machine refuses marks, its packets stay unmarked.
///
/// # Errors
/// Any other error of the kernel.
pub fn mark(socket: &impl AsFd) -> io::Result<()> {
    match setsockopt(&socket.as_fd(), sockopt::Mark, &MARK) {
        Err(Errno::EPERM | Errno::EACCES | Errno::ENOPROTOOPT | Errno::EOPNOTSUPP | Errno::ENOSYS) => Ok(()),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_on_the_same_port_are_distinguished_by_their_address() {
        let first = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = first.local_addr().unwrap().port();
        let _second = UdpSocket::bind(("127.0.0.2", port)).unwrap();
        for last in [1, 2] {
            let local = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, last), port);
            assert_eq!(socket_at(local).unwrap().local_addr().unwrap(), local.into());
        }
    }
}
