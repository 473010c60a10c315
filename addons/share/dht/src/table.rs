//! The nodes at which lookups start, and their vote on our address.
//!
//! There are no buckets. Liars refer only to each other, so a table of close or recent nodes would fill with them.

use std::collections::VecDeque;
use std::net::SocketAddrV4;

use rand_chacha::ChaCha12Rng;
use rand_chacha::rand_core::Rng;

use crate::id::subnet;
use crate::limits::{KNOWN_NODES_MAX, ROOTS_BOOTSTRAP, ROOTS_LEARNED, VOTERS};

#[derive(Default)]
pub(crate) struct Table {
    /// Nodes that the user has configured. They stay after a failure, because this host may be offline.
    bootstrap: Vec<SocketAddrV4>,
    /// Nodes from untrusted sources.
    pub(crate) hints: Vec<SocketAddrV4>,
    /// Nodes that answered their last query, oldest first.
    pub(crate) alive: Vec<SocketAddrV4>,
    /// Voters with their votes, oldest first.
    votes: VecDeque<(SocketAddrV4, SocketAddrV4)>,
    pub(crate) reflexive: Option<SocketAddrV4>,
}

impl Table {
    pub(crate) fn add_bootstrap(&mut self, node: SocketAddrV4) {
        self.bootstrap.retain(|known| *known != node);
        self.bootstrap.insert(0, node);
        self.bootstrap.truncate(KNOWN_NODES_MAX);
    }

    pub(crate) fn roots(&self, random: &mut ChaCha12Rng) -> Vec<SocketAddrV4> {
        let mut roots = Vec::new();
        let answering = self.bootstrap.iter().filter(|node| self.alive.contains(node)).count();
        let missing = ROOTS_LEARNED.saturating_sub(answering);
        for (nodes, count) in
            [(&self.bootstrap, ROOTS_BOOTSTRAP), (&self.alive, missing), (&self.hints, missing)]
        {
            let mut nodes: Vec<_> = nodes.iter().copied().filter(|node| !roots.contains(node)).collect();
            nodes.sort_by_cached_key(|_| random.next_u32());
            roots.extend(nodes.into_iter().take(count));
        }
        roots
    }

    /// Counts a vote, and returns our address if the majority has changed.
    pub(crate) fn vote(&mut self, voter: SocketAddrV4, vote: SocketAddrV4) -> Option<SocketAddrV4> {
        self.votes.retain(|(other, _)| subnet(*other) != subnet(voter));
        if self.votes.len() == VOTERS {
            self.votes.pop_front();
        }
        self.votes.push_back((voter, vote));
        let count = self.votes.iter().filter(|(_, other)| *other == vote).count();
        // A single vote is enough only if the user has configured a single node.
        let wins = 2 * count > self.votes.len() && (count > 1 || self.bootstrap == [voter]);
        (wins && self.reflexive.replace(vote) != Some(vote)).then_some(vote)
    }
}

/// Adds a node if there is room and its subnet is new.
pub(crate) fn admit(nodes: &mut Vec<SocketAddrV4>, node: SocketAddrV4) {
    if nodes.len() < KNOWN_NODES_MAX && nodes.iter().all(|known| subnet(*known) != subnet(node)) {
        nodes.push(node);
    }
}
