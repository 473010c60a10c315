//! Decides which shard of the published services this node holds ([`registry::Registry::shard`]),
//! and for which shard it knows that it holds all records.
//!
//! ```text
//! more records than we may hold   give up half of the shard, if enough other members hold it
//! much room for a while           add the other half again
//! just started, or long alone     nothing is known; use the largest shard that a peer knows
//! a peer knows the same records   our shard is known; without such a peer, assume that after a while
//! ```
//!
//! For names outside the known shard, a missing record proves nothing, so the node asks others
//! (`lookup`).

use super::{Context, Directory, DirectoryOutput};
use crate::limits::{
    ISOLATED_AFTER, MERGE_AFTER, SHARD_INTERVAL, SHARD_MERGE_TIMEOUT, SHARD_SYNC_TIMEOUT,
    is_near_limit,
};
use crate::peers::DirectoryPeer;
use crate::positions::Positions;
use registry::limits::{DEPTH_MAX, HOLDERS_MIN};
use std::time::Instant;
use wire::control::{Message, ShardReport, StreamRequest};
use wire::record::Key;
use wire::{Candidate, NodeId, Shard, ShardKey};

/// The state of our shard.
pub(super) struct Sharding {
    /// The shard for which we hold all records.
    known: Shard,
    /// Whether we only assume that, because no peer can confirm it.
    is_assumed: bool,
    /// Since when `known` has been smaller than the shard that we hold.
    incomplete_since: Instant,
    alone: Option<Instant>,
    /// Since when there has been room for a larger shard.
    has_room_since: Option<Instant>,
    pub(super) next: Option<Instant>,
    /// `None` until the network is sharded, or nearly has to be.
    pub(super) positions: Option<Positions>,
}

/// The fields of a pong that concern the packets between it and a peer.
#[derive(Debug, Clone, Copy, Default)]
pub struct PathTerms {
    /// Whether its sender reads shaped packets.
    pub accepts_shaping: bool,
    /// Whether its sender is on a metered link.
    pub is_metered: bool,
    /// Why its sender wants packets over a stream.
    pub stream: Option<StreamRequest>,
}

impl Sharding {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            known: Shard::NOTHING,
            is_assumed: false,
            incomplete_since: now,
            alone: Some(now),
            has_room_since: None,
            next: Some(now),
            positions: None,
        }
    }

    fn doubt(&mut self, now: Instant) {
        self.incomplete_since = now;
        self.next = Some(now);
    }
}

impl Directory {
    /// The shard that we compare with other nodes. Nothing if more records exist than nodes can
    /// hold, because each node then holds different ones, and nothing while we doze.
    pub(super) fn compared_shard(&self) -> Shard {
        if self.registry.overflows() || self.dozing.is_dozing() {
            Shard::NOTHING
        } else {
            self.registry.shard()
        }
    }

    /// The digest and the shard report that pings and pongs to a peer contain.
    fn summary_for(&self, node: &NodeId) -> (u64, Option<ShardReport>) {
        let shard = self.compared_shard();
        let theirs = self
            .peers
            .get(node)
            .and_then(|peer| peer.reported)
            .map(|(_, share)| share.shard);
        let scope = theirs.map_or(shard, |theirs| shard.common(theirs));
        let share = ShardReport {
            shard,
            scope,
            known: self.sharding.known,
            holds_all_soft_state: self.peers.is_large && !self.peers.are_we_leaf,
        };
        (
            self.registry.digest_in(scope, self.peers.audience(node)),
            share.unless_all(),
        )
    }

    /// Builds a ping to a peer.
    pub fn ping_to(&self, node: &NodeId, token: u64) -> Message {
        let (digest, share) = self.summary_for(node);
        Message::Ping {
            token,
            digest,
            share,
        }
    }

    /// Builds a pong to a peer.
    pub fn pong_to(
        &self,
        node: &NodeId,
        token: u64,
        observed: Option<Candidate>,
        terms: PathTerms,
    ) -> Message {
        let (digest, share) = self.summary_for(node);
        Message::Pong {
            token,
            digest,
            observed,
            share,
            accepts_shaping: terms.accepts_shaping.then_some(true),
            is_metered: terms.is_metered.then_some(true),
            stream: terms.stream,
        }
    }

    /// Whether a peer, by its latest report, has the same records as we have in the shard that both
    /// hold.
    pub(super) fn agrees(&self, peer: &DirectoryPeer) -> bool {
        peer.reported.is_some_and(|(digest, share)| {
            let common = self.compared_shard().common(share.shard);
            let own = || {
                self.registry
                    .digest_in(common, self.peers.audience(&peer.node))
            };
            share.scope == common && digest == own()
        })
    }

