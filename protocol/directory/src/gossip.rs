//! Gossip: the directory's side of Plumtree ([`registry::Plumtree`]), which forwards new records
//! from neighbour to neighbour.
//!
//! In a full mesh, all connected peers are neighbours, and any of their links can be part of the
//! tree.

use super::Directory;
use crate::limits::{FORWARDED_RECORDS_MAX, FORWARDED_SEQUENCES_MAX};
use crate::records::have_entry;
use registry::{Plumtree, PlumtreeOutput, RateLimiter};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};
use wire::control::{HaveEntry, Message};
use wire::gossip::GossipMessage;
use wire::record::LookupName;
use wire::{NodeId, Record};

/// The state of the broadcast tree.
#[derive(Default)]
pub(super) struct Gossip {
    broadcast: Plumtree,
    /// Limits how often new records of other owners are forwarded.
    rate_limiter: RateLimiter,
    neighbours: BTreeSet<NodeId>,
    /// Whether `neighbours` may be out of date.
    neighbours_are_old: bool,
    pub(super) next: Option<Instant>,
    pub(super) forwarded: ForwardedRecords,
}

/// New records that we forward but do not hold, because other nodes hold them.
#[derive(Default)]
pub(super) struct ForwardedRecords {
    /// Sequence numbers by key hash.
    known: BTreeMap<u64, u64>,
    /// Key hashes in order of arrival.
    order: VecDeque<u64>,
    /// The latest records, with their age on arrival and the time of arrival.
    records: BTreeMap<u64, (Record, Duration, Instant)>,
    latest: VecDeque<u64>,
}

impl ForwardedRecords {
    fn note(&mut self, have: HaveEntry, record: Record, age: Duration, now: Instant) {
        if self.known.insert(have.key, have.sequence).is_none() {
            self.order.push_back(have.key);
        }
        if self.records.insert(have.key, (record, age, now)).is_none() {
            self.latest.push_back(have.key);
        }
        if self.order.len() > FORWARDED_SEQUENCES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        if self.latest.len() > FORWARDED_RECORDS_MAX
            && let Some(oldest) = self.latest.pop_front()
        {
            self.records.remove(&oldest);
        }
    }

    /// Whether we have already forwarded this record.
    pub(super) fn knows(&self, have: &HaveEntry) -> bool {
        self.known
            .get(&have.key)
            .is_some_and(|sequence| *sequence >= have.sequence)
    }
}

impl Directory {
    /// Updates the neighbours later, because sessions or neighbours have changed.
    pub(super) fn gossip_neighbours_changed(&mut self, now: Instant) {
        self.gossip.neighbours_are_old = true;
        self.gossip.next = Some(now);
    }

    /// Whether to forward a new record of an owner. Our own records are always forwarded.
    pub(super) fn may_forward(
        &mut self,
        owner: NodeId,
        from: Option<NodeId>,
        now: Instant,
    ) -> bool {
        from.is_none()
            || (!self.peers.are_we_unlisted && self.gossip.rate_limiter.take(owner, 1, now))
    }

    /// Notes a new record that is not forwarded.
    pub(super) fn note_unforwarded(&mut self, have: &HaveEntry, now: Instant) {
        self.gossip.broadcast.handle_arrival(have);
        self.gossip.next = Some(now);
    }

    /// Forwards a new record.
    pub(super) fn broadcast(&mut self, have: HaveEntry, from: Option<NodeId>, now: Instant) {
        self.refresh_gossip_neighbours();
        self.gossip.broadcast.handle_new_record(have, from, now);
        self.gossip.next = Some(now);
    }

    /// Sends all further records to every neighbour directly. Called before a shutdown, when
    /// neighbours can no longer request them.
    pub fn broadcast_to_all(&mut self) {
        self.refresh_gossip_neighbours();
        self.gossip.broadcast.send_to_all();
    }

    /// Notes a record that we already had.
    pub(super) fn note_duplicate(&mut self, have: &HaveEntry, from: NodeId, now: Instant) {
        let held = self.registry.by_hash(have.key);
        if held.is_some_and(|record| self.goes_through_lighthouses(record)) {
            return;
        }
        self.gossip.broadcast.handle_duplicate(have, from);
        self.gossip.next = Some(now);
    }

