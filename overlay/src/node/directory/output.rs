//! Requests from the directory to the other components.

use crate::app_record::AppRecords;
use crate::drops::DropReason;
use crate::state::StateFile;
use std::sync::Arc;
use std::time::Instant;
use wire::control::Message;
use wire::record::{Content, Key};
use wire::{Name, NodeId, Record};

/// One action. Actions must be carried out in order, before the next input.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::node) enum DirectoryOutput {
    /// Send a message to a peer, if there is a session.
    Send {
        /// The peer.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Apply the content of a new record that is not a lease.
    Changed(Box<Content>),
    /// Apply a lease that has become the latest for its key.
    LeaseChanged(Box<ChangedLease>),
    /// These leases have expired, or now belong to the shards of other nodes.
    LeasesEnded(Vec<Key>),
    /// A peer still has an outdated record of ours: publish the current state.
    Outdated(Key),
    /// Write a state file, at this time at the latest.
    Write {
        /// The file.
        file: StateFile,
        /// The deadline.
        at: Instant,
    },
    /// Write our permanent application records at once, if they have changed or are not on disk yet.
    WriteAppRecords {
        /// Whether they have changed.
        is_changed: bool,
    },
    /// Establish a session with a node that we want to query.
    NeedSession(NodeId),
    /// Establish a session with a node that may become a neighbour.
    NeedNeighbour(NodeId),
    /// Review which sessions are needed, because our neighbours or shards have changed.
    ConnectionsChanged,
    /// The shard of which we hold all records may have changed.
    KnownShardChanged,
    /// We now hold all records of more names.
    NamesLearnt,
    /// A peer has the same records as we have.
    Agreed,
    /// A lookup of a service name has ended.
    LookedUp(Name),
    /// The result of [`super::Directory::find`].
    Found {
        /// The name.
        name: Name,
        /// Whether we know all records of the name. If not, no replica of its shard has answered.
        is_answered: bool,
    },
    /// A new snapshot of the application records that we hold.
    AppRecords(Arc<AppRecords>),
    /// Count a dropped message or record.
    Dropped(DropReason),
}

/// A lease that has become the latest for its key.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::node) struct ChangedLease {
    /// The lease.
    pub(in crate::node) record: Record,
    /// Its content.
    pub(in crate::node) content: Content,
    /// Whether it must be written even if it changes no names.
    pub(in crate::node) must_be_written: bool,
}
