//! Resolves the hosts at which members may be reachable: configured seeds, and the names that
//! members advertise.
//!
//! Home addresses change, so a name is resolved again and again while it is needed. Each round
//! starts a few lookups, for the names that have waited longest. Each lookup has its own task, so a
//! slow name delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use config::HostPort;
use platform::nat64;
use tokio::task::JoinSet;
use wire::NodeId;

use crate::dns::local_servers;

/// Minimum time between two lookups of a name. With a round every 10 s, a changed address is found
/// within 20 s.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(15);
/// The same for a name without addresses, or after a change of network.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The same for a member's name while another member searches for it.
const HELPED_INTERVAL: Duration = Duration::from_secs(600);
/// Lookups per round while no peer is connected.
const ROUND_LOOKUPS_ISOLATED: usize = 8;
/// Lookups per round otherwise. A member may be off for months, and one lookup per round already
/// takes 40 B/s.
const ROUND_LOOKUPS: usize = 1;
/// Maximum number of running lookups. Each occupies a thread.
const RUNNING_MAX: usize = 16;
/// Maximum number of addresses per name: a resolver may return any number.
const ADDRESSES_MAX: usize = 8;
/// Timeout of a lookup: resolvers give up after 10 to 30 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// Resolves a host once with the system's resolver. An IP address needs no lookup.
///
/// # Errors
/// The resolver's error, or `TimedOut`.
pub(crate) async fn lookup(host: &HostPort) -> io::Result<Vec<SocketAddr>> {
    if let Some(address) = host.address() {
        return Ok(vec![SocketAddr::new(address, host.port)]);
    }
    let resolving = tokio::net::lookup_host((host.host.as_str(), host.port));
    let resolved = tokio::time::timeout(LOOKUP_TIMEOUT, resolving)
        .await
        .map_err(io::Error::from)??;
    Ok(normalise(resolved))
}

/// Like [`lookup`], but asks the name servers of the local network first.
pub(crate) async fn lookup_locally(host: &HostPort) -> io::Result<Vec<SocketAddr>> {
    if host.address().is_none()
        && let Some(found) = local_servers::lookup(&host.host)
            .await
            .filter(|found| !found.is_empty())
    {
        return Ok(normalise(
            found.into_iter().map(|ip| SocketAddr::new(ip, host.port)),
        ));
    }
    lookup(host).await
}

/// Replaces the addresses that DNS64 has synthesised, and undoes the server's rotation.
fn normalise(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let sorted: BTreeSet<SocketAddr> = addresses.map(nat64::inbound).take(ADDRESSES_MAX).collect();
    sorted.into_iter().collect()
}

/// A host at which a member may be reachable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Seed {
    /// The member that advertises it; `None` if it is from the configuration.
    pub(crate) member: Option<NodeId>,
    pub(crate) host: HostPort,
}

/// The state of the node in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// The missing peers are absent, and would be found by a connected member.
    Helped,
    /// Other peers are connected.
    Connected,
    /// No peer is connected.
    Isolated,
    /// No peer is connected, and the machine's network has just changed.
    Moved,
}

/// The lookups of all seeds. Dropping this stops them.
#[derive(Default)]
pub(crate) struct Seeds {
    known: BTreeMap<Seed, Known>,
    running: JoinSet<(Seed, io::Result<Vec<SocketAddr>>)>,
}

#[derive(Default)]
struct Known {
    /// When the last lookup began.
    started: Option<Instant>,
    /// The result of the last successful one.
    addresses: Vec<SocketAddr>,
}

impl Seeds {
    /// Starts a round. `needs_mesh` tells whether the system's resolver would need the mesh for a
    /// name.
    pub(crate) fn resolve(
        &mut self,
        wanted: &BTreeSet<Seed>,
        urgency: Urgency,
        needs_mesh: impl Fn(&str) -> bool,
        now: Instant,
    ) {
        for seed in self.take_due(wanted, urgency, now) {
            let needs_mesh = needs_mesh(&seed.host.host);
            self.running.spawn(async move {
                let found = if needs_mesh {
                    lookup_locally(&seed.host).await
                } else {
                    lookup(&seed.host).await
                };
                (seed, found)
            });
        }
    }

