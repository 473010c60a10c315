//! Information about the machine for `doctor` and `bug-report`. Never changes anything.

use std::io;

pub use crate::system::inspect::{free_space, interface_mtu, listener};

/// The sockets that are bound to `port`.
///
/// # Errors
/// Always [`io::ErrorKind::Unsupported`].
pub fn udp_sockets(port: u16) -> io::Result<Vec<u64>> {
    let command = super::doctor::advice::list_port_users(port);
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        format!("on this system, run `{command}`"),
    ))
}

/// Always empty.
#[must_use]
pub fn holders(_sockets: &[u64]) -> Vec<(u32, String)> {
    vec![]
}

/// Always `None`.
#[must_use]
pub fn is_clock_synchronised() -> Option<bool> {
    None
}
