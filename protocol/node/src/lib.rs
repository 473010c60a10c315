//! The Node: one state machine that makes every decision except what to do with a single packet.
//!
//! ```text
//! new(params, now)                  handle_slow, handle_packet, …               inputs for several components
//! poll_output(now) ─▶ Output        naming_mut().publish, peering_mut().ping, …   commands and inputs of one
//!                                   naming().zone, membership().select, …       its queries
//! ```
//!
//! Bytes, time and a seed go in; bytes and deadlines come out. The Node must never read a clock,
//! draw entropy or do I/O.
//!
//! Each component is a crate that owns its state: [`overlay`] for peering, [`membership`],
//! [`directory`], [`naming`], [`access`], [`certificates`], [`presence`] and [`users`]. It gets its
//! input and a view of the components that it reads, and queues its outputs. This crate adds only
//! what concerns several of them:
//!
//! * `components` builds those views, and `router` passes the outputs on through one queue.
//! * `inputs` has the inputs of the caller, and `lifecycle` the start and the shutdown.
//! * `commands` has the commands that change several components, and `transaction` groups them.
//! * `status` and `actions` describe the whole Node to people.
//!
//! The effects of a command on other components are complete at the next [`Node::poll_output`].

mod actions;
mod commands;
mod components;
#[doc(hidden)]
pub mod fixture;
mod inputs;
mod lifecycle;
pub mod limits;
mod output;
mod router;
pub mod state;
mod status;
mod transaction;

pub use access::{AccessQueries, Exposure, MachinePolicy, PolicyView, RegoRequest, add_service};
pub use actions::Action;
pub use certificates::{Certificate, CertificatesQueries, SavedCertificates, x509};
pub use commands::{AccessCommands, CertificatesCommands, GuestRevocation, NamingCommands};
pub use component::{Clock, CommandError, Event, PeerState, Selected, WaitReason};
pub use dht::session::{Event as DhtEvent, Request as DhtRequest, State as DhtState};
pub use directory::{
    AppRecord, AppRecordError, AppRecords, DirectoryCommands, DirectoryQueries, HeldView,
    OwnAppRecord,
};
pub use fastpath::{
    ByFamily, DropReason, Drops, PeerRow, PeerShared, Port, ReplayWindow, Routes, ServicePolicy,
    ShapingFigures, Tables, VwireEnd, VwirePath, WINDOW,
};
pub use inputs::Caller;
pub use keys::{Identity, Secrets};
pub use ledger::Sso;
pub use membership::{
    AdmissionView, Dependants, Dismissal, InviteRequest, InviteState, InviteView, JoinError,
    JoinOutput, Joiner, LoginMethod, LoginPrompt, MembershipCommands, MembershipQueries,
    RendezvousParams, RendezvousStep, Renewal, RoleChange, found, found_open, log,
};
pub use naming::{
    Consent, ExitChoice, ExitParams, ExitState, ExitView, Fenced, Guest, GuestRequest,
    HostAddresses, HostNetworks, HostRoutes, HostedGuest, HostedGuests, NameReservation,
    NameStatus, NamingQueries, PublishError, PublishedService, RouteRefusal, RouteState, RouteView,
    RouterView, WhoIs,
};
pub use nat::{
    Diversion, HOPS_MAX, MTU_ASSUMED, MTU_MAX, MTU_MIN, Mtu, Remote, SocketId, UPLINKS_MAX, stun,
};
pub use output::Output;
pub use overlay::{
    AnchorView, Carriers, Counter, DhtView, DialStreams, Handshakes, HopParams, Io, Ipv6View,
    MeshNode, MeshView, Netcheck, Observed, PathView, PeerView, PeeringCommands, PeeringQueries,
    PortMappingView, Reach, ShapingParams, ShapingState, ShapingView, StreamAddress, TrafficStats,
    Why, WhyAttempt, describe_nat,
};
pub use presence::{MachineDetails, MachineView, Presence, PresenceCommands, PresenceQueries};
pub use problem::CertificateError;
pub use registry::claim::OwnershipBasis;
pub use registry::limits::GUEST_ANSWER_TTL_S_MAX;
pub use registry::zone::{Instance, Zone, ZoneNode, ZoneService};
pub use registry::zone_change::{ZoneChange, changes};
pub use registry::{Sequence, ZoneGuest};
pub use routing::range::{RangeError, choose_ipv4_range, choose_large_ipv4_range};
pub use status::View;
pub use users::{
    CertificateRequest, Granted, GuestPlan, HostingRequest, LoginOutcome, LoginSession, LoginTask,
    LoginWork, SshLogin, Tokens, UserCommands, UserOutcome, UserQueries, UserView, VerifiedToken,
};
pub use wire::service::{
    HealthCheck, HealthCheckError, Host, HttpPath, Sharing, Target, TargetError, machine_address,
};

use access::Access;
use certificates::Certificates;
use component::due;
use directory::Directory;
use directory::state::{Leases, StoredRecords};
use keys::Random;
use ledger::{Legacy, StoredLedger};
use membership::Membership;
use membership::state::{IssuedInvite, Network};
use naming::Naming;
use overlay::Peering;
use presence::{LastSeen, Sightings};
use router::{Queue, StateFiles, TableState};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use users::Users;
use wire::Revisions;
use wire::enrolment::Contact;
use wire::handshake::Suite;

