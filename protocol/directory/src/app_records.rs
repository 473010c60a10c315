//! Application records: publishes those of local programs, and provides a snapshot of all that this
//! node holds.
//!
//! ```text
//! put, delete ─▶ own permanent records, on disk ─▶ signed records, replicated like services
//! a record of any node changes ─▶ snapshot ─▶ DirectoryOutput::AppRecords
//! find ─▶ nodes of the name's shard (`lookup`) ─▶ snapshot, which is then complete for this name
//! ```
//!
//! The list of own permanent records decides what this node publishes, whatever old records return
//! from other nodes. A leased record exists only as a signed record, which expires if its program
//! does not put it again. This module must not interpret names or values.

use super::{Context, Directory, DirectoryOutput};
use crate::app_record::{AppRecord, AppRecords, OwnAppRecord};
use crate::limits::{APP_RECORDS_PAUSE, APP_RECORDS_PAUSE_PER_RECORD, NAMESPACE_RECORDS_MAX};
use component::state;
use minicbor::bytes::ByteVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::record::{
    APP_LEASE_TTL_S_MAX, APP_RECORD_LENGTH_MAX, AppRecordName, Content, Key, LookupName, TTL_S_MIN,
    key_of_app_record,
};
use wire::{Kind, Name, NodeId, Record, Shard};
use zeroize::Zeroizing;

/// Why an application record cannot be changed. The text contains the solution.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppRecordError {
    /// This node is a public member of an open network.
    #[error(
        "a machine that joined with the public link cannot publish records: ask an admin for an \
         invite"
    )]
    Public,
    /// This node was revoked.
    #[error("this machine was revoked: `hopmesh status` says how it can return")]
    Revoked,
    /// The record would be too long.
    #[error(
        "name and value of a record have at most {APP_RECORD_LENGTH_MAX} bytes together: publish \
         a digest of larger data, and serve the data at this machine's mesh address"
    )]
    TooLong,
    /// The time to live is out of range.
    #[error(
        "the time to live of a record is {TTL_S_MIN} to {APP_LEASE_TTL_S_MAX} seconds: renew the \
         record before that by putting it again, or put a permanent one"
    )]
    Ttl,
    /// The namespace has too many records on this node.
    #[error(
        "the namespace {0} has {NAMESPACE_RECORDS_MAX} records on this machine: delete some, or \
         combine several into one"
    )]
    NamespaceFull(String),
    /// All namespaces together have used too many names on this node.
    #[error(
        "programs on this machine have used too many record names: use earlier names again; an \
         ended lease counts for up to two days, and a deleted permanent record for 400 days"
    )]
    TooManyNames,
    /// This node has no such record.
    #[error(
        "this machine has no record {0}; a record can only be deleted on the machine that put it"
    )]
    NotFound(AppRecordName),
}

/// The state of application records.
pub(super) struct Applications {
    /// Permanent records of this node.
    pub(super) own: BTreeMap<AppRecordName, ByteVec>,
    /// The latest snapshot.
    current: Arc<AppRecords>,
    /// When to build the next one; `None` while nothing has changed.
    pub(super) next: Option<Instant>,
    /// When the latest one was built.
    made: Option<Instant>,
}

impl Applications {
    pub(super) fn new(own: Vec<OwnAppRecord>, now: Instant) -> Self {
        Self {
            own: own
                .into_iter()
                .map(|record| (record.name, record.value))
                .collect(),
            current: Arc::new(AppRecords::new(vec![], Shard::NOTHING, BTreeSet::new())),
            next: Some(now),
            made: None,
        }
    }

    /// Schedules a new snapshot.
    pub(super) fn handle_change(&mut self, now: Instant) {
        let count = u32::try_from(self.current.with_prefix("").len()).unwrap_or(u32::MAX);
        let pause = APP_RECORDS_PAUSE + APP_RECORDS_PAUSE_PER_RECORD * count;
        self.next
            .get_or_insert(self.made.map_or(now, |made| now.max(made + pause)));
    }

    /// Handles a record that has become the latest for its key. Returns whether nodes must remember
    /// the change across a restart, as they need not after the renewal of a lease.
    pub(super) fn handle_record(&mut self, record: &Record, now: Instant) -> bool {
        let is_of_application = record.body().kind.is_of_application();
        if is_of_application {
            self.handle_change(now);
        }
        is_of_application && (record.ttl().is_none() || record.is_tombstone())
    }
}

