//! The Node: one state machine that makes every decision except what to do with a single packet.
//!
//! ```text
//! new(params, now)                  handle_slow          input that a worker could not decide
//!                                   handle_persisted     the result of a write
//! poll_output(now) ─▶ Output        naming_mut().publish, peering_mut().ping, …   commands and inputs of one component
//!                                   naming().zone, status().view, …               its queries
//! ```
//!
//! Bytes, time and a seed go in; bytes and deadlines come out. The Node must never read a clock,
//! draw entropy or do I/O.
//!
//! `Node` itself only passes events between its components, in `router`. Each component is one
//! folder with its state, its commands and its queries, so a new command adds no method to `Node`.
//! Six of them are state machines of their own, which can be tested alone: events go in, and they
//! return what the Node must do. They never call each other.
//!
//! * `peering`: sessions, and paths to other nodes. It borrows `transport`, the tables of peers and
//!   circuits.
//! * `directory`: records, and how they spread.
//! * `membership`: the ledger, enrolments and network secrets.
//! * `naming`: names, services, guests, and routes to subnets and exits.
//! * `access`: the access policy, the owner's inbound filter, and the workers' filters.
//! * `certificates`: the certificates of mesh names.
//!
//! `broadcast` chooses the peers that get a broadcast, `presence` tells which machines are online,
//! and `clock` agrees on the date with peers. `status` describes the whole Node to people, and
//! changes nothing.
//!
//! The commands of membership are still methods of `Node`, in `administration`, `invites`, `roles`,
//! `dependants`, `root_key`, `open` and `ephemeral`. `command` contains the errors of all commands.

mod actions;
mod administration;
mod broadcast;
mod clock;
mod commands;
mod dependants;
mod ephemeral;
mod invites;
mod legacy;
pub mod limits;
mod logins;
mod open;
mod output;
mod presence;
mod roles;
mod root_key;
mod router;
mod shutdown;
pub mod state;
mod status;
mod transaction;
mod users;

pub use access::{Exposure, PolicyView, RegoRequest, add_service};
pub use actions::Action;
pub use broadcast::{BroadcastCommands, BroadcastQueries};
pub use certificates::{Certificate, SavedCertificates, x509};
pub use clock::{ClockCommands, ClockQueries};
pub use commands::access::reports::MachinePolicy;
pub use commands::access::{AccessCommands, AccessQueries};
pub use commands::certificates::{CertificatesCommands, CertificatesQueries};
pub use commands::directory::{DirectoryCommands, DirectoryQueries};
pub use commands::naming::guest_removal::GuestRevocation;
pub use commands::naming::whois::WhoIs;
pub use commands::naming::{NamingCommands, NamingQueries};
pub use commands::peering::{PeeringCommands, PeeringQueries};
pub use component::{CommandError, Event, PeerState, Selected, WaitReason};
pub use dependants::Dependants;
pub use dht::session::{Event as DhtEvent, Request as DhtRequest, State as DhtState};
pub use directory::{AppRecord, AppRecordError, AppRecords, OwnAppRecord};
pub use fastpath::{
    ByFamily, DropReason, Drops, PeerRow, PeerShared, Port, ReplayWindow, Routes, ServicePolicy,
    ShapingFigures, Tables, VwireEnd, VwirePath, WINDOW,
};
pub use keys::{Identity, Secrets};
pub use ledger::Sso;
pub use logins::{
    LoginCommands, LoginOutcome, LoginQueries, LoginSession, LoginTask, LoginWork, Tokens,
    VerifiedToken,
};
pub use membership::{
    Dismissal, InviteRequest, InviteState, InviteView, JoinError, JoinOutput, Joiner, LoginMethod,
    LoginPrompt, RendezvousParams, RendezvousStep, Renewal, found, found_open, log,
};
pub use naming::{
    Consent, ExitChoice, ExitParams, ExitState, ExitView, Fenced, Guest, GuestRequest,
    HostAddresses, HostNetworks, HostRoutes, HostedGuest, HostedGuests, NameReservation,
    NameStatus, PublishError, PublishedService, RouteRefusal, RouteState, RouteView, RouterView,
};
pub use nat::{
    Diversion, HOPS_MAX, MTU_ASSUMED, MTU_MAX, MTU_MIN, Mtu, Remote, SocketId, UPLINKS_MAX, stun,
};
pub use open::AdmissionView;
pub use output::Output;
pub use overlay::{
    Carriers, Counter, DialStreams, Handshakes, HopParams, Io, ShapingParams, ShapingState,
    ShapingView, StreamAddress, TrafficStats,
};
pub use presence::{MachineDetails, MachineView, Presence, PresenceCommands, PresenceQueries};
pub use problem::CertificateError;
pub use registry::claim::OwnershipBasis;
pub use registry::limits::GUEST_ANSWER_TTL_S_MAX;
pub use registry::zone::{Instance, Zone, ZoneNode, ZoneService};
pub use registry::zone_change::{ZoneChange, changes};
pub use registry::{Sequence, ZoneGuest};
pub use roles::RoleChange;
pub use routing::range::{RangeError, choose_ipv4_range, choose_large_ipv4_range};
pub use status::{
    AnchorView, DhtView, HeldView, Ipv6View, MeshNode, MeshView, Netcheck, Observed, PathView,
    PeerView, PortMappingView, Reach, StatusQueries, View, Why, WhyAttempt, describe_nat,
};
pub use users::{
    CertificateRequest, Granted, GuestPlan, HostingRequest, SshLogin, UserCommands, UserOutcome,
    UserQueries, UserView,
};
pub use wire::service::{
    HealthCheck, HealthCheckError, Host, HttpPath, Sharing, Target, TargetError, machine_address,
};

