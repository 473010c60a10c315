//! The socket options that differ between systems. `portable/sockets.rs` has the same functions.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;

use rustix::net::sockopt::{set_socket_recv_buffer_size_force, set_socket_send_buffer_size_force};
use socket2::{InterfaceIndexOrAddress, SockRef, Socket};
use tokio::net::TcpStream;

use crate::underlay::Interface;

/// Whether the host may redirect a published port to a proxy, which then leaves that port free.
pub const HAS_REDIRECTS: bool = true;

/// Requests buffers beyond the administrator's limit if the process has the privilege. Any size
/// that the kernel grants is sufficient.
pub(crate) fn set_buffers(socket: &impl AsFd, size: usize) {
    if set_socket_recv_buffer_size_force(socket, size).is_err() {
        let _ = SockRef::from(socket).set_recv_buffer_size(size);
    }
    if set_socket_send_buffer_size_force(socket, size).is_err() {
        let _ = SockRef::from(socket).set_send_buffer_size(size);
    }
}

/// Requests a receive buffer of `size` bytes. Without the privilege, the kernel's default has to
/// suffice.
pub(crate) fn set_receive_buffer(socket: &impl AsFd, size: usize) {
    let _refused = set_socket_recv_buffer_size_force(socket, size);
}

/// The index of the interface with this name, if it exists.
pub(crate) fn interface_index(name: &str) -> Option<u32> {
    rustix::net::netdevice::name_to_index(std::os::unix::net::UnixDatagram::unbound().ok()?, name)
        .ok()
}

/// Lets further sockets of this user bind the same port.
pub(crate) fn share_port(socket: &impl AsFd) -> io::Result<()> {
    SockRef::from(socket).set_reuse_port(true)
}

/// Lets a listener bind a port that still has connections.
pub(crate) fn reuse_address(socket: &Socket) -> io::Result<()> {
    socket.set_reuse_address(true)
}

/// The interfaces on which a server needs a socket to serve only the `mesh` interface and this
/// machine.
#[must_use]
pub fn interfaces(mesh: &str) -> Vec<Option<String>> {
    vec![Some(mesh.to_owned()), Some("lo".to_owned())]
}

/// Whether a server at the address `local` may serve `client`. Always true, because the kernel has
/// checked the interface.
#[must_use]
pub fn admits(_local: IpAddr, _client: IpAddr) -> bool {
    true
}

/// Restricts a socket to an interface, and lets it bind an address that the machine may not have
/// yet. Call this before binding: two sockets at the same address do not conflict if their
/// interfaces differ.
pub(crate) fn prepare_server(
    socket: &Socket,
    address: SocketAddr,
    interface: Option<&str>,
) -> io::Result<()> {
    if let Some(interface) = interface {
        socket.bind_device(Some(interface.as_bytes()))?;
    }
    if address.is_ipv6() {
        socket.set_freebind_v6(true)
    } else {
        socket.set_freebind_v4(true)
    }
}

/// Accepts writes only while fewer than `bytes` have not been sent yet.
///
/// # Errors
/// Any system error. The connection still works.
pub fn limit_send_queue(stream: &TcpStream, bytes: u32) -> io::Result<()> {
    SockRef::from(stream).set_tcp_notsent_lowat(bytes)
}

/// Sends multicast through this interface only. Binding to a device needs no privilege since Linux
/// 5.7.
pub(crate) fn select_multicast_interface(
    socket: &Socket,
    interface: &Interface,
    _group: SocketAddr,
) -> io::Result<()> {
    socket.bind_device(Some(interface.name.as_bytes()))
}

/// Binds the group's port, and receives the group's datagrams from this interface.
pub(crate) fn join_group(
    socket: &Socket,
    interface: &Interface,
    group: SocketAddr,
) -> io::Result<()> {
    // With address reuse, each program receives its own copy of a multicast datagram.
    socket.set_reuse_address(true)?;
    // Bind to the group's address, so that the socket receives only datagrams to the group.
    socket.bind(&group.into())?;
    match group.ip() {
        IpAddr::V4(ip) => {
            socket.join_multicast_v4_n(&ip, &InterfaceIndexOrAddress::Index(interface.index))
        }
        IpAddr::V6(ip) => socket.join_multicast_v6(&ip, interface.index),
    }
}
