//! Chooses the listed members from which an unlisted one receives records.
//!
//! Each member ranks them by a hash with its own secret (rendezvous hashing). The load is then
//! even, a new supernode takes over only its share, and an attacker cannot choose its victims.

use crate::limits::SUPERNODES_TARGET;
use std::collections::BTreeMap;
use wire::{NodeId, SplitMix64};

/// One member's ranking.
#[derive(Debug)]
pub struct Supernodes {
    secret: u64,
    /// Members that did not answer, with the number of that failure. They are tried last, in turn.
    failed: BTreeMap<NodeId, u64>,
    failures: u64,
}

impl Supernodes {
    /// Creates a ranking from a random number.
    #[must_use]
    pub fn new(secret: u64) -> Self {
        Self {
            secret,
            failed: BTreeMap::new(),
            failures: 0,
        }
    }

    /// The best of these listed members, each given with whether it can be dialled.
    #[must_use]
    pub fn choose(&self, listed: impl Iterator<Item = (NodeId, bool)>) -> Vec<NodeId> {
        let mut best = Vec::with_capacity(SUPERNODES_TARGET + 1);
        for (node, can_be_dialled) in listed {
            let hash = SplitMix64::new(self.secret ^ nat::prefix_of(&node)).draw();
            let rank = (self.failed.get(&node).copied(), !can_be_dialled, hash, node);
            if best
                .get(SUPERNODES_TARGET - 1)
                .is_none_or(|last| rank < *last)
            {
                best.insert(best.partition_point(|other| *other < rank), rank);
                best.truncate(SUPERNODES_TARGET);
            }
        }
        best.into_iter().map(|(.., node)| node).collect()
    }

    /// Notes that a member does not answer.
    pub fn handle_failure(&mut self, node: NodeId) {
        self.failures += 1;
        self.failed.insert(node, self.failures);
    }

    /// Forgets the failures of members that are connected again or no longer listed.
    pub fn retain_failures(&mut self, is_missing: impl Fn(&NodeId) -> bool) {
        self.failed.retain(|node, _| is_missing(node));
    }
}