use crate::presence::sightings::LastSeen;
use access::Access;
use clock::Clock;
use component::due;
use directory::Directory;
use directory::state::{Leases, StoredRecords};
use fastpath::SlowInput;
use keys::Random;
use ledger::{Legacy, StoredLedger};
use membership::Membership;
use membership::state::{IssuedInvite, Network};
use naming::Naming;
use nat::Source;
use overlay::{Peering, Transport};
use router::{Queue, StateFiles, TableState};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::enrolment::Contact;
use wire::handshake::Suite;
use wire::{Record, Revisions};
use zeroize::Zeroize;

/// The initial state and the settings of a Node.
pub struct Params {
    /// The node's keys. `starts` must already be incremented and on disk.
    pub identity: Identity,
    /// Its membership.
    pub network: Network,
    /// Its ledger.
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

impl Params {
    fn for_peering(&self) -> overlay::Params<'_> {
        overlay::Params {
            identity: &self.identity,
            secrets: &self.network.secrets,
            rekey_after: self.rekey_after,
            suites: &self.suites,
            revisions: self.revisions,
            hop: self.hop,
            streams: self.streams,
            mtu_max: self.mtu_max,
            test_port: self.test_port,
            seed: &self.seed,
        }
    }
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
    transport: Transport,
    peering: Peering,
    directory: Directory,
    membership: Membership,
    naming: Naming,
    access: Access,
    /// `None` until [`crate::commands::certificates::CertificatesCommands::start_certificates`].
    certificates: Option<certificates::Certificates>,
    broadcasts: broadcast::Broadcasts,
    sweep: open::Sweep,
    sightings: presence::Sightings,
    requests: users::Requests,
    logins: logins::Logins,
}

impl Node {
    /// Creates a Node. At the first poll it starts handshakes with the known peers that it wants to
    /// keep.
    #[must_use]
    pub fn new(mut params: Params, now: Instant) -> Self {
        let root = *params.network.chain.root();
        params.network.secrets.add_permanent(&root);
        let mut random = Random::new(params.seed);
        params.seed.zeroize();
        // The serial starts at the current time in seconds, so that it also grows across restarts.
        let zone = Zone {
            serial: params.unix_s as u32,
            ..Zone::empty(params.network.name.clone(), params.identity.node())
        };
        let directory = Directory::new(
            &params.identity,
            params.full_replication_max,
            params.app_records.clone(),
            &mut random,
            now,
        );
        let peering = Peering::new(&params.for_peering(), &mut random, now);
        let membership = Membership::new(
            params.network.clone(),
            &params.ledger,
            params.legacy.clone(),
            params.invites.clone(),
            &mut random,
            now,
        );
        let files = StateFiles::new(&params, &membership.members().ledger);
        // The bytes are freed before anything else is built.
        drop((params.ledger, params.legacy));

        let mut node = Self {
            clock: Clock::new(params.unix_s, now),
            random,
            drops: Arc::default(),
            queue: Queue::default(),
            outputs: VecDeque::new(),
            outputs_for_programs: VecDeque::new(),
            files,
            tables: TableState::default(),
            transport: Transport::default(),
            peering,
            directory,
            access: Access::new(
                open::required_policy(&params.network),
                params.revisions.highest(),
                now,
            ),
            certificates: None,
            broadcasts: broadcast::Broadcasts::default(),
            sweep: open::Sweep::default(),
            sightings: presence::Sightings::new(&params.last_seen),
            requests: users::Requests::default(),
            logins: logins::Logins::default(),
            membership,
            naming: Naming::new(
                zone,
                params.published_services,
                params.guests,
                params.exit,
                now,
            ),
            identity: params.identity,
        };

        node.naming_mut()
            .handle_host_networks(HostNetworks::default(), None);
        node.restore(params.records.records, params.leases, &params.contacts, now);
        node
    }

