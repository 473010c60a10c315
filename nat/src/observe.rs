//! Derives our public address and the behaviour of our NAT from the observations of other nodes and
//! servers.
//!
//! Observers may lie, so a single observation counts little. An address is ours if observers in
//! different networks agree on it, and a NAT is classified by majority. The module sends nothing:
//! it requests samples from fresh sockets, and the caller reports which observer saw which socket
//! at which address.

mod ports;

use crate::distinct;
use crate::limits::{
    CLASS_MIN, DIAL_BACK_LIFE, OBSERVATION_LIFE, OBSERVATIONS_MAX, SAMPLES_FEW, SAMPLES_INTERVAL,
    SAMPLES_MANY, SAMPLES_ROUND, SEQUENCE_FRESH, TENTATIVE_MAX, VOTES_MAX, VOTES_MIN,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use wire::address::BlockSize;
use wire::{Candidate, Dependence, NatProfile, NodeId, Ports, SocketId};

/// The source of an observation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Observer {
    /// A member of the network.
    Member(NodeId),
    /// A public server, such as a STUN server or a DHT node.
    Server(SocketAddr),
}

#[derive(Debug, Clone, Copy)]
struct Observation {
    observer: Observer,
    /// The observer's address to which we sent.
    asked: SocketAddr,
    socket: SocketId,
    observed: Candidate,
    at: Instant,
    /// Time of the first identical observation. The mapping is at least this old.
    since: Instant,
}

impl Observation {
    fn address(&self) -> SocketAddr {
        self.observed.socket_address()
    }
}

/// Observations of one address family, oldest first.
#[derive(Debug, Default)]
struct Family {
    /// Of the main socket.
    main: VecDeque<Observation>,
    /// Of fresh sockets.
    samples: VecDeque<Observation>,
    /// The address on which a majority last agreed.
    agreed: Option<Candidate>,
}

/// Observations of our own addresses; bounded.
#[derive(Debug, Default)]
pub struct Observations {
    v4: Family,
    v6: Family,
    /// Whether a datagram from another port of an observer arrived, and when we learnt that.
    dial_back: Option<(bool, Instant)>,
    samples_asked: Option<Instant>,
    /// Whether that round had the large number of sockets.
    has_asked_many: bool,
}

impl Observations {
    /// An observer, to which we sent at `asked` from this socket, saw it as `observed`.
    pub fn insert(
        &mut self,
        observer: Observer,
        asked: SocketAddr,
        socket: SocketId,
        observed: SocketAddr,
        now: Instant,
    ) {
        let asked = SocketAddr::new(asked.ip().to_canonical(), asked.port());
        let Some(observed) = Candidate::new(observed) else {
            return;
        };
        if asked.is_ipv4() != observed.socket_address().is_ipv4() {
            return;
        }

        let family = if asked.is_ipv4() {
            &mut self.v4
        } else {
            &mut self.v6
        };
        let list = if socket == SocketId::MAIN {
            &mut family.main
        } else {
            &mut family.samples
        };

        // Each observer has one entry per address and socket. A repeated observation keeps its
        // first time, because that shows the age of the mapping.
        let is_same = |known: &Observation| {
            (known.observer, known.asked, known.socket) == (observer, asked, socket)
        };
        let before = list
            .iter()
            .find(|known| is_same(known) && known.observed == observed);
        let since = before.map_or(now, |known| known.since);
        list.retain(|known| !is_same(known) && now < known.at + OBSERVATION_LIFE);

        if list.len() == OBSERVATIONS_MAX {
            list.pop_front();
        }
        list.push_back(Observation {
            observer,
            asked,
            socket,
            observed,
            at: now,
            since,
        });

        family.agreed = agreed(family, now);
    }

    /// Records whether a requested dial-back from another port of an observer arrived at our main
    /// socket.
    pub fn handle_dial_back(&mut self, arrived: bool, now: Instant) {
        // One arrival proves that the NAT accepts such datagrams. A later one may have been lost,
        // or never sent.
        if arrived || self.filtering(now) != Dependence::AddressDependent {
            self.dial_back = Some((arrived, now));
        }
    }

    /// Our own addresses or routes have changed, so all observations belong to another network.
    pub fn handle_local_change(&mut self) {
        *self = Self::default();
    }

    /// Our public addresses, at most one per family. Each is confirmed by a majority of observers,
    /// and by at least two in different networks. Behind a NAT that assigns a port per destination,
    /// there is none.
    #[must_use]
    pub fn reflexive(&self, now: Instant) -> Vec<Candidate> {
        [&self.v6, &self.v4]
            .into_iter()
            .filter_map(|family| agreed(family, now))
            .collect()
    }

