//! Compares records with some peers after a change, until enough of them have the same records.
//!
//! Gossip forwards new records. The comparison finds those that got lost, and those that a node
//! missed while it was offline. It does not need to include all peers, because a node forwards the
//! records that it finds.

use super::{Directory, DirectoryOutput};
use crate::limits::{SYNC_AGREED, SYNC_PEERS, SYNC_RETRY, SYNC_WAIT_MAX, SYNC_WHILE_CHANGING};
use crate::peers::DirectoryPeer;
use keys::Random;
use std::time::{Duration, Instant};
use wire::control::{HaveEntry, Message, RangeDigest, ShardReport};
use wire::{NodeId, Record, Shard};

/// When to compare records.
pub(super) struct Sync {
    /// The next round; `None` while enough peers have the same records.
    pub(super) next: Option<Instant>,
    wait: Duration,
    /// When we last received a new record.
    changed: Instant,
    /// When we last sent a summary of our records.
    last_summary: Instant,
}

impl Sync {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            next: None,
            wait: SYNC_RETRY,
            changed: now,
            last_summary: now,
        }
    }

    /// Starts comparing soon, because a new record has arrived. Peers may lack it, or have others
    /// that we lack.
    pub(super) fn handle_new_record(&mut self, now: Instant) {
        self.changed = now;
        self.wait = SYNC_RETRY;
        let at = now + SYNC_RETRY;
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }

    /// Schedules a comparison, because we do not know whether a peer has the same records.
    pub(super) fn schedule_comparison(&mut self, now: Instant) {
        self.next.get_or_insert(now + SYNC_RETRY);
    }

    /// Whether it is too early to send summaries: while many new records arrive, all nodes differ
    /// anyway.
    fn is_early(&self, now: Instant) -> bool {
        now < self.changed + SYNC_RETRY / 2 && now < self.last_summary + SYNC_WHILE_CHANGING
    }
}

impl Directory {
    pub(super) fn run_sync(&mut self, random: &mut Random, now: Instant) {
        if self.sync.next.is_none_or(|at| now < at) {
            return;
        }

        let (agreeing, others): (Vec<&DirectoryPeer>, Vec<&DirectoryPeer>) =
            self.partners().partition(|peer| self.agrees(peer));
        // In a sharded network, only peers whose shard overlaps with ours can help.
        let shard = self.compared_shard();
        let is_near = |peer: &&&DirectoryPeer| {
            shard.depth() > 0
                && peer
                    .reported
                    .is_none_or(|(_, share)| shard.common(share.shard) != Shard::NOTHING)
        };
        let near: Vec<NodeId> = others
            .iter()
            .filter(is_near)
            .map(|peer| peer.node)
            .collect();

        // Only invited members hold private records, and soft state spreads only through its holders.
        let rank = |peer: &DirectoryPeer| {
            let audience = self.peers.audience(&peer.node);
            let is_holder = !self.peers.is_leaf(&peer.node);
            (!audience.is_public, is_holder)
        };
        let best = self.partners().map(rank).max();
        let is_best = |peer: &&&DirectoryPeer| Some(rank(peer)) == best;

        let to_ask: Vec<NodeId> = if !near.is_empty() {
            near
        } else if agreeing.len() < SYNC_AGREED {
            others.iter().map(|peer| peer.node).collect()
        } else if agreeing.iter().filter(is_best).count() < SYNC_AGREED {
            others
                .iter()
                .filter(is_best)
                .map(|peer| peer.node)
                .collect()
        } else {
            vec![]
        };
        if to_ask.is_empty() {
            self.sync.next = None;
            return;
        }

        for node in random.some_of(to_ask, SYNC_PEERS) {
            let ping = self.ping_to(&node, random.u64());
            self.send(&node, ping);
        }
        self.sync.wait = (self.sync.wait * 2).min(SYNC_WAIT_MAX);
        self.sync.next = Some(now + self.sync.wait);
    }

    /// The peers with which we begin comparisons. A node that holds all soft state prefers others that
    /// do: it may have thousands of leaves, which begin their own.
    fn partners(&self) -> impl Iterator<Item = &DirectoryPeer> {
        let skips_leaves =
            !self.is_leaf() && !self.is_sharded() && self.peers.holders().next().is_some();
        self.peers
            .connected()
            .filter(move |peer| !(skips_leaves && self.peers.is_leaf(&peer.node)))
    }

    /// Stores a peer's digest and shard report.
    pub fn handle_report(&mut self, node: NodeId, digest: u64, share: ShardReport, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let before = peer
            .reported
            .replace((digest, share))
            .map(|(_, share)| share);
        self.peers.set_holder(node, share.holds_all_soft_state);
        self.peers.note_shard(node, share.shard);
        self.note_report(before, share, now);
        if self
            .peers
            .get(&node)
            .is_some_and(|peer| !peer.has_agreed && self.agrees(peer))
            && let Some(peer) = self.peers.get_mut(&node)
        {
            peer.has_agreed = true;
        }
    }

