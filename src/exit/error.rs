//! Errors of the kill switch, each with a solution.

use crate::store::StoreError;

/// Why the kill switch could not be changed.
#[derive(Debug, thiserror::Error)]
pub enum ExitError {
    /// The program `nft` is missing or rejects our rules.
    #[error(
        "cannot set the rules that block traffic outside the exit: {0}; they need nftables (`apt install nftables`)"
    )]
    Nft(String),
    /// The choice cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The saved choice is malformed.
    #[error(
        "exit.state, which contains the chosen exit, is damaged: restore it from a backup; or remove it, and the rules that block all traffic with `nft delete table inet hopmesh-NETWORK-exit`"
    )]
    Malformed,
}
