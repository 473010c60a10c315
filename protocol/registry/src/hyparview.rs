//! Chooses the neighbours of a node with HyParView (Leitão, Pereira, Rodrigues, DSN 2007).
//!
//! A node has at most [`ACTIVE_MAX`](crate::limits::ACTIVE_MAX) neighbours, its active view.
//! Neighbourship is mutual, and the links connect all nodes of the network. The passive view lists
//! further members as candidates for new neighbours.
//!
//! ```text
//! join       A → B  Join         B → A  NeighbourAnswer    B → its neighbours  ForwardJoin, a random walk from each
//!            C, where a walk ends  → A  Neighbour
//! promotion  a neighbour is lost: send Neighbour to members of the passive view until one accepts
//! shuffle    now and then, exchange members with a node at the end of a random walk
//! ```
//!
//! Differences from the paper:
//! * Messages may get lost, and sessions take seconds to establish. Requests are therefore
//!   repeated, and neighbours confirm each other regularly.
//! * A full node drops the younger of two random neighbours and never the oldest. It keeps
//!   long-known and long-running members in its passive view.
//! * Shuffle answers return along the request's path, because a new session through NATs is too
//!   expensive for one message.
//! * Now and then, a node replaces a neighbour with a node outside its active view, so that
//!   partitions merge again.
//! * Entries learnt from one neighbour fill at most a third of the passive view, whatever origin
//!   they claim.
//!
//! Messages come from members, but members may lie. Each message causes only a few others, and all
//! state is bounded.
//!
//! After [`HyParViewOutput::Connect`], the caller reports [`HyParView::handle_connected`] (at once
//! if there is already a session) or [`HyParView::handle_unreachable`].

mod links;
mod passive;
mod random_walk;
mod timers;

use crate::limits::LOST_MAX;
use links::{Attempt, Link, Purpose};
use passive::{Entry, Passive};
use random_walk::Shuffles;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;
use timers::{MixTimer, Search};
use wire::limiter::TokenBucket;
use wire::{NodeId, SplitMix64, ViewMessage};

/// The next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HyParViewOutput {
    /// Establish a session with this node.
    Connect(NodeId),
    /// Send this message in the session with this node; drop it if there is none.
    Send(NodeId, ViewMessage),
    /// The node is now a neighbour.
    Joined(NodeId),
    /// The node is no longer a neighbour.
    Left(NodeId),
    /// Report some members from other sources to [`HyParView::handle_known`]. This is requested
    /// occasionally, and while the node has few neighbours and no candidates.
    NeedPeers,
    /// Nothing to do until then.
    Wait(Instant),
}

/// The active and the passive view of one node.
#[derive(Debug)]
pub struct HyParView {
    own: NodeId,
    started: Instant,
    random: SplitMix64,
    active: BTreeMap<NodeId, Link>,
    passive: Passive,
    attempts: BTreeMap<NodeId, Attempt>,
    /// The latest neighbours and other contacts that became unreachable. They are tried again when
    /// there are no other candidates.
    lost: VecDeque<Entry>,
    has_joined: bool,
    search: Search,
    shuffles: Shuffles,
    mixing: MixTimer,
    announcements: TokenBucket,
    outputs: VecDeque<HyParViewOutput>,
}

impl HyParView {
    /// Starts with empty views.
    #[must_use]
    pub fn new(own: NodeId, seed: u64, now: Instant) -> Self {
        let mut random = SplitMix64::new(seed);
        let mixing = MixTimer::new(&mut random, now);
        let shuffles = Shuffles::new(&mut random, now);
        Self {
            own,
            started: now,
            random,
            active: BTreeMap::new(),
            passive: Passive::default(),
            attempts: BTreeMap::new(),
            lost: VecDeque::new(),
            has_joined: false,
            search: Search::new(now),
            shuffles,
            mixing,
            announcements: TokenBucket::default(),
            outputs: VecDeque::new(),
        }
    }