/// The initial state and the settings of a Node.
pub struct Params {
    /// The node's keys. `starts` must already be incremented and on disk.
    pub identity: Identity,
    /// Its membership.
    pub network: Network,
    pub ledger: StoredLedger,
    /// The decisions from before the ledger.
    pub legacy: Legacy,
    /// Invites that it issued.
    pub invites: Vec<IssuedInvite>,
    /// Records that it held.
    pub records: StoredRecords,
    /// Addresses at which it reached its peers.
    pub contacts: Vec<Contact>,
    /// Services that the user has published on this node.
    pub published_services: Vec<PublishedService>,
    /// WireGuard guests that it hosts.
    pub guests: Vec<Guest>,
    /// Permanent application records of programs on this node.
    pub app_records: Vec<OwnAppRecord>,
    /// Its state of the leases.
    pub leases: Leases,
    /// When other machines were last online.
    pub last_seen: Vec<LastSeen>,
    /// Age at which a session is replaced ([`overlay::limits::REKEY_AFTER`] unless configured).
    pub rekey_after: Duration,
    /// Ciphers that are fast on this machine, best first.
    pub suites: Vec<Suite>,
    /// Protocol revisions that the node speaks. Use [`Revisions::OURS`], except to imitate
    /// another version.
    pub revisions: Revisions,
    /// Settings for relaying circuits of other members.
    pub hop: HopParams,
    /// Settings for forwarding other members' internet traffic, as an exit.
    pub exit: ExitParams,
    /// Up to this many sharded records, the node holds all of them; beyond that only its shard
    /// ([`registry::limits::FULL_REPLICATION_MAX`] unless configured).
    pub full_replication_max: usize,
    /// When to dial peers over TCP.
    pub streams: DialStreams,
    /// Largest MTU that the interface may get, in bytes. Path MTU discovery probes no further.
    pub mtu_max: u16,
    /// UDP port of [`nat::SocketId::TEST`].
    pub test_port: u16,
    /// 32 bytes of entropy.
    pub seed: [u8; 32],
    /// The system clock, in seconds since 1970.
    pub unix_s: u64,
}

/// The state machine of one node.
pub struct Node {
    identity: Identity,
    clock: Clock,
    random: Random,
    drops: Arc<Drops>,
    queue: Queue,
    outputs: VecDeque<Output>,
    /// Names and records. They are returned after the tables, because a program may connect to a
    /// new address at once.
    outputs_for_programs: VecDeque<Output>,
    files: StateFiles,
    tables: TableState,
    peering: Peering,
    directory: Directory,
    membership: Membership,
    naming: Naming,
    access: Access,
    /// `None` until [`CertificatesCommands::start_certificates`].
    certificates: Option<Certificates>,
    sightings: Sightings,
    users: Users,
}

impl Node {
    /// Returns the next action. Call it after each input, or batch of inputs, until it returns
    /// [`Output::Wait`].
    pub fn poll_output(&mut self, now: Instant) -> Output {
        self.route(now);
        if self.outputs.is_empty() && self.outputs_for_programs.is_empty() {
            self.run_timers(now);
        }
        loop {
            if self.outputs.is_empty() && self.tables_are_old() {
                self.publish_tables(now);
            }
            if let Some(output) = self
                .outputs
                .pop_front()
                .or_else(|| self.outputs_for_programs.pop_front())
            {
                return output;
            }
            let (deadline, reason) = self.next_deadline(now);
            if deadline > now {
                return Output::Wait(deadline, reason);
            }
            // Work for one deadline has made another one due.
            self.run_timers(now);
        }
    }

    /// When the next regular review is due. The caller can do its own routine work whenever this
    /// has changed, so that both share one wake-up.
    #[must_use]
    pub fn next_review(&self) -> Instant {
        self.membership.next_review()
    }

    /// Counters of dropped packets, shared with the workers.
    #[must_use]
    pub fn drops(&self) -> Arc<Drops> {
        self.drops.clone()
    }

    /// Does everything that is due. It is called at every poll, so each part must cost little if
    /// nothing is due.
    ///
    /// Changes of members and neighbours decide which sessions are needed, and names depend on all
    /// of them.
    fn run_timers(&mut self, now: Instant) {
        self.with_membership(
            |membership, context| membership.handle_timeout(context, now),
            now,
        );
        self.call_directory(
            |directory, context, random| directory.handle_timeout(context, random, now),
            now,
        );
        self.run_peering(now);
        self.apply_postponed_changes(now);
        self.run_naming(now);
        self.run_access(now);
        self.run_certificates(now);
        self.users_mut().handle_timeout(now);
        self.route(now);
        self.send_broadcasts(now);
        self.write_files(now);
    }

    /// The earliest deadline and its reason.
    fn next_deadline(&mut self, now: Instant) -> (Instant, WaitReason) {
        let deadlines = [
            self.membership.deadline(),
            self.directory.deadline(),
            self.peering_mut().deadline(now),
            self.naming.deadline(),
            self.access.deadline(),
            self.users.deadline(),
            due(
                self.certificates.as_ref().map(Certificates::deadline),
                WaitReason::Certificates,
            ),
            self.tables.deadline(),
            self.files.deadline(),
        ];
        let next = deadlines.into_iter().flatten().min_by_key(|(at, _)| *at);
        next.expect("the review of credentials is always due at some time")
    }
}
