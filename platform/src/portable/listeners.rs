//! The questions about connections that only Linux answers. Each system lists its servers itself.

use std::io;
use std::net::{IpAddr, SocketAddr};

use wire::service::Protocol;

use crate::listeners::IncomingConnection;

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
