//! The network between the machines: it delays, loses, duplicates, reorders and damages datagrams.
//!
//! It knows machines only by number, and never interprets the content of datagrams.

use crate::random::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How the network treats datagrams. Probabilities are per thousand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Conditions {
    /// Minimum one-way delay.
    pub delay: Duration,
    /// Maximum additional delay, which reorders datagrams.
    pub jitter: Duration,
    /// Probability that a datagram is lost.
    pub loss: u32,
    /// Probability that a datagram arrives twice.
    pub duplication: u32,
    /// Probability that an additional copy arrives, truncated or with a flipped bit.
    pub damage: u32,
}

impl Conditions {
    /// A good network: each datagram arrives once, in order, after 5 ms.
    pub const GOOD: Self = Self {
        delay: Duration::from_millis(5),
        jitter: Duration::ZERO,
        loss: 0,
        duplication: 0,
        damage: 0,
    };
    /// The local network of a home: no faults, and 0.3 ms delay.
    pub const LAN: Self = Self {
        delay: Duration::from_micros(300),
        ..Self::GOOD
    };
}

/// A copy of a datagram that will arrive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Copy {
    pub(crate) after: Duration,
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_damaged: bool,
}

/// The simulated network.
pub struct Network {
    /// Conditions on the internet.
    pub conditions: Conditions,
    /// Conditions within a home.
    pub lan_conditions: Conditions,
    /// Partitions: machines in different groups cannot communicate. Machines without an entry are
    /// in group 0.
    pub groups: Vec<usize>,
    /// Pairs (from, to) between which no datagrams pass, in this direction only.
    pub blocked: BTreeSet<(usize, usize)>,
    /// Other conditions between two machines, by sender and receiver.
    pub(crate) links: BTreeMap<(usize, usize), Conditions>,
    random: Random,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            conditions: Conditions::GOOD,
            lan_conditions: Conditions::LAN,
            groups: vec![],
            blocked: BTreeSet::new(),
            links: BTreeMap::new(),
            random: Random::new(seed),
        }
    }

    /// Sets the conditions between two machines, in both directions.
    pub fn set_link(&mut self, one: usize, other: usize, conditions: Conditions) {
        self.links
            .extend([((one, other), conditions), ((other, one), conditions)]);
    }

    /// Removes every partition.
    pub fn heal(&mut self) {
        self.groups.clear();
        self.blocked.clear();
    }

    /// Whether partitions permit datagrams from one machine to another.
    pub(crate) fn passes(&self, from: usize, to: usize) -> bool {
        let group = |machine: usize| self.groups.get(machine).copied().unwrap_or(0);
        group(from) == group(to) && !self.blocked.contains(&(from, to))
    }

    /// Returns the copies of a datagram that will arrive.
    pub(crate) fn carry(&mut self, conditions: Conditions, bytes: &[u8]) -> Vec<Copy> {
        let mut copies = vec![];
        let Conditions {
            loss,
            duplication,
            damage,
            ..
        } = conditions;
        let times = if self.random.per_mille(loss) { 0 } else { 1 };
        let again = usize::from(self.random.per_mille(duplication));
        for _ in 0..times + again {
            let after = self.delay(conditions);
            copies.push(Copy {
                after,
                bytes: bytes.to_vec(),
                is_damaged: false,
            });
        }
        if self.random.per_mille(damage) {
            let after = self.delay(conditions);
            copies.push(Copy {
                after,
                bytes: self.spoil(bytes),
                is_damaged: true,
            });
        }
        copies
    }

    fn delay(&mut self, Conditions { delay, jitter, .. }: Conditions) -> Duration {
        self.random.duration(delay, delay + jitter)
    }

    /// Flips one bit or truncates the datagram.
    fn spoil(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut spoilt = bytes.to_vec();
        if bytes.is_empty() || self.random.per_mille(300) {
            spoilt.truncate(self.random.below(bytes.len().max(1)));
            return spoilt;
        }
        let at = self.random.below(covered(bytes));
        spoilt[at] ^= 1 << self.random.below(8);
        spoilt
    }
}

/// The number of authenticated bytes in a datagram. Nodes verify the second MAC of handshake
/// messages only under load, and then treat a wrong MAC like a missing one.
fn covered(bytes: &[u8]) -> usize {
    match bytes[0] {
        0xa1 | 0xa2 => bytes.len() - wire::mac::MAC_LENGTH,
        _ => bytes.len(),
    }
}
