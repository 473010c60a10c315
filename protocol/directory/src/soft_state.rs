//! Soft state in a large network: the addresses, links and reports of running nodes.
//!
//! ```text
//! leaf         holds its own, that of its peers, and the locations of the lighthouses
//! lighthouse   holds that of all members; so do admins, and for a while a node whose user lists all machines
//!
//! leaf ── its new record ──▶ the leaves among its peers, and one lighthouse ──▶ all nodes that are not leaves
//! leaf ── Locate ──▶ lighthouse ── addresses and links of one member ──▶ leaf
//! ```
//!
//! A leaf and its peer include only each other's soft state in their digests, so anti-entropy repairs
//! losses here as well. A node that finds no lighthouse holds everything, as in a small network.

use super::{Context, Directory, DirectoryOutput};
use crate::limits::{HOP_CANDIDATES_MAX, LIGHTHOUSE_PATIENCE, SURVEY_LIFE, SURVEY_TIMEOUT};
use component::state::StateFile;
use membership::limits::PERSIST_DELAY;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::control::Message;
use wire::record::{Content, Key, Link};
use wire::{Chain, Kind, NodeId, Record};

/// Why this node holds all soft state, and whether it has arrived.
pub(super) struct SoftState {
    /// When we last had a session with a lighthouse, or had no session at all.
    last_had_lighthouse: Instant,
    /// The end of the latest survey.
    survey_until: Option<Instant>,
    /// While we fetch the soft state of all members: when the latest new key has arrived.
    fetched_at: Option<Instant>,
}

impl SoftState {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            last_had_lighthouse: now,
            survey_until: None,
            fetched_at: None,
        }
    }
}

impl Directory {
    /// Whether this node holds only the soft state that it needs itself.
    pub fn is_leaf(&self) -> bool {
        self.peers.are_we_leaf
    }

    /// Whether this node holds the soft state of all members, as far as it can get it.
    pub fn has_all_soft_state(&self, now: Instant) -> bool {
        let is_fetching = self
            .soft_state
            .fetched_at
            .is_some_and(|at| now < at + SURVEY_TIMEOUT);
        let has_source = self.peers.holders().next().is_some()
            || self.lighthouses().any(|node| node != self.own);
        let expects_more = is_fetching && has_source;
        !self.is_leaf() && !expects_more
    }

    /// Holds the soft state of all members for a while, because a person asks about them.
    pub fn survey(&mut self, context: &Context<'_>, now: Instant) {
        self.soft_state.survey_until = Some(now + SURVEY_LIFE);
        self.review_leaf_role(context, now);
    }

    /// Decides whether this node is a leaf.
    pub fn review_leaf_role(&mut self, context: &Context<'_>, now: Instant) {
        let before = (self.peers.is_large, self.peers.are_we_leaf);
        self.peers.is_large = context.members.is_large();
        if self.peers.is_alone() || self.connected_lighthouses().next().is_some() {
            self.soft_state.last_had_lighthouse = now;
        }
        self.peers.are_we_leaf = self.peers.is_large && !self.needs_all_soft_state(context, now);
        if before == (self.peers.is_large, self.peers.are_we_leaf) {
            return;
        }

        // Peers learn of the change from our next ping.
        self.sync.handle_new_record(now);
        let must_fetch = self.peers.is_large && !self.is_leaf();
        self.soft_state.fetched_at = must_fetch.then_some(now);
        if must_fetch && let Some(source) = self.source(0) {
            self.send(&source, self.ping_to(&source, 0));
        }
    }

    fn needs_all_soft_state(&self, context: &Context<'_>, now: Instant) -> bool {
        self.is_lighthouse(&self.own)
            || context.members.is_admin(&self.own)
            || self
                .soft_state
                .survey_until
                .is_some_and(|until| now < until)
            || now >= self.soft_state.last_had_lighthouse + LIGHTHOUSE_PATIENCE
    }

    /// Notes progress if we fetch the soft state of all members.
    pub(super) fn note_new_key(&mut self, kind: Kind, now: Instant) {
        if kind.is_soft_state() {
            let fetched_at = self.soft_state.fetched_at;
            self.soft_state.fetched_at = fetched_at
                .filter(|at| now < *at + SURVEY_TIMEOUT)
                .map(|_| now);
        }
    }

    /// A peer has the same records as we have.
    pub(super) fn note_equal_soft_state(&mut self, peer: &NodeId) {
        if self.peers.audience(peer).ends.is_none() {
            self.soft_state.fetched_at = None;
        }
    }

