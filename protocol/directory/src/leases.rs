//! Leases of all nodes: which nodes may publish them, how old they are, when they expire, and which
//! are written to disk.

use super::{Context, Directory, DirectoryOutput};
use crate::ephemeral::is_postdated;
use crate::limits::{APP_RECORDS_STORED_MAX, LEASE_SLACK};
use crate::state::lease::Leases;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wire::credential::CLOCK_SKEW_S;
use wire::record::{APP_RECORD_MEMORY_S, Authority, Content, Key, Lease};
use wire::{Kind, Record};

impl Directory {
    /// Signs a lease of ours with the next sequence number and broadcasts it.
    pub fn publish_lease(
        &mut self,
        content: &Content,
        key: &Key,
        ttl_s: u32,
        labels: BTreeMap<String, String>,
        context: &Context<'_>,
        now: Instant,
    ) {
        let lease = Lease {
            sequence: self.next_sequence(key, now),
            not_before_s: context.network_s,
            ttl_s,
            labels,
        };
        let signed = content.sign_lease(lease, &self.signing);
        let contents =
            |record: &Record| (record.body().payload.clone(), record.body().labels.clone());
        let is_changed = signed
            .as_ref()
            .is_ok_and(|new| self.registry.get(key).map(contents) != Some(contents(new)));
        self.merge_own(signed, content.clone(), context, now);
        if is_changed && key.kind.can_be_withdrawn() && key.kind != Kind::Lighthouse {
            self.check_later(key.lookup_name(), context, now);
        }
    }

    /// Withdraws a lease of ours on all nodes.
    pub fn withdraw(&mut self, key: &Key, context: &Context<'_>, now: Instant) {
        let content = Content::Withdrawn { key: key.clone() };
        let ttl_s = key.kind.tombstone_s().unwrap_or_default();
        self.publish_lease(&content, key, ttl_s, BTreeMap::new(), context, now);
    }

    /// Age of a record in whole seconds, rounded, to send along with it; `None` if it is not a
    /// lease.
    pub(crate) fn age_s(&self, record: &Record, now: Instant) -> Option<u32> {
        let age = self.registry.age(record, now)?;
        Some(u32::try_from((age.as_millis() + 500) / 1000).unwrap_or(u32::MAX))
    }

    /// Announces a lease that has become the latest for its key.
    pub(super) fn lease_changed(
        &mut self,
        record: Record,
        content: Content,
        was_there: bool,
        now: Instant,
    ) {
        let must_be_written = self.applications.handle_record(&record, now) || !was_there;
        self.push(DirectoryOutput::LeaseChanged {
            record,
            content: Box::new(content),
            must_be_written,
        });
    }

    /// Handles leases that have expired, or that now belong to the shards of other nodes.
    pub(super) fn leases_gone(&mut self, keys: Vec<Key>, now: Instant) {
        keys.iter().for_each(|key| self.renewals.set(key, false));
        let keys = self.dozing.certain_ends(keys);
        if keys.iter().any(|key| key.kind.is_of_application()) {
            self.applications.handle_change(now);
        }
        if !keys.is_empty() {
            self.push(DirectoryOutput::LeasesEnded(keys));
        }
    }

    /// Ends the leases that have expired.
    pub(super) fn run_leases(&mut self, context: &Context<'_>, now: Instant) {
        if self.lease_deadline().is_some_and(|at| now >= at) {
            let ended = self.registry.end_leases(now);
            if !ended.is_empty() {
                self.push(DirectoryOutput::WriteLeases);
            }
            for key in ended.iter().filter(|key| key.kind == Kind::Lighthouse) {
                self.review_owner(key.owner, context, now);
            }
            self.leases_gone(ended, now);
        }
    }

    /// The next expiry, delayed by [`LEASE_SLACK`] so that leases with similar expiry times expire
    /// together.
    pub(super) fn lease_deadline(&self) -> Option<Instant> {
        self.registry.deadline().map(|at| at + LEASE_SLACK)
    }

