//! Sessions, handshakes and enrolment, and the [`Node`], which combines `nat`, `routing` and
//! `registry`.
//!
//! A node has two halves. The slow path is [`Node`], one state machine that makes every decision.
//! The fast path is [`fastpath`], pure functions over the [`Tables`] that the Node publishes.
//! Neither may use a clock, a socket or a file: bytes, time and a seed go in; bytes and deadlines
//! come out.

mod absence;
mod address_record_limiter;
mod answer;
mod app_record;
mod call;
mod drops;
pub mod fastpath;
mod forwarding;
mod guest;
mod halves;
mod handshake_limiter;
mod identity;
mod joiner;
pub mod limits;
pub mod log;
mod mac1_keys;
mod members;
mod node;
mod noise;
pub mod open;
mod peer;
mod peers;
mod random;
mod replay;
mod runs;
mod secrecy;
mod secrets;
mod sent;
mod service;
pub mod session;
pub mod state;
mod stream_address;
mod tables;
mod traffic_alarm;
mod vwire;
pub mod x509;

pub use app_record::{AppRecord, AppRecords, OwnAppRecord};
pub use drops::{DropReason, Drops};
pub use guest::{Guest, GuestRequest, HostedGuest, HostedGuests};
pub use identity::Identity;
pub use joiner::{
    JoinError, JoinOutput, Joiner, LoginMethod, LoginPrompt, RendezvousParams, RendezvousStep,
};
pub use ledger::Sso;
pub use members::{found, found_open};
pub use nat::{
    Diversion, HOPS_MAX, MTU_ASSUMED, MTU_MAX, MTU_MIN, Mtu, Remote, SocketId, UPLINKS_MAX, stun,
};
pub use node::{
    AccessCommands, AccessQueries, BroadcastCommands, BroadcastQueries, CertificatesCommands,
    CertificatesQueries, ClockCommands, ClockQueries, DirectoryCommands, DirectoryQueries,
    NamingCommands, NamingQueries, PeeringCommands, PeeringQueries, PresenceCommands,
    PresenceQueries, StatusQueries,
};
pub use node::{
    Action, Dependants, Dismissal, GuestRevocation, MachineDetails, MachineView, Presence,
    RoleChange,
};
pub use node::{
    AdmissionView, AnchorView, AppRecordError, Carriers, CommandError, Consent, DhtEvent,
    DhtRequest, DhtState, DhtView, DialStreams, Event, ExitChoice, ExitParams, ExitState, ExitView,
    Exposure, Fenced, HeldView, HopParams, HostAddresses, HostNetworks, HostRoutes, InviteRequest,
    InviteState, InviteView, Ipv6View, MachinePolicy, MeshNode, MeshView, NameReservation,
    NameStatus, Netcheck, Node, Observed, Output, Params, PathView, PeerView, PolicyView,
    PortMappingView, PublishError, Reach, RegoRequest, RouteRefusal, RouteState, RouteView,
    RouterView, Selected, ShapingParams, ShapingState, ShapingView, View, WaitReason, WhoIs, Why,
    WhyAttempt, add_service, describe_nat,
};
pub use node::{Certificate, CertificateError, SavedCertificates};
pub use node::{
    CertificateRequest, Granted, GuestPlan, HostingRequest, SshLogin, UserCommands, UserOutcome,
    UserQueries, UserView,
};
pub use node::{
    LoginCommands, LoginOutcome, LoginQueries, LoginSession, LoginTask, LoginWork, Renewal, Tokens,
    VerifiedToken,
};
pub use peer::PeerState;
pub use registry::claim::OwnershipBasis;
pub use registry::limits::GUEST_ANSWER_TTL_S_MAX;
pub use registry::zone::{Instance, Zone, ZoneNode, ZoneService};
pub use registry::zone_change::{ZoneChange, changes};
pub use registry::{Sequence, ZoneGuest};
pub use replay::{ReplayWindow, WINDOW};
pub use routing::range::{RangeError, choose_ipv4_range, choose_large_ipv4_range};
pub use secrets::Secrets;
pub use sent::{Counter, Handshakes, TrafficStats};
pub use service::PublishedService;
pub use stream_address::StreamAddress;
pub use tables::{
    ByFamily, PeerRow, PeerShared, Port, Routes, ServicePolicy, ShapingFigures, Tables,
};
pub use vwire::{VwireEnd, VwirePath};
pub use wire::service::Sharing;
pub use wire::service::{
    HealthCheck, HealthCheckError, Host, HttpPath, Target, TargetError, machine_address,
};
