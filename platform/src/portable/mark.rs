//! This system has no marks. A socket that must bypass the mesh names its interface instead.

use std::io;
use std::net::SocketAddr;

use rustix::fd::AsFd;

use super::{diversion, sockets};

/// Does nothing, and never fails.
pub fn mark(_: &impl AsFd) -> io::Result<()> {
    Ok(())
}

/// Keeps a socket that is about to connect to `remote` out of the routes of the mesh.
pub(crate) fn bypass_mesh(socket: &impl AsFd, remote: SocketAddr) -> io::Result<()> {
    match diversion::uplink(remote.ip())? {
        Some(index) => sockets::send_through(socket, remote, index),
        None => Ok(()),
    }
}
