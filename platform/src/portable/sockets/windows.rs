//! Socket options of Windows.

#![expect(unsafe_code, reason = "no library sets these options")]

use std::net::SocketAddr;
use std::os::windows::io::AsRawSocket;
use std::{io, ptr};

use rustix::fd::AsFd;
use socket2::Socket;
use windows_sys::Win32::Networking::WinSock::{
    IP_DONTFRAGMENT, IP_UNICAST_IF, IPPROTO_IP, IPPROTO_IPV6, IPV6_DONTFRAG, IPV6_UNICAST_IF,
    SIO_UDP_CONNRESET, SOCKET, WSAIoctl, setsockopt,
};

use crate::udp::Fragmenting;

/// Sets the treatment of the socket's datagrams that are too long.
pub(crate) fn set_fragmenting(
    socket: &impl AsFd,
    local: SocketAddr,
    fragmenting: Fragmenting,
) -> io::Result<()> {
    let is_whole = u32::from(fragmenting == Fragmenting::Never);
    if local.is_ipv4() {
        set(socket, IPPROTO_IP, IP_DONTFRAGMENT, is_whole)
    } else {
        set(socket, IPPROTO_IPV6, IPV6_DONTFRAG, is_whole)
    }
}

/// Lets the socket use only the routes of this interface, in the family of `remote`.
pub(crate) fn send_through(socket: &impl AsFd, remote: SocketAddr, index: u32) -> io::Result<()> {
    if remote.is_ipv4() {
        // Only IPv4 wants the index in network byte order.
        set(socket, IPPROTO_IP, IP_UNICAST_IF, index.to_be())
    } else {
        set(socket, IPPROTO_IPV6, IPV6_UNICAST_IF, index)
    }
}

/// Keeps the ICMP error about one client of a UDP socket from failing the next read
/// (WSAECONNRESET). Readers survive these errors anyway, so a refusal does not matter.
pub(crate) fn ignore_resets(socket: &Socket) {
    let socket = socket.as_raw_socket() as SOCKET;
    let off = 0u32;
    let mut returned = 0;
    let input = (&raw const off).cast();
    // SAFETY: the socket is open, the call reads four bytes of `off` and writes `returned`, and it
    // is not overlapped.
    unsafe {
        WSAIoctl(
            socket,
            SIO_UDP_CONNRESET,
            input,
            4,
            ptr::null_mut(),
            0,
            &raw mut returned,
            ptr::null_mut(),
            None,
        )
    };
}

/// Does nothing: a user may always bind one address beside their socket for all addresses.
pub(crate) fn share_port(_: &impl AsFd) -> io::Result<()> {
    Ok(())
}

/// Does nothing: old connections never block a port, and `SO_REUSEADDR` would take the port of a
/// running server.
pub(crate) fn reuse_address(_: &Socket) -> io::Result<()> {
    Ok(())
}

fn set(socket: &impl AsFd, level: i32, option: i32, value: u32) -> io::Result<()> {
    let socket = socket.as_fd().as_raw_socket() as SOCKET;
    // SAFETY: the socket is open, and the call reads the four bytes of `value`.
    match unsafe { setsockopt(socket, level, option, (&raw const value).cast(), 4) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