    /// Compares a peer's digest with ours for the shard that both hold. If they differ, sends a
    /// summary of our records.
    pub fn compare_digests(&mut self, node: NodeId, digest: u64, share: ShardReport, now: Instant) {
        let common = self.compared_shard().common(share.shard);
        if share.scope != common {
            // The peer does not know our current shard yet. Our next ping or pong contains it.
            return self.sync.schedule_comparison(now);
        }

        let own = self.registry.digest_in(common, self.peers.audience(&node));
        let Some(peer) = self.peers.get(&node) else {
            return;
        };
        let pause = self.summary_pause(peer);
        let is_recent = peer.last_summary.is_some_and(|last| now < last + pause);

        if digest == own {
            self.end_waiting(&node);
            self.reset_summary_pause(&node);
            self.note_known(share, now);
            self.note_equal_soft_state(&node);
            self.dozing.is_compared |= common != Shard::NOTHING;
            self.push(DirectoryOutput::Agreed);
            return;
        }

        self.sync.schedule_comparison(now);
        self.registry.begin_round();
        // With few peers, send the summary at once: a peer that could forward a record may be gone
        // in a moment.
        let are_many = self.peers.connected().nth(SYNC_AGREED).is_some();
        if is_recent || (are_many && self.sync.is_early(now)) || !self.is_our_turn(&node, now) {
            return;
        }

        if let Some(peer) = self.peers.get_mut(&node) {
            peer.last_summary = Some(now);
            peer.waiting_since = None;
            peer.fruitless_summaries += 1;
        }
        self.sync.last_summary = now;
        for message in self.registry.summary(common, self.peers.audience(&node)) {
            self.send(&node, message);
        }
    }

    /// The time between two summaries to a peer. In a large network it doubles while they achieve
    /// nothing: the peer is probably overloaded, and hundreds of others may send it theirs.
    fn summary_pause(&self, peer: &DirectoryPeer) -> Duration {
        if !self.peers.is_large {
            return SYNC_RETRY;
        }
        let factor = 2_u32.saturating_pow(peer.fruitless_summaries);
        SYNC_RETRY.saturating_mul(factor).min(SYNC_WAIT_MAX)
    }

    /// Call it when a peer has the same records, or has sent news.
    pub(super) fn reset_summary_pause(&mut self, node: &NodeId) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.fruitless_summaries = 0;
        }
    }

    fn end_waiting(&mut self, node: &NodeId) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.waiting_since = None;
        }
    }

    /// Whether we begin a comparison with a peer. A node that began them with all its peers at once
    /// would receive each record from all. So leaves and unlisted members begin one at a time, and the
    /// nodes that serve them begin none with them.
    fn is_our_turn(&mut self, node: &NodeId, now: Instant) -> bool {
        if !self.peers.are_we_unlisted && !self.is_leaf() {
            return self.peers.are_listed(node) && !self.peers.is_leaf(node);
        }

        // No peer waits for long, so a hostile one cannot keep the others out.
        let is_first = self.sync.last_summary == self.started;
        let has_waited = |peer: &mut DirectoryPeer| {
            now >= *peer.waiting_since.get_or_insert(now) + SYNC_WAIT_MAX
        };
        is_first
            || now >= self.sync.last_summary + SYNC_RETRY
            || self.peers.get_mut(node).is_some_and(has_waited)
    }

    /// Handles a peer's summary of a range of key hashes: sends the records that it lacks, and
    /// requests those that we lack.
    pub fn handle_have(
        &mut self,
        node: NodeId,
        from: u64,
        to: u64,
        entries: &[HaveEntry],
        now: Instant,
    ) {
        let difference = self
            .registry
            .compare(from, to, entries, self.peers.audience(&node));
        for record in difference.newer {
            self.send_held(&node, &record, now);
        }
        if !difference.wanted.is_empty() {
            self.send(
                &node,
                Message::Want {
                    keys: difference.wanted,
                },
            );
        }
    }

    /// Handles a peer's digests of ranges of key hashes.
    pub fn handle_digests(&mut self, node: NodeId, bits: u8, ranges: &[RangeDigest]) {
        for answer in self
            .registry
            .compare_digests(bits, ranges, self.peers.audience(&node))
        {
            self.send(&node, answer);
        }
    }

    /// Sends the records that a peer has requested.
    pub fn handle_want(&mut self, node: NodeId, keys: &[u64], now: Instant) {
        let records: Vec<Record> = self.registry.by_hashes(keys).into_iter().cloned().collect();
        for record in records {
            self.send_held(&node, &record, now);
        }
    }
}
