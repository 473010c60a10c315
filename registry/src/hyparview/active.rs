//! The active view: the neighbours of a node. Neighbours that have not confirmed the link for some time are asked to.

use crate::limits::{ACTIVE_MAX, ANSWER_TIMEOUT, ANSWER_TRIES, CONFIRM_INTERVAL};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;
use wire::{NodeId, SplitMix64};

/// A link to a neighbour.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    /// When the link was established.
    pub(super) since: Instant,
    /// In the unit of [`wire::view::Sampled::age`]; unverified.
    pub(super) age: u8,
    /// Requests sent since the neighbour last confirmed the link.
    questions: u32,
    /// When to send the next request, or to give up.
    deadline: Instant,
}

/// The next action for a link without recent confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkCheck {
    Ask(NodeId),
    GiveUp(NodeId),
}

/// The active view.
#[derive(Debug, Default)]
pub(super) struct Active(BTreeMap<NodeId, Link>);

impl Active {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&NodeId, &Link)> {
        self.0.iter()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= ACTIVE_MAX
    }

    pub(super) fn contains(&self, node: &NodeId) -> bool {
        self.0.contains_key(node)
    }

    /// The view must not be full.
    pub(super) fn insert(&mut self, node: NodeId, age: u8, random: &mut SplitMix64, now: Instant) {
        debug_assert!(!self.is_full(), "the caller must evict a neighbour first");
        let deadline = now + random.jitter(CONFIRM_INTERVAL);
        self.0.insert(node, Link { since: now, age, questions: 0, deadline });
    }

    pub(super) fn remove(&mut self, node: &NodeId) -> Option<Link> {
        self.0.remove(node)
    }

    /// Chooses the neighbour to drop: the younger of two random links. The oldest link is never dropped, so a node
    /// cannot be isolated by repeated requests. Dropping always the youngest would make old nodes form a closed group.
    pub(super) fn displaced(&self, random: &mut SplitMix64) -> Option<NodeId> {
        let drawn = random.some_of(self.0.iter().collect(), 2);
        drawn.into_iter().max_by_key(|(node, link)| (link.since, Reverse(**node))).map(|(node, _)| *node)
    }

    /// A neighbour has confirmed the link. Returns whether a request was pending.
    pub(super) fn confirm(&mut self, node: &NodeId, random: &mut SplitMix64, now: Instant) -> bool {
        let Some(link) = self.0.get_mut(node) else { return false };
        let was_asked = link.questions > 0;
        link.questions = 0;
        link.deadline = now + random.jitter(CONFIRM_INTERVAL);
        was_asked
    }

    /// Whether a request to the neighbour is pending.
    pub(super) fn is_asked(&self, node: &NodeId) -> bool {
        self.0.get(node).is_some_and(|link| link.questions > 0)
    }

    /// The links that need a request now, or have failed.
    pub(super) fn due_checks(&mut self, now: Instant) -> Vec<LinkCheck> {
        let due = self.0.iter_mut().filter(|(_, link)| link.deadline <= now);
        due.map(|(node, link)| {
            if link.questions >= ANSWER_TRIES {
                return LinkCheck::GiveUp(*node);
            }
            link.questions += 1;
            link.deadline = now + ANSWER_TIMEOUT;
            LinkCheck::Ask(*node)
        })
        .collect()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|link| link.deadline).min()
    }
}
