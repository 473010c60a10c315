//! The socket options that differ between systems. `linux/sockets.rs` has the same public
//! functions.
//!
//! The few that no cross-platform crate offers are in `sockets/`, or are those of Linux.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::fd::AsFd;
use socket2::{SockRef, Socket};
use tokio::net::TcpStream;

use super::diversion;

#[cfg(unix)]
use unix as native;
#[cfg(windows)]
use windows as native;

pub(super) use native::{ignore_resets, send_through, set_fragmenting};
pub(crate) use native::{reuse_address, share_port};

/// The host cannot redirect ports, so a proxy listens on the published port itself. Windows and
/// macOS still let a server bind that port at all addresses.
pub const HAS_REDIRECTS: bool = false;
/// The index that stands for no particular interface.
pub(super) const ANY_INTERFACE: u32 = 0;
/// The smallest buffer that is worth a request, in bytes.
const BUFFER_SIZE_MIN: usize = 64 << 10;

/// Requests both buffers. Any size that the system grants is sufficient.
pub(crate) fn set_buffers(socket: &impl AsFd, size: usize) {
    set_receive_buffer(socket, size);
    request(size, |size| {
        SockRef::from(&socket.as_fd()).set_send_buffer_size(size)
    });
}

/// Requests a receive buffer of `size` bytes.
pub(crate) fn set_receive_buffer(socket: &impl AsFd, size: usize) {
    request(size, |size| {
        SockRef::from(&socket.as_fd()).set_recv_buffer_size(size)
    });
}

/// The index of the interface with this name, if it exists and has an address.
pub(crate) fn interface_index(name: &str) -> Option<u32> {
    if_addrs::get_if_addrs()
        .ok()?
        .into_iter()
        .find(|interface| interface.name == name)?
        .index
}

/// macOS rejects a size above its limit instead of reducing it.
fn request(mut size: usize, set: impl Fn(usize) -> io::Result<()>) {
    while set(size).is_err() && size > BUFFER_SIZE_MIN {
        size /= 2;
    }
}

/// The interfaces on which a server needs a socket: one socket serves them all, and [`admits`]
/// selects the clients.
#[must_use]
pub fn interfaces(_mesh: &str) -> Vec<Option<String>> {
    vec![None]
}

/// Whether a server at the address `local` may serve `client`. At a mesh address, only this machine
/// and addresses that are routed into that mesh may connect, so a neighbour on the LAN never gets
/// an answer.
#[must_use]
pub fn admits(local: IpAddr, client: IpAddr) -> bool {
    diversion::admits(local, client)
}

/// Prepares a socket for an address that the machine has. Fails for an `interface`, which it could
/// not enforce.
pub(crate) fn prepare_server(
    socket: &Socket,
    _: SocketAddr,
    interface: Option<&str>,
) -> io::Result<()> {
    ignore_resets(socket);
    if interface.is_some() {
        Err(io::ErrorKind::Unsupported.into())
    } else {
        Ok(())
    }
}

/// Always fails with `Unsupported`. The connection still works.
pub fn limit_send_queue(_: &TcpStream, _bytes: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

cfg_select! {
    target_os = "linux" => {
        pub(crate) use crate::linux::sockets::{join_group, select_multicast_interface};
    }
    _ => {
        mod multicast;
        pub(crate) use multicast::{join_group, select_multicast_interface};
    }
}
