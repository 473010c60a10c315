//! The sockets at which this machine's servers listen, and their clients.

use std::net::{IpAddr, SocketAddr};

use crate::accounts::Accounts;
pub use crate::network::listeners::{
    bound, closings, destinations, incoming, receivers, reset_connections,
};
pub use crate::system::listeners::{list, owner};

/// The name of a user for messages, or else the user ID.
#[must_use]
pub fn user_name(uid: u32) -> String {
    let accounts = Accounts::read();
    let names = accounts.names_of(uid);
    names
        .first()
        .map_or_else(|| uid.to_string(), ToString::to_string)
}

/// A socket that waits for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerSocket {
    /// Its local address.
    pub address: SocketAddr,
    /// The user who has created it.
    pub uid: u32,
    /// Whether it listens on all addresses of only one interface, or is connected to one host. Only
    /// Linux reports this.
    pub is_restricted: bool,
    /// Whether it listens on all addresses of both families. Only Linux reports this.
    pub is_dual_stack: bool,
}

impl ServerSocket {
    /// Whether it is bound to an address of this machine, alone or among others.
    #[must_use]
    pub fn covers(&self, address: IpAddr) -> bool {
        let own = self.address.ip();
        let has_family = self.is_dual_stack || own.is_ipv4() == address.is_ipv4();
        own == address || (own.is_unspecified() && has_family)
    }
}

/// A TCP connection that a server of this machine has accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IncomingConnection {
    /// The server's address.
    pub local: SocketAddr,
    /// The client's address.
    pub remote: SocketAddr,
}
