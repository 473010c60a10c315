//! The kill switch, in two layers: an nftables table, and a routing table that rejects everything.
//!
//! The kill switch still holds if a firewall flushes the first layer, or a network manager the second, while no node is
//! running to restore it. Both layers stay when the node ends for any reason. Only [`open`] and a reboot remove them.

mod ruleset;

use ipnet::IpNet;

use super::mark::MARK;
use super::netlink::{Netlink, NetlinkError};
use super::nftables;
use crate::host::KillSwitch;

/// Why the kill switch could not be changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum KillSwitchError {
    /// The program `nft` is missing or rejects our rules.
    #[error(
        "cannot set the rules that block traffic outside the exit: {0}; they need nftables (`apt install nftables`)"
    )]
    Nft(String),
    /// The kernel rejects our routes or routing rules.
    #[error("cannot change the routes that block traffic outside the exit: {0}")]
    Routes(#[from] NetlinkError),
}

/// Replaces the nftables rules. [`hold_routes`] adds the second layer.
pub(super) async fn set_rules(plan: &KillSwitch) -> Result<(), KillSwitchError> {
    nftables::apply(&ruleset::ruleset(plan)).await.map_err(KillSwitchError::Nft)
}

/// Sets the nftables rules if they are missing. Returns whether they were.
pub(super) async fn hold_rules(plan: &KillSwitch) -> Result<bool, KillSwitchError> {
    nftables::reapply_if_missing(&plan.name, &ruleset::ruleset(plan)).await.map_err(KillSwitchError::Nft)
}

/// Sets the routes, which reject everything except the prefixes in `beside`. Returns whether any was missing.
pub(super) async fn hold_routes(
    name: &str,
    beside: &[IpNet],
    netlink: &Netlink,
) -> Result<bool, NetlinkError> {
    netlink.block(routing_table(name), MARK, beside).await
}

/// Restores both layers after a reboot, even if one of them fails. Keeps the exceptions of a kill switch that is still
/// in place.
pub(super) async fn close_again(plan: &KillSwitch) -> Result<(), KillSwitchError> {
    let was_missing = hold_rules(plan).await;
    if !matches!(was_missing, Ok(false)) {
        hold_routes(&plan.name, &[], &Netlink::open()?).await?;
    }
    was_missing.map(drop)
}

/// Removes both layers, even if one of them fails.
pub(super) async fn open(name: &str) -> Result<(), KillSwitchError> {
    let rules = nftables::apply(&nftables::removal(name)).await.map_err(KillSwitchError::Nft);
    let routes = Netlink::open()?.undivert(routing_table(name)).await;
    rules.and(routes.map_err(KillSwitchError::from))
}

/// The number of the routing table: "HK" and a hash of the name, because nothing else may be readable. Later versions
/// must find the same table.
fn routing_table(name: &str) -> u32 {
    let hash = name.bytes().fold(0_u16, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    let [high, low] = hash.to_be_bytes();
    u32::from_be_bytes([b'H', b'K', high, low])
}
