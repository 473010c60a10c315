//! Records: verifies, merges and forwards those of other nodes, and publishes our own.

use super::{Context, Directory, DirectoryOutput};
use crate::leases::is_acceptable;
use crate::limits::{AGE_SLACK, LEASES_DELAY};
use component::state::StateFile;
use ed25519_dalek::SigningKey;
use fastpath::DropReason;
use membership::limits::PERSIST_DELAY;
use registry::Merge;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wire::control::HaveEntry;
use wire::record::{Body, Content, Key, Propagation, RecordError};
use wire::{Kind, NodeId, Record};

/// A record with a valid signature, its content, and its age.
pub(super) struct Verified {
    pub(super) record: Record,
    pub(super) content: Content,
    pub(super) age: Duration,
}

impl Verified {
    /// Verifies a record from a peer. Its age is the reported one, but at most the time since the
    /// signed date plus [`AGE_SLACK`]. If our clock is behind the owner's, a lease lives slightly
    /// longer.
    pub(super) fn parse(bytes: &[u8], age_s: Option<u32>, context: &Context<'_>) -> Option<Self> {
        let record = Record::verify(bytes).ok()?;
        let signed =
            Duration::from_secs(context.network_s.saturating_sub(record.body().not_before_s));
        let age = Duration::from_secs(age_s.unwrap_or(0).into()).min(signed + AGE_SLACK);
        Some(Self {
            content: record.content(&context.members.id()).ok()?,
            record,
            age,
        })
    }
}

impl Directory {
    /// Adds a record from the state file. Everything but its signatures is checked again: the rules
    /// may be stricter since the restart.
    pub fn restore(&mut self, record: &Record, context: &Context<'_>, now: Instant) {
        if let Ok(content) = record.accepted_content(&context.members.id())
            && !self.is_invalid(record, &content, context)
        {
            // Apply an ended lease too: the Node then removes the other stored records of its
            // member.
            let age = self.stored_age(record, context);
            self.note_credential(&content, context);
            self.registry.insert(record.clone(), age, now);
            let content = Box::new(content);
            self.push(DirectoryOutput::Changed { content });
        }
        self.registry.handle_in_file(record);
    }

    /// Handles a record from a peer, or one of our own if `from` is `None`.
    pub fn handle_record(
        &mut self,
        bytes: &[u8],
        age_s: Option<u32>,
        from: Option<NodeId>,
        context: &Context<'_>,
        now: Instant,
    ) {
        if let Some(have) = self.parse_duplicate(bytes) {
            if let Some(from) = from {
                self.note_duplicate(&have, from, now);
            }
        } else if let Some(verified) = Verified::parse(bytes, age_s, context) {
            self.merge(verified, from, context, now);
        } else {
            self.push(DirectoryOutput::Dropped(DropReason::Record));
        }
    }

    /// Key hash and sequence of a record that we hold, have forwarded or know a newer version of.
    /// Many records arrive more than once, and verifying signatures is most of a node's work, so
    /// this comes first.
    fn parse_duplicate(&self, bytes: &[u8]) -> Option<HaveEntry> {
        let (key, sequence) = Record::peek(bytes)?;
        if self.registry.is_old(&key, sequence, bytes) {
            return Some(HaveEntry {
                key: key.hash(),
                sequence,
            });
        }
        let is_others = key
            .position()
            .is_some_and(|position| !self.registry.shard().covers(position));
        let have = is_others.then(|| HaveEntry {
            key: key.hash(),
            sequence,
        })?;
        (self.registry.get(&key).is_none() && self.gossip.forwarded.knows(&have)).then_some(have)
    }

    /// Adds and broadcasts a record, if this node could sign it.
    pub(super) fn merge_own(
        &mut self,
        signed: Result<Record, RecordError>,
        content: Content,
        context: &Context<'_>,
        now: Instant,
    ) {
        let Ok(record) = signed else {
            return self.push(DirectoryOutput::Dropped(DropReason::Record));
        };
        self.merge(
            Verified {
                record,
                content,
                age: Duration::ZERO,
            },
            None,
            context,
            now,
        );
    }

