//! Soft state in a large network: the addresses, links and reports of running nodes.
//!
//! ```text
//! leaf         holds its own, that of its peers, and the locations of the lighthouses
//! lighthouse   holds that of all members; so do admins, and for a while a node whose user lists all machines
//!
//! leaf ── its new record ──▶ its peers, three of which are lighthouses ──▶ all nodes that are not leaves
//! leaf ── Locate ──▶ lighthouse ── addresses and links of one member ──▶ leaf
//! ```
//!
//! A leaf and its peer include only each other's soft state in their digests, so anti-entropy repairs
//! losses here as well. A node that finds no lighthouse holds everything, as in a small network.

use super::peers::DirectoryPeer;
use super::{Context, Directory, DirectoryOutput};
use crate::limits::{
    AWAITED_LOCATIONS_MAX, HOP_CANDIDATES_MAX, LIGHTHOUSE_PATIENCE, PERSIST_DELAY, SURVEY_LIFE,
    SURVEY_TIMEOUT,
};
use crate::state::StateFile;
use std::time::Instant;
use wire::control::Message;
use wire::record::{Content, Key};
use wire::{Kind, NodeId, Record};

/// Why this node holds all soft state, and whether it has arrived.
pub(super) struct SoftState {
    /// When we last had a lighthouse, or no peer that could have led to one.
    served_at: Instant,
    /// The end of the latest survey.
    survey_until: Option<Instant>,
    /// Since when we have been fetching the soft state of all members.
    fetching_since: Option<Instant>,
}

impl SoftState {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            served_at: now,
            survey_until: None,
            fetching_since: None,
        }
    }
}

impl Directory {
    /// Whether this node holds only the soft state that it needs itself.
    pub(crate) fn is_leaf(&self) -> bool {
        self.peers.are_we_leaf
    }

    /// Whether this node holds the soft state of all members, as far as it can get it.
    pub(crate) fn has_all_soft_state(&self, now: Instant) -> bool {
        let fetching_since = self.soft_state.fetching_since;
        !self.is_leaf() && fetching_since.is_none_or(|since| now >= since + SURVEY_TIMEOUT)
    }

    /// Holds the soft state of all members for a while, because a person asks about them.
    pub(super) fn survey(&mut self, context: &Context<'_>, now: Instant) {
        self.soft_state.survey_until = Some(now + SURVEY_LIFE);
        self.review_holding(context, now);
    }

    /// Decides whether this node is a leaf.
    pub(crate) fn review_holding(&mut self, context: &Context<'_>, now: Instant) {
        if self.peers.is_alone() || self.connected_lighthouses().next().is_some() {
            self.soft_state.served_at = now;
        }
        let needs_all = self.is_lighthouse(&self.own)
            || context.members.is_admin(&self.own)
            || self
                .soft_state
                .survey_until
                .is_some_and(|until| now < until)
            || now >= self.soft_state.served_at + LIGHTHOUSE_PATIENCE;

        let before = (self.peers.is_large, self.peers.are_we_leaf);
        let was_leaf = self.peers.are_we_leaf;
        self.peers.is_large = context.members.is_large();
        self.peers.are_we_leaf = self.peers.is_large && !needs_all;
        if before == (self.peers.is_large, self.peers.are_we_leaf) {
            return;
        }

        // Peers learn of the change from our next ping.
        self.sync.handle_new_record(now);
        self.soft_state.fetching_since = None;
        if was_leaf && let Some(source) = self.source(0) {
            self.soft_state.fetching_since = Some(now);
            self.send(&source, self.ping_to(&source, 0));
        }
    }

    /// A peer has the same records as we have.
    pub(super) fn note_equal_soft_state(&mut self, peer: &NodeId) {
        if self.peers.audience(peer).ends.is_none() {
            self.soft_state.fetching_since = None;
        }
    }

    /// Drops the soft state that a leaf does not need, unless it could not get it again.
    pub(crate) fn drop_unneeded_soft_state(&mut self, now: Instant) {
        if !self.is_leaf() || self.connected_lighthouses().next().is_none() {
            return;
        }

        let is_needed = |key: &Key| {
            key.owner == self.own
                || (key.kind != Kind::Sightings && self.peers.get(&key.owner).is_some())
        };
        let unneeded: Vec<Key> = Kind::SOFT_STATE
            .into_iter()
            .flat_map(|kind| self.registry.of_kind(kind))
            .filter(|record| self.registry.is_soft_state(record))
            .map(Record::key)
            .filter(|key| !is_needed(key))
            .collect();

        for key in unneeded {
            self.registry.forget(&key);
            if key.kind == Kind::LinkState {
                self.push(DirectoryOutput::LinkStateDropped(key.owner));
            } else if key.kind.rules().is_stored {
                self.push(DirectoryOutput::Write {
                    file: StateFile::Records,
                    at: now + PERSIST_DELAY,
                });
            }
        }
    }

    /// Notes whether the owner of a member record is a pending member. Leaves know such a member only
    /// from this record.
    pub(super) fn note_credential(&mut self, content: &Content, context: &Context<'_>) {
        if let Content::Member { chain, .. } = content {
            let node = chain.claims().node;
            let is_pending = context.members.is_pending(context.members.best(chain));
            self.registry
                .set_prominent(node, is_pending || self.is_lighthouse(&node));
        }
    }