    /// Whether a connected peer has the same records as we have, by its latest report.
    pub fn has_agreement(&self) -> bool {
        self.peers.connected().any(|peer| self.agrees(peer))
    }

    /// Whether the network is sharded, as far as we can see: we or a connected peer hold less than
    /// everything.
    pub fn is_sharded(&self) -> bool {
        self.registry.shard() != Shard::WHOLE || self.peers.is_any_sharded()
    }

    /// The shard in which a missing record means that it does not exist. Everything if the network
    /// is not sharded or no peer is connected that we could ask.
    pub fn known_shard(&self) -> Shard {
        if self.is_sharded() && !self.peers.is_alone() {
            self.sharding.known
        } else {
            Shard::WHOLE
        }
    }

    /// Whether all records of a name are here.
    pub(super) fn knows(&self, name: &impl AsRef<str>) -> bool {
        self.known_shard().covers(ShardKey::of_name(name.as_ref()))
    }

    /// Whether we can answer other nodes' queries for a name.
    pub(super) fn can_answer_for(&self, name: &impl AsRef<str>) -> bool {
        self.sharding.known.covers(ShardKey::of_name(name.as_ref()))
    }

    /// The other members in a shard that we may be able to dial, ordered by their distance from a
    /// position. There are none before the registry has been nearly full, or sharded.
    pub fn nearest_members(
        &self,
        shard: Shard,
        position: ShardKey,
    ) -> impl Iterator<Item = NodeId> {
        let positions = self.sharding.positions.iter();
        let members = positions.flat_map(move |it| it.nearest(shard, position));
        members.filter(|node| self.is_reachable(node))
    }

    /// A peer was connected or lost.
    pub(super) fn handle_peer_change(&mut self, now: Instant) {
        if self.peers.is_alone() {
            self.sharding.alone.get_or_insert(now);
        } else if let Some(since) = self.sharding.alone.take()
            && now >= since + ISOLATED_AFTER
        {
            self.sharding.known = Shard::NOTHING;
            self.sharding.doubt(now);
        }
        self.push(DirectoryOutput::KnownShardChanged);
        self.sharding.next = Some(now);
    }

    /// Handles a change in a peer's shard report.
    pub(super) fn note_report(
        &mut self,
        before: Option<ShardReport>,
        share: ShardReport,
        now: Instant,
    ) {
        let shards = |report: ShardReport| (report.shard, report.scope, report.known);
        if shards(before.unwrap_or(ShardReport::ALL)) != shards(share) {
            self.sharding.next = Some(now);
            self.push(DirectoryOutput::KnownShardChanged);
        }
    }

    /// A peer has the same records as we have in the shard that both hold.
    pub(super) fn note_known(&mut self, share: ShardReport, now: Instant) {
        let shard = self.registry.shard();
        let before = self.sharding.known;
        let known = &mut self.sharding.known;
        if *known == shard && !self.sharding.is_assumed {
            return;
        }
        if shard.is_within(share.known) {
            *known = shard;
        }
        // One half of our shard was known before, and the peer knows the other half.
        while *known != shard && *known != Shard::NOTHING && known.sibling().is_within(share.known)
        {
            *known = Shard::around(self.registry.position(), known.depth().saturating_sub(1));
        }
        self.sharding.is_assumed &= !shard.is_within(share.known);
        if self.sharding.known != before {
            self.push(DirectoryOutput::KnownShardChanged);
            self.sharding.next = Some(now);
            self.push(DirectoryOutput::NamesLearnt);
        }
    }

    /// Switches to a smaller shard if the current one is full.
    pub(super) fn fit(&mut self, context: &Context<'_>, now: Instant) {
        let (used, max) = (
            self.registry.in_shard(),
            self.registry.full_replication_max(),
        );
        if !is_near_limit(used, max) {
            return;
        }
        self.limit_depth(context, now);
        if !self.registry.is_full() && !self.registry.is_over_capacity() {
            return;
        }

        self.keep_own_names(context);
        let given_up = self.registry.split();
        self.given_up(given_up, now);
    }

    /// Handles records that we no longer hold. They still exist on other nodes.
    pub(super) fn given_up(&mut self, keys: Vec<Key>, now: Instant) {
        self.sharding.known = self.sharding.known.common(self.registry.shard());
        self.sharding.next = Some(now);
        if !keys.is_empty() {
            self.lookups.check_own_names(now);
        }
        self.leases_gone(keys, now);
    }

