//! The directory: all records that this node holds, how they spread, and how missing ones are
//! found.
//!
//! ```text
//! sessions, messages of peers, records to publish, lookups ─▶ handle_*
//! poll_output ─▶ messages to send, changed and expired records, files to write, results
//! ```
//!
//! * `records` verifies, merges and publishes records, and `leases` ends those that expire.
//! * `ephemeral` turns the records of ephemeral members into leases.
//! * `gossip` forwards new records to the neighbours that `neighbours` chooses.
//! * `sync` compares records with peers and finds those that got lost.
//! * `sharding` decides which shard this node holds, and `lookup` queries the nodes of other
//!   shards.
//! * `soft_state` decides whose addresses, links and reports this node holds in a large network, and
//!   `lighthouses` elects the members that hold all of them.
//! * `dozing` spares an idle node on a metered link the renewals of services.
//! * `app_records` publishes records of other programs.
//! * `commands` contains the public functions.
//! * `peers` stores the state of each peer, and keeps unlisted members of an open network at the
//!   edge of the gossip.
//!
//! The directory reads the content of a record only to decide how to store and forward it. The
//! other components apply it. [`Context`] contains everything that it reads from them.

mod app_record;
mod app_records;
mod commands;
mod dozing;
mod ephemeral;
mod gossip;
mod leases;
mod lighthouses;
pub mod limits;
mod lookup;
mod neighbours;
mod peers;
mod positions;
mod records;
mod sharding;
mod soft_state;
pub mod state;
mod sync;

pub use app_record::AppRecord;
pub use app_record::AppRecords;
pub use app_record::OwnAppRecord;
pub use app_records::AppRecordError;
pub use commands::DirectoryCommands;
pub use commands::DirectoryQueries;
pub use commands::HeldView;
pub use lighthouses::Candidacy;
pub use lookup::LookupAnswer;
pub use sharding::PathTerms;

use app_records::Applications;
use component::state::StateFile;
use component::{Clock, WaitReason};
use dozing::{Dozing, Renewals};
use ed25519_dalek::SigningKey;
use fastpath::DropReason;
use gossip::Gossip;
use keys::{Identity, Random};
use lighthouses::Lighthouses;
use lookup::Lookups;
use membership::{Members, Membership};
use neighbours::Neighbours;
use peers::DirectoryPeers;
use registry::Registry;
use sharding::Sharding;
use soft_state::SoftState;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;
use sync::Sync;
use wire::control::Message;
use wire::record::{Content, Key};
use wire::{Kind, Name, NodeId, Record};

/// The state of the other components, as far as the directory reads it.
pub struct Context<'a> {
    members: &'a Members,
    is_revoked: bool,
    /// Returns the service names that this node publishes under or claims.
    own_services: &'a dyn Fn() -> BTreeSet<Name>,
    /// The network time, in seconds since 1970.
    network_s: u64,
    /// This machine's own clock, in seconds since 1970.
    system_s: u64,
}

impl<'a> Context<'a> {
    /// The state at `now`.
    #[must_use]
    pub fn new(
        membership: &'a Membership,
        own_services: &'a dyn Fn() -> BTreeSet<Name>,
        clock: Clock,
        now: Instant,
    ) -> Self {
        Self {
            members: membership.members(),
            is_revoked: membership.is_revoked(),
            own_services,
            network_s: clock.network_s(now),
            system_s: clock.system_s(now),
        }
    }
}

/// One action. Actions must be carried out in order, before the next input.
#[derive(Debug, PartialEq, Eq)]
pub enum DirectoryOutput {
    /// Send a message to a peer, if there is a session.
    Send { to: NodeId, message: Message },
    /// Apply the content of a new record that cannot be withdrawn. It may still expire.
    Changed { content: Box<Content> },
    /// Apply a lease that has become the latest for its key. It may have to be written even if it
    /// changes no names.
    LeaseChanged {
        record: Record,
        content: Box<Content>,
        must_be_written: bool,
    },
    /// These leases have expired, or now belong to the shards of other nodes.
    LeasesEnded(Vec<Key>),
    /// A peer still has an outdated record of ours: publish the current state.
    Outdated(Key),
    /// Write a state file, at this time at the latest.
    Write { file: StateFile, at: Instant },
    /// Write the leases soon. A crash may lose this change.
    WriteLeases,
    /// Write our permanent application records at once, if they have changed or are not on disk
    /// yet.
    WriteAppRecords { is_changed: bool },
    /// Establish a session with a node that we want to query.
    NeedSession(NodeId),
    /// Establish a session with a node that may become a neighbour.
    NeedNeighbour(NodeId),
    /// We no longer hold the link state of this node.
    LinkStateDropped(NodeId),
    /// Review which sessions are needed, because our neighbours, lighthouses or shards have changed.
    ConnectionsChanged,
    /// The shard of which we hold all records may have changed.
    KnownShardChanged,
    /// We now hold all records of more names.
    NamesLearnt,
    /// A peer has the same records as we have.
    Agreed,
    /// A lookup of a service name has ended.
    LookedUp(Name),
    /// The result of `Directory::find`. It is not answered if no replica of the name's shard has
    /// answered.
    Found { name: Name, is_answered: bool },
    /// A new snapshot of the application records that we hold.
    AppRecords(Arc<AppRecords>),
    /// Count a dropped message or record.
    Dropped(DropReason),
}

