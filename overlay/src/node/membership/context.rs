//! Membership's view of the other components.

use crate::handshake_limiter::HandshakeLimiter;
use crate::identity::Identity;
use crate::node::naming::Naming;
use crate::peers::Peers;
use crate::random::Random;
use nat::Topology;
use registry::Registry;
use wire::Candidate;

/// The state of the other components, as far as membership reads it.
pub(in crate::node) struct Context<'a> {
    /// The keys of this node.
    pub(in crate::node) identity: &'a Identity,
    /// All records.
    pub(in crate::node) registry: &'a Registry,
    /// The owners of names.
    pub(in crate::node) naming: &'a Naming,
    /// All peers.
    pub(in crate::node) peers: &'a Peers,
    /// The links that all nodes advertise.
    pub(in crate::node) topology: &'a Topology,
    /// Addresses that this node advertises.
    pub(in crate::node) candidates: &'a [Candidate],
    /// Protects against floods of enrolments.
    pub(in crate::node) limiter: &'a HandshakeLimiter,
    /// The network time, in seconds since 1970.
    pub(in crate::node) unix_s: u64,
    /// This machine's own clock, in seconds since 1970.
    pub(in crate::node) system_s: u64,
    /// For keys, ids and choices.
    pub(in crate::node) random: &'a mut Random,
}
