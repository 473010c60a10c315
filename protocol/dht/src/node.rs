//! Positions in the DHT, how they are tied to addresses (BEP 42), and the nodes that we know.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};

use rand_chacha::ChaCha12Rng;
use rand_chacha::rand_core::Rng;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};

use crate::limits::{
    KNOWN_NODES_MAX, LANDMARKS_MAX, NEIGHBOURS, PINGED_NODES, ROOTS_BOOTSTRAP, ROOTS_LEARNED,
    VOTERS,
};

/// A node ID, an infohash or the target of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(pub [u8; 20]);

impl Id {
    /// The SHA-1 hash of the concatenated parts.
    #[must_use]
    pub fn of(parts: &[&[u8]]) -> Self {
        let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
        parts.iter().for_each(|part| context.update(part));
        Self(
            context
                .finish()
                .as_ref()
                .try_into()
                .expect("SHA-1 has 20 bytes"),
        )
    }

    /// Another ID with the same first half, and therefore with the same closest nodes.
    pub(crate) fn sibling(self, label: &str, number: u64) -> Self {
        let mut sibling = Self::of(&[&self.0, label.as_bytes(), &number.to_be_bytes()]);
        sibling.0[..10].copy_from_slice(&self.0[..10]);
        sibling
    }

    /// The first 64 bits, which are enough to order nodes.
    pub(crate) fn prefix(self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }

    /// The XOR distance between the prefixes.
    pub(crate) fn distance(self, other: Self) -> u64 {
        self.prefix() ^ other.prefix()
    }

    /// Whether a node at this address may have this ID (BEP 42). Local networks are exempt.
    pub(crate) fn is_bound_to(self, node: SocketAddrV4) -> bool {
        !is_public(node) || self.bound_to(*node.ip()) == self
    }

    /// This ID with the first 21 bits that BEP 42 demands of a node at `ip`.
    pub(crate) fn bound_to(mut self, ip: Ipv4Addr) -> Self {
        let masked = (ip.to_bits() & 0x030f_3fff) | (u32::from(self.0[19] & 7) << 29);
        // CRC-32C of four bytes.
        let crc = !(0..32).fold(!masked.swap_bytes(), |crc, _| {
            (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78)
        });
        let [a, b, c, _] = crc.to_be_bytes();
        [self.0[0], self.0[1], self.0[2]] = [a, b, (c & 0xf8) | (self.0[2] & 7)];
        self
    }
}

/// Orders nodes for one target. A node whose ID violates BEP 42 comes after all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    unbound: bool,
    distance: u64,
}

impl Rank {
    pub(crate) fn new(id: Id, node: SocketAddrV4, target: Id) -> Self {
        Self {
            unbound: !id.is_bound_to(node),
            distance: id.distance(target),
        }
    }
}

/// Whether `address` can be a host on the internet.
#[must_use]
pub fn is_public(address: SocketAddrV4) -> bool {
    address.port() != 0 && wire::address::is_internet((*address.ip()).into())
}

/// Whether `node` may make us send to `address`. A node on the internet must not direct us into a
/// local network.
pub(crate) fn may_refer(node: SocketAddrV4, address: SocketAddrV4) -> bool {
    let is_unicast = address.port() != 0 && (1..224).contains(&address.ip().octets()[0]);
    is_public(address) || (is_unicast && !is_public(node))
}

/// The unit of IP diversity: a /24 on the internet, and a single socket in a local network.
pub(crate) fn subnet(address: SocketAddrV4) -> (u32, u16) {
    let bits = address.ip().to_bits();
    if is_public(address) {
        (bits & !0xff, 0)
    } else {
        (bits, address.port())
    }
}

/// The nodes at which lookups start, and their vote on our address.
///
/// There are no buckets. Liars refer only to each other, so a table of close or recent nodes would
/// fill with them. Only light lookups take that risk.
#[derive(Default)]
pub(crate) struct Table {
    /// Nodes that the user has configured. They stay after a failure, because this host may be
    /// offline.
    bootstrap: Vec<SocketAddrV4>,
    /// Nodes from untrusted sources.
    pub(crate) hints: Vec<SocketAddrV4>,
    /// Nodes that answered their last query, oldest first.
    pub(crate) alive: Vec<SocketAddrV4>,
    /// Replicas of light lookups whose IDs match their addresses, oldest first. A repeated lookup
    /// starts at them.
    landmarks: VecDeque<(Id, SocketAddrV4)>,
    /// Voters with their votes, oldest first.
    votes: VecDeque<(SocketAddrV4, SocketAddrV4)>,
    /// The voters that are bootstrap nodes, or whose IDs match their addresses.
    credible: Vec<SocketAddrV4>,
    pub(crate) reflexive: Option<SocketAddrV4>,
}

impl Table {
    pub(crate) fn add_bootstrap(&mut self, node: SocketAddrV4) {
        self.bootstrap.retain(|known| *known != node);
        self.bootstrap.insert(0, node);
        self.bootstrap.truncate(KNOWN_NODES_MAX);
    }

    pub(crate) fn is_bootstrap(&self, node: SocketAddrV4) -> bool {
        self.bootstrap.contains(&node)
    }

