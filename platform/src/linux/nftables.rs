//! Applies nftables rules with the program `nft`, and reports changes to the rules.

use std::io;

use rustix::net::netlink;

use super::netlink::Changes;
use super::subprocess;

/// `NFNLGRP_NFTABLES` of linux/netfilter/nfnetlink.h, 7, as a bit.
const GROUP: u32 = 1 << 6;

/// Applies a set of rules atomically.
///
/// # Errors
/// A sentence for the user.
pub(super) async fn apply(rules: &str) -> Result<(), String> {
    subprocess::feed("nft", &["-f", "-"], rules).await
}

/// Applies `rules` again if the `inet` table with this name is missing. Returns whether it was. If `nft` cannot list
/// the table, it counts as missing.
///
/// # Errors
/// A sentence for the user.
pub(super) async fn reapply_if_missing(table: &str, rules: &str) -> Result<bool, String> {
    let is_there = subprocess::feed("nft", &["list", "table", "inet", table], "").await.is_ok();
    if is_there { Ok(false) } else { apply(rules).await.map(|()| true) }
}

/// Notifications that the rules of any program have changed. There are none if the kernel has no nftables, or if we
/// lack permission.
#[derive(Debug)]
pub(super) struct Notices(Option<Changes>);

impl Notices {
    /// Subscribes to changes.
    #[must_use]
    pub(super) fn open() -> Self {
        Self(Changes::open(Some(netlink::NETFILTER), GROUP).ok())
    }

    /// Waits for the next change, like [`Changes::next`].
    ///
    /// # Errors
    /// See [`Changes::next`].
    pub(super) async fn next(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Some(changes) => changes.next().await,
            None => std::future::pending().await,
        }
    }
}

/// Rules that remove an `inet` table, whether it exists or not.
#[must_use]
pub(super) fn removal(table: &str) -> String {
    format!("table inet {table}\ndelete table inet {table}\n")
}
