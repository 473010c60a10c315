//! This system has no marks. A socket that must bypass the mesh names its interface instead.

use std::io;
use std::net::{SocketAddr, SocketAddrV4, UdpSocket};

use rustix::fd::AsFd;

use super::{diversion, sockets};

/// Does nothing, and never fails.
pub fn mark(_: &impl AsFd) -> io::Result<()> {
    Ok(())
}

/// Always fails with `Unsupported`: this system cannot find a socket of the process by its address.
pub fn socket_at(_: SocketAddrV4) -> io::Result<UdpSocket> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Keeps a socket that is about to connect to `remote` out of the routes of the mesh.
pub(crate) fn bypass_mesh(socket: &impl AsFd, remote: SocketAddr) -> io::Result<()> {
    match diversion::uplink(remote.ip())? {
        Some(index) => sockets::send_through(socket, remote, index),
        None => Ok(()),
    }
}
