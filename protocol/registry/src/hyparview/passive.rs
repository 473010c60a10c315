//! The passive view: known members that are not neighbours, and candidates to replace them.

use crate::limits::{DISPLACEMENT_DRAWS, PASSIVE_MAX, PER_SOURCE_MAX};
use std::cmp::Reverse;
use std::time::Instant;
use wire::{NodeId, SplitMix64};

/// A known member.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub(super) node: NodeId,
    /// In the unit of [`wire::view::Sampled::age`]; unverified.
    pub(super) age: u8,
    /// When we first had a session with it.
    pub(super) met: Option<Instant>,
    /// The neighbour that reported it.
    pub(super) source: Option<NodeId>,
}

impl Entry {
    /// A member with which we have had a session.
    pub(super) fn met(node: NodeId, age: u8, at: Instant) -> Self {
        Self {
            node,
            age,
            met: Some(at),
            source: None,
        }
    }

    /// Sort key, ascending. Members that we have met rank above reported ones, then earlier
    /// contacts above later ones, then older nodes above younger ones.
    fn rank(&self) -> (Option<Reverse<Instant>>, u8) {
        (self.met.map(Reverse), self.age)
    }
}

/// The passive view.
#[derive(Debug, Default)]
pub(super) struct Passive {
    pub(super) entries: Vec<Entry>,
    /// Number of members ever added from other sources. It gives each of them the same chance to be
    /// kept.
    known: usize,
}

impl Passive {
    fn position(&self, node: &NodeId) -> Option<usize> {
        self.entries.iter().position(|entry| entry.node == *node)
    }

    pub(super) fn remove(&mut self, node: &NodeId) -> Option<Entry> {
        self.position(node).map(|at| self.entries.swap_remove(at))
    }

    /// There is a session with a node. Returns whether the node is in this view.
    pub(super) fn record_session(&mut self, node: &NodeId, now: Instant) -> bool {
        let Some(at) = self.position(node) else {
            return false;
        };
        let entry = &mut self.entries[at];
        *entry = Entry::met(entry.node, entry.age, entry.met.unwrap_or(now));
        true
    }

    /// Adds a member from another source. If the view is full, the member may replace another such
    /// entry, with equal probability for all.
    pub(super) fn insert_known(&mut self, node: NodeId, random: &mut SplitMix64) {
        if self.position(&node).is_some() {
            return;
        }
        let entry = Entry {
            node,
            age: 0,
            met: None,
            source: None,
        };
        self.known = self.known.saturating_add(1);
        if self.entries.len() < PASSIVE_MAX {
            self.entries.push(entry);
        } else if random.below(self.known) < PASSIVE_MAX {
            let is_known = |entry: &Entry| entry.met.is_none() && entry.source.is_none();
            if let Some(at) = self.random_matching(is_known, random) {
                self.entries[at] = entry;
            }
        }
    }

    /// Adds a member that we have met or that a neighbour reported. A source with too many entries
    /// replaces one of its own. Otherwise, a full view drops a member that was `given` to the other
    /// side in the exchange, or else a low-ranking one.
    pub(super) fn insert(&mut self, entry: Entry, given: &[NodeId], random: &mut SplitMix64) {
        if let Some(at) = self.position(&entry.node) {
            let held = &mut self.entries[at];
            held.age = held.age.max(entry.age);
            held.met = held.met.or(entry.met);
            return;
        }

        let is_of_source = |held: &Entry| entry.source.is_some() && held.source == entry.source;
        let of_source = self.entries.iter().filter(|held| is_of_source(held));
        let victim = if of_source.count() >= PER_SOURCE_MAX {
            self.random_matching(is_of_source, random)
        } else if self.entries.len() >= PASSIVE_MAX {
            let was_given = |held: &Entry| held.met.is_none() && given.contains(&held.node);
            self.random_matching(was_given, random)
                .or_else(|| self.lowest_ranking(random))
        } else {
            None
        };

        match victim {
            Some(at) => self.entries[at] = entry,
            None => self.entries.push(entry),
        }
    }

    fn random_matching(
        &self,
        is_match: impl Fn(&Entry) -> bool,
        random: &mut SplitMix64,
    ) -> Option<usize> {
        let matching: Vec<usize> = (0..self.entries.len())
            .filter(|at| is_match(&self.entries[*at]))
            .collect();
        random.one_of(&matching)
    }

    /// The lowest-ranking of some random entries. Members that we met long ago are rarely dropped.
    fn lowest_ranking(&self, random: &mut SplitMix64) -> Option<usize> {
        let drawn = random.some_of((0..self.entries.len()).collect(), DISPLACEMENT_DRAWS);
        drawn.into_iter().min_by_key(|at| self.entries[*at].rank())
    }

    /// The higher-ranking of two random entries that are not excluded.
    pub(super) fn candidate(
        &self,
        excluded: impl Fn(&NodeId) -> bool,
        random: &mut SplitMix64,
    ) -> Option<NodeId> {
        let free = self
            .entries
            .iter()
            .filter(|entry| !excluded(&entry.node))
            .collect();
        random
            .some_of(free, 2)
            .into_iter()
            .max_by_key(|entry| entry.rank())
            .map(|entry| entry.node)
    }
}
