//! Errors of requests about routes and exits.

use std::net::IpAddr;

use ipnet::IpNet;
use node::CommandError;
use wire::record::SUBNETS_MAX;

use crate::store::StoreError;

/// Why a request about routes or exits was refused or failed. The message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The Node refused it.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// No further subnet can be advertised.
    #[error(
        "a machine can advertise at most {SUBNETS_MAX} subnets, or 45 of IPv6, or 25 translated \
         ones of IPv6: withdraw one, or advertise a wider prefix"
    )]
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
    /// The destinations of a split tunnel are invalid, for this reason.
    #[error("{0}")]
    InvalidSplit(String),
    /// Domains need the node's DNS server.
    #[error(
        "this machine's programs do not use the node's DNS server, so it cannot see the addresses \
         of a domain: `hopmesh doctor` says why; or list prefixes instead"
    )]
    DomainsNeedDns,
    /// The owner wants the fastest exit, but there is none.
    #[error(
        "no other machine is a usable exit that an admin runs or has approved: name one from \
         `hopmesh exit list`, or ask an admin to run `hopmesh exit approve MACHINE`"
    )]
    NoExits,
    /// A machine that uses an exit cannot be one.
    #[error("this machine uses an exit itself: run `hopmesh exit use none` first")]
    UsesExit,
    /// An exit cannot use another one.
    #[error("this machine is an exit itself: run `hopmesh exit remove` first")]
    IsExit,
    /// The kill switch would cut a connection that has come in from outside the mesh.
    #[error(
        "nothing was changed, because an exit would cut the incoming connection from {from} to \
         port {port}, and block new ones even after a reboot: {}",
        if *is_on_lan {
            "add --allow-lan to keep it, or --force to cut it"
        } else {
            "make sure that you can log in through the mesh, and then add --force"
        }
    )]
    CutsConnection {
        /// The client.
        from: IpAddr,
        /// The server's TCP port.
        port: u16,
        /// Whether the client is in a local network.
        is_on_lan: bool,
    },
    /// The DNS server does not listen where members expect an exit's.
    #[error(
        "an exit must answer DNS queries at its mesh addresses: in the configuration, set \
         `dns.enabled = true` and remove `dns.listen`"
    )]
    NoDnsServer,
    /// This system lacks a feature.
    #[error("{0}")]
    Unsupported(&'static str),
    /// The change cannot be saved.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The kill switch cannot be changed.
    #[error(transparent)]
    Host(anyhow::Error),
}
