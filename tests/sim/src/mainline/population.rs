//! The nodes of the DHT. The first 23 bits of an ID are a *position*, and a hash decides who is
//! there at which time. Only nodes that have been named in a referral take memory.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::LazyLock;
use std::time::Duration;

/// There are 8.4 million positions, and the nodes at half of them answer.
pub(super) const POSITION_BITS: u32 = 23;
/// After this time another node takes the position, with another address and an empty store.
const LIFETIME: Duration = Duration::from_secs(2 * 3600);
/// The nodes in a bucket and in a response (BEP 5).
pub(super) const BUCKET: usize = 8;
/// The one-way delay to a node, in milliseconds.
const DELAY_MS: std::ops::Range<u64> = 30..400;
/// The number of hosts that liars refer to.
const ACCOMPLICES: u64 = 1000;
/// The bits of an address, and the three above them, on which BEP 42 makes an ID depend.
const BOUND_BITS: u32 = 0xe30f_3fff;

pub(super) type Id = [u8; 20];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Honest,
    /// It is gone, or behind a NAT, but still in routing tables.
    Dead,
    /// It refers to accomplices, reports wrong addresses, and drops what it should store.
    Liar,
    /// A liar that claims to be next to every target.
    Accomplice,
    /// A bootstrap host. It refers to this many nodes from anywhere, and stores nothing.
    Router {
        referrals: usize,
    },
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Node {
    pub(super) id: Id,
    pub(super) address: SocketAddrV4,
    pub(super) kind: Kind,
    pub(super) delay: Duration,
    pub(super) has_bep44: bool,
    pub(super) reports_address: bool,
    /// It bans a client that sends more queries than this in ten seconds.
    pub(super) queries_max: Option<usize>,
    until: Duration,
}

pub(super) struct Population {
    seed: u64,
    /// The share of nodes that follow BEP 42, in percent.
    pub(super) bound_percent: u64,
    named: BTreeMap<SocketAddrV4, Node>,
}

impl Population {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            bound_percent: 30 + hash(&[seed]) % 41,
            named: BTreeMap::new(),
        }
    }

    /// The node that answers at an address.
    pub(super) fn at(&self, address: SocketAddrV4, at: Duration) -> Option<Node> {
        let node = self.named.get(&address).copied();
        node.filter(|node| node.kind != Kind::Dead && at < node.until)
    }

    pub(super) fn add_router(&mut self, kind: Kind, key: u64) -> SocketAddrV4 {
        self.add(Node {
            kind,
            ..self.derive(key, key as u32 >> (32 - POSITION_BITS))
        })
        .address
    }

    /// The nodes to which a node refers a client that searches for a target.
    pub(super) fn referrals(&mut self, node: &Node, target: &Id, at: Duration) -> Vec<Node> {
        let (own, wanted) = (position(&node.id), position(target));
        let key = hash(&[self.seed, node.address.ip().to_bits().into()]);
        match node.kind {
            Kind::Dead => vec![],
            Kind::Router { referrals } => (0..referrals as u64)
                .map(|n| hash(&[key, at.as_millis() as u64, n]) as u32 >> (32 - POSITION_BITS))
                .map(|position| self.occupant(position, at))
                .collect(),
            Kind::Liar | Kind::Accomplice => (0..BUCKET as u64)
                .map(|n| {
                    let number = hash(&[key, wanted.into(), n]) % ACCOMPLICES;
                    let accomplice = self.derive(hash(&[self.seed, number]), 0);
                    let kind = Kind::Accomplice;
                    let mut accomplice = self.add(Node { kind, ..accomplice });
                    accomplice.id = accomplice.id_for(target);
                    accomplice
                })
                .collect(),
            Kind::Honest => {
                let entry = |bit: u32, n: u64| {
                    let within = hash(&[key, bit.into(), n]) as u32 & ((1 << bit) - 1);
                    own ^ (1 << bit) ^ within
                };
                // The closest entries are in the target's bucket, in those below it, or, if there
                // are too few of them, in the next ones above.
                let last = (own ^ wanted).checked_ilog2().unwrap_or(0).max(5);
                let table = (0..=last).flat_map(|bit| (0..BUCKET as u64).map(move |n| (bit, n)));
                let distances = table.map(|(bit, n)| entry(bit, n) ^ wanted);
                let closest = BTreeSet::from_iter(distances).into_iter().take(BUCKET);
                closest.map(|it| self.occupant(it ^ wanted, at)).collect()
            }
        }
    }

    /// The node at a position.
    pub(super) fn occupant(&mut self, position: u32, at: Duration) -> Node {
        let lifetime_s = LIFETIME.as_secs();
        let phase_s = hash(&[self.seed, position.into()]) % lifetime_s;
        let generation = (at.as_secs() + phase_s) / lifetime_s;
        self.add(Node {
            until: Duration::from_secs((generation + 1) * lifetime_s - phase_s),
            ..self.derive(hash(&[self.seed, position.into(), generation]), position)
        })
    }

    fn add(&mut self, node: Node) -> Node {
        self.named.insert(node.address, node);
        node
    }

    /// A node with the usual mix of properties, which stays for good.
    fn derive(&self, key: u64, position: u32) -> Node {
        let mut draws = (0..).map(|n| hash(&[key, n]));
        let mut draw = || draws.next().expect("the range has no end");

        let mut id: Id = std::array::from_fn(|_| draw() as u8);
        let head = position << (32 - POSITION_BITS) | draw() as u32 >> POSITION_BITS;
        id[..4].copy_from_slice(&head.to_be_bytes());
        // All of 64.0.0.0/3 is on the internet.
        let mut ip = 0x4000_0000 | draw() as u32 >> 3;
        if draw() % 100 < self.bound_percent
            && let Some(bits) = bits_for(head)
        {
            ip = ip & !(BOUND_BITS & 0x1fff_ffff) | bits & 0x1fff_ffff;
            id[19] = id[19] & !7 | (bits >> 29) as u8;
        }

        Node {
            id,
            address: SocketAddrV4::new(Ipv4Addr::from_bits(ip), 1024 + (draw() % 64_000) as u16),
            kind: match draw() % 40 {
                0..20 => Kind::Dead,
                20 => Kind::Liar,
                _ => Kind::Honest,
            },
            delay: Duration::from_millis(DELAY_MS.start + draw() % (DELAY_MS.end - DELAY_MS.start)),
            has_bep44: draw() % 3 != 0,
            reports_address: draw() % 3 != 0,
            queries_max: match draw() % 10 {
                0..4 => Some(super::server::LIBTORRENT_QUERIES_MAX),
                4 => Some(20),
                _ => None,
            },
            until: Duration::MAX,
        }
    }
}