    fn merge(
        &mut self,
        verified: Verified,
        from: Option<NodeId>,
        context: &Context<'_>,
        now: Instant,
    ) {
        let Verified {
            record,
            content,
            age,
        } = verified;
        if !is_acceptable(&record, context)
            || self.is_invalid(&record, &content, context)
            || self.apply_public_quota(record.body().owner, &content, context, now)
        {
            return self.push(DirectoryOutput::Dropped(DropReason::Record));
        }

        let key = record.key();
        let have = have_entry(&record);
        let held = self.registry.get(&key);
        let was_there = held.is_some();
        let is_early_renewal =
            from.is_some() && held.is_some_and(|held| self.is_early_renewal(held, &record, now));
        let is_same_content = held.is_some_and(|held| has_same_content(held, &record));
        match self.registry.insert(record.clone(), age, now) {
            Merge::New | Merge::Replaced if key.kind == Kind::Service => {
                self.dozing.confirm(&key);
                self.renewals.set(&key, is_same_content);
            }
            Merge::New | Merge::Replaced => {}
            Merge::Same => return,
            Merge::Old => return self.send_colliding_record(&key, have.key, from, now),
            Merge::OtherShard if record.ttl().is_some_and(|ttl| age >= ttl) => return,
            Merge::OtherShard => return self.forward_record(record, age, from, now),
            Merge::Over | Merge::Refused(_) => {
                return self.push(DirectoryOutput::Dropped(DropReason::Record));
            }
        }

        self.note_credential(&content, context);
        let is_renewal = was_there && key.kind == Kind::Member && record.ttl().is_some();
        let write_at = if is_renewal {
            Some(now + LEASES_DELAY)
        } else {
            write_at(key.kind, now)
        };
        if let Some(at) = write_at {
            self.push(DirectoryOutput::Write {
                file: StateFile::Records,
                at,
            });
        }

        let is_flooded = key.kind.rules().propagation == Propagation::Flooding;
        let is_limited = !is_flooded || !context.members.is_admin(&key.owner);
        if is_limited && !self.may_forward(key.owner, from, now) {
            self.note_unforwarded(&have, now);
        } else if is_flooded {
            self.flood_record(&record, from, now);
        } else if self.goes_through_lighthouses(&record) {
            self.spread_soft_state(&record, from, now);
        } else {
            self.broadcast(have, from, now);
        }

        // The digests in the regular probes find a routine record that got lost.
        let is_routine = is_early_renewal || self.is_routine(&record, was_there);
        if !self.peers.is_alone() && !is_routine {
            self.sync.handle_new_record(now);
        }
        if !was_there {
            self.note_new_key(key.kind, now);
        }
        // New versions of soft state are no news: an overloaded network is full of them.
        if let Some(from) = from.filter(|_| !was_there || !key.kind.is_soft_state()) {
            self.reset_summary_pause(&from);
        }

        let is_outdated = from.is_some() && key.owner == self.own;
        if key.kind == Kind::Lighthouse {
            return self.review_owner(key.owner, context, now);
        }
        if key.kind.can_be_withdrawn() {
            self.lease_changed(record, content, was_there, now);
            self.fit(context, now);
        } else {
            self.push(DirectoryOutput::Changed {
                content: Box::new(content),
            });
        }
        if is_outdated
            && (key.kind.can_be_withdrawn()
                || matches!(
                    key.kind,
                    Kind::Member | Kind::Routes | Kind::ForwardingFaults
                ))
        {
            self.handle_outdated(key, context, now);
        }
    }

    /// Whether a record only extends a lease that has a third of its time left. If it gets lost, the
    /// announcements of gossip or the owner's own comparison repair that in time.
    fn is_early_renewal(&self, held: &Record, record: &Record, now: Instant) -> bool {
        let lease = held.ttl().zip(self.registry.age(held, now));
        lease.is_some_and(|(ttl, age)| age <= ttl * 2 / 3) && has_same_content(held, record)
    }

    /// Whether the network has so many such records that a comparison after each would cost more
    /// than the records.
    fn is_routine(&self, record: &Record, was_there: bool) -> bool {
        let Body { kind, owner, .. } = *record.body();
        if self.goes_through_lighthouses(record) {
            // Only one lighthouse gets our location from us, and packets may wait for it.
            let is_own_location = owner == self.own && Kind::LOCATION.contains(&kind);
            return !is_own_location && (was_there || self.is_leaf());
        }

        let is_member_lease = kind == Kind::Member && record.ttl().is_some();
        let is_frequent = kind == Kind::LinkState || is_member_lease || self.peers.are_we_unlisted;
        is_frequent && was_there && !self.peers.is_full_mesh()
    }

