//! Seeds: configured hosts at which members may be reachable.
//!
//! A resolved name is resolved again after [`RESOLVE_INTERVAL`], since home addresses change. After a failure, the next
//! attempt follows with exponential backoff. The schedule is pure; the host's resolver does the lookups.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::{Duration, Instant};

use config::HostPort;
use tokio::task::JoinSet;

use platform::clock;

/// How long a result is used: a changed home address is found within this time.
pub const RESOLVE_INTERVAL: Duration = Duration::from_secs(600);
/// Shortest and longest delay after a failure.
pub const RETRY_MIN: Duration = Duration::from_secs(2);
/// See [`RETRY_MIN`].
pub const RETRY_MAX: Duration = Duration::from_secs(300);
/// Maximum number of addresses per name: a resolver may return any number.
pub const ADDRESSES_MAX: usize = 8;
/// Timeout of a lookup: resolvers give up after 10 to 30 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// A seed and its current addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// The seed as configured.
    pub seed: HostPort,
    /// The current addresses, at most [`ADDRESSES_MAX`]; never empty.
    pub addresses: Vec<SocketAddr>,
}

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

type SeedResult = (usize, io::Result<Vec<SocketAddr>>);
type Lookup = fn(HostPort) -> Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// All configured seeds.
pub struct Seeds {
    seeds: Vec<HostPort>,
    schedule: Schedule,
    running: JoinSet<SeedResult>,
    lookup: Lookup,
}

impl Seeds {
    /// Schedules all seeds immediately.
    #[must_use]
    pub fn new(seeds: Vec<HostPort>) -> Self {
        Self::with_lookup(seeds, |host| Box::pin(async move { lookup(&host).await }))
    }

    fn with_lookup(seeds: Vec<HostPort>, lookup: Lookup) -> Self {
        let schedule = Schedule::new(seeds.len(), clock::now());
        Self { seeds, schedule, running: JoinSet::new(), lookup }
    }

    /// Schedules all seeds immediately, after the machine's network has changed.
    pub fn refresh(&mut self) {
        self.schedule.refresh(clock::now());
    }

    /// Waits until a seed is resolved. Cancel-safe. Without seeds, it waits forever.
    pub async fn next(&mut self) -> Resolved {
        loop {
            for index in self.schedule.take_due(clock::now()) {
                let looking = (self.lookup)(self.seeds[index].clone());
                self.running.spawn(async move { (index, looking.await) });
            }
            let due = self.schedule.next_due();
            tokio::select! {
                Some(answer) = self.running.join_next() => {
                    if let Ok(answer) = answer
                        && let Some(resolved) = self.take(answer)
                    {
                        return resolved;
                    }
                }
                () = wait_until(due) => {}
            }
        }
    }

    fn take(&mut self, (index, answer): SeedResult) -> Option<Resolved> {
        let addresses = match answer {
            Ok(addresses) if !addresses.is_empty() => addresses,
            failed => {
                let error = failed.err().map(|error| error.to_string());
                tracing::debug!(seed = %self.seeds[index], error, "cannot resolve a seed");
                self.schedule.failed(index, clock::now());
                return None;
            }
        };
        self.schedule.resolved(index, clock::now());
        Some(Resolved { seed: self.seeds[index].clone(), addresses })
    }
}

async fn wait_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}

/// The time of each seed's next lookup.
#[derive(Debug)]
struct Schedule(Vec<Seed>);

#[derive(Debug, Clone, Copy)]
struct Seed {
    /// `None` during a lookup.
    due: Option<Instant>,
    pause: Duration,
    /// The network changed during the lookup, so the result may be outdated.
    stale: bool,
}

impl Schedule {
    fn new(seeds: usize, now: Instant) -> Self {
        Self(vec![Seed { due: Some(now), pause: RETRY_MIN, stale: false }; seeds])
    }

    fn next_due(&self) -> Option<Instant> {
        self.0.iter().filter_map(|seed| seed.due).min()
    }

    fn take_due(&mut self, now: Instant) -> Vec<usize> {
        let mut taken = Vec::new();
        for (index, seed) in self.0.iter_mut().enumerate() {
            if seed.due.is_some_and(|due| due <= now) {
                seed.due = None;
                taken.push(index);
            }
        }
        taken
    }

    fn resolved(&mut self, index: usize, now: Instant) {
        let after = if self.0[index].stale { Duration::ZERO } else { RESOLVE_INTERVAL };
        self.0[index] = Seed { due: Some(now + after), pause: RETRY_MIN, stale: false };
    }

    fn failed(&mut self, index: usize, now: Instant) {
        let Seed { pause, stale, .. } = self.0[index];
        let after = if stale { Duration::ZERO } else { pause };
        self.0[index] = Seed { due: Some(now + after), pause: (pause * 2).min(RETRY_MAX), stale: false };
    }

    fn refresh(&mut self, now: Instant) {
        for seed in &mut self.0 {
            seed.pause = RETRY_MIN;
            match seed.due {
                Some(_) => seed.due = Some(now),
                None => seed.stale = true,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_resolve_at_once_then_periodically_and_failures_back_off() {
        let start = clock::now();
        let at = |s: u64| start + Duration::from_secs(s);
        let mut schedule = Schedule::new(2, start);
        assert_eq!(schedule.take_due(start), [0, 1]);
        assert_eq!(
            (schedule.take_due(at(9999)), schedule.next_due()),
            (vec![], None),
            "running lookups must not be due"
        );
        schedule.resolved(0, start);
        schedule.failed(1, start);
        assert_eq!(schedule.next_due(), Some(at(2)));
        let mut pauses = Vec::new();
        let mut now = at(2);
        for _ in 0..9 {
            assert_eq!(schedule.take_due(now), [1]);
            schedule.failed(1, now);
            let due = schedule.0[1].due.unwrap();
            pauses.push((due - now).as_secs());
            now = due;
            schedule.0[0].due = Some(at(1_000_000));
        }
        assert_eq!(pauses, [4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(schedule.take_due(now), [1]);
        schedule.resolved(1, now);
        assert_eq!(schedule.0[1].due, Some(now + RESOLVE_INTERVAL));
    }

    #[test]
    fn a_network_change_repeats_all_lookups_including_running_ones() {
        let start = clock::now();
        let mut schedule = Schedule::new(3, start);
        schedule.take_due(start);
        schedule.resolved(0, start);
        schedule.refresh(start);
        assert_eq!(schedule.take_due(start), [0]);
        schedule.resolved(1, start);
        schedule.failed(2, start);
        assert_eq!(schedule.take_due(start), [1, 2], "lookups that began before the change must be repeated");
        schedule.resolved(1, start);
        assert_eq!(schedule.take_due(start), [0; 0]);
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
            let resolved = seeds.next().await;
            found.push(format!("{} {:?}", resolved.seed, resolved.addresses));
        }
        found.sort();
        assert_eq!(
            found,
            [
                "192.0.2.1:5 [192.0.2.1:5]",
                "[2001:db8::1]:9 [[2001:db8::1]:9]",
                "good.example:6 [198.51.100.1:6]"
            ]
        );
        seeds.refresh();
        assert!(!seeds.next().await.addresses.is_empty(), "all seeds must be reported again after a change");
    }
}
