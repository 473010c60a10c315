//! The questions about connections that only Linux answers. Each system lists its servers itself.

use std::io;
use std::net::{IpAddr, SocketAddr};

use wire::service::Protocol;

use crate::listeners::{IncomingConnection, ServerSocket, list};
use crate::underlay::NetworkChanges;

/// Notifications about servers that stop listening.
///
/// # Errors
/// Always, because only Linux reports that.
pub fn closings(_tcp_ports: &[u16]) -> io::Result<Box<dyn NetworkChanges>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The same as [`list`].
///
/// # Errors
/// If the system does not provide the list.
pub fn bound(protocol: Protocol) -> io::Result<Vec<ServerSocket>> {
    list(protocol)
}

/// The sockets that may receive the clients of `server`: those with its address, or else those on
/// all addresses. Of these, the sockets of its own family take precedence.
///
/// # Errors
/// If the system does not provide the list.
pub fn receivers(protocol: Protocol, server: SocketAddr) -> io::Result<Vec<ServerSocket>> {
    let rank = |socket: &ServerSocket| {
        let is_exact = socket.address == server;
        let is_wildcard =
            socket.address.port() == server.port() && socket.address.ip().is_unspecified();
        let has_family = socket.address.is_ipv4() == server.is_ipv4();
        (is_exact || is_wildcard).then_some((is_exact, has_family))
    };
    let mut sockets = list(protocol)?;
    let best = sockets.iter().filter_map(rank).max();
    sockets.retain(|socket| best.is_some() && rank(socket) == best);
    Ok(sockets)
}

/// Always fails with `Unsupported`.
pub fn incoming() -> io::Result<Vec<IncomingConnection>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Always fails with `Unsupported`.
pub fn destinations(_: Protocol, _source: SocketAddr) -> io::Result<Vec<SocketAddr>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Always fails with `Unsupported`.
pub fn reset_connections(_is_gone: impl Fn(IpAddr, IpAddr) -> bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
