//! The environment of peering's components.

use super::Transport;
use crate::identity::Identity;
use crate::members::Members;
use crate::node::directory::Directory;
use crate::node::membership::Membership;
use crate::node::naming::Naming;
use crate::random::Random;
use crate::secrets::Secrets;
use std::net::SocketAddr;
use wire::NodeId;

/// The Node's state that a component of peering may read, and the two things that it may change: the transport and the
/// random generator. It contains no component of peering.
pub(crate) struct Context<'a> {
    /// The id of this node.
    pub(in crate::node) own: NodeId,
    /// The keys of this node.
    pub(in crate::node) identity: &'a Identity,
    /// Credentials, invites and network secrets.
    pub(in crate::node) membership: &'a Membership,
    /// The members of `membership`.
    pub(in crate::node) members: &'a Members,
    /// Records and neighbours.
    pub(in crate::node) directory: &'a Directory,
    /// The networks that this machine is attached to.
    pub(in crate::node) naming: &'a Naming,
    /// The network time, in seconds since 1970.
    pub(in crate::node) unix_s: u64,
    /// This machine's own clock, in seconds since 1970.
    pub(in crate::node) system_s: u64,
    /// For keys, tokens and jitter.
    pub(in crate::node) random: &'a mut Random,
    /// Peers, circuits and outputs.
    pub(in crate::node) transport: &'a mut Transport,
}

impl<'a> Context<'a> {
    pub(super) fn secrets(&self) -> &'a Secrets {
        &self.members.network.secrets
    }

    /// Whether a datagram to this address would travel through the mesh that it is supposed to carry.
    pub(super) fn is_inside(&self, address: SocketAddr) -> bool {
        self.naming.is_inside(address, self.members)
    }
}
