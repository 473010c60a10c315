//! Notices that another program may have changed our settings.

use std::future::pending;
use std::io;
use std::path::Path;

use super::upkeep::Part;
use crate::linux::netlink::{Changes, NetlinkError};
use crate::linux::nftables;
use crate::linux::watch::FileWatch;

/// The host's resolver configuration, whichever program manages it.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Subscriptions to the kernel's notices.
pub(super) struct Notices {
    /// Addresses, links, routes and forwarding switches.
    network: Changes,
    firewall: nftables::Notices,
    /// `None` if the file cannot be watched.
    resolver: Option<FileWatch>,
}

impl Notices {
    pub(super) fn subscribe() -> Result<Self, NetlinkError> {
        let resolver = FileWatch::new(Path::new(RESOLV_CONF)).ok();
        let network = Changes::of_routing().map_err(NetlinkError::Unavailable)?;
        Ok(Self { network, firewall: nftables::Notices::open(), resolver })
    }

    /// Waits for a notice, and returns the parts that it concerns. Cancel-safe.
    pub(super) async fn next(&mut self) -> &'static [Part] {
        tokio::select! {
            Ok(()) = self.network.next() => &[Part::Interface, Part::Routes, Part::Forwarding],
            Ok(()) = self.firewall.next() => &[Part::Firewall],
            Ok(()) = changed(self.resolver.as_mut()) => &[Part::Resolver],
            else => pending().await,
        }
    }
}

async fn changed(watch: Option<&mut FileWatch>) -> io::Result<()> {
    match watch {
        Some(watch) => watch.next().await,
        None => pending().await,
    }
}