    /// The roots of a thorough lookup.
    pub(crate) fn roots(&self, random: &mut ChaCha12Rng) -> Vec<SocketAddrV4> {
        let mut roots = Vec::new();
        let answering = self
            .bootstrap
            .iter()
            .filter(|node| self.alive.contains(node))
            .count();
        let missing = ROOTS_LEARNED.saturating_sub(answering);
        for (nodes, count) in [
            (&self.bootstrap, ROOTS_BOOTSTRAP),
            (&self.alive, missing),
            (&self.hints, missing),
        ] {
            let unused = nodes
                .iter()
                .copied()
                .filter(|node| !roots.contains(node))
                .collect();
            roots.extend(sample(unused, count, random));
        }
        roots
    }

    /// Some nodes of every kind, for a light client whose usual ones do not answer.
    pub(crate) fn reserves(&self, random: &mut ChaCha12Rng) -> Vec<SocketAddrV4> {
        [&self.bootstrap, &self.alive, &self.hints]
            .into_iter()
            .flat_map(|nodes| sample(nodes.clone(), ROOTS_BOOTSTRAP, random))
            .collect()
    }

    /// The landmarks that are closest to a target.
    pub(crate) fn landmarks(&self, target: Id) -> Vec<SocketAddrV4> {
        let mut landmarks = Vec::from(self.landmarks.clone());
        landmarks.sort_by_key(|(id, _)| id.distance(target));
        let closest = landmarks.into_iter().take(NEIGHBOURS);
        closest.map(|(_, node)| node).collect()
    }

    pub(crate) fn add_landmark(&mut self, id: Id, node: SocketAddrV4) {
        self.landmarks.retain(|(_, known)| *known != node);
        if self.landmarks.len() == LANDMARKS_MAX {
            self.landmarks.pop_front();
        }
        self.landmarks.push_back((id, node));
    }

    /// Notes an answer, in place of the oldest one if there is no room. A light client checks no
    /// node without a need, so the latest answers are its best evidence.
    pub(crate) fn add_recent(&mut self, node: SocketAddrV4) {
        if self.alive.len() == KNOWN_NODES_MAX && !self.alive.contains(&node) {
            self.alive.remove(0);
        }
        admit(&mut self.alive, node);
    }

    /// Forgets a node that has not answered.
    pub(crate) fn remove(&mut self, node: SocketAddrV4) {
        self.alive.retain(|known| *known != node);
        self.landmarks.retain(|(_, known)| *known != node);
        self.votes.retain(|(voter, _)| *voter != node);
    }

    /// No node answers, so this host is probably offline. The known nodes become hints.
    pub(crate) fn handle_silence(&mut self) {
        let earlier = std::mem::take(&mut self.hints);
        for node in self.alive.drain(..).rev().chain(earlier) {
            admit(&mut self.hints, node);
        }
    }

    /// The IP address at which most voters see us.
    pub(crate) fn usual_ip(&self) -> Option<Ipv4Addr> {
        let ips = self.votes.iter().map(|(_, vote)| *vote.ip());
        let count = |ip: &Ipv4Addr| ips.clone().filter(|other| other == ip).count();
        ips.clone().max_by_key(count)
    }

    /// The voters that see us at the same IP address as most others, the latest first.
    pub(crate) fn observers(&self) -> Vec<SocketAddrV4> {
        let most = self.usual_ip();
        let agreeing = self.votes.iter().filter(|(_, it)| Some(*it.ip()) == most);
        agreeing.rev().map(|(voter, _)| *voter).collect()
    }

    /// Whether a light client believes a node's report of our address. A liar can lead a lookup to
    /// many accomplices in a row, but not to bound ones. Others count only while we lack these.
    pub(crate) fn believes(&mut self, node: SocketAddrV4, id: Id) -> bool {
        let is_voter = |it: &SocketAddrV4| self.votes.iter().any(|(voter, _)| voter == it);
        self.credible.retain(|it| *it != node && is_voter(it));
        let is_credible = id.is_bound_to(node) || self.is_bootstrap(node);
        self.credible.extend(is_credible.then_some(node));
        is_credible || self.credible.len() < PINGED_NODES
    }

    /// This host is in another network now.
    pub(crate) fn forget_votes(&mut self) {
        self.votes.clear();
        self.reflexive = None;
    }

    /// Counts a vote, and returns our address if the majority has changed.
    pub(crate) fn vote(&mut self, voter: SocketAddrV4, vote: SocketAddrV4) -> Option<SocketAddrV4> {
        self.votes
            .retain(|(other, _)| subnet(*other) != subnet(voter));
        if self.votes.len() == VOTERS {
            self.votes.pop_front();
        }
        self.votes.push_back((voter, vote));
        let count = self
            .votes
            .iter()
            .filter(|(_, other)| *other == vote)
            .count();
        // A single vote is enough only if the user has configured a single node.
        let wins = 2 * count > self.votes.len() && (count > 1 || self.bootstrap == [voter]);
        (wins && self.reflexive.replace(vote) != Some(vote)).then_some(vote)
    }
}

/// Up to `count` of the nodes, chosen at random.
fn sample(
    mut nodes: Vec<SocketAddrV4>,
    count: usize,
    random: &mut ChaCha12Rng,
) -> Vec<SocketAddrV4> {
    nodes.sort_by_cached_key(|_| random.next_u32());
    nodes.truncate(count);
    nodes
}

/// Adds a node if there is room and its subnet is new.
pub(crate) fn admit(nodes: &mut Vec<SocketAddrV4>, node: SocketAddrV4) {
    if nodes.len() < KNOWN_NODES_MAX && nodes.iter().all(|known| subnet(*known) != subnet(node)) {
        nodes.push(node);
    }
}