    /// The same, plus addresses reported by single observers, latest first. Use these only in
    /// requests to a particular peer. Servers count only until a majority agrees on our IP address:
    /// there are many of them, and each may see another port or lie.
    #[must_use]
    pub fn tentative(&self, now: Instant) -> Vec<Candidate> {
        let mut candidates = self.reflexive(now);
        for family in [&self.v6, &self.v4] {
            let needs_servers = agreed_ip(family, now).is_none();
            let reported = live(&family.main, now)
                .rev()
                .filter(|seen| needs_servers || matches!(seen.observer, Observer::Member(_)))
                .map(|observation| observation.observed);
            candidates.extend(distinct(
                reported.filter(|it| !candidates.contains(it)),
                TENTATIVE_MAX,
            ));
        }
        candidates
    }

    /// Our public IPv4 address (IPv6 if there is no IPv4) according to the majority, with the
    /// latest observed port. It is the target for a peer if either NAT assigns unpredictable ports.
    #[must_use]
    pub fn public(&self, now: Instant) -> Option<Candidate> {
        let family = self.profiled(now);
        let ip = agreed_ip(family, now)?;
        agreed(family, now)
            .or_else(|| latest_mapping(family, ip, now).map(|latest| latest.observed))
    }

    /// The latest port of a sequential NAT; `None` for other NATs.
    #[must_use]
    pub fn predicted(&self, now: Instant) -> Option<u16> {
        let family = self.profiled(now);
        let ip = likely_public_ip(family, now)?;
        let Ports::Sequential { step } = self.ports(family, now) else {
            return None;
        };
        let latest = latest_mapping(family, ip, now)?;

        // Answers within one round of samples may have been reordered.
        let round =
            all(family, ip, now).filter(|other| other.since + SAMPLES_ROUND >= latest.since);
        let farther = |best: u16, port: u16| {
            let ahead = port.wrapping_sub(best).cast_signed();
            if ahead.signum() == step.signum() {
                port
            } else {
                best
            }
        };

        let ports = round.map(|observation| observation.address().port());
        Some(ports.fold(latest.address().port(), farther))
    }

    /// How our NAT maps destinations, by the observations that have not expired.
    #[must_use]
    pub fn mapping(&self, now: Instant) -> Dependence {
        mapping(self.profiled(now), now)
    }

    /// The behaviour of our NAT. `local` lists our own addresses with the port of the main socket.
    #[must_use]
    pub fn profile(&self, local: &[SocketAddr], now: Instant) -> NatProfile {
        let family = self.profiled(now);
        let is_ours = |ip| local.iter().any(|local| local.ip().to_canonical() == ip);
        let translates = likely_public_ip(family, now).is_some_and(|ip| !is_ours(ip));

        // A Linux router keeps our port, except towards a port that has dialled back before we sent
        // to it. A single observer cannot tell that from a NAT that keeps it only once.
        let has_our_port =
            |seen: &Observation| local.iter().any(|it| it.port() == seen.address().port());
        let keeps_port =
            only_observer(family, now).is_some() && live(&family.main, now).any(has_our_port);
        let mut mapping = mapping(family, now);
        if keeps_port && mapping == Dependence::AddressAndPortDependent {
            mapping = Dependence::Unknown;
        }

        let ports = match mapping {
            Dependence::Unknown => Ports::Unknown,
            Dependence::EndpointIndependent => {
                // The mapping has one port for all destinations. A majority needs several
                // observers, so a single one decides alone.
                let port = only_observer(family, now).map(|seen| seen.address().port());
                let port = port.or(majority(
                    votes(family, now).map(|vote| vote.address().port()),
                ));
                let is_preserved =
                    port.is_some_and(|port| local.iter().any(|local| local.port() == port));
                if is_preserved {
                    Ports::Preserved
                } else {
                    Ports::Fixed
                }
            }
            Dependence::AddressDependent | Dependence::AddressAndPortDependent => {
                self.ports(family, now)
            }
        };

        NatProfile {
            translates,
            mapping,
            filtering: self.filtering(now),
            ports,
        }
    }