    /// Drops the soft state that a leaf does not need. Without a lighthouse, it keeps what it has.
    pub fn drop_unneeded_soft_state(&mut self, now: Instant) {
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

    /// Notes whether the owner of a member record is a pending member.
    pub(super) fn note_credential(&mut self, content: &Content, context: &Context<'_>) {
        if let Content::Member { chain, .. } = content {
            self.review_common_location(
                chain.claims().node,
                Some(context.members.best(chain)),
                context,
            );
        }
    }

    /// Lets every node hold the location of a lighthouse, and of a pending member: leaves know such a
    /// member only from its member record.
    pub(super) fn review_common_location(
        &mut self,
        node: NodeId,
        chain: Option<&Chain>,
        context: &Context<'_>,
    ) {
        let is_pending = chain.is_some_and(|chain| context.members.is_pending(chain));
        self.registry
            .set_common_location(node, is_pending || self.has_lighthouse_lease(&node));
    }

    /// Whether a record spreads through the lighthouses instead of the broadcast tree.
    pub(super) fn goes_through_lighthouses(&self, record: &Record) -> bool {
        let has_lighthouses = self.lighthouses().next().is_some();
        (self.is_leaf() || has_lighthouses) && self.registry.is_soft_state(record)
    }

    /// Sends new soft state to the peers that hold it, and to those that follow its owner.
    pub(super) fn spread_soft_state(
        &mut self,
        record: &Record,
        from: Option<NodeId>,
        now: Instant,
    ) {
        let owner = record.body().owner;
        let mut receivers: BTreeSet<NodeId> = if owner == self.own {
            self.peers.connected().map(|peer| peer.node).collect()
        } else {
            self.peers.holders().collect()
        };
        receivers.retain(|node| {
            self.registry
                .is_exchanged(record, self.peers.audience(node))
        });
        if Kind::LOCATION.contains(&record.body().kind) {
            receivers.extend(self.peers.followers_of(owner));
        }

        // Each holder would forward our record to all others, so only one gets it from us.
        if owner == self.own && !self.is_lighthouse(&owner) {
            let forwarder = self.source(0);
            for holder in self.peers.holders().filter(|it| Some(*it) != forwarder) {
                receivers.remove(&holder);
            }
        }

        // A lighthouse has sent it to all other lighthouses itself.
        let is_from_lighthouse = from.is_some_and(|from| self.is_lighthouse(&from));
        let has_it = |node: &NodeId| {
            Some(*node) == from
                || *node == owner
                || (is_from_lighthouse && self.is_lighthouse(node))
        };
        receivers.retain(|node| !has_it(node));
        for node in receivers {
            self.send_held(&node, record, now);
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
    pub fn send_to_leaf(&mut self, node: &NodeId, record: &Record, now: Instant) {
        if self.peers.is_leaf(node) {
            self.send_held(node, record, now);
        }
    }

    /// Asks how to reach a member, unless we hold its current location. Each `attempt` asks another peer.
    pub fn locate(&mut self, node: NodeId, attempt: u32, now: Instant) {
        let is_known = self.has_all_soft_state(now) || self.is_lighthouse(&node);
        if !is_known && let Some(source) = self.source(attempt) {
            let sequences = Kind::LOCATION.map(|kind| {
                let held = self.registry.get(&Key::only(kind, node));
                held.map_or(0, |record| record.body().sequence)
            });
            self.send(&source, Message::Locate { node, sequences });
        }
    }

    /// A connected peer that holds all soft state. Each `turn` gives the next: first the lighthouses, then
    /// admins and other holders, in case the lighthouses withhold records.
    fn source(&self, turn: u32) -> Option<NodeId> {
        let mut sources: Vec<NodeId> = self.connected_lighthouses().collect();
        // Each leaf begins with another lighthouse, to spread the load.
        let first = usize::from(self.own.0[31]).checked_rem(sources.len());
        sources.rotate_left(first.unwrap_or(0));
        sources.extend(
            self.peers
                .holders()
                .filter(|node| !self.is_lighthouse(node)),
        );

        let index = (turn as usize).checked_rem(sources.len())?;
        Some(sources[index])
    }

    /// Answers [`Message::Locate`].
    pub fn handle_locate(
        &mut self,
        asker: NodeId,
        node: NodeId,
        sequences: [u64; 2],
        context: &Context<'_>,
        now: Instant,
    ) {
        self.peers.follow(asker, node);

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
    /// must pass one of them, so those that can be dialled come first.
    fn hops_towards(&self, node: NodeId, context: &Context<'_>) -> Vec<&Record> {
        let link_state = |node| {
            let record = self.registry.get(&Key::only(Kind::LinkState, node))?;
            match record.accepted_content(&context.members.id()) {
                Ok(Content::LinkState { state, .. }) => Some((record, state)),
                _ => None,
            }
        };
        let owner_of = |link: &Link| {
            let lowest = nat::lowest_with_prefix(link.node);
            let owner = self.registry.owner_from(Kind::LinkState, lowest)?;
            (nat::prefix_of(&owner) == link.node).then_some(owner)
        };

        let links = link_state(node)
            .map(|(_, state)| state.links)
            .unwrap_or_default();
        let linked: Vec<NodeId> = links.iter().filter_map(owner_of).collect();
        if linked.iter().any(|hop| self.is_lighthouse(hop)) {
            return vec![];
        }

        let mut hops: Vec<_> = linked.into_iter().filter_map(link_state).collect();
        hops.retain(|(_, state)| state.is_hop);
        hops.sort_by_key(|(_, state)| !state.may_be_dialled());
        hops.into_iter()
            .take(HOP_CANDIDATES_MAX)
            .map(|(record, _)| record)
            .collect()
    }
}