impl Node {
    /// The ID that it claims in a search for this target.
    pub(super) fn id_for(&self, target: &Id) -> Id {
        let mut id = self.id;
        if self.kind == Kind::Accomplice {
            id[..6].copy_from_slice(&target[..6]);
        }
        id
    }
}

pub(super) fn position(id: &Id) -> u32 {
    u32::from_be_bytes([id[0], id[1], id[2], id[3]]) >> (32 - POSITION_BITS)
}

/// SplitMix64 over several words.
pub(super) fn hash(words: &[u64]) -> u64 {
    words.iter().fold(0_u64, |state, word| {
        let mixed = (state ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    })
}

/// The first 21 bits of an ID that BEP 42 derives from these [`BOUND_BITS`].
pub(super) fn bound_prefix(bits: u32) -> u32 {
    let step = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    !(0..32).fold(!(bits & BOUND_BITS).swap_bytes(), step) >> 11
}

/// The inverse of [`bound_prefix`], for an ID that begins with these four bytes. A CRC is linear, so
/// Gaussian elimination finds it.
fn bits_for(head: u32) -> Option<u32> {
    /// Removes the basis from a pair of an output and its input.
    fn reduce(basis: &[(u32, u32)], pair: (u32, u32)) -> (u32, u32) {
        let smaller = |it: (u32, u32), row: &(u32, u32)| it.min((it.0 ^ row.0, it.1 ^ row.1));
        basis.iter().fold(pair, smaller)
    }

    static BASIS: LazyLock<Vec<(u32, u32)>> = LazyLock::new(|| {
        let mut basis = vec![];
        for bit in (0..32).map(|n| 1 << n).filter(|bit| bit & BOUND_BITS != 0) {
            let row = reduce(&basis, (bound_prefix(bit) ^ bound_prefix(0), bit));
            basis.extend((row.0 != 0).then_some(row));
        }
        basis
    });
    let (rest, bits) = reduce(&BASIS, (head >> 11 ^ bound_prefix(0), 0));
    (rest == 0).then_some(bits)
}