    fn restore(
        &mut self,
        records: Vec<Record>,
        mut leases: Leases,
        contacts: &[Contact],
        now: Instant,
    ) {
        if self.members().is_open() {
            self.membership
                .restore_places(leases.places.take(), self.random.u32());
            self.report_listing(self.identity.node(), now);
        }
        if self.membership.is_public() {
            self.directory.handle_public(self.identity.node());
        }

        self.review_size(now);
        self.restore_records(records, now);
        self.with_directory(
            |directory, context| directory.restore_leases(leases, context, now),
            now,
        );

        for contact in contacts {
            self.peering_mut()
                .learn_contact(contact, Source::Remembered, now);
        }

        self.remove_ended_ephemerals(now);
        self.announce(now);
        self.with_naming(|naming, context| naming.publish_guest_records(context), now);
        self.with_directory(
            |directory, context| directory.publish_app_records(context, now),
            now,
        );

        let known = self.directory.known_shard();
        let system_s = self.clock.system_s(now);
        // Callers may read the zone before the first poll. The next one is due without a pause.
        self.with_naming(
            |naming, context| naming.make_zone(context, known, system_s),
            now,
        );

        self.run_access(now);
        self.access_mut().report_policy(now);
        self.start_open_network(now);
        self.review_legacy(now);

        // The caller starts with the current state, but changes must still reach the disk.
        self.postpone_writes(now);
        self.outputs_for_programs.clear();
        self.naming.resend_routes();
    }

    fn restore_records(&mut self, records: Vec<Record>, now: Instant) {
        self.with_membership(
            |membership, context| membership.store_first_entries(context),
            now,
        );
        for record in records {
            self.with_directory(
                |directory, context| directory.restore(&record, context, now),
                now,
            );
        }

        // We have no member record of a machine that has never run.
        self.refresh_peers(now);
    }

    /// Handles input that a worker could not decide.
    pub fn handle_slow(&mut self, input: SlowInput, remote: Remote, now: Instant) {
        match input {
            SlowInput::Datagram(bytes) => self.consume_datagram(&bytes, remote, now),
            SlowInput::Control { session, message } => {
                if let Some(node) = self.session_used(session, remote, now) {
                    self.consume_control(node, &message, remote, now);
                }
            }
            SlowInput::Answer(bytes) => {
                self.with_peering(|_, context| context.transport.transmit(remote, bytes), now);
            }
            SlowInput::HopBudgetExhausted => self.peering.relay.refill_budgets(now),
            SlowInput::ExitBudgetExhausted { peer } => {
                if let Some(node) = self.transport.peers.at(peer) {
                    self.naming.handle_exhausted_budget(node, now);
                }
            }
            SlowInput::Rejected {
                session,
                packet,
                reason,
            } => {
                self.drops.count(reason);
                // A rejected packet may also stand in for a notice: it can be the first use of its
                // session, or come from a new address.
                if let Some(node) = self.session_used(session, remote, now) {
                    self.answer_rejected(&node, packet, now);
                }
            }
            SlowInput::Stalled { peer } => {
                if let Some(peer) = self
                    .transport
                    .peers
                    .at(peer)
                    .and_then(|node| self.transport.peers.get_mut(&node))
                {
                    peer.paths.handle_stall(false, now);
                }
            }
            SlowInput::Notice { session } => {
                self.session_used(session, remote, now);
            }
        }
    }

    /// Counters of dropped packets, shared with the workers.
    #[must_use]
    pub fn drops(&self) -> Arc<Drops> {
        self.drops.clone()
    }