impl Directory {
    pub(crate) fn put_app_record(
        &mut self,
        name: &AppRecordName,
        value: &[u8],
        ttl: Option<Duration>,
        context: &Context<'_>,
        now: Instant,
    ) -> Result<(), AppRecordError> {
        if context.is_revoked {
            return Err(AppRecordError::Revoked);
        }
        if context.members.is_public(&self.own) {
            return Err(AppRecordError::Public);
        }
        self.must_have_room(name, value, ttl.is_some())?;

        let ttl_s = ttl.map(lease_ttl_s).transpose()?;
        let node = self.own;
        let key = key_of_app_record(node, name, ttl.is_some());
        let Some(ttl_s) = ttl_s else {
            let value = ByteVec::from(value.to_vec());
            let is_new = self.applications.own.insert(name.clone(), value.clone()) != Some(value);
            self.own_record_changed(name, is_new, context, now);
            // A lease with the same name would take precedence over this record.
            self.withdraw_app_lease(name, context, now);
            return Ok(());
        };

        let content = Content::AppRecord {
            node,
            name: name.clone(),
            value: value.to_vec(),
            is_leased: true,
        };
        self.publish_lease(&content, &key, ttl_s, BTreeMap::new(), context, now);
        // A permanent record with the same name would count again once the lease has ended.
        let was_permanent = self.applications.own.remove(name).is_some();
        self.own_record_changed(name, was_permanent, context, now);
        Ok(())
    }

    pub(crate) fn delete_app_record(
        &mut self,
        name: &AppRecordName,
        context: &Context<'_>,
        now: Instant,
    ) -> Result<(), AppRecordError> {
        if context.is_revoked {
            return Err(AppRecordError::Revoked);
        }
        let was_permanent = self.applications.own.remove(name).is_some();
        self.own_record_changed(name, was_permanent, context, now);
        if self.withdraw_app_lease(name, context, now) || was_permanent {
            Ok(())
        } else {
            Err(AppRecordError::NotFound(name.clone()))
        }
    }

    /// The latest snapshot of the application records.
    pub fn app_records(&self) -> &Arc<AppRecords> {
        &self.applications.current
    }

    /// The value of one of our permanent records, also before the next snapshot.
    pub fn own_app_record(&self, name: &AppRecordName) -> Option<&[u8]> {
        self.applications.own.get(name).map(|value| &value[..])
    }

    pub(crate) fn has_current_app_records(&self) -> bool {
        self.applications.next.is_none()
    }

    pub(crate) fn find_app_record(
        &mut self,
        name: &AppRecordName,
        context: &Context<'_>,
        now: Instant,
    ) -> bool {
        let name = LookupName::AppRecord(name.clone());
        self.knows(&name) || self.is_fresh(&name, now) || self.start_name_query(&name, context, now)
    }

    /// Publishes those of our permanent records that other nodes hold in another version, and
    /// withdraws those that we no longer have. Needed after a start, and when a peer returns a
    /// record of ours from before our state was lost.
    pub fn publish_app_records(&mut self, context: &Context<'_>, now: Instant) {
        let kinds = [Kind::AppRecord, Kind::Reservation].into_iter();
        let mut names = BTreeSet::new();
        let mut of_former_kind = vec![];
        for record in kinds.flat_map(|kind| self.registry.of_owner(kind, self.own)) {
            let Ok(name) = record.body().name.parse() else {
                continue;
            };
            if !record.is_tombstone() && record.key() != key_of_app_record(self.own, &name, false) {
                of_former_kind.push(record.key());
            }
            names.insert(name);
        }
        // Stored reservations from before their own kind are ordinary records.
        if !context.is_revoked {
            for key in &of_former_kind {
                self.withdraw(key, context, now);
            }
        }

        names.extend(self.applications.own.keys().cloned());
        names
            .iter()
            .for_each(|name| self.publish_app_record(name, context, now));
    }

    /// Publishes or withdraws a permanent record if other nodes hold another version of it.
    fn publish_app_record(&mut self, name: &AppRecordName, context: &Context<'_>, now: Instant) {
        if context.is_revoked {
            return;
        }

        let node = self.own;
        let key = key_of_app_record(node, name, false);
        let published = self
            .registry
            .get(&key)
            .filter(|record| !record.is_tombstone())
            .map(Record::app_value);

        match self.applications.own.get(name) {
            Some(own) if published != Some(&own[..]) => {
                let value = own.to_vec();
                let content = Content::AppRecord {
                    node,
                    name: name.clone(),
                    value,
                    is_leased: false,
                };
                self.publish_lease(&content, &key, 0, BTreeMap::new(), context, now);
            }
            None if published.is_some() => self.withdraw(&key, context, now),
            Some(_) | None => {}
        }

        self.lookups.check_own_names(now);
    }