    /// Whether we must not hold this record: it is not for us, or the ledger says so.
    fn is_invalid(&self, record: &Record, content: &Content, context: &Context<'_>) -> bool {
        (record.body().kind.is_private() && context.members.own().roles.is_public())
            || !context
                .members
                .keeps(content, context.system_s, context.network_s)
    }

    /// Handles a record of ours that a peer sent back, from before our state was lost or rolled
    /// back: the current state must be published again.
    pub(super) fn handle_outdated(&mut self, key: Key, context: &Context<'_>, now: Instant) {
        if key.kind.is_of_application() {
            self.publish_app_records(context, now);
        } else {
            self.push(DirectoryOutput::Outdated(key));
        }
    }

    /// Handles a hash collision: we hold a record whose key differs but has the same hash. Sends it
    /// to the peer, because summaries contain only hashes and would never reveal the difference.
    fn send_colliding_record(&mut self, key: &Key, hash: u64, from: Option<NodeId>, now: Instant) {
        let held = self.registry.by_hashes(&[hash]).first().copied().cloned();
        if let (Some(from), Some(record)) = (from, held.filter(|record| record.key() != *key)) {
            self.send_held(&from, &record, now);
        }
    }

    /// Sends a record to all connected peers, before it is applied.
    fn flood_record(&mut self, record: &Record, from: Option<NodeId>, now: Instant) {
        let others: Vec<NodeId> = self
            .peers
            .connected()
            .map(|peer| peer.node)
            .filter(|node| Some(*node) != from)
            .collect();
        for node in others {
            self.send_held(&node, record, now);
        }
    }

    /// The sequence for our next record with this key: higher than any that an earlier run may have
    /// signed without writing it.
    pub fn next_sequence(&self, key: &Key, now: Instant) -> u64 {
        // An expired lease is forgotten at some point. If we reused its sequences, nodes that still
        // remember them would reject our record, and an old record could become valid again.
        let passed = if key.kind.can_be_withdrawn() || key.kind == Kind::Member {
            now.saturating_duration_since(self.started).as_secs()
        } else {
            0
        };
        self.registry
            .next_sequence(key)
            .max(self.first_sequence.saturating_add(passed))
    }

    /// Signs a record with the next sequence and broadcasts it. With `root`, it also proves
    /// that we hold the root key.
    pub fn publish_record(
        &mut self,
        content: &Content,
        key: &Key,
        root: Option<&SigningKey>,
        context: &Context<'_>,
        now: Instant,
    ) {
        let ttl_s = self.lifetime_s(content);
        if ttl_s > 0 {
            return self.publish_lease(content, key, ttl_s, BTreeMap::new(), context, now);
        }
        let sequence = self.next_sequence(key, now);
        self.merge_own(
            content.sign(sequence, context.network_s, &self.signing, root),
            content.clone(),
            context,
            now,
        );
    }

    /// The changes for the state file since the last call. Leases have their own file.
    pub fn take_unsaved(&mut self) -> Vec<(u64, Option<Record>)> {
        self.registry.take_unsaved()
    }
}

/// When a record must be on disk; `None` if it is not stored, or is a lease, which belongs to
/// another file.
fn write_at(kind: Kind, now: Instant) -> Option<Instant> {
    let rules = kind.rules();
    let is_urgent = rules.propagation == Propagation::Flooding;
    let at = if is_urgent { now } else { now + PERSIST_DELAY };
    (rules.is_stored && !kind.can_be_withdrawn()).then_some(at)
}

fn has_same_content(old: &Record, new: &Record) -> bool {
    let (old, new) = (old.body(), new.body());
    (&old.payload, &old.labels) == (&new.payload, &new.labels)
}

pub(super) fn have_entry(record: &Record) -> HaveEntry {
    HaveEntry {
        key: record.key_hash(),
        sequence: record.body().sequence,
    }
}