    /// Whether a record spreads through the lighthouses instead of the broadcast tree.
    pub(super) fn goes_through_lighthouses(&self, record: &Record) -> bool {
        let has_lighthouses = self.peers.is_large && self.lighthouses().next().is_some();
        (self.is_leaf() || has_lighthouses) && self.registry.is_soft_state(record)
    }

    /// Sends new soft state to the peers that hold it, and to those that wait for it.
    pub(super) fn spread_soft_state(
        &mut self,
        record: &Record,
        from: Option<NodeId>,
        now: Instant,
    ) {
        let owner = record.body().owner;
        let is_location = Kind::LOCATION.contains(&record.body().kind);
        // A lighthouse has sent it to all other lighthouses itself.
        let is_from_lighthouse = from.is_some_and(|from| self.is_lighthouse(&from));
        let has_it = |node: &NodeId| {
            Some(*node) == from
                || *node == owner
                || (is_from_lighthouse && self.is_lighthouse(node))
        };
        let needs_it = |peer: &&DirectoryPeer| {
            (is_location && peer.awaited.contains(&owner))
                || self
                    .registry
                    .is_exchanged(record, self.peers.audience(&peer.node))
        };

        let receivers = self
            .peers
            .connected()
            .filter(needs_it)
            .map(|peer| peer.node);
        for node in receivers.filter(|node| !has_it(node)).collect::<Vec<_>>() {
            self.send_held(&node, record, now);
            if is_location && let Some(peer) = self.peers.get_mut(&node) {
                peer.awaited.retain(|awaited| *awaited != owner);
            }
        }
    }

    /// Sends our soft state to a peer that has just connected. That is cheaper than a comparison.
    pub(super) fn introduce_to(&mut self, node: &NodeId, now: Instant) {
        let audience = self.peers.audience(node);
        if audience.ends.is_none() {
            return;
        }
        let own = self.registry.soft_state_of(self.own, audience).cloned();
        for record in own.collect::<Vec<_>>() {
            self.send_held(node, &record, now);
        }
    }

    /// Sends a record of sightings to a leaf that it concerns.
    pub(crate) fn send_to_leaf(&mut self, node: &NodeId, record: &Record, now: Instant) {
        if self.peers.is_leaf(node) {
            self.send_held(node, record, now);
        }
    }

    /// Asks how to reach a member, unless we would know. Each `attempt` asks another peer.
    pub(crate) fn locate(&mut self, node: NodeId, attempt: u32) {
        let is_known = self.has_location_of_all() || self.is_lighthouse(&node);
        if let Some(source) = self.source(attempt).filter(|_| !is_known) {
            let sequences = Kind::LOCATION.map(|kind| {
                let held = self.registry.get(&Key::only(kind, node));
                held.map_or(0, |record| record.body().sequence)
            });
            self.send(&source, Message::Locate { node, sequences });
        }
    }

    fn has_location_of_all(&self) -> bool {
        !self.is_leaf() && self.soft_state.fetching_since.is_none()
    }

    /// A connected peer that holds all soft state, a lighthouse if possible. Each `turn` gives the next.
    fn source(&self, turn: u32) -> Option<NodeId> {
        let mut sources: Vec<NodeId> = self.connected_lighthouses().collect();
        if sources.is_empty() {
            let holders = self.peers.connected().filter(|peer| peer.holds_soft_state);
            sources.extend(holders.map(|peer| peer.node));
        }
        // Leaves begin at different ones.
        let index = (usize::from(self.own.0[31]) + turn as usize).checked_rem(sources.len())?;
        Some(sources[index])
    }

    /// Answers [`Message::Locate`].
    pub(crate) fn handle_locate(
        &mut self,
        asker: NodeId,
        node: NodeId,
        sequences: [u64; 2],
        context: &Context<'_>,
        now: Instant,
    ) {
        let Some(peer) = self.peers.get_mut(&asker) else {
            return;
        };
        peer.awaited.retain(|awaited| *awaited != node);
        if peer.awaited.len() == AWAITED_LOCATIONS_MAX {
            peer.awaited.pop_front();
        }
        peer.awaited.push_back(node);

        let newer = Kind::LOCATION
            .into_iter()
            .zip(sequences)
            .filter_map(|(kind, known)| {
                let held = self.registry.get(&Key::only(kind, node));
                held.filter(|record| record.body().sequence > known)
            });
        let hops = self.hops_towards(node, context);
        for record in hops.into_iter().chain(newer).cloned().collect::<Vec<_>>() {
            self.send_held(&asker, &record, now);
        }
    }

    /// The link states of some neighbours of a member that has no link to a lighthouse. Circuits to it
    /// must pass one of them.
    fn hops_towards(&self, node: NodeId, context: &Context<'_>) -> Vec<&Record> {
        let link_state = |node| self.registry.get(&Key::only(Kind::LinkState, node));
        let content = link_state(node).map(|it| it.accepted_content(&context.members.id()));
        let Some(Ok(Content::LinkState { state, .. })) = content else {
            return vec![];
        };

        let linked = state.links.iter().filter_map(|link| {
            let owner = self
                .registry
                .owner_from(Kind::LinkState, nat::lowest_with_prefix(link.node));
            owner.filter(|owner| nat::prefix_of(owner) == link.node)
        });
        if linked.clone().any(|hop| self.is_lighthouse(&hop)) {
            return vec![];
        }
        linked
            .filter_map(link_state)
            .take(HOP_CANDIDATES_MAX)
            .collect()
    }
}
