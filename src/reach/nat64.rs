//! Discovers the network's NAT64 prefix (RFC 7050) while the machine has only IPv6.
//! [`platform::nat64`] uses it.

use std::net::IpAddr;
use std::sync::Arc;

use platform::nat64::{self, DISCOVERY_NAME, Nat64};
use platform::underlay::Underlay;
use tokio::sync::Notify;

use super::limits::{NAT64_INTERVAL, NAT64_RETRY_MIN};
use super::resolve::resolve;
use crate::dns::local_servers;
use crate::sync::{Task, sleep_until};

/// Keeps the prefix up to date until it is dropped.
pub(crate) struct Nat64Discovery {
    network_changed: Arc<Notify>,
    prefix_changed: Arc<Notify>,
    _task: Task,
}

impl Nat64Discovery {
    /// `interface` is the name of the mesh interface. Must be called in a tokio runtime.
    pub(crate) fn start(underlay: Arc<dyn Underlay>, interface: &str) -> Self {
        let network_changed = Arc::new(Notify::new());
        let prefix_changed = Arc::new(Notify::new());
        let task = run(
            underlay,
            interface.to_owned(),
            network_changed.clone(),
            prefix_changed.clone(),
        );
        Self {
            network_changed,
            prefix_changed,
            _task: Task(tokio::spawn(task)),
        }
    }

    /// Starts again, because the machine may be in another network.
    pub(crate) fn handle_network_change(&self) {
        self.network_changed.notify_one();
    }

    /// Waits until IPv4 addresses are reached in another way than before. Cancel-safe.
    pub(crate) async fn changed(&self) {
        self.prefix_changed.notified().await;
    }
}

async fn run(
    underlay: Arc<dyn Underlay>,
    interface: String,
    network_changed: Arc<Notify>,
    prefix_changed: Arc<Notify>,
) {
    let mut retry = NAT64_RETRY_MIN;
    loop {
        if discover(&*underlay, &interface).await {
            prefix_changed.notify_one();
        }
        // A new network's name servers often arrive later than its addresses.
        let pause = if nat64::prefix().is_some() {
            NAT64_INTERVAL
        } else {
            retry
        };
        let next = has_only_ipv6().then(|| platform::clock::now() + pause);
        retry = tokio::select! {
            () = sleep_until(next) => NAT64_INTERVAL.min(retry * 2),
            () = network_changed.notified() => NAT64_RETRY_MIN,
        };
    }
}

/// Discovers the prefix once, and returns whether the translation has changed. Sends nothing if the
/// machine has IPv4.
pub(crate) async fn discover(underlay: &dyn Underlay, interface: &str) -> bool {
    let mut found = None;
    if has_only_ipv6() {
        let Ok(reached) = underlay.reached_beside(interface).await else {
            return false;
        };
        let direct = [reached.attached, reached.routed].concat();

        // Only the network's own servers know its prefix (RFC 8880 section 7.1); an exit's would
        // answer with another.
        let answer = local_servers::lookup(DISCOVERY_NAME).await;
        let is_certain = answer.is_some();
        let addresses = match answer {
            Some(addresses) => addresses,
            None => resolve(&format!("{DISCOVERY_NAME}:0"))
                .await
                .iter()
                .map(|found| found.ip())
                .collect(),
        };

        found = Nat64::from_addresses(&addresses, direct);
        if found.is_none() && !is_certain {
            return false;
        }
    }

    let is_changed = nat64::set(found);
    match nat64::prefix() {
        Some(prefix) if is_changed => {
            tracing::info!(%prefix, "reaching IPv4 addresses through NAT64")
        }
        None if is_changed => tracing::info!("no longer using NAT64"),
        Some(_) | None => {}
    }
    is_changed
}

/// Whether only IPv6 leads to the internet. A machine without DHCP may have a useless link-local
/// IPv4 route.
fn has_only_ipv6() -> bool {
    let sources = platform::mark::addresses_to_internet();
    let is_usable_ipv4 = |source: &IpAddr| matches!(source, IpAddr::V4(ip) if !ip.is_link_local());
    sources.iter().any(IpAddr::is_ipv6) && !sources.iter().any(is_usable_ipv4)
}