/// The state of the directory.
pub struct Directory {
    own: NodeId,
    signing: SigningKey,
    /// The lowest sequence of this run.
    first_sequence: u64,
    started: Instant,
    /// Whether this node is shutting down.
    is_closing: bool,
    peers: DirectoryPeers,
    registry: Registry,
    sync: Sync,
    sharding: Sharding,
    dozing: Dozing,
    renewals: Renewals,
    soft_state: SoftState,
    lighthouses: Lighthouses,
    lookups: Lookups,
    gossip: Gossip,
    /// Limits how often new records of public members are accepted.
    public_rate: registry::RateLimiter,
    neighbours: Neighbours,
    applications: Applications,
    outputs: VecDeque<DirectoryOutput>,
}

impl Directory {
    /// An empty directory. Up to `full_replication_max` sharded records, it holds all of them.
    pub fn new(
        identity: &Identity,
        full_replication_max: usize,
        app_records: Vec<OwnAppRecord>,
        random: &mut Random,
        now: Instant,
    ) -> Self {
        let own = identity.node();
        Self {
            own,
            signing: identity.signing.clone(),
            first_sequence: (identity.starts << 32) + identity.head_start_s,
            started: now,
            is_closing: false,
            peers: DirectoryPeers::new(own),
            registry: Registry::of_node(own, full_replication_max),
            sync: Sync::new(now),
            sharding: Sharding::new(now),
            dozing: Dozing::default(),
            renewals: Renewals::default(),
            soft_state: SoftState::new(now),
            lighthouses: Lighthouses::default(),
            lookups: Lookups::new(random.u64()),
            gossip: Gossip::default(),
            public_rate: registry::RateLimiter::default(),
            neighbours: Neighbours::new(own, random.u64(), now),
            applications: Applications::new(app_records, now),
            outputs: VecDeque::new(),
        }
    }

    /// All records that this node holds.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The neighbours that exchange gossip with us.
    pub fn neighbours(&self) -> &Neighbours {
        &self.neighbours
    }

    /// Deletes a record here, without telling other nodes.
    pub fn forget(&mut self, key: &Key) {
        self.registry.forget(key);
    }

    /// Deletes all records of one kind that a node owns, without telling other nodes.
    pub fn forget_owner(&mut self, kind: Kind, owner: NodeId) {
        self.registry.forget_owner(kind, owner);
    }

    /// Compares records with peers soon, because we may accept some that we have refused.
    pub fn handle_members_changed(&mut self, now: Instant) {
        if !self.peers.is_alone() {
            self.sync.handle_new_record(now);
        }
    }

    /// Schedules a new snapshot of the application records.
    pub fn app_records_changed(&mut self, now: Instant) {
        self.applications.handle_change(now);
    }

    /// Does what is due. It may be called at any time.
    pub fn handle_timeout(&mut self, context: &Context<'_>, random: &mut Random, now: Instant) {
        self.run_sync(random, now);
        self.run_neighbours(random, now);
        self.run_sharding(context, now);
        self.run_gossip(now);
        self.run_leases(context, now);
        self.run_lookups(context, now);
        self.run_app_records(context, now);
    }

    /// When to call [`Directory::handle_timeout`], and why.
    pub fn deadline(&self) -> Option<(Instant, WaitReason)> {
        let deadlines = [
            (self.sync.next, WaitReason::Sync),
            (self.neighbours_deadline(), WaitReason::Neighbours),
            (self.sharding.next, WaitReason::Shard),
            (self.gossip.next, WaitReason::Gossip),
            (self.lease_deadline(), WaitReason::Lease),
            (self.lookups.deadline(), WaitReason::Find),
            (self.applications.next, WaitReason::AppRecords),
        ];
        deadlines
            .into_iter()
            .filter_map(|(at, reason)| Some((at?, reason)))
            .min_by_key(|(at, _)| *at)
    }

    /// Returns the next action. Call it after each input, until there is none.
    pub fn poll_output(&mut self) -> Option<DirectoryOutput> {
        self.outputs.pop_front()
    }

    fn push(&mut self, output: DirectoryOutput) {
        self.outputs.push_back(output);
    }

    fn send(&mut self, to: &NodeId, message: Message) {
        self.push(DirectoryOutput::Send { to: *to, message });
    }

    /// Sends a record that we hold, with its age.
    fn send_held(&mut self, to: &NodeId, record: &Record, now: Instant) {
        self.send_record(to, record, self.age_s(record, now));
    }

    /// Sends a record to a peer if it can read it and may have it.
    pub(crate) fn send_record(&mut self, to: &NodeId, record: &Record, age_s: Option<u32>) {
        if self.peers.audience(to).includes(record) {
            self.send(
                to,
                Message::Record {
                    bytes: record.bytes().to_vec().into(),
                    age_s,
                },
            );
        }
    }
}

#[cfg(test)]
mod tests;
