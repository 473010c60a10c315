//! When to look for unfinished work with each peer. A node may have thousands of peers, and asks
//! for the earliest time after every input.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use wire::NodeId;

use crate::limits::RETRY;

#[derive(Default)]
pub(super) struct Retries {
    /// The time, and the pause after it.
    by_node: BTreeMap<NodeId, (Instant, Duration)>,
    by_time: BTreeSet<(Instant, NodeId)>,
}

impl Retries {
    pub(super) fn set(&mut self, node: NodeId, at: Instant, pause: Duration) {
        if let Some((before, _)) = self.by_node.insert(node, (at, pause)) {
            self.by_time.remove(&(before, node));
        }
        self.by_time.insert((at, node));
    }

    /// Schedules a retry, followed by the shortest pause, unless there is an earlier one.
    pub(super) fn set_by(&mut self, node: NodeId, latest: Instant) {
        if self.by_node.get(&node).is_none_or(|(at, _)| *at > latest) {
            self.set(node, latest, RETRY);
        }
    }

    /// Returns the pause after the removed retry.
    pub(super) fn remove(&mut self, node: &NodeId) -> Option<Duration> {
        let (at, pause) = self.by_node.remove(node)?;
        self.by_time.remove(&(at, *node));
        Some(pause)
    }

    /// Removes a retry that is due, and returns its peer and the pause after it.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<(NodeId, Duration)> {
        let (_, node) = *self.by_time.first().filter(|(at, _)| now >= *at)?;
        Some((node, self.remove(&node)?))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }
}
