//! Distributes new records to neighbours with Plumtree (Leitão, Pereira, Rodrigues, "Epidemic
//! Broadcast Trees", SRDS 2007).
//!
//! ```text
//! eager neighbours   the record at once
//! other neighbours   Offer, a little later, for many records at a time
//! duplicate record   Prune: the neighbour is no longer eager
//! missing record     Graft: a neighbour that offered it sends it, and is eager again
//! ```
//!
//! Flooding sends each record over every link, four times as often as necessary. Here, the eager
//! links become a tree. The tree repairs itself when a node fails, and records that were lost with
//! the node are requested again.
//!
//! This module stores only announced records that have not arrived; the registry knows all others.
//! Anti-entropy finds records that are lost nevertheless.

use crate::limits::{ANNOUNCE_DELAY, GRAFT_DELAY, MISSING_PER_NEIGHBOUR};
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;
use wire::NodeId;
use wire::control::HaveEntry;
use wire::gossip::{GossipMessage, OFFER_MAX};

/// The next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlumtreeOutput {
    /// Send this record, or a newer one with the same key, to a neighbour.
    SendRecord(NodeId, HaveEntry),
    /// Send a message to a neighbour.
    Send(NodeId, GossipMessage),
    /// Nothing to do until then; `None` means until the next input.
    Wait(Option<Instant>),
}

/// The broadcast state of one node.
#[derive(Debug, Default)]
pub struct Plumtree {
    /// Whether each neighbour is eager.
    neighbours: BTreeMap<NodeId, bool>,
    /// New records since the last announcement, and their senders.
    offers: Vec<(HaveEntry, Option<NodeId>)>,
    offer_at: Option<Instant>,
    missing: BTreeMap<HaveEntry, Missing>,
    outputs: VecDeque<PlumtreeOutput>,
}

/// A record that was announced but has not arrived.
#[derive(Debug)]
struct Missing {
    /// Neighbours that announced it and have not been asked yet, in order.
    offered_by: VecDeque<NodeId>,
    /// When to ask the next one.
    deadline: Instant,
}

impl Plumtree {
    /// Adds a neighbour. It is eager until it proves redundant.
    pub fn handle_neighbour_joined(&mut self, node: NodeId) {
        self.neighbours.insert(node, true);
    }

    /// Removes a neighbour.
    pub fn handle_neighbour_left(&mut self, node: &NodeId) {
        self.neighbours.remove(node);
        self.missing
            .values_mut()
            .for_each(|missing| missing.offered_by.retain(|by| by != node));
        self.missing
            .retain(|_, missing| !missing.offered_by.is_empty());
    }

    /// Sends new records to all neighbours from now on. Used on shutdown, when there is no time to
    /// answer requests.
    pub fn send_to_all(&mut self) {
        self.neighbours
            .values_mut()
            .for_each(|is_eager| *is_eager = true);
    }

    /// A new record was received from a node, or created here.
    pub fn handle_new_record(&mut self, have: HaveEntry, from: Option<NodeId>, now: Instant) {
        self.handle_arrival(&have);
        if let Some(is_eager) = from.and_then(|from| self.neighbours.get_mut(&from)) {
            *is_eager = true;
        }
        let others = self
            .neighbours
            .iter()
            .filter(|(node, _)| Some(**node) != from);
        let (eager, lazy): (Vec<_>, Vec<_>) = others.partition(|(_, is_eager)| **is_eager);
        let records = eager
            .into_iter()
            .map(|(node, _)| PlumtreeOutput::SendRecord(*node, have));
        self.outputs.extend(records);
        if !lazy.is_empty() {
            self.offers.push((have, from));
            self.offer_at.get_or_insert(now + ANNOUNCE_DELAY);
            if self.offers.len() >= OFFER_MAX {
                self.offer();
            }
        }
    }

    /// A record has arrived, so it and older versions are no longer missing. This alone does not
    /// forward it; nodes that lack it then find it through anti-entropy.
    pub fn handle_arrival(&mut self, have: &HaveEntry) {
        self.missing
            .retain(|missing, _| missing.key != have.key || missing.sequence > have.sequence);
    }

