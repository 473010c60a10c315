//! Seeds: configured hosts at which members may be reachable.
//!
//! A resolved name is resolved again after `RESOLVE_INTERVAL`, since home addresses change. After a failure, the next
//! attempt follows with exponential backoff. Each seed has its own task, so a slow name delays no other.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use config::HostPort;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// How long a result is used: a changed home address is found within this time.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(600);
/// Shortest and longest delay after a failure.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// Maximum number of addresses per name: a resolver may return any number.
const ADDRESSES_MAX: usize = 8;
/// Timeout of a lookup: resolvers give up after 10 to 30 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// Resolves a host once with the system's resolver. An IP address needs no lookup.
///
/// # Errors
/// The resolver's error, or `TimedOut`.
pub async fn lookup(host: &HostPort) -> io::Result<Vec<SocketAddr>> {
    if let Some(address) = host.address() {
        return Ok(vec![SocketAddr::new(address, host.port)]);
    }
    let resolving = tokio::net::lookup_host((host.host.as_str(), host.port));
    let resolved = tokio::time::timeout(LOOKUP_TIMEOUT, resolving).await.map_err(io::Error::from)??;
    Ok(resolved.take(ADDRESSES_MAX).collect())
}

type Lookup = fn(HostPort) -> Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// All configured seeds. Dropping this stops their lookups.
pub struct Seeds {
    unstarted: Vec<HostPort>,
    lookup: Lookup,
    tasks: JoinSet<()>,
    refresh: watch::Sender<()>,
    results: mpsc::Sender<Vec<SocketAddr>>,
    resolved: mpsc::Receiver<Vec<SocketAddr>>,
}

impl Seeds {
    /// The lookups begin with the first call of [`Seeds::next`], when the host's resolver is set up.
    #[must_use]
    pub fn new(seeds: Vec<HostPort>) -> Self {
        Self::with_lookup(seeds, |host| Box::pin(async move { lookup(&host).await }))
    }

    fn with_lookup(unstarted: Vec<HostPort>, lookup: Lookup) -> Self {
        let (results, resolved) = mpsc::channel(1);
        Self { unstarted, lookup, tasks: JoinSet::new(), refresh: watch::Sender::new(()), results, resolved }
    }

    /// Resolves all seeds again, after the machine's network has changed. A running lookup is repeated when it ends,
    /// because its result may be outdated.
    pub fn refresh(&self) {
        self.refresh.send_replace(());
    }

    /// Waits for the addresses of a seed, at least one. Cancel-safe. Without seeds, it waits forever.
    pub async fn next(&mut self) -> Vec<SocketAddr> {
        for seed in self.unstarted.drain(..) {
            self.tasks.spawn(resolve_forever(
                seed,
                self.lookup,
                self.refresh.subscribe(),
                self.results.clone(),
            ));
        }
        self.resolved.recv().await.expect("`self` also holds a sender")
    }
}

async fn resolve_forever(
    seed: HostPort,
    lookup: Lookup,
    mut refresh: watch::Receiver<()>,
    results: mpsc::Sender<Vec<SocketAddr>>,
) {
    let mut failures = 0;
    loop {
        refresh.mark_unchanged();
        match lookup(seed.clone()).await {
            Ok(addresses) if !addresses.is_empty() => {
                failures = 0;
                let _stopping = results.send(addresses).await;
            }
            failed => {
                failures += 1;
                let error = failed.err().map(|error| error.to_string());
                tracing::debug!(%seed, error, "cannot resolve a seed");
            }
        }
        tokio::select! {
            () = tokio::time::sleep(delay_after(failures)) => {}
            Ok(()) = refresh.changed() => failures = 0,
        }
    }
}

/// The time until the next lookup, after this many failures in a row.
fn delay_after(failures: u32) -> Duration {
    match failures {
        0 => RESOLVE_INTERVAL,
        _ => RETRY_MIN.saturating_mul(2_u32.saturating_pow(failures - 1)).min(RETRY_MAX),
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    async fn next(seeds: &mut Seeds) -> Vec<SocketAddr> {
        let resolved = tokio::time::timeout(Duration::from_secs(60), seeds.next()).await;
        resolved.expect("a seed must be resolved in time")
    }

    #[test]
    fn names_resolve_periodically_and_failures_back_off() {
        assert_eq!(delay_after(0), RESOLVE_INTERVAL);
        let pauses: Vec<u64> = (1..=10).map(|failures| delay_after(failures).as_secs()).collect();
        assert_eq!(pauses, [2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(delay_after(u32::MAX), RETRY_MAX);
    }

    #[tokio::test]
    async fn a_failed_lookup_is_retried_after_a_delay() {
        static FAILURES: Semaphore = Semaphore::const_new(1);
        let mut seeds = Seeds::with_lookup(vec!["192.0.2.1:5".parse().unwrap()], |host| {
            Box::pin(
                async move { if FAILURES.forget_permits(1) == 1 { Ok(vec![]) } else { lookup(&host).await } },
            )
        });
        let started = platform::clock::now();
        next(&mut seeds).await;
        assert!(platform::clock::now() >= started + RETRY_MIN);
    }

    #[tokio::test]
    async fn a_network_change_repeats_all_lookups_including_running_ones() {
        static STARTED: Semaphore = Semaphore::const_new(0);
        static MAY_END: Semaphore = Semaphore::const_new(0);
        let mut seeds = Seeds::with_lookup(vec!["192.0.2.1:5".parse().unwrap()], |host| {
            Box::pin(async move {
                STARTED.add_permits(1);
                MAY_END.acquire().await.unwrap().forget();
                lookup(&host).await
            })
        });
        tokio::select! {
            addresses = seeds.next() => panic!("the lookup must not end yet: {addresses:?}"),
            _ = STARTED.acquire() => {}
        }
        seeds.refresh();
        MAY_END.add_permits(3);
        let first = next(&mut seeds).await;
        assert_eq!(next(&mut seeds).await, first, "lookups that began before the change must be repeated");
        seeds.refresh();
        assert_eq!(next(&mut seeds).await, first, "finished lookups must be repeated");
    }

    #[tokio::test]
    async fn unresolvable_names_do_not_delay_other_seeds() {
        let seeds = ["192.0.2.1:5", "good.example:6", "bad.example:7", "empty.example:8", "[2001:db8::1]:9"];
        let seeds = seeds.map(|seed| seed.parse().unwrap()).to_vec();
        let mut seeds = Seeds::with_lookup(seeds, |host| {
            Box::pin(async move {
                match host.host.as_str() {
                    "good.example" => Ok(vec![SocketAddr::from(([198, 51, 100, 1], host.port))]),
                    "bad.example" => Err(io::ErrorKind::NotFound.into()),
                    "empty.example" => Ok(vec![]),
                    _ => lookup(&host).await,
                }
            })
        });
        let mut found = Vec::new();
        for _ in 0..3 {
            found.push(format!("{:?}", next(&mut seeds).await));
        }
        found.sort();
        assert_eq!(found, ["[192.0.2.1:5]", "[198.51.100.1:6]", "[[2001:db8::1]:9]"]);
        seeds.refresh();
        assert!(!next(&mut seeds).await.is_empty(), "all seeds must be reported again after a change");
    }
}
