//! `dht-node`: serves BitTorrent's DHT, for networks without access to the public one.
//!
//! The node does not belong to a Hopmesh network and knows no secret. It stores any value within
//! limits, and only in memory. Members use it if it is in their `dht.bootstrap`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use anyhow::{Context as _, bail};
use cmdline::arguments::DhtNode;
use cmdline::{Context, Failure};
use config::{HostPort, LogLevel};
use mainline::async_dht::AsyncDht;
use mainline::{RequestFilter, RequestSpecific, ServerSettings};
use platform::sync::lock;
use platform::terminal::termination;
use platform::{clock, entropy};
use serde_json::json;
use tokio::net::lookup_host;
use wire::address::BlockSize;
use wire::limiter::{PrefixLimiter, PrefixLimits};

use super::{block_on, log};

/// Requests per second: a member sends about 100 in its busiest second.
const REQUEST_LIMITS: PrefixLimits = PrefixLimits {
    block: BlockSize::HOST,
    per_block: 200,
    total: u32::MAX,
    counters: 4096,
};

/// Serves until SIGINT or SIGTERM.
pub(super) fn run(arguments: &DhtNode, context: &mut Context<'_>) -> Result<(), Failure> {
    log::start(LogLevel::Info)?;
    block_on(serve(arguments, context))
}

async fn serve(arguments: &DhtNode, context: &mut Context<'_>) -> anyhow::Result<()> {
    let terminated = termination()?;

    let listen = arguments.listen;
    let bootstrap = resolve(&arguments.bootstrap).await?;
    let node =
        start(listen, &bootstrap).with_context(|| format!("cannot serve the DHT at {listen}"))?;

    // The node keeps running even if its output is closed.
    let _lost = announce(context, node.info().await.local_addr());
    terminated.await;
    Ok(())
}

async fn resolve(bootstrap: &[HostPort]) -> anyhow::Result<Vec<SocketAddrV4>> {
    let mut nodes = Vec::new();
    for host in bootstrap {
        let addresses = lookup_host(host.to_string())
            .await
            .with_context(|| format!("cannot resolve {host}"))?;
        for address in addresses {
            if let SocketAddr::V4(node) = address {
                nodes.push(node);
            }
        }
    }

    if nodes.is_empty() && !bootstrap.is_empty() {
        bail!("no bootstrap node has an IPv4 address, and the DHT supports no other");
    }
    Ok(nodes)
}

fn start(listen: SocketAddrV4, bootstrap: &[SocketAddrV4]) -> io::Result<AsyncDht> {
    // The crate often panics if it cannot bind. Check first whether it can.
    drop(UdpSocket::bind(listen)?);

    let filter = Box::new(Budget::new(entropy::seed()));
    let mut builder = mainline::Dht::builder();
    builder.server_mode().server_settings(ServerSettings {
        filter,
        ..ServerSettings::default()
    });
    builder
        .bootstrap(bootstrap)
        .bind_address(*listen.ip())
        .port(listen.port());
    Ok(builder.build()?.as_async())
}

fn announce(context: &mut Context<'_>, listening: SocketAddrV4) -> Result<(), Failure> {
    context.print(
        &json!({ "listen": listening.to_string() }),
        [format!("DHT node listens on {listening}")],
    )
}

/// Counts the recent requests of each address. Clones share their counts.
#[derive(Debug, Clone)]
struct Budget(Arc<Mutex<PrefixLimiter>>);

impl Budget {
    fn new(secret: [u8; 32]) -> Self {
        Self(Arc::new(Mutex::new(PrefixLimiter::new(
            REQUEST_LIMITS,
            secret,
        ))))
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
    use std::time::Duration;

    use cmdline::Global;

    use super::*;

    const WINDOW: Duration = Duration::from_secs(1);

    #[test]
    fn the_listening_address_is_printed() {
        let output = |json| {
            let mut out = Vec::new();
            let global = Global {
                json,
                ..Global::default()
            };
            announce(
                &mut Context::new(global, &mut out),
                "0.0.0.0:6881".parse().unwrap(),
            )
            .unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(output(false), "DHT node listens on 0.0.0.0:6881\n");
        assert_eq!(output(true), "{\"listen\":\"0.0.0.0:6881\"}\n");
    }

    #[test]
    fn the_budget_of_each_address_resets_in_every_window() {
        let budget = Budget::new([7; 32]);
        let now = clock::now();
        let [a, b] = [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(192, 0, 2, 2)];
        assert_eq!(
            (0..2 * REQUEST_LIMITS.per_block)
                .filter(|_| budget.allows(a, now))
                .count() as u32,
            REQUEST_LIMITS.per_block
        );
        assert!(
            budget.allows(b, now),
            "another address must keep its budget"
        );
        assert!(
            !budget.clone().allows(a, now),
            "a clone must share the budget"
        );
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
        let node = start(listen, &[]).unwrap();
        let taken = node.info().await.local_addr();
        assert!(
            start(taken, &[])
                .unwrap_err()
                .to_string()
                .contains("in use")
        );
        let error = resolve(&["[::1]:5".parse().unwrap()]).await.unwrap_err();
        assert!(error.to_string().contains("IPv4"), "{error}");
    }
}