    /// Determines how small our shard may be: every half that we give up must be held by enough
    /// other members.
    fn limit_depth(&mut self, context: &Context<'_>, now: Instant) {
        let of_all_members = || Positions::new(context.members.iter().map(|claims| claims.node));
        let positions = self.sharding.positions.get_or_insert_with(of_all_members);

        let own = self.registry.position();
        let has_enough_replicas = |depth: &u8| {
            let half = Shard::around(own, *depth).sibling();
            positions.within(half).take(HOLDERS_MIN).count() == HOLDERS_MIN
        };
        let deepest = (1..=DEPTH_MAX).take_while(has_enough_replicas).count();

        let before = self.registry.shard();
        self.registry
            .allow_depth(u8::try_from(deepest).unwrap_or(DEPTH_MAX));
        if self.registry.shard() != before {
            self.sharding.doubt(now);
        }
    }

    pub(super) fn run_sharding(&mut self, context: &Context<'_>, now: Instant) {
        if self.sharding.next.is_none_or(|at| now < at) {
            return;
        }

        if context.members.iter().nth(1).is_none() {
            self.sharding.known = self.registry.shard();
        }

        self.fit(context, now);
        if self.is_sharded() {
            self.limit_depth(context, now);
            self.push(DirectoryOutput::ConnectionsChanged);
            self.merge_if_room(now);
        }

        self.learn_part(context, now);
        let is_known = self.sharding.known == self.registry.shard();
        let waits = !is_known && !self.peers.is_alone();
        let looks = self.registry.shard() != Shard::WHOLE || waits;
        self.sharding.next = looks.then_some(now + SHARD_INTERVAL);
    }

    /// Adds the other half to our shard after there has been room for it for a while.
    fn merge_if_room(&mut self, now: Instant) {
        let shard = self.registry.shard();
        if !self.registry.can_grow() || self.sharding.known != shard {
            self.sharding.has_room_since = None;
            return;
        }
        let since = *self.sharding.has_room_since.get_or_insert(now);
        if now >= since + MERGE_AFTER {
            self.sharding.has_room_since = None;
            self.registry.merge();
            self.sharding.doubt(now);
            self.sync.handle_new_record(now);
        }
    }

    /// Handles a shard of which records may be missing here.
    fn learn_part(&mut self, context: &Context<'_>, now: Instant) {
        let shard = self.registry.shard();
        let reported = || {
            self.peers
                .trusted()
                .filter_map(|peer| peer.reported)
                .map(|(_, share)| share)
        };
        let is_known_to_peer = reported().any(|share| shard.is_within(share.known));
        let depths = reported()
            .filter(|share| share.known != Shard::NOTHING)
            .map(|share| share.known.depth());
        let widest = depths.min();

        let sharding = &mut self.sharding;
        if sharding.known == shard {
            // We were alone and assumed that our records were complete. Now there are peers with
            // smaller shards, and none knows all of ours.
            if !sharding.is_assumed
                || is_known_to_peer
                || widest.is_none_or(|depth| depth <= shard.depth())
            {
                return;
            }
            sharding.known = Shard::NOTHING;
            sharding.is_assumed = false;
            sharding.doubt(now);
            self.push(DirectoryOutput::KnownShardChanged);
        }

        match widest {
            _ if is_known_to_peer => {}
            Some(depth) if self.sharding.known == Shard::NOTHING && depth > shard.depth() => {
                self.limit_depth(context, now);
                self.keep_own_names(context);
                let given_up = self.registry.split_to(depth);
                self.given_up(given_up, now);
                self.sync.schedule_comparison(now);
            }
            // No connected peer knows this shard: all nodes, or all that hold it, have just started
            // and are waiting for each other.
            _ if (widest.is_none() || self.sharding.known == Shard::NOTHING)
                && now >= self.sharding.incomplete_since + SHARD_SYNC_TIMEOUT =>
            {
                self.sharding.known = shard;
                self.sharding.is_assumed = true;
                self.push(DirectoryOutput::KnownShardChanged);
            }
            // No peer has sent the half that we wanted to add.
            Some(_)
                if self.sharding.known != Shard::NOTHING
                    && now >= self.sharding.incomplete_since + SHARD_MERGE_TIMEOUT =>
            {
                let given_up = self.registry.split_to(self.sharding.known.depth());
                self.given_up(given_up, now);
            }
            Some(_) | None => {}
        }
    }

    /// Keeps the records of all names that we publish under or claim, whatever our shard is.
    fn keep_own_names(&mut self, context: &Context<'_>) {
        for name in (context.own_services)() {
            self.registry.keep(&name);
        }
    }
}
