//! Remembers which side has opened a flow, in a fixed amount of memory.

use super::flow::Flow;
use crate::limits::{FLOW_LIFE_INTERVALS, FLOWS_MAX};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use wire::packet::protocol::TCP;

/// Number of entries in a bucket: one cache line.
const BUCKET_LENGTH: usize = 8;
/// The low bits of an entry contain its age in intervals, the others the hash of its flow.
const AGE: u64 = 0xff;
/// An entry that was never used.
const EMPTY: u64 = AGE;

/// The flows of a node. The three kinds are kept apart, so that a flood of one does not displace
/// the others.
pub struct FlowTable {
    key: [u64; 2],
    /// TCP connections that this side has opened. They do not expire, because they may be idle for
    /// days.
    connections: Entries,
    /// Other flows that this side has opened.
    requests: Entries,
    /// TCP connections to servers on this side whose port could be mistaken for a client's.
    accepted: Entries,
    /// One bit for each TCP port at which a server on this side has been seen to listen. It covers
    /// the connections whose SYN no filter has seen, or that `accepted` has lost.
    server_ports: Box<[AtomicU64]>,
    /// Whether a filter was made since `server_ports` was last filled.
    needs_server_ports: AtomicBool,
}

impl FlowTable {
    /// An empty table. `key` must be secret and random.
    #[must_use]
    pub fn new(key: [u64; 2]) -> Self {
        Self {
            key,
            connections: Entries::new(),
            requests: Entries::new(),
            accepted: Entries::new(),
            server_ports: (0..=u16::MAX / 64).map(|_| AtomicU64::new(0)).collect(),
            needs_server_ports: AtomicBool::new(false),
        }
    }

    /// Tells a new filter the TCP ports at which servers listen, before it gets its first packet.
    /// Calls `list` only if there is such a filter.
    pub fn note_server_ports(&self, list: impl FnOnce() -> Vec<u16>) {
        if self.needs_server_ports.swap(false, Relaxed) {
            for port in list() {
                self.server_ports[usize::from(port / 64)].fetch_or(1 << (port % 64), Relaxed);
            }
        }
    }

    pub(super) fn note_new_filter(&self) {
        self.needs_server_ports.store(true, Relaxed);
    }

    pub(super) fn note_sent(&self, flow: &Flow) {
        let entries = if flow.protocol == TCP {
            &self.connections
        } else {
            &self.requests
        };
        entries.insert(self.hash(flow));
    }

    pub(super) fn was_sent(&self, flow: &Flow) -> bool {
        if flow.protocol == TCP {
            return self.connections.touch(self.hash(flow));
        }
        self.requests
            .find(self.hash(flow))
            .is_some_and(|entry| entry.load(Relaxed) & AGE < FLOW_LIFE_INTERVALS)
    }

    pub(super) fn note_accepted(&self, flow: &Flow) {
        self.accepted.insert(self.hash(flow));
    }

    /// Whether the other side has opened a connection, as far as we know.
    pub(super) fn was_accepted(&self, flow: &Flow) -> bool {
        let port = flow.destination_port;
        let word = self.server_ports[usize::from(port / 64)].load(Relaxed);
        word & (1 << (port % 64)) != 0 || self.accepted.touch(self.hash(flow))
    }

    pub(super) fn age(&self) {
        for entry in [&self.connections, &self.requests, &self.accepted]
            .into_iter()
            .flat_map(|all| &all.0)
        {
            let _oldest = entry.try_update(Relaxed, Relaxed, |value| {
                (value & AGE < AGE - 1).then(|| value + 1)
            });
        }
    }

    fn hash(&self, flow: &Flow) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.key, flow).hash(&mut hasher);
        hasher.finish() & !AGE
    }
}

struct Entries(Box<[AtomicU64]>);

impl Entries {
    fn new() -> Self {
        Self((0..FLOWS_MAX).map(|_| AtomicU64::new(EMPTY)).collect())
    }

    /// Adds a flow in place of the oldest in its bucket, or resets its age.
    fn insert(&self, hash: u64) {
        // Among equally old entries, different flows replace different ones.
        let order = |entry: &&AtomicU64| (entry.load(Relaxed) & AGE, entry.load(Relaxed) ^ hash);
        if let Some(entry) = self
            .find(hash)
            .or_else(|| self.bucket(hash).iter().max_by_key(order))
        {
            entry.store(hash, Relaxed);
        }
    }

    /// Resets the age of a flow. Returns whether it is present.
    fn touch(&self, hash: u64) -> bool {
        self.find(hash)
            .map(|entry| entry.fetch_and(!AGE, Relaxed))
            .is_some()
    }

    fn find(&self, hash: u64) -> Option<&AtomicU64> {
        self.bucket(hash)
            .iter()
            .find(|entry| entry.load(Relaxed) & !AGE == hash)
    }

    fn bucket(&self, hash: u64) -> &[AtomicU64] {
        let number = (hash >> AGE.count_ones()) as usize % (FLOWS_MAX / BUCKET_LENGTH);
        &self.0[number * BUCKET_LENGTH..][..BUCKET_LENGTH]
    }
}
