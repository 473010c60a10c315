//! Random walks that announce new nodes and exchange samples of members.
//!
//! A walk only passes from neighbour to neighbour. Each received message causes at most one other,
//! except for a join.

use super::HyParView;
use super::links::Purpose;
use super::passive::Entry;
use crate::limits::{
    JOIN_BURST, JOIN_INTERVAL, SAMPLE_ACTIVE, SAMPLE_PASSIVE, SHUFFLE_INTERVAL,
    SHUFFLE_INTERVAL_MIN, TRAILS_MAX, WALK_TTL, WALK_TTL_PASSIVE,
};
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use wire::limiter::Rate;
use wire::view::{SAMPLE_MAX, Sampled, ViewMessage};
use wire::{NodeId, SplitMix64};

/// The state of sample exchanges.
#[derive(Debug)]
pub(super) struct Shuffles {
    pub(super) next: Instant,
    interval: Duration,
    /// The members in our last sample; `None` once it has been answered.
    given: Option<Vec<NodeId>>,
    /// The latest samples of other nodes that we have forwarded.
    trails: VecDeque<ReturnPath>,
}

/// A forwarded sample, whose answer returns along the same path.
#[derive(Debug)]
struct ReturnPath {
    origin: NodeId,
    from: NodeId,
    to: NodeId,
}

impl Shuffles {
    pub(super) fn new(random: &mut SplitMix64, now: Instant) -> Self {
        let interval = SHUFFLE_INTERVAL_MIN;
        Self {
            next: now + random.jitter(interval),
            interval,
            given: None,
            trails: VecDeque::new(),
        }
    }

    /// The views have changed considerably, so exchange samples soon.
    pub(super) fn reset(&mut self, random: &mut SplitMix64, now: Instant) {
        self.interval = SHUFFLE_INTERVAL_MIN;
        self.next = self.next.min(now + random.jitter(self.interval));
    }
}

impl HyParView {
    /// Announces a new node to all neighbours.
    pub(super) fn forward_join(&mut self, node: NodeId, now: Instant) {
        if !self
            .announcements
            .take(Rate::every(JOIN_INTERVAL, JOIN_BURST), 1, now)
        {
            return;
        }
        let others: Vec<NodeId> = self.active().filter(|other| *other != node).collect();
        for other in others {
            self.send(
                other,
                ViewMessage::ForwardJoin {
                    node,
                    ttl: WALK_TTL,
                },
            );
        }
    }

    pub(super) fn handle_forward_join(
        &mut self,
        from: NodeId,
        node: NodeId,
        ttl: u8,
        now: Instant,
    ) {
        if !self.accept_walk(from, now) || node == self.own || self.active.contains_key(&node) {
            return;
        }
        let ttl = ttl.min(WALK_TTL);
        if ttl == WALK_TTL_PASSIVE {
            self.add_reported(node, 0, from, &[]);
        }
        match self.step(&[from, node]) {
            Some(next) if ttl > 0 => {
                self.send(next, ViewMessage::ForwardJoin { node, ttl: ttl - 1 })
            }
            _ => self.start_attempt(node, Purpose::WalkEnd, now),
        }
    }

    /// Sends our own sample on a random walk.
    pub(super) fn shuffle(&mut self, now: Instant) {
        self.shuffles.next = now + self.random.jitter(self.shuffles.interval);
        self.shuffles.interval = (self.shuffles.interval * 2).min(SHUFFLE_INTERVAL);
        let Some(to) = self.step(&[]) else { return };

        let neighbours = self.active.iter().map(|(node, link)| Sampled {
            node: *node,
            age: link.age,
        });
        let neighbours = neighbours.filter(|sampled| sampled.node != to).collect();
        let mut sample = self.random.some_of(neighbours, SAMPLE_ACTIVE);
        sample.extend(self.sample(SAMPLE_PASSIVE));
        self.shuffles.given = Some(sample.iter().map(|sampled| sampled.node).collect());
        sample.push(Sampled {
            node: self.own,
            age: self.age(now),
        });

        self.send(
            to,
            ViewMessage::Shuffle {
                origin: self.own,
                ttl: WALK_TTL,
                sample,
            },
        );
    }

