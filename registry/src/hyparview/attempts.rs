//! Pending attempts to gain a neighbour. Each waits for a session, then sends a request and repeats it until it is
//! answered.

use crate::limits::{ANSWER_TIMEOUT, ANSWER_TRIES, ATTEMPTS_MAX, CONNECT_TIMEOUT};
use std::collections::BTreeMap;
use std::time::Instant;
use wire::{NodeId, ViewMessage};

/// The reason for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The active view has room.
    Promotion,
    /// The walk of a new node ended here, so room is made for it.
    WalkEnd,
    /// Both sides make room, so that separate groups of nodes mix.
    Mix,
}

/// An attempt to gain a neighbour.
#[derive(Debug)]
pub(super) struct NeighbourAttempt {
    pub(super) purpose: Purpose,
    state: AttemptState,
    deadline: Instant,
}

#[derive(Debug)]
enum AttemptState {
    Connecting,
    Asked { question: ViewMessage, times: u32 },
}

/// The next action for an attempt whose deadline has passed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due {
    Ask(NodeId, ViewMessage),
    GiveUp(NodeId),
}

/// All pending attempts by node.
#[derive(Debug, Default)]
pub(super) struct Attempts(BTreeMap<NodeId, NeighbourAttempt>);

impl Attempts {
    pub(super) fn contains(&self, node: &NodeId) -> bool {
        self.0.contains_key(node)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.0.len() < ATTEMPTS_MAX
    }

    pub(super) fn promotions(&self) -> usize {
        self.0.values().filter(|attempt| attempt.purpose == Purpose::Promotion).count()
    }

    pub(super) fn is_joining(&self) -> bool {
        let asks_to_join = |attempt: &NeighbourAttempt| {
            matches!(&attempt.state, AttemptState::Asked { question: ViewMessage::Join, .. })
        };
        self.0.values().any(asks_to_join)
    }

    /// Starts an attempt. Returns whether there was room for it.
    pub(super) fn begin(&mut self, node: NodeId, purpose: Purpose, now: Instant) -> bool {
        if !self.has_room() || self.contains(&node) {
            return false;
        }
        let deadline = now + CONNECT_TIMEOUT;
        self.0.insert(node, NeighbourAttempt { purpose, state: AttemptState::Connecting, deadline });
        true
    }

    /// The purpose of an attempt that is waiting for a session.
    pub(super) fn connecting(&self, node: &NodeId) -> Option<Purpose> {
        let attempt = self.0.get(node)?;
        matches!(attempt.state, AttemptState::Connecting).then_some(attempt.purpose)
    }

    /// The session exists, and the request is being sent.
    pub(super) fn ask(&mut self, node: &NodeId, question: ViewMessage, now: Instant) {
        if let Some(attempt) = self.0.get_mut(node) {
            attempt.state = AttemptState::Asked { question, times: 1 };
            attempt.deadline = now + ANSWER_TIMEOUT;
        }
    }

    /// Ends an attempt that was answered. Returns its purpose, and whether the request was a join.
    pub(super) fn answered(&mut self, node: &NodeId) -> Option<(Purpose, bool)> {
        let AttemptState::Asked { question, .. } = &self.0.get(node)?.state else { return None };
        let is_join = matches!(question, ViewMessage::Join);
        self.0.remove(node).map(|attempt| (attempt.purpose, is_join))
    }

    pub(super) fn remove(&mut self, node: &NodeId) -> Option<NeighbourAttempt> {
        self.0.remove(node)
    }

    /// The requests to repeat now, and the attempts that have failed.
    pub(super) fn due(&mut self, now: Instant) -> Vec<Due> {
        let due = self.0.iter_mut().filter(|(_, attempt)| attempt.deadline <= now);
        due.map(|(node, attempt)| match &mut attempt.state {
            AttemptState::Asked { question, times } if *times < ANSWER_TRIES => {
                *times += 1;
                attempt.deadline = now + ANSWER_TIMEOUT;
                Due::Ask(*node, question.clone())
            }
            AttemptState::Asked { .. } | AttemptState::Connecting => Due::GiveUp(*node),
        })
        .collect()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|attempt| attempt.deadline).min()
    }
}
