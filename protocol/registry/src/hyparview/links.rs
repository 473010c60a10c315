//! The active view: adds and removes neighbours.

use super::passive::Entry;
use super::timers::Retry;
use super::{HyParView, HyParViewOutput};
use crate::limits::{
    ACTIVE_ENOUGH, ACTIVE_MAX, ACTIVE_SUFFICIENT, ANSWER_TIMEOUT, ATTEMPTS_MAX, CONFIRM_INTERVAL,
    CONNECT_TIMEOUT, PROMOTION_PAUSE,
};
use std::cmp::Reverse;
use std::time::Instant;
use wire::{NodeId, ViewMessage};

/// A link to a neighbour.
#[derive(Debug)]
pub(super) struct Link {
    /// When the link was established.
    pub(super) since: Instant,
    /// In the unit of [`wire::view::Sampled::age`]; unverified.
    pub(super) age: u8,
    /// The requests since the neighbour last confirmed the link.
    pub(super) retry: Retry,
}

/// An attempt to gain a neighbour. It waits for a session, then repeats a request until it is
/// answered.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) purpose: Purpose,
    /// `None` until there is a session.
    pub(super) request: Option<ViewMessage>,
    pub(super) retry: Retry,
}

/// The reason for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The active view has room.
    Promotion,
    /// The walk of a new node ended here, or a neighbour has introduced it, so room is made for it.
    WalkEnd,
    /// Both sides make room, so that separate groups of nodes mix.
    Mix,
}

impl HyParView {
    pub(super) fn handle_join(&mut self, from: NodeId, now: Instant) {
        let is_new = !self.active.contains_key(&from);
        self.make_room_for(from, now);
        self.link(from, now);
        self.send(from, ViewMessage::NeighbourAnswer { is_accepted: true });
        if is_new {
            self.forward_join(from, now);
        }
    }

    pub(super) fn handle_neighbour(&mut self, from: NodeId, is_high_priority: bool, now: Instant) {
        let is_accepted = is_high_priority || !self.is_full() || self.active.contains_key(&from);
        if is_accepted {
            self.make_room_for(from, now);
            self.link(from, now);
        } else {
            self.meet(from, 0, now);
        }
        self.send(from, ViewMessage::NeighbourAnswer { is_accepted });
    }

    pub(super) fn handle_answer(&mut self, from: NodeId, is_accepted: bool, now: Instant) {
        let is_requested = self
            .attempts
            .get(&from)
            .is_some_and(|attempt| attempt.request.is_some());
        if is_requested && let Some(attempt) = self.attempts.remove(&from) {
            if !is_accepted {
                let has_few = self.active.len() < ACTIVE_ENOUGH;
                return self.search.back_off(has_few, &mut self.random, now);
            }

            self.has_joined |= attempt.request == Some(ViewMessage::Join);
            if self.is_full() && !self.is_active(&from) && attempt.purpose == Purpose::Promotion {
                // Other nodes have filled the view in the meantime.
                self.send(from, ViewMessage::Disconnect);
            } else {
                self.link(from, now);
            }
        } else if is_accepted {
            if !self.confirm(&from, now) {
                self.send(from, ViewMessage::Disconnect);
            }
        } else if self
            .active
            .get(&from)
            .is_some_and(|link| link.retry.sent > 0)
        {
            self.demote(from, now);
        }
    }

    /// Starts an attempt if there is room, unless the node is already a neighbour or being asked.
    pub(super) fn start_attempt(&mut self, node: NodeId, purpose: Purpose, now: Instant) {
        if !self.is_active(&node) && !self.is_wanted(&node) && self.attempts.len() < ATTEMPTS_MAX {
            let retry = Retry {
                sent: 0,
                deadline: now + CONNECT_TIMEOUT,
            };
            self.attempts.insert(
                node,
                Attempt {
                    purpose,
                    request: None,
                    retry,
                },
            );
            self.outputs.push_back(HyParViewOutput::Connect(node));
        }
    }