    /// Returns how many fresh sockets should query two observers each, one after the other in the
    /// order of their numbers, to learn how our NAT assigns ports. Returns `None` if that is known
    /// or was requested recently. Call this only when the result is needed, that is, before a
    /// punch.
    pub fn wants_samples(&mut self, now: Instant) -> Option<u16> {
        let family = self.profiled(now);
        let varies = matches!(
            mapping(family, now),
            Dependence::AddressDependent | Dependence::AddressAndPortDependent
        );
        let asked_within = |time: Duration| {
            self.samples_asked
                .is_some_and(|asked| now.saturating_duration_since(asked) < time)
        };

        let ports = self.ports(family, now);
        if let Ports::Sequential { .. } = ports {
            // The next port also depends on other hosts behind the NAT, so the sample must be
            // recent.
            if asked_within(SEQUENCE_FRESH) {
                return None;
            }
            self.samples_asked = Some(now);
            return Some(SAMPLES_FEW);
        }

        let is_known = ports != Ports::Unknown;
        let was_asked = asked_within(SAMPLES_INTERVAL);
        let sockets: BTreeSet<_> = live(&family.samples, now)
            .map(|sample| sample.socket)
            .collect();
        let has_few = sockets.len() >= usize::from(SAMPLES_FEW);

        // After the answers to the few sockets, the many follow at once.
        let needs_many =
            has_few && !self.has_asked_many && sockets.len() < usize::from(SAMPLES_MANY) / 2;
        if !varies || is_known || (was_asked && !needs_many) {
            return None;
        }
        (self.samples_asked, self.has_asked_many) = (Some(now), has_few);
        Some(if has_few { SAMPLES_MANY } else { SAMPLES_FEW })
    }

    /// The address family that the profile describes.
    fn profiled(&self, now: Instant) -> &Family {
        if live(&self.v4.main, now).next().is_some() {
            &self.v4
        } else {
            &self.v6
        }
    }

    fn ports(&self, family: &Family, now: Instant) -> Ports {
        let Some(ip) = likely_public_ip(family, now) else {
            return Ports::Unknown;
        };
        let ports = |list| -> Vec<u16> {
            let addresses = live(list, now).map(Observation::address);
            addresses
                .filter(|seen| seen.ip() == ip)
                .map(|seen| seen.port())
                .collect()
        };
        ports::allocation(&ports(&family.main), &ports(&family.samples))
    }

    fn filtering(&self, now: Instant) -> Dependence {
        match self.dial_back.filter(|(_, at)| now < *at + DIAL_BACK_LIFE) {
            Some((true, _)) => Dependence::AddressDependent,
            Some((false, _)) => Dependence::AddressAndPortDependent,
            None => Dependence::Unknown,
        }
    }
}

/// All observations of a family with this address.
fn all(family: &Family, ip: IpAddr, now: Instant) -> impl Iterator<Item = &Observation> {
    let all = live(&family.main, now).chain(live(&family.samples, now));
    all.filter(move |observation| observation.address().ip() == ip)
}

fn live(
    list: &VecDeque<Observation>,
    now: Instant,
) -> impl DoubleEndedIterator<Item = &Observation> {
    list.iter()
        .filter(move |observation| now < observation.at + OBSERVATION_LIFE)
}

/// The latest mapping of any of our sockets at this address.
fn latest_mapping(family: &Family, ip: IpAddr, now: Instant) -> Option<&Observation> {
    all(family, ip, now).max_by_key(|observation| observation.since)
}

/// The latest observations, at most one per observer and per network, so that no observer counts
/// twice.
fn votes(family: &Family, now: Instant) -> impl Iterator<Item = &Observation> {
    let mut votes: Vec<&Observation> = Vec::new();
    for observation in live(&family.main, now).rev() {
        let is_counted = |vote: &&Observation| {
            vote.observer == observation.observer
                || network(vote.asked) == network(observation.asked)
        };
        if votes.len() < VOTES_MAX && !votes.iter().any(is_counted) {
            votes.push(observation);
        }
    }
    votes.into_iter()
}

/// The value of more than half of the votes, and of at least [`VOTES_MIN`].
fn majority<T: Ord + Copy>(votes: impl Iterator<Item = T>) -> Option<T> {
    let votes: Vec<T> = votes.collect();
    let count = |reported: &T| votes.iter().filter(|vote| *vote == reported).count();
    votes
        .iter()
        .copied()
        .find(|reported| count(reported) >= VOTES_MIN && 2 * count(reported) > votes.len())
}

