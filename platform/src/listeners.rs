//! The sockets at which this machine's servers listen, and their clients.

use std::net::SocketAddr;

pub use crate::network::listeners::incoming;
pub use crate::system::listeners::{list, owner};

/// A socket that waits for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerSocket {
    /// Its local address.
    pub address: SocketAddr,
    /// The user who has created it.
    pub uid: u32,
}

/// A TCP connection that a server of this machine has accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IncomingConnection {
    /// The server's address.
    pub local: SocketAddr,
    /// The client's address.
    pub remote: SocketAddr,
}