    /// Continues an attempt that waits for a session with this node, if there is one.
    pub(super) fn send_first_request(&mut self, node: NodeId, now: Instant) {
        let is_joining = self
            .attempts
            .values()
            .any(|attempt| attempt.request == Some(ViewMessage::Join));
        let Some(attempt @ Attempt { request: None, .. }) = self.attempts.get_mut(&node) else {
            return;
        };
        let request = if !self.has_joined && self.active.is_empty() && !is_joining {
            ViewMessage::Join
        } else {
            let is_high_priority = self.active.is_empty() || attempt.purpose == Purpose::Mix;
            ViewMessage::Neighbour { is_high_priority }
        };
        attempt.request = Some(request.clone());
        attempt.retry = Retry {
            sent: 1,
            deadline: now + ANSWER_TIMEOUT,
        };
        self.send(node, request);
    }

    /// Adds a neighbour, or confirms an existing one.
    fn link(&mut self, node: NodeId, now: Instant) {
        self.attempts.remove(&node);
        if self.confirm(&node, now) {
            return;
        }

        if let Some(victim) = self.victim() {
            self.evict(victim, now);
        }
        let age = self.passive.remove(&node).map_or(0, |entry| entry.age);
        self.lost.retain(|entry| entry.node != node);

        let retry = Retry {
            sent: 0,
            deadline: now + self.random.jitter(CONFIRM_INTERVAL),
        };
        self.active.insert(
            node,
            Link {
                since: now,
                age,
                retry,
            },
        );
        self.outputs.push_back(HyParViewOutput::Joined(node));
    }

    /// A node has confirmed its link. Returns whether it is a neighbour.
    pub(super) fn confirm(&mut self, node: &NodeId, now: Instant) -> bool {
        let Some(link) = self.active.get_mut(node) else {
            return false;
        };
        link.retry = Retry {
            sent: 0,
            deadline: now + self.random.jitter(CONFIRM_INTERVAL),
        };
        true
    }

    fn is_full(&self) -> bool {
        self.active.len() >= ACTIVE_MAX
    }

    /// Drops a neighbour for a node that insists, and introduces the two. The dropped one may know only
    /// us, and would come back to displace the next.
    fn make_room_for(&mut self, node: NodeId, now: Instant) {
        if !self.is_active(&node)
            && let Some(victim) = self.victim()
        {
            self.send(victim, ViewMessage::ForwardJoin { node, ttl: 0 });
            self.evict(victim, now);
        }
    }

    /// The link to drop if the view is full: the younger of two random ones. The oldest link is never
    /// dropped, so a node cannot be isolated by repeated requests. Dropping always the youngest would
    /// make old nodes form a closed group.
    fn victim(&mut self) -> Option<NodeId> {
        if !self.is_full() {
            return None;
        }
        let drawn = self.random.some_of(self.active.iter().collect(), 2);
        let younger = drawn
            .into_iter()
            .max_by_key(|(node, link)| (link.since, Reverse(**node)));
        younger.map(|(node, _)| *node)
    }

    fn evict(&mut self, node: NodeId, now: Instant) {
        self.demote(node, now);
        self.send(node, ViewMessage::Disconnect);
    }

    /// Moves a neighbour to the passive view.
    pub(super) fn demote(&mut self, node: NodeId, now: Instant) {
        if let Some(link) = self.unlink(&node, now) {
            self.meet(node, link.age, link.since);
        }
    }

    /// Removes a neighbour.
    pub(super) fn unlink(&mut self, node: &NodeId, now: Instant) -> Option<Link> {
        let link = self.active.remove(node)?;
        self.outputs.push_back(HyParViewOutput::Left(*node));
        if self.active.len() < ACTIVE_SUFFICIENT {
            self.search.reset(now);
            // Nodes that know only the same member would keep evicting each other from its view.
            self.search.wait_until(link.since + PROMOTION_PAUSE);
        } else {
            self.search.postpone(&mut self.random, now);
        }
        Some(link)
    }

    /// Adds a node to the passive view after we have had a session with it.
    pub(super) fn meet(&mut self, node: NodeId, age: u8, since: Instant) {
        if node != self.own
            && !self.active.contains_key(&node)
            && !self.passive.record_session(&node, since)
        {
            self.passive
                .insert(Entry::met(node, age, since), &[], &mut self.random);
        }
    }
}
