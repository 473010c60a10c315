//! A Node's requests to its environment, and the events that it reports.

use component::state::StateFile;
use component::{Event, WaitReason};
use directory::AppRecords;
use fastpath::Tables;
use naming::HostedGuests;
use overlay::Io;
use registry::Zone;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use wire::Name;
use zeroize::Zeroizing;

/// One action. Actions must be carried out in order; [`Output::Wait`] comes only when the queue is
/// empty.
pub enum Output {
    /// Do this on a socket, a stream or the interface.
    Io(Io),
    /// Give this snapshot to the workers before any later output is carried out.
    Publish(Arc<Tables>),
    /// Send a copy of a packet to each of these peers, with [`fastpath::outbound_copy`].
    Broadcast {
        /// The packet, with all its checksums.
        packet: Vec<u8>,
        /// Positions in the tables.
        peers: Vec<usize>,
    },
    /// Write a state file, then report the result through [`super::Node::handle_persisted`].
    /// Actions that depend on the write wait for that.
    Persist {
        file: StateFile,
        /// If 0, `bytes` replace the content. Otherwise they are appended, and the write must fail
        /// unless the content has exactly this size.
        offset: usize,
        /// The new bytes.
        bytes: Zeroizing<Vec<u8>>,
        /// Identifies this write.
        ticket: u64,
    },
    /// A request about a user's device has ended.
    Answered {
        /// From [`crate::UserCommands::ask`].
        ticket: u64,
        result: Result<users::Granted, component::CommandError>,
    },
    /// Our own mesh addresses have changed.
    Addresses(Vec<IpAddr>),
    /// The current guests. The tunnels of all others must be closed at once.
    Guests(HostedGuests),
    /// The host's routes for subnets have changed.
    Routes(naming::HostRoutes),
    /// The zone has changed. An earlier [`Output::Publish`] has the routes and filters for its
    /// names.
    Zone(Arc<Zone>),
    /// The application records that we hold, after a possible change.
    AppRecords(Arc<AppRecords>),
    /// The result of [`crate::DirectoryCommands::find`].
    Found {
        name: Name,
        /// A zone that contains the service, or is empty if it does not exist; `None` if no replica
        /// of its shard has answered.
        zone: Option<Arc<Zone>>,
    },
    /// Verify these proofs of decisions from before the ledger, with
    /// [`crate::MembershipCommands::extend_legacy`].
    Proofs(Vec<minicbor::bytes::ByteVec>),
    /// A state change, for the log.
    Event(Event),
    /// Nothing to do until the deadline.
    Wait(Instant, WaitReason),
}
