//! A node that serves BitTorrent's DHT, for networks without access to the public one.
//!
//! It does not belong to a Hopmesh network and knows no secret. It stores any value within limits, and only in memory.
//! Members use it if it is in their `dht.bootstrap`.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use config::HostPort;
use mainline::async_dht::AsyncDht;
use mainline::{RequestFilter, RequestSpecific, ServerSettings};
use wire::address::BlockSize;
use wire::limiter::{PrefixLimiter, PrefixLimits};

use super::dht::entries;
use super::seeds;
use crate::sync::lock;
use platform::{clock, entropy};

/// Requests per second: a member sends about 100 in its busiest second.
const REQUEST_LIMITS: PrefixLimits =
    PrefixLimits { block: BlockSize::HOST, per_block: 200, total: u32::MAX, counters: 4096 };

/// Serves until `shutdown` completes. Calls `on_ready` once with the address that it listens on.
///
/// # Errors
/// The port is in use, or a name in `bootstrap` cannot be resolved.
pub async fn serve(
    listen: SocketAddrV4,
    bootstrap: &[HostPort],
    on_ready: impl FnOnce(SocketAddrV4),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let resolved = resolve(bootstrap).await?;
    let node = start(listen, resolved).await.with_context(|| format!("cannot serve the DHT at {listen}"))?;
    on_ready(node.info().await.local_addr());
    shutdown.await;
    Ok(())
}

async fn resolve(bootstrap: &[HostPort]) -> Result<Vec<SocketAddrV4>> {
    let mut entries = Vec::new();
    for host in bootstrap {
        let resolved = seeds::lookup(host).await.with_context(|| format!("cannot resolve {host}"))?;
        entries.extend(resolved.into_iter().filter_map(|address| match address {
            std::net::SocketAddr::V4(address) => Some(address),
            std::net::SocketAddr::V6(_) => None,
        }));
    }
    if entries.is_empty() && !bootstrap.is_empty() {
        bail!("no bootstrap node has an IPv4 address, and the DHT supports no other");
    }
    Ok(entries)
}

async fn start(listen: SocketAddrV4, entries: Vec<SocketAddrV4>) -> Result<AsyncDht> {
    let settings =
        ServerSettings { filter: Box::new(Budget::new(entropy::seed())), ..ServerSettings::default() };
    let mut builder = mainline::Dht::builder();
    builder.server_mode().server_settings(settings).bootstrap(&entries);
    Ok(entries::start(builder, listen).await?)
}

/// Counts the recent requests of each address. Clones share their counts.
#[derive(Debug, Clone)]
struct Budget(Arc<Mutex<PrefixLimiter>>);

impl Budget {
    fn new(secret: [u8; 32]) -> Self {
        Self(Arc::new(Mutex::new(PrefixLimiter::new(REQUEST_LIMITS, secret))))
    }

    fn allows(&self, from: Ipv4Addr, now: Instant) -> bool {
        lock(&self.0).take(from.into(), now)
    }
}

impl RequestFilter for Budget {
    fn allow_request(&self, _request: &RequestSpecific, from: SocketAddrV4) -> bool {
        self.allows(*from.ip(), clock::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const WINDOW: Duration = Duration::from_secs(1);

    #[test]
    fn the_budget_of_each_address_resets_in_every_window() {
        let budget = Budget::new([7; 32]);
        let now = clock::now();
        let [a, b] = [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(192, 0, 2, 2)];
        assert_eq!(
            (0..2 * REQUEST_LIMITS.per_block).filter(|_| budget.allows(a, now)).count() as u32,
            REQUEST_LIMITS.per_block
        );
        assert!(budget.allows(b, now), "another address must keep its budget");
        assert!(!budget.clone().allows(a, now), "a clone must share the budget");
        assert!(!budget.allows(a, now + WINDOW - Duration::from_nanos(1)));
        assert!(budget.allows(a, now + WINDOW));
    }

    #[test]
    fn requests_from_many_addresses_do_not_lock_out_another_one() {
        let budget = Budget::new([7; 32]);
        let now = clock::now();
        assert!((0..10_000).all(|bits| budget.allows(Ipv4Addr::from_bits(bits), now)));
    }

    #[tokio::test]
    async fn a_taken_port_is_named_and_so_is_a_host_of_the_wrong_family() {
        let listen = "127.0.0.1:0".parse().unwrap();
        let node = start(listen, vec![]).await.unwrap();
        let taken = node.info().await.local_addr();
        assert!(start(taken, vec![]).await.unwrap_err().to_string().contains("in use"));
        let error = resolve(&["[::1]:5".parse().unwrap()]).await.unwrap_err();
        assert!(error.to_string().contains("IPv4"), "{error}");
    }
}
