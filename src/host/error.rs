//! Errors of requests about routes and exits.

use ipnet::IpNet;
use overlay::CommandError;
use wire::credential::PREFIXES_MAX;

use crate::store::StoreError;

/// Why a request about routes or exits was refused or failed. The message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The Node refused it.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// No further subnet can be advertised.
    #[error("this machine already advertises {PREFIXES_MAX} subnets: withdraw one first")]
    TooManySubnets,
    /// The subnet is advertised under another prefix.
    #[error("{subnet} is already advertised as {prefix}: withdraw that first")]
    AlreadyAdvertised {
        /// The real subnet.
        subnet: IpNet,
        /// The prefix under which members reach it.
        prefix: IpNet,
    },
    /// The prefix to withdraw is not advertised.
    #[error("this machine does not advertise {0}: `hopmesh route list` shows its routes")]
    NotAdvertised(IpNet),
    /// A machine that uses an exit cannot be one.
    #[error("this machine uses an exit itself: run `hopmesh exit use none` first")]
    UsesExit,
    /// An exit cannot use another one.
    #[error("this machine is an exit itself: run `hopmesh exit withdraw` first")]
    IsExit,
    /// The DNS server does not listen where members expect an exit's.
    #[error(
        "an exit must answer DNS queries at its mesh addresses: in the configuration, set `dns.enabled = true` and remove `dns.listen`"
    )]
    NoDnsServer,
    /// The change cannot be saved.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The kill switch cannot be changed.
    #[error(transparent)]
    Host(anyhow::Error),
}
