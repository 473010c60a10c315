//! The mark for datagrams that carry the mesh itself. Marked packets ignore the routes of the mesh and use the
//! machine's own.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, RawFd};

use nix::sys::socket::{SockType, SockaddrStorage, getsockname, getsockopt, setsockopt, sockopt};

/// The mark (`SO_MARK`, socket(7)): "HM" in ASCII. All networks on a machine share it, because none of them carries
/// another's datagrams.
pub const MARK: u32 = 0x484d;

/// A copy of this process's socket at an IPv4 UDP port. For sockets that belong to a library, which does not expose them.
///
/// # Errors
/// Any error of the kernel, or [`io::ErrorKind::NotFound`] if there is no such socket.
pub fn socket_at(port: u16) -> io::Result<UdpSocket> {
    for entry in fs::read_dir("/proc/self/fd")? {
        let Some(number) = entry?.file_name().to_str().and_then(|name| name.parse::<RawFd>().ok()) else {
            continue;
        };
        // SAFETY: the number is not -1. Even if it refers to another file by now, we only read its type and address,
        // and copy it only if it is a socket at that port.
        #[expect(unsafe_code, reason = "the socket is a library's, which gives only its address")]
        let descriptor = unsafe { BorrowedFd::borrow_raw(number) };
        let is_datagrams =
            getsockopt(&descriptor, sockopt::SockType).is_ok_and(|kind| kind == SockType::Datagram);
        let at = || {
            getsockname::<SockaddrStorage>(number)
                .ok()
                .and_then(|name| name.as_sockaddr_in().map(|v4| v4.port()))
        };
        if is_datagrams && at() == Some(port) {
            return descriptor.try_clone_to_owned().map(UdpSocket::from);
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// The local addresses from which this machine sends marked datagrams to the internet, at most one per family. Sends
/// nothing.
#[must_use]
pub fn addresses_to_internet() -> Vec<IpAddr> {
    // Root DNS servers. Any other internet address would work too.
    let somewhere = [IpAddr::from([198, 41, 0, 4]), IpAddr::from([0x2001, 0x503, 0xba3e, 0, 0, 0, 2, 0x30])];
    let towards = |there: IpAddr| {
        let any: IpAddr =
            if there.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        mark(&socket).ok()?;
        socket.connect((there, 53)).ok()?;
        socket.local_addr().ok().map(|own| own.ip())
    };
    somewhere.into_iter().filter_map(towards).collect()
}

/// Marks everything that a socket sends. Without the privilege, which tests do not need, its packets stay unmarked.
///
/// # Errors
/// Any error of the kernel except EPERM.
pub fn mark(socket: &impl AsFd) -> io::Result<()> {
    match setsockopt(&socket.as_fd(), sockopt::Mark, &MARK) {
        Err(nix::errno::Errno::EPERM) => Ok(()),
        outcome => Ok(outcome?),
    }
}