    /// A record arrived of which we already hold this version or a newer one.
    pub fn handle_duplicate(&mut self, have: &HaveEntry, from: NodeId) {
        self.handle_arrival(have);
        if let Some(is_eager) = self.neighbours.get_mut(&from).filter(|is_eager| **is_eager) {
            *is_eager = false;
            self.outputs
                .push_back(PlumtreeOutput::Send(from, GossipMessage::Prune));
        }
    }

    /// Handles a message from a member. `holds` returns whether a record, or a newer one with the
    /// same key, is stored.
    pub fn handle_message(
        &mut self,
        from: NodeId,
        message: &GossipMessage,
        holds: impl Fn(&HaveEntry) -> bool,
        now: Instant,
    ) {
        let Some(is_eager) = self.neighbours.get_mut(&from) else {
            return;
        };
        match message {
            GossipMessage::IHave { have } if have.len() <= OFFER_MAX => {
                for have in have.iter().filter(|have| !holds(have)) {
                    self.miss(have, from, now);
                }
            }
            GossipMessage::Graft { have } if have.len() <= OFFER_MAX => {
                *is_eager = true;
                let held = have.iter().filter(|have| holds(have));
                self.outputs
                    .extend(held.map(|have| PlumtreeOutput::SendRecord(from, *have)));
            }
            GossipMessage::Prune => *is_eager = false,
            GossipMessage::IHave { .. } | GossipMessage::Graft { .. } => {}
        }
    }

    /// Returns the next action. [`PlumtreeOutput::Wait`] means that there is nothing else to do.
    pub fn poll_output(&mut self, now: Instant) -> PlumtreeOutput {
        if self.outputs.is_empty() {
            if self.offer_at.is_some_and(|at| at <= now) {
                self.offer();
            }
            self.graft(now);
        }
        let deadlines = self
            .missing
            .values()
            .map(|missing| missing.deadline)
            .chain(self.offer_at);
        self.outputs
            .pop_front()
            .unwrap_or_else(|| PlumtreeOutput::Wait(deadlines.min()))
    }

    /// Announces new records to the lazy neighbours.
    fn offer(&mut self) {
        self.offer_at = None;
        let offers = std::mem::take(&mut self.offers);
        for (node, _) in self.neighbours.iter().filter(|(_, is_eager)| !**is_eager) {
            let others = offers.iter().filter(|(_, from)| *from != Some(*node));
            let have: Vec<HaveEntry> = others.map(|(have, _)| *have).collect();
            if !have.is_empty() {
                self.outputs
                    .push_back(PlumtreeOutput::Send(*node, GossipMessage::IHave { have }));
            }
        }
    }

    /// A neighbour announced a record that we lack.
    fn miss(&mut self, have: &HaveEntry, from: NodeId, now: Instant) {
        if let Some(missing) = self.missing.get_mut(have) {
            if !missing.offered_by.contains(&from) {
                missing.offered_by.push_back(from);
            }
            return;
        }
        let of_sender = self
            .missing
            .values()
            .filter(|missing| missing.offered_by.contains(&from))
            .count();
        if of_sender < MISSING_PER_NEIGHBOUR {
            let missing = Missing {
                offered_by: [from].into(),
                deadline: now + GRAFT_DELAY,
            };
            self.missing.insert(*have, missing);
        }
    }

    /// Requests overdue records from the neighbours that announced them, one neighbour at a time.
    fn graft(&mut self, now: Instant) {
        let mut asked: BTreeMap<NodeId, Vec<HaveEntry>> = BTreeMap::new();
        self.missing.retain(|have, missing| {
            if missing.deadline > now {
                return true;
            }
            missing.deadline = now + GRAFT_DELAY;
            let Some(node) = missing.offered_by.pop_front() else {
                return false;
            };
            asked.entry(node).or_default().push(*have);
            true
        });

        for (node, have) in asked {
            self.neighbours
                .entry(node)
                .and_modify(|is_eager| *is_eager = true);
            for have in have.chunks(OFFER_MAX) {
                let graft = GossipMessage::Graft {
                    have: have.to_vec(),
                };
                self.outputs.push_back(PlumtreeOutput::Send(node, graft));
            }
        }
    }
}

#[cfg(test)]
mod tests;
