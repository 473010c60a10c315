//! Commands of programs on this machine: application records, and lookups of names in shards of
//! other nodes.

use crate::app_record::AppRecords;
use crate::app_records::AppRecordError;
use crate::{Context, Directory};
use component::Clock;
use membership::Membership;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::record::AppRecordName;
use wire::{Name, NodeId};

/// The commands of the directory. Their effects wait in [`Directory::poll_output`].
pub struct DirectoryCommands<'a> {
    directory: &'a mut Directory,
    membership: &'a Membership,
    own_services: Box<dyn Fn() -> BTreeSet<Name> + 'a>,
    clock: Clock,
}

#[derive(Clone, Copy)]
pub struct DirectoryQueries<'a> {
    directory: &'a Directory,
}

/// The records that this node holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldView {
    /// Number of all records.
    pub records: usize,
    /// Number of service records and claims in our shard, including expired ones that we remember.
    /// They count towards `full_replication_max`.
    pub sharded: usize,
    /// The maximum for `sharded`. The node switches to a smaller shard above it.
    pub full_replication_max: usize,
    /// Number of shards that the services are split into, from this node's point of view.
    pub shards: u32,
    /// Whether we hold all records of our shard.
    pub is_complete: bool,
    /// Whether there are more records than we may hold, and too few other nodes to share them with.
    pub overflows: bool,
}

impl Directory {
    /// The commands. `own_services` returns the names that this node publishes under or claims.
    pub fn commands<'a>(
        &'a mut self,
        membership: &'a Membership,
        own_services: impl Fn() -> BTreeSet<Name> + 'a,
        clock: Clock,
    ) -> DirectoryCommands<'a> {
        DirectoryCommands {
            directory: self,
            membership,
            own_services: Box::new(own_services),
            clock,
        }
    }

    #[must_use]
    pub fn queries(&self) -> DirectoryQueries<'_> {
        DirectoryQueries { directory: self }
    }
}

impl DirectoryCommands<'_> {
    fn with<T>(
        &mut self,
        input: impl FnOnce(&mut Directory, &Context<'_>) -> T,
        now: Instant,
    ) -> T {
        let context = Context::new(self.membership, &self.own_services, self.clock, now);
        input(self.directory, &context)
    }

    /// Fetches and follows the addresses, links and reports of all members for ten minutes. In a large
    /// network, most nodes otherwise know only those of their peers. Returns whether they have arrived;
    /// call it again until they have.
    pub fn survey(&mut self, now: Instant) -> bool {
        self.with(|directory, context| directory.survey(context, now), now);
        self.directory.has_all_soft_state(now)
    }

    /// Publishes an application record, or replaces the one with this name. With a time to live, it
    /// ends after this time unless it is put again. Otherwise it is permanent, and written to disk
    /// before later outputs.
    ///
    /// Other nodes forward 20 changes a second of one node ([`registry::limits::GOSSIP_INTERVAL`]),
    /// including those of its services. Further ones spread by comparison, which takes some
    /// seconds.
    ///
    /// # Errors
    /// [`AppRecordError`]; nothing has changed then.
    pub fn put_record(
        &mut self,
        name: &AppRecordName,
        value: &[u8],
        ttl: Option<Duration>,
        now: Instant,
    ) -> Result<(), AppRecordError> {
        self.with(
            |directory, context| directory.put_app_record(name, value, ttl, context, now),
            now,
        )
    }

    /// Deletes an application record of this node. It ends on all nodes, including those that are
    /// offline now.
    ///
    /// # Errors
    /// [`AppRecordError::Revoked`] and [`AppRecordError::NotFound`].
    pub fn delete_record(
        &mut self,
        name: &AppRecordName,
        now: Instant,
    ) -> Result<(), AppRecordError> {
        self.with(
            |directory, context| directory.delete_app_record(name, context, now),
            now,
        )
    }

    /// Fetches the application records with this name from the nodes of its shard, if they are not
    /// all here. Within about two seconds, a snapshot follows for which
    /// [`AppRecords::is_complete_for`] this name. If none follows, no member that holds the name
    /// has answered. Gossip keeps the records up to date until 30 s after the last call. If more
    /// than [`wire::control::FOUND_MAX`] nodes have records with this name, only some of them are
    /// found.
    ///
    /// Returns false if too many lookups are in progress.
    pub fn find_record(&mut self, name: &AppRecordName, now: Instant) -> bool {
        self.with(
            |directory, context| directory.find_app_record(name, context, now),
            now,
        )
    }

    /// Looks up a service name, here or at members that hold its shard. The result is
    /// [`crate::DirectoryOutput::Found`], after at most two seconds. Returns false if too many
    /// lookups are in progress; there is no result then.
    pub fn find(&mut self, name: &Name, now: Instant) -> bool {
        self.with(|directory, context| directory.find(name, context, now), now)
    }
}

impl DirectoryQueries<'_> {
    /// Summary of the records that this node holds.
    #[must_use]
    pub fn held(self) -> HeldView {
        let registry = self.directory.registry();
        HeldView {
            records: registry.len(),
            sharded: registry.in_shard(),
            full_replication_max: registry.full_replication_max(),
            shards: 1 << registry.shard().depth(),
            overflows: registry.overflows(),
            is_complete: registry.shard().is_within(self.directory.known_shard()),
        }
    }

    /// Whether this node has a permanent record with this name and value.
    #[must_use]
    pub fn has_record(self, name: &AppRecordName, value: &[u8]) -> bool {
        self.directory.own_app_record(name) == Some(value)
    }

    /// The members that hold the soft state of all others, ordered by id; none in a small network.
    #[must_use]
    pub fn lighthouses(self) -> Vec<NodeId> {
        self.directory.lighthouses().collect()
    }

    /// Whether this node holds only its own soft state and that of its peers.
    #[must_use]
    pub fn is_leaf(self) -> bool {
        self.directory.is_leaf()
    }

    /// The application records that this node holds. Changes arrive as
    /// [`crate::DirectoryOutput::AppRecords`].
    #[must_use]
    pub fn app_records(self) -> Arc<AppRecords> {
        self.directory.app_records().clone()
    }

    /// Whether [`crate::DirectoryQueries::app_records`] contains all changes so far. If not,
    /// [`crate::DirectoryOutput::AppRecords`] follows soon.
    #[must_use]
    pub fn has_current_app_records(self) -> bool {
        self.directory.has_current_app_records()
    }
}
