//! The peers, as the directory sees them: their connections, what they have reported, and their budgets.

use crate::limits::{FULL_MESH_MAX, REPLY_BURST, REPLY_BYTES_PER_SECOND};
use crate::peer::Connection;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::control::ShardReport;
use wire::limiter::{Rate, TokenBucket, Window};
use wire::{NodeId, Revision};

const ANSWER_RATE: Rate =
    Rate::per_second(REPLY_BYTES_PER_SECOND, REPLY_BYTES_PER_SECOND * REPLY_BURST.as_secs());

/// One peer.
pub(super) struct DirectoryPeer {
    pub(super) node: NodeId,
    pub(super) connection: Connection,
    /// Digest of its records and its shard, as last reported.
    pub(super) reported: Option<(u64, ShardReport)>,
    /// When we last sent it a summary.
    pub(super) last_summary: Option<Instant>,
    /// Records that we sent in reply to its lookups in the current second.
    answers: Window,
    /// Bytes that we may send in reply to its requests.
    answered: TokenBucket,
}

impl DirectoryPeer {
    fn new(node: NodeId) -> Self {
        Self {
            node,
            connection: Connection::default(),
            reported: None,
            last_summary: None,
            answers: Window::default(),
            answered: TokenBucket::default(),
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_connected
    }

    /// The protocol revision of the current session.
    pub(super) fn revision(&self) -> Option<Revision> {
        self.connection.revision
    }

    /// Whether the peer's budget allows us to reply to its requests now.
    pub(super) fn may_ask(&self, now: Instant) -> bool {
        self.answered.has(ANSWER_RATE, 0, now)
    }

    /// Charges the peer for bytes that we sent in reply to its requests.
    pub(super) fn note_answered(&mut self, bytes: u64, now: Instant) {
        self.answered.charge(ANSWER_RATE, bytes, now);
    }

    /// Charges the peer for records that we send in reply to its lookups. Returns false, without charging, if they
    /// would exceed `per_second`.
    pub(super) fn charge_lookup_reply(&mut self, records: u32, per_second: u32, now: Instant) -> bool {
        self.answers.take(records, per_second, now)
    }
}

/// All peers.
#[derive(Default)]
pub(super) struct DirectoryPeers {
    by_node: BTreeMap<NodeId, DirectoryPeer>,
    /// Most peers of a large network are idle, so the connected ones are listed separately.
    connected: BTreeSet<NodeId>,
    /// Peers in an open network that have no records.
    pub(super) unlisted: BTreeSet<NodeId>,
    pub(super) are_we_unlisted: bool,
    /// Peers that joined with the public link.
    pub(super) public: BTreeSet<NodeId>,
}

impl DirectoryPeers {
    pub(super) fn handle_known(&mut self, node: NodeId) {
        self.by_node.entry(node).or_insert_with(|| DirectoryPeer::new(node));
    }

    pub(super) fn handle_removed(&mut self, node: &NodeId) {
        self.by_node.remove(node);
        self.unlisted.remove(node);
        self.public.remove(node);
        self.connected.remove(node);
    }

    pub(super) fn handle_connection(&mut self, node: &NodeId, connection: Connection) {
        let Some(peer) = self.by_node.get_mut(node) else { return };
        peer.connection = connection;
        if connection.is_connected {
            self.connected.insert(*node);
        } else {
            self.connected.remove(node);
        }
    }

    pub(super) fn get(&self, node: &NodeId) -> Option<&DirectoryPeer> {
        self.by_node.get(node)
    }

    pub(super) fn get_mut(&mut self, node: &NodeId) -> Option<&mut DirectoryPeer> {
        self.by_node.get_mut(node)
    }

    /// All peers, ordered by id.
    pub(super) fn values(&self) -> impl Iterator<Item = &DirectoryPeer> {
        self.by_node.values()
    }

    /// Peers with which we have a session and a path, ordered by id.
    pub(super) fn connected(&self) -> impl Iterator<Item = &DirectoryPeer> {
        self.connected.iter().filter_map(|node| self.by_node.get(node))
    }

    /// Whether no peer is connected.
    pub(super) fn is_alone(&self) -> bool {
        self.connected.is_empty()
    }

    /// Whether the network is small enough to keep sessions with all peers.
    pub(super) fn is_full_mesh(&self) -> bool {
        !self.are_we_unlisted && self.by_node.len() - self.unlisted.len() <= FULL_MESH_MAX
    }

    /// Connected peers whose reports may change our shard. A stranger could make us drop nearly all services.
    pub(super) fn trusted(&self) -> impl Iterator<Item = &DirectoryPeer> {
        self.connected().filter(|peer| !self.public.contains(&peer.node))
    }

    /// Whether we and a peer are both listed, so that we can be neighbours.
    pub(super) fn are_listed(&self, node: &NodeId) -> bool {
        !self.are_we_unlisted && !self.unlisted.contains(node)
    }

    /// The revision of the session with a peer; the first one if there is no session.
    pub(super) fn revision_with(&self, node: &NodeId) -> Revision {
        self.get(node).and_then(DirectoryPeer::revision).unwrap_or(Revision::FIRST)
    }
}