    /// Applies changed settings: the age at which sessions are rekeyed, the limits for relaying,
    /// and those for exit traffic.
    pub fn handle_settings(
        &mut self,
        rekey_after: Duration,
        hop: HopParams,
        exit: ExitParams,
        now: Instant,
    ) {
        self.peering.sessions.rekey_after = rekey_after;
        if self.peering.relay.set_params(hop) {
            self.peering
                .link_states
                .handle_change(&mut self.transport.peers, now);
        }
        self.naming.handle_exit_params(exit);
    }

    /// Returns the next action. Call it after each input, or batch of inputs, until it returns
    /// [`Output::Wait`].
    pub fn poll_output(&mut self, now: Instant) -> Output {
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
        self.access.inbound.age_flows(now);
        self.broadcast_mut().send_broadcasts(now);
        self.write_files(now);
    }

    /// The earliest deadline and its reason.
    fn next_deadline(&mut self, now: Instant) -> (Instant, WaitReason) {
        let deadlines = [
            self.membership.deadline(),
            self.directory.deadline(),
            self.with_peering(|peering, context| peering.deadline(context, now), now),
            self.naming.deadline(),
            self.access.deadline(),
            self.requests.deadline(),
            due(
                self.certificates
                    .as_ref()
                    .map(|certificates| certificates.next_round),
                WaitReason::Certificates,
            ),
            due(self.tables.postponed, WaitReason::Zone),
            due(self.files.due.values().min().copied(), WaitReason::Persist),
        ];
        let next = deadlines.into_iter().flatten().min_by_key(|(at, _)| *at);
        next.expect("the review of credentials is always due at some time")
    }
}

/// The components. A command borrows the whole Node, so that its effects reach the other components
/// before it returns.
impl Node {
    /// Sessions, paths, and the ways to find peers.
    #[must_use]
    pub fn peering(&self) -> PeeringQueries<'_> {
        PeeringQueries { node: self }
    }

    /// Like [`Node::peering`], for changes.
    pub fn peering_mut(&mut self) -> PeeringCommands<'_> {
        PeeringCommands { node: self }
    }

    /// Application records, and lookups of names.
    #[must_use]
    pub fn directory(&self) -> DirectoryQueries<'_> {
        DirectoryQueries { node: self }
    }

    /// Like [`Node::directory`], for changes.
    pub fn directory_mut(&mut self) -> DirectoryCommands<'_> {
        DirectoryCommands { node: self }
    }

    /// Services, guests, routes and exits.
    #[must_use]
    pub fn naming(&self) -> NamingQueries<'_> {
        NamingQueries { node: self }
    }

    /// Like [`Node::naming`], for changes.
    pub fn naming_mut(&mut self) -> NamingCommands<'_> {
        NamingCommands { node: self }
    }

    /// The access policy, and the inbound filter.
    #[must_use]
    pub fn access(&self) -> AccessQueries<'_> {
        AccessQueries { node: self }
    }

    /// Like [`Node::access`], for changes.
    pub fn access_mut(&mut self) -> AccessCommands<'_> {
        AccessCommands { node: self }
    }

    /// The certificates of mesh names.
    #[must_use]
    pub fn certificates(&self) -> CertificatesQueries<'_> {
        CertificatesQueries { node: self }
    }

    /// Like [`Node::certificates`], for changes.
    pub fn certificates_mut(&mut self) -> CertificatesCommands<'_> {
        CertificatesCommands { node: self }
    }

    /// Broadcast and multicast.
    #[must_use]
    pub fn broadcast(&self) -> BroadcastQueries<'_> {
        BroadcastQueries { node: self }
    }

    /// Like [`Node::broadcast`], for changes.
    pub fn broadcast_mut(&mut self) -> BroadcastCommands<'_> {
        BroadcastCommands { node: self }
    }

    /// The machines of the network, and whether they are online.
    #[must_use]
    pub fn presence(&self) -> PresenceQueries<'_> {
        PresenceQueries { node: self }
    }

    /// Like [`Node::presence`], for changes.
    pub fn presence_mut(&mut self) -> PresenceCommands<'_> {
        PresenceCommands { node: self }
    }

    /// The wall clock.
    #[must_use]
    pub fn clock(&self) -> ClockQueries<'_> {
        ClockQueries { node: self }
    }

    /// Like [`Node::clock`], for changes.
    pub fn clock_mut(&mut self) -> ClockCommands<'_> {
        ClockCommands { node: self }
    }

    /// The state of the whole Node, for people.
    #[must_use]
    pub fn status(&self) -> StatusQueries<'_> {
        StatusQueries { node: self }
    }
}
