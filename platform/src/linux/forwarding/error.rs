//! Errors of our nftables rules and the kernel's switches, each with a solution.

use std::io;
use std::path::PathBuf;

use crate::host::JournalError;
use crate::linux::netlink::NetlinkError;

/// Why forwarding failed, or a change could not be undone.
#[derive(Debug, thiserror::Error)]
pub enum ForwardingError {
    /// The program `nft` is missing or rejects our rules.
    #[error(
        "cannot set nftables rules: {0}; install nftables (`apt install nftables`). Until then, neighbours on local networks can reach services at this machine's mesh addresses, and nothing is forwarded"
    )]
    Nft(String),
    /// A kernel switch cannot be read or written.
    #[error("cannot set {}: {source}; if hopmesh runs as a service, its unit must allow this (`hopmesh service install` creates one that does)", path.display())]
    Switch {
        /// The file of the switch.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The routing rules cannot be changed.
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    /// The journal cannot be read or written. Without it, nothing is changed.
    #[error(transparent)]
    Store(#[from] JournalError),
    /// The journal is damaged, so the changes of a killed run are unknown.
    #[error("the record of earlier changes for forwarding is damaged and was moved to {}: check `nft list tables`, `ip rule` and `sysctl net.ipv4.ip_forward`", aside.display())]
    JournalDamaged {
        /// The file that the journal was moved to.
        aside: PathBuf,
    },
}