/// The address on which the majority agrees. An earlier result remains valid while enough observers
/// still confirm it, even if the votes are divided or a new majority has appeared. Otherwise, a NAT
/// that assigns a separate port for some observers would change the result with each of their
/// observations. It does not outlast a majority for another IP address, or two liars who report
/// first would decide.
fn agreed(family: &Family, now: Instant) -> Option<Candidate> {
    let reports =
        |reported: Candidate| live(&family.main, now).filter(move |seen| seen.observed == reported);
    let is_reported_since = |reported: &Candidate, since: Option<Instant>| {
        let reports =
            || reports(*reported).filter(|seen| since.is_none_or(|since| seen.at > since));
        let observers: BTreeSet<_> = reports().map(|seen| seen.observer).collect();
        let networks: BTreeSet<_> = reports().map(|seen| network(seen.asked)).collect();
        observers.len().min(networks.len()) >= VOTES_MIN
    };
    let most = majority(votes(family, now).map(|vote| vote.observed));
    let first_reported = most.and_then(|most| reports(most).map(|seen| seen.since).min());
    let ip = agreed_ip(family, now);
    family
        .agreed
        .filter(|before| ip.is_none_or(|ip| ip == before.socket_address().ip()))
        .filter(|before| most == Some(*before) || is_reported_since(before, first_reported))
        .or(most)
}

fn agreed_ip(family: &Family, now: Instant) -> Option<IpAddr> {
    majority(votes(family, now).map(|vote| vote.address().ip()))
}

/// The latest observation, if all come from a single observer. Results based on it are sent only to
/// peers that we contact.
fn only_observer(family: &Family, now: Instant) -> Option<&Observation> {
    let latest = live(&family.main, now).next_back()?;
    live(&family.main, now)
        .all(|other| other.observer == latest.observer)
        .then_some(latest)
}

/// The address that the majority sees, or the only observer if there is just one.
fn likely_public_ip(family: &Family, now: Instant) -> Option<IpAddr> {
    agreed_ip(family, now).or_else(|| Some(only_observer(family, now)?.address().ip()))
}

/// Classifies the mapping from the observations of one observer at two of its ports. If they are
/// identical, the mapping counts as endpoint-independent, because NATs that distinguish addresses
/// but not ports are rare.
fn mapping_at_two_ports(family: &Family, latest: &Observation, now: Instant) -> Dependence {
    let is_other_port = |seen: &&Observation| {
        seen.asked.ip() == latest.asked.ip() && seen.asked.port() != latest.asked.port()
    };
    match live(&family.main, now).rev().find(is_other_port) {
        None => Dependence::Unknown,
        Some(other) if other.observed == latest.observed => Dependence::EndpointIndependent,
        Some(_) => Dependence::AddressAndPortDependent,
    }
}

/// Classifies the mapping from all observations of the main socket. An observer that sees another
/// address than the majority is on our LAN, or lies.
fn mapping(family: &Family, now: Instant) -> Dependence {
    if let Some(latest) = only_observer(family, now) {
        return mapping_at_two_ports(family, latest, now);
    }

    let mut asked: BTreeMap<SocketAddr, SocketAddr> = BTreeMap::new();
    let mut observers = BTreeSet::new();
    let agreed = agreed_ip(family, now);
    let counts = |seen: &&Observation| agreed.is_none_or(|ip| seen.address().ip() == ip);
    for observation in live(&family.main, now).filter(counts) {
        asked.insert(observation.asked, observation.address());
        observers.insert(observation.observer);
    }

    if asked.len() < CLASS_MIN || observers.len() < 2 {
        return Dependence::Unknown;
    }

    let mut by_ip: BTreeMap<IpAddr, Vec<SocketAddr>> = BTreeMap::new();
    for (asked, seen) in &asked {
        by_ip.entry(asked.ip()).or_default().push(*seen);
    }

    // A single deviating address changes nothing, since its observer may lie. Neither do the other
    // ports of observers, to which a Linux router assigns another port after a dial-back.
    let count = |reported: &SocketAddr| {
        by_ip
            .values()
            .filter(|seen| seen.contains(reported))
            .count()
    };
    if asked
        .values()
        .any(|reported| 2 * count(reported) > by_ip.len() && is_shared(reported, family, now))
    {
        return Dependence::EndpointIndependent;
    }

    let twice: Vec<_> = by_ip.values().filter(|seen| seen.len() > 1).collect();
    let same = twice
        .iter()
        .filter(|seen| seen.iter().all(|address| *address == seen[0]))
        .count();
    if 2 * same > twice.len() {
        return Dependence::AddressDependent;
    }
    Dependence::AddressAndPortDependent
}

/// Whether two observers at different addresses saw this address. Two ports of the same observer
/// prove nothing about others.
fn is_shared(reported: &SocketAddr, family: &Family, now: Instant) -> bool {
    let reports =
        || live(&family.main, now).filter(|observation| observation.address() == *reported);
    reports().any(|one| {
        reports().any(|other| other.observer != one.observer && other.asked.ip() != one.asked.ip())
    })
}

/// The part of an address that one owner may control.
fn network(address: SocketAddr) -> IpAddr {
    BlockSize::new(16, 32).block_of(address.ip())
}

#[cfg(test)]
mod tests;