    /// Adds a member from another source, such as records or a state file.
    pub fn handle_known(&mut self, node: NodeId, now: Instant) {
        if node == self.own || self.active.contains_key(&node) {
            return;
        }
        self.resume_search(now);
        self.passive.insert_known(node, &mut self.random);
        if self.mixing.take(&mut self.random, now) {
            self.start_attempt(node, Purpose::Mix, now);
        }
    }

    /// A node is no longer a member: removes all references to it.
    pub fn handle_gone(&mut self, node: &NodeId, now: Instant) {
        self.attempts.remove(node);
        self.passive.remove(node);
        self.unlink(node, now);
        self.lost.retain(|entry| entry.node != *node);
    }

    /// A session with a node exists, whichever side initiated it.
    pub fn handle_connected(&mut self, node: NodeId, now: Instant) {
        self.resume_search(now);
        self.lost.retain(|entry| entry.node != node);
        self.send_first_request(node, now);
        self.meet(node, 0, now);
    }

    /// A node is unreachable, or its session was lost.
    pub fn handle_unreachable(&mut self, node: &NodeId, now: Instant) {
        self.attempts.remove(node);
        let known = self.passive.remove(node);
        let link = self.unlink(node, now);
        if link.is_some() {
            // Further neighbours may have been lost, and the passive view is less reliable than
            // before.
            self.shuffles.reset(&mut self.random, now);
        }
        let entry = link
            .map(|link| Entry::met(*node, link.age, link.since))
            .or(known);
        if let Some(entry) = entry.filter(|entry| entry.met.is_some() || self.lost.is_empty()) {
            self.lost.retain(|lost| lost.node != *node);
            self.lost.push_back(entry);
            if self.lost.len() > LOST_MAX {
                self.lost.pop_front();
            }
        }
    }

    /// Handles a message from a member.
    pub fn handle_message(&mut self, from: NodeId, message: &ViewMessage, now: Instant) {
        if from == self.own {
            return;
        }
        match message {
            ViewMessage::Join => self.handle_join(from, now),
            ViewMessage::Neighbour { is_high_priority } => {
                self.handle_neighbour(from, *is_high_priority, now)
            }
            ViewMessage::NeighbourAnswer { is_accepted } => {
                self.handle_answer(from, *is_accepted, now)
            }
            ViewMessage::Disconnect => self.demote(from, now),
            ViewMessage::ForwardJoin { node, ttl } => {
                self.handle_forward_join(from, *node, *ttl, now)
            }
            ViewMessage::Shuffle {
                origin,
                ttl,
                sample,
            } => self.handle_shuffle(from, *origin, *ttl, sample, now),
            ViewMessage::ShuffleAnswer { origin, sample } => {
                self.handle_shuffle_answer(from, *origin, sample, now)
            }
        }
    }

    /// The neighbours, ordered by id.
    pub fn active(&self) -> impl Iterator<Item = NodeId> {
        self.active.keys().copied()
    }

    /// Whether a node is a neighbour.
    #[must_use]
    pub fn is_active(&self, node: &NodeId) -> bool {
        self.active.contains_key(node)
    }

    /// The passive view.
    pub fn passive(&self) -> impl Iterator<Item = NodeId> {
        self.passive.entries.iter().map(|entry| entry.node)
    }

    /// Whether we wait for a session with a node or an answer from it. Its session should not be
    /// closed now.
    #[must_use]
    pub fn is_wanted(&self, node: &NodeId) -> bool {
        self.attempts.contains_key(node)
    }

    /// A new contact exists: if there were no candidates until now, search again at once.
    fn resume_search(&mut self, now: Instant) {
        if self.needs_peers() {
            self.search.reset(now);
        }
    }

    /// Our uptime in the unit of [`wire::view::Sampled::age`].
    fn age(&self, now: Instant) -> u8 {
        let minutes = now.saturating_duration_since(self.started).as_secs() / 60;
        u8::try_from(u64::BITS - minutes.leading_zeros()).expect("a u64 has at most 64 bits")
    }

    fn send(&mut self, to: NodeId, message: ViewMessage) {
        self.outputs.push_back(HyParViewOutput::Send(to, message));
    }
}

#[cfg(test)]
mod tests;