    /// Writes and publishes a change of our permanent records.
    fn own_record_changed(
        &mut self,
        name: &AppRecordName,
        is_changed: bool,
        context: &Context<'_>,
        now: Instant,
    ) {
        self.push(DirectoryOutput::WriteAppRecords { is_changed });
        if is_changed {
            self.publish_app_record(name, context, now);
        }
    }

    /// Withdraws a leased record. Returns whether there was one.
    fn withdraw_app_lease(
        &mut self,
        name: &AppRecordName,
        context: &Context<'_>,
        now: Instant,
    ) -> bool {
        let key = key_of_app_record(self.own, name, true);
        let is_live = self.is_live(&key);
        if is_live {
            self.withdraw(&key, context, now);
        }
        is_live
    }

    fn is_live(&self, key: &Key) -> bool {
        self.registry
            .get(key)
            .is_some_and(|record| !record.is_tombstone())
    }

    /// Checks that an application record of this node fits into a record and into our quotas.
    ///
    /// # Errors
    /// [`AppRecordError`].
    pub fn must_have_room(
        &self,
        name: &AppRecordName,
        value: &[u8],
        is_leased: bool,
    ) -> Result<(), AppRecordError> {
        if name.as_str().len() + value.len() > APP_RECORD_LENGTH_MAX {
            return Err(AppRecordError::TooLong);
        }
        self.check_name_quotas(name, &key_of_app_record(self.own, name, is_leased))
    }

    /// Fails if a new record would exceed a quota. The namespace's quota protects the programs on
    /// this node from each other; that of all names is the one that other nodes enforce.
    fn check_name_quotas(&self, name: &AppRecordName, key: &Key) -> Result<(), AppRecordError> {
        if self.is_live(key) {
            return Ok(());
        }
        let namespace = format!("{}/", name.namespace());
        let kinds = Kind::all().filter(|kind| kind.is_of_application());
        let own = kinds.flat_map(|kind| self.registry.of_owner(kind, key.owner));
        let live = own
            .filter(|record| !record.is_tombstone())
            .map(|record| &record.body().name);
        let others = live.filter(|other| other.starts_with(&namespace) && *other != name.as_str());
        if others.count() >= NAMESPACE_RECORDS_MAX {
            return Err(AppRecordError::NamespaceFull(name.namespace().to_owned()));
        }
        if self.registry.next_sequence(key) == 1 && !self.registry.has_room(key.kind, key.owner) {
            return Err(AppRecordError::TooManyNames);
        }
        Ok(())
    }

    /// Our permanent records, for the state file.
    pub fn encoded_app_records(&self) -> Zeroizing<Vec<u8>> {
        let own = self.applications.own.iter();
        let records = own.map(|(name, value)| OwnAppRecord {
            name: name.clone(),
            value: value.clone(),
        });
        state::encode(&records.collect::<Vec<_>>())
    }

    /// Builds and publishes a new snapshot if one is due. It may equal the previous one, because
    /// callers wait for it.
    pub(super) fn run_app_records(&mut self, context: &Context<'_>, now: Instant) {
        if self.applications.next.is_none_or(|at| now < at) {
            return;
        }
        self.applications.next = None;
        self.applications.made = Some(now);
        let found = self.lookups.found_app_records().cloned().collect();
        let records = AppRecords::new(self.held_app_records(context), self.known_shard(), found);
        self.applications.current = Arc::new(records);
        self.push(DirectoryOutput::AppRecords(
            self.applications.current.clone(),
        ));
    }

    fn held_app_records(&self, context: &Context<'_>) -> Vec<AppRecord> {
        if context.is_revoked {
            return vec![];
        }
        let mut names: BTreeMap<NodeId, Option<&Name>> = BTreeMap::new();
        let kinds = Kind::all().filter(|kind| kind.is_of_application());
        let held = kinds.flat_map(|kind| self.registry.with_ends(kind));
        let mut records = vec![];
        for (record, expires) in held.filter(|(record, _)| !record.is_tombstone()) {
            let owner = record.body().owner;
            let name = names
                .entry(owner)
                .or_insert_with(|| Some(&context.members.credentials(&owner)?.name));
            if let Some(owner_name) = name.cloned() {
                records.push(AppRecord {
                    owner_name,
                    expires,
                    record: record.clone(),
                });
            }
        }
        records
    }
}

/// The time to live of a lease in seconds.
fn lease_ttl_s(ttl: Duration) -> Result<u32, AppRecordError> {
    let ttl_s = u32::try_from(ttl.as_secs()).ok();
    ttl_s
        .filter(|ttl_s| (TTL_S_MIN..=APP_LEASE_TTL_S_MAX).contains(ttl_s))
        .ok_or(AppRecordError::Ttl)
}
