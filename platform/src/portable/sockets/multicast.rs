//! Multicast on Windows and macOS. Both take an address in 0.0.0.0/8 as the index of an interface
//! (RFC 1724 section 3.3), and deliver only the groups that a socket has joined on the interface of
//! arrival.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::Socket;

use crate::underlay::Interface;

/// Sends IPv4 multicast through this interface only. IPv6 has a standard option, which the caller
/// sets.
pub(crate) fn select_multicast_interface(
    socket: &Socket,
    interface: &Interface,
    group: SocketAddr,
) -> io::Result<()> {
    super::ignore_resets(socket);
    if group.is_ipv4() {
        socket.set_multicast_if_v4(&interface.index.into())
    } else {
        Ok(())
    }
}

/// Binds the group's port, and receives the group's datagrams from this interface.
pub(crate) fn join_group(
    socket: &Socket,
    interface: &Interface,
    group: SocketAddr,
) -> io::Result<()> {
    socket.set_reuse_address(true)?;
    super::share_port(socket)?;
    // Windows cannot bind the address of a group.
    let any: IpAddr = if group.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    socket.bind(&SocketAddr::new(any, group.port()).into())?;
    match group.ip() {
        IpAddr::V4(ip) => socket.join_multicast_v4(&ip, &interface.index.into()),
        IpAddr::V6(ip) => socket.join_multicast_v6(&ip, interface.index),
    }
}