    /// Handles a message about new records.
    pub fn handle_gossip(&mut self, node: NodeId, message: &GossipMessage, now: Instant) {
        self.refresh_gossip_neighbours();
        let registry = &self.registry;
        let forwarded = &self.gossip.forwarded;
        // If we hold a record, only its latest version counts, even if we have forwarded others.
        let is_others = |have: &HaveEntry| registry.by_hashes(&[have.key]).is_empty();
        let holds =
            |have: &HaveEntry| registry.holds(have) || (is_others(have) && forwarded.knows(have));
        self.gossip
            .broadcast
            .handle_message(node, message, holds, now);
        self.gossip.next = Some(now);
    }

    /// Sends what is due.
    pub fn run_gossip(&mut self, now: Instant) {
        if self.gossip.next.is_none_or(|at| now < at) {
            return;
        }

        self.refresh_gossip_neighbours();
        loop {
            match self.gossip.broadcast.poll_output(now) {
                PlumtreeOutput::SendRecord(node, have) if self.is_spared(&node, have.key) => {}
                PlumtreeOutput::SendRecord(node, have) => {
                    // The record may have expired or been evicted.
                    if let Some((record, age_s)) = self.record_with_age(have.key, now)
                        && self
                            .registry
                            .is_exchanged(&record, self.peers.audience(&node))
                    {
                        self.send_record(&node, &record, age_s);
                    }
                }
                PlumtreeOutput::Send(node, message) => {
                    if let Some(message) = self.known_entry(&node, message) {
                        self.send(&node, Message::Gossip(message));
                    }
                }
                PlumtreeOutput::Wait(until) => {
                    self.gossip.next = until;
                    return;
                }
            }
        }
    }

    /// Removes records that the peer does not hold from a gossip message; `None` if nothing is
    /// left.
    pub(crate) fn known_entry(
        &self,
        node: &NodeId,
        message: GossipMessage,
    ) -> Option<GossipMessage> {
        let GossipMessage::IHave { mut have } = message else {
            return Some(message);
        };
        let audience = self.peers.audience(node);
        have.retain(|have| !self.is_spared(node, have.key));
        have.retain(|have| {
            self.gossiped(have.key)
                .is_some_and(|record| self.registry.is_exchanged(record, audience))
        });
        (!have.is_empty()).then_some(GossipMessage::IHave { have })
    }

    /// Forwards a new record that other nodes hold, and remembers it to recognize duplicates.
    pub(super) fn forward_record(
        &mut self,
        record: Record,
        age: Duration,
        from: Option<NodeId>,
        now: Instant,
    ) {
        let have = have_entry(&record);
        self.gossip.forwarded.note(have, record, age, now);
        self.broadcast(have, from, now);
    }

    /// Records about a name that we have recently forwarded, with their ages.
    pub(super) fn forwarded_about(
        &self,
        name: &LookupName,
        now: Instant,
    ) -> Vec<(Record, Duration)> {
        let records = self.gossip.forwarded.records.values();
        let about = records.filter(|(record, ..)| record.key().lookup_name() == name.as_str());
        about
            .map(|(record, age, at)| (record.clone(), *age + now.saturating_duration_since(*at)))
            .collect()
    }

    /// A record that we hold or have recently forwarded.
    fn gossiped(&self, key: u64) -> Option<&Record> {
        let forwarded = || {
            self.gossip
                .forwarded
                .records
                .get(&key)
                .map(|(record, ..)| record)
        };
        self.registry.by_hash(key).or_else(forwarded)
    }

    fn record_with_age(&self, key: u64, now: Instant) -> Option<(Record, Option<u32>)> {
        if let Some(record) = self.registry.by_hashes(&[key]).first() {
            return Some(((*record).clone(), self.age_s(record, now)));
        }
        let (record, age, since) = self.gossip.forwarded.records.get(&key)?;
        let age = *age + now.saturating_duration_since(*since);
        Some((
            record.clone(),
            Some(u32::try_from(age.as_secs()).unwrap_or(u32::MAX)),
        ))
    }

    fn refresh_gossip_neighbours(&mut self) {
        if !std::mem::take(&mut self.gossip.neighbours_are_old) {
            return;
        }
        let neighbours: BTreeSet<NodeId> = if self.peers.is_full_mesh() {
            self.peers.connected().map(|peer| peer.node).collect()
        } else {
            let edge = self
                .peers
                .connected()
                .map(|peer| peer.node)
                .filter(|node| !self.peers.may_be_neighbours(node));
            self.neighbours.views.active().chain(edge).collect()
        };
        for node in self.gossip.neighbours.difference(&neighbours) {
            self.gossip.broadcast.handle_neighbour_left(node);
        }
        for node in neighbours.difference(&self.gossip.neighbours) {
            self.gossip.broadcast.handle_neighbour_joined(*node);
        }
        self.gossip.neighbours = neighbours;
    }
}
