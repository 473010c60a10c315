//! Errors of the kill switch, each with a solution.

use crate::store::StoreError;
use platform::netlink::NetlinkError;

/// Why the kill switch could not be changed.
#[derive(Debug, thiserror::Error)]
pub enum ExitError {
    /// The program `nft` is missing or rejects our rules.
    #[error(
        "cannot set the rules that block traffic outside the exit: {0}; they need nftables (`apt install nftables`)"
    )]
    Nft(String),
    /// The kernel rejects our routes or routing rules.
    #[error("cannot change the routes that block traffic outside the exit: {0}")]
    Routes(#[from] NetlinkError),
    /// The choice cannot be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}