    fn take_due(&mut self, wanted: &BTreeSet<Seed>, urgency: Urgency, now: Instant) -> Vec<Seed> {
        self.known
            .retain(|seed, _| seed.member.is_none() || wanted.contains(seed));

        let mut due = vec![];
        for seed in wanted {
            let known = self.known.entry(seed.clone()).or_default();
            let is_urgent = known.addresses.is_empty() || urgency == Urgency::Moved;
            let interval = if urgency == Urgency::Helped && seed.member.is_some() {
                HELPED_INTERVAL
            } else if is_urgent {
                RETRY_INTERVAL
            } else {
                RESOLVE_INTERVAL
            };
            let is_due = |started| seed.host.address().is_none() && now >= started + interval;
            if known.started.is_none_or(is_due) {
                due.push((known.started, seed.clone()));
            }
        }

        // Seeds that were never resolved come first, then those with the oldest lookup.
        due.sort();
        let round_max = if matches!(urgency, Urgency::Helped | Urgency::Connected) {
            ROUND_LOOKUPS
        } else {
            ROUND_LOOKUPS_ISOLATED
        };
        due.truncate(round_max.min(RUNNING_MAX.saturating_sub(self.running.len())));

        for (_, seed) in &due {
            self.known.entry(seed.clone()).or_default().started = Some(now);
        }
        due.into_iter().map(|(_, seed)| seed).collect()
    }

    /// The latest addresses of a seed.
    pub(crate) fn addresses(&self, seed: &Seed) -> &[SocketAddr] {
        self.known.get(seed).map_or(&[], |known| &known.addresses)
    }

    /// The latest addresses of all names of a member.
    pub(crate) fn addresses_of_member(&self, member: NodeId) -> Vec<SocketAddr> {
        let names = self
            .known
            .iter()
            .filter(|(seed, _)| seed.member == Some(member));
        names
            .flat_map(|(_, known)| known.addresses.iter().copied())
            .collect()
    }

    /// Waits until a seed has new addresses. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Seed {
        while let Some(ended) = self.running.join_next().await {
            match ended {
                Ok((seed, Ok(addresses))) => {
                    if let Some(known) = self
                        .known
                        .get_mut(&seed)
                        .filter(|known| known.addresses != addresses)
                    {
                        known.addresses = addresses;
                        return seed;
                    }
                }
                Ok((seed, Err(error))) => {
                    tracing::debug!(host = %seed.host, %error, "cannot resolve a name")
                }
                Err(_aborted) => {}
            }
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_secs(10);

    fn names(count: u8) -> BTreeSet<Seed> {
        let seed = |number| Seed {
            member: Some(NodeId([number; 32])),
            host: "a.example:1".parse().unwrap(),
        };
        (0..count).map(seed).collect()
    }

    #[test]
    fn a_name_is_resolved_every_second_round_and_sooner_after_a_failure_or_a_move() {
        let mut seeds = Seeds::default();
        let start = platform::clock::now();
        let due = |seeds: &mut Seeds, urgency, round| {
            seeds
                .take_due(&names(1), urgency, start + ROUND * round)
                .len()
        };
        assert_eq!(
            [0, 1].map(|round| due(&mut seeds, Urgency::Isolated, round)),
            [1, 1]
        );
        seeds
            .known
            .values_mut()
            .for_each(|known| known.addresses = vec![([192, 0, 2, 1], 1).into()]);
        assert_eq!(
            [2, 3, 4, 5].map(|round| due(&mut seeds, Urgency::Isolated, round)),
            [0, 1, 0, 1]
        );
        assert_eq!(
            [6, 6].map(|round| due(&mut seeds, Urgency::Moved, round)),
            [1, 0]
        );
    }

    #[test]
    fn many_names_take_turns_and_are_forgotten_when_no_longer_wanted() {
        let mut seeds = Seeds::default();
        let start = platform::clock::now();
        let rounds = (0..20).flat_map(|round| {
            seeds.take_due(&names(20), Urgency::Connected, start + ROUND * round)
        });
        assert_eq!(rounds.collect::<Vec<_>>(), Vec::from_iter(names(20)));
        assert_eq!(
            seeds
                .take_due(&names(20), Urgency::Isolated, start + ROUND * 20)
                .len(),
            ROUND_LOOKUPS_ISOLATED
        );
        assert!(
            seeds
                .take_due(&names(0), Urgency::Isolated, start)
                .is_empty()
                && seeds.known.is_empty()
        );
    }

    #[tokio::test]
    async fn an_address_is_reported_once() {
        let seed = Seed {
            member: None,
            host: "192.0.2.1:5".parse().unwrap(),
        };
        let wanted = BTreeSet::from([seed.clone()]);
        let mut seeds = Seeds::default();
        let start = platform::clock::now();
        seeds.resolve(&wanted, Urgency::Isolated, |_| true, start);
        assert_eq!(seeds.next().await, seed);
        assert_eq!(
            seeds.addresses(&seed),
            [SocketAddr::from(([192, 0, 2, 1], 5))]
        );
        assert!(
            seeds
                .take_due(&wanted, Urgency::Moved, start + ROUND * 9)
                .is_empty()
        );
    }
}