    /// The stored leases and the sequences of all leases, for the state file. `system_s` is the
    /// system clock, in seconds since 1970.
    pub fn stored_leases(&self, system_s: u64, now: Instant) -> Leases {
        let lease = |record: &Record| {
            (
                record.clone(),
                self.registry.age(record, now).unwrap_or_default(),
            )
        };
        let kinds = Kind::all().filter(|kind| kind.can_be_withdrawn() && kind.rules().is_stored);

        // Other nodes hold the application records that do not fit. Tombstones are short, and must
        // not be lost.
        let mut app_bytes = 0;
        let fits = |record: &&Record| {
            let is_limited = record.body().kind == Kind::AppRecord && !record.is_tombstone();
            app_bytes += if is_limited { record.bytes().len() } else { 0 };
            !is_limited || app_bytes <= APP_RECORDS_STORED_MAX
        };
        let stored = kinds
            .flat_map(|kind| self.registry.of_kind(kind))
            .filter(fits);

        let sequences = self
            .registry
            .sequences()
            .filter(|it| it.key.kind.can_be_withdrawn())
            .collect();

        Leases {
            places: None,
            written_s: system_s,
            claims: stored.map(lease).collect(),
            sequences,
        }
    }

    /// Restores leases from before the restart. They have aged by the time that the wall clock
    /// shows since they were written, even if the clock was set in between.
    pub fn restore_leases(&mut self, leases: Leases, context: &Context<'_>, now: Instant) {
        let off = Duration::from_secs(context.system_s.saturating_sub(leases.written_s));
        for (record, age) in leases.claims {
            let Ok(content) = record.content(&context.members.id()) else {
                continue;
            };

            let kind = record.body().kind;
            let is_stored = kind.can_be_withdrawn() && kind.rules().is_stored;
            // We may have missed its deletion, and other nodes no longer remember that.
            let is_stale = kind.is_of_application() && off.as_secs() >= APP_RECORD_MEMORY_S.into();
            if !is_stored || is_stale {
                continue;
            }

            if is_acceptable(&record, context)
                && self
                    .registry
                    .insert(record.clone(), age + off, now)
                    .is_new()
            {
                self.lease_changed(record, content, true, now);
            }
        }

        for sequence in leases.sequences {
            // Do not raise the floor for our own leases: if a peer still has one, we want to
            // receive it and withdraw it, because our last withdrawal before a crash may have
            // reached no peer. The sequence numbers of this run are higher than those of all
            // earlier runs anyway.
            let is_of_others =
                sequence.key.kind.can_be_withdrawn() && sequence.key.owner != self.own;
            if is_of_others && context.members.credentials(&sequence.key.owner).is_some() {
                self.registry.remember(sequence, now);
            }
        }
    }
}

/// Whether the owner of a record may publish records of this kind, and the record is not a lease
/// that expired long ago by the wall clock, which a peer has replayed.
pub(super) fn is_acceptable(record: &Record, context: &Context<'_>) -> bool {
    let body = record.body();
    let may_sign = match body.kind.rules().authority {
        // `Directory::is_invalid` checks it, with its content.
        Authority::Proven => true,
        // The owner's member record may not have arrived yet. Peers will send this record again.
        Authority::AnyMember => context
            .members
            .credentials(&body.owner)
            .is_some_and(|claims| {
                let is_for_all = matches!(body.kind, Kind::LinkState | Kind::Service);
                !claims.roles.is_public() || (is_for_all && context.members.is_listed(&body.owner))
            }),
        // The attestations of a demoted admin have no effect, but peers hold them, and would send
        // them again and again.
        Authority::AnyAdmin
            if body.kind == Kind::Attestation
                && context.members.ledger().is_former_admin(&body.owner) =>
        {
            context.members.credentials(&body.owner).is_some()
        }
        Authority::AnyAdmin => context.members.is_admin(&body.owner),
    };

    let end = body.not_before_s.saturating_add(body.ttl_s.into());
    let has_expired =
        record.ttl().is_some() && context.network_s > end.saturating_add(CLOCK_SKEW_S);
    may_sign && !has_expired && !is_postdated(record, context)
}
