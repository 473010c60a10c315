//! Finds and maintains the network path to each peer: candidates, probes, NAT detection, hole
//! punching, relay routes and path MTU.
//!
//! The crate does no I/O. Each component returns the messages to send and the next deadline, and
//! the caller reports what arrived. It knows nothing about sessions or mesh addresses. An
//! unauthenticated datagram never changes a path.

mod candidates;
mod escalation;
mod lifetime;
mod limits;
mod observe;
mod path_mtu;
mod paths;
mod punch;
mod remote;
pub mod stun;
mod topology;
mod unverified;

pub use candidates::{Candidates, Source, distinct};
pub use escalation::{Attempt, Escalation, Step};
pub use lifetime::{Lifetime, LifetimeOutput};
pub use limits::{
    CHALLENGE_TIME, HOPS_MAX, PROBE_ACTIVE_INTERVAL, PROBE_IDLE_INTERVAL, PROBE_SLACK,
    PROBE_TIMEOUT, PROBE_TIMEOUT_MIN, PROBE_TRIES, UPLINKS_MAX,
};
pub use observe::{Observations, Observer};
pub use path_mtu::{
    MTU_ASSUMED, MTU_MAX, MTU_MIN, Measured, Mtu, PathMtu, PathSnapshot, SizeProbe,
};
pub use paths::{
    Announcement, Delivery, Diversion, Output, Paths, StreamChoice, Traffic, WaitReason,
};
pub use punch::{
    EscalationLevel, Punch, PunchOutput, PunchParams, PunchResult, Reason, Role, Side, Strategy,
    search_without_start, strategy_on,
};
pub use remote::Remote;
pub use topology::{Route, Topology, has_link, lowest_with_prefix, prefix_of};
pub use wire::SocketId;