    pub(super) fn handle_shuffle(
        &mut self,
        from: NodeId,
        origin: NodeId,
        ttl: u8,
        sample: &[Sampled],
        now: Instant,
    ) {
        if !self.accept_walk(from, now) || origin == self.own || sample.len() > SAMPLE_MAX {
            return;
        }

        // The sender must not be able to lengthen the walk.
        let ttl = ttl.min(WALK_TTL);
        match self.step(&[from, origin]) {
            Some(to) if ttl > 0 => {
                // The answer returns along the same path, because the last node may have no session
                // with the origin.
                self.shuffles
                    .trails
                    .push_back(ReturnPath { origin, from, to });
                if self.shuffles.trails.len() > TRAILS_MAX {
                    self.shuffles.trails.pop_front();
                }
                self.send(
                    to,
                    ViewMessage::Shuffle {
                        origin,
                        ttl: ttl - 1,
                        sample: sample.to_vec(),
                    },
                );
            }
            _ => {
                // The walk ends here: exchange the sample for as many members of our passive view.
                let answer = self.sample(sample.len());
                let given: Vec<NodeId> = answer.iter().map(|sampled| sampled.node).collect();
                self.send(
                    from,
                    ViewMessage::ShuffleAnswer {
                        origin,
                        sample: answer,
                    },
                );
                self.add_sample(from, sample, &given);
            }
        }
    }

    pub(super) fn handle_shuffle_answer(
        &mut self,
        from: NodeId,
        origin: NodeId,
        sample: &[Sampled],
        now: Instant,
    ) {
        if !self.accept_walk(from, now) || sample.len() > SAMPLE_MAX {
            return;
        }

        if origin == self.own {
            if let Some(given) = self.shuffles.given.take() {
                self.add_sample(from, sample, &given);
            }
            return;
        }

        // A walk that passes twice leaves two trails. The answer uses the later one first, and so
        // retraces the whole path.
        let at = self
            .shuffles
            .trails
            .iter()
            .rposition(|trail| trail.origin == origin && trail.to == from);
        let trail = at.and_then(|at| self.shuffles.trails.remove(at));
        if let Some(trail) = trail.filter(|trail| self.is_active(&trail.from)) {
            self.send(
                trail.from,
                ViewMessage::ShuffleAnswer {
                    origin,
                    sample: sample.to_vec(),
                },
            );
        }
    }

    /// Walks are accepted only from neighbours. They also confirm that the sender considers us its
    /// neighbour.
    fn accept_walk(&mut self, from: NodeId, now: Instant) -> bool {
        let is_neighbour = self.confirm(&from, now);
        // Correct the sender, unless our own request is pending and this message has overtaken its
        // answer.
        if !is_neighbour && !self.is_wanted(&from) {
            self.send(from, ViewMessage::Disconnect);
        }
        is_neighbour
    }

    /// A random neighbour that is not excluded.
    fn step(&mut self, excluded: &[NodeId]) -> Option<NodeId> {
        let free: Vec<NodeId> = self
            .active()
            .filter(|node| !excluded.contains(node))
            .collect();
        self.random.one_of(&free)
    }

    /// Random members of the passive view.
    fn sample(&mut self, count: usize) -> Vec<Sampled> {
        let all = self
            .passive
            .entries
            .iter()
            .map(|entry| Sampled {
                node: entry.node,
                age: entry.age,
            })
            .collect();
        self.random.some_of(all, count)
    }

    fn add_sample(&mut self, source: NodeId, sample: &[Sampled], given: &[NodeId]) {
        for sampled in sample {
            self.add_reported(sampled.node, sampled.age, source, given);
        }
    }

    /// Attributes a reported member to the neighbour that sent the message, because the claimed
    /// origin of a walk is not authenticated.
    fn add_reported(&mut self, node: NodeId, age: u8, source: NodeId, given: &[NodeId]) {
        if node != self.own && !self.active.contains_key(&node) {
            self.passive.insert(
                Entry {
                    node,
                    age,
                    met: None,
                    source: Some(source),
                },
                given,
                &mut self.random,
            );
        }
    }
}
