//! Socket options of macOS, and of Linux for tests.

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::os::fd::AsFd;

use socket2::{SockRef, Socket};

#[cfg(target_os = "linux")]
pub(crate) use crate::linux::udp::fragmenting::set_fragmenting;

/// Sets the treatment of the socket's datagrams that are too long.
#[cfg(target_os = "macos")]
pub(crate) fn set_fragmenting(
    socket: &impl AsFd,
    local: SocketAddr,
    fragmenting: crate::udp::Fragmenting,
) -> io::Result<()> {
    use nix::sys::socket::{setsockopt, sockopt};

    let is_whole = fragmenting == crate::udp::Fragmenting::Never;
    if local.is_ipv4() {
        Ok(setsockopt(socket, sockopt::IpDontFrag, &is_whole)?)
    } else {
        Ok(setsockopt(socket, sockopt::Ipv6DontFrag, &is_whole)?)
    }
}

/// Lets the socket use only the routes of this interface, in the family of `remote`.
pub(crate) fn send_through(socket: &impl AsFd, remote: SocketAddr, index: u32) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let index = NonZeroU32::new(index);
    if remote.is_ipv4() {
        socket.bind_device_by_index_v4(index)
    } else {
        socket.bind_device_by_index_v6(index)
    }
}

/// Does nothing: only connected sockets get ICMP errors.
pub(crate) fn ignore_resets(_: &Socket) {}

/// Lets further sockets of this user bind the same port.
pub(crate) fn share_port(socket: &impl AsFd) -> io::Result<()> {
    SockRef::from(socket).set_reuse_port(true)
}

/// Lets a listener bind a port that still has connections.
pub(crate) fn reuse_address(socket: &Socket) -> io::Result<()> {
    socket.set_reuse_address(true)
}
