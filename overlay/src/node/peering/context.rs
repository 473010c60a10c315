//! Peering's view of the other components.

use crate::identity::Identity;
use crate::members::Members;
use crate::node::directory::Directory;
use crate::node::membership::Membership;
use crate::node::naming::Naming;
use crate::random::Random;
use crate::secrets::Secrets;
use std::net::SocketAddr;

/// The state of the other components, as far as peering reads it.
pub(in crate::node) struct Context<'a> {
    /// The keys of this node.
    pub(in crate::node) identity: &'a Identity,
    /// Credentials, invites and network secrets.
    pub(in crate::node) membership: &'a Membership,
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
}

impl<'a> Context<'a> {
    pub(super) fn members(&self) -> &'a Members {
        self.membership.members()
    }

    pub(super) fn secrets(&self) -> &'a Secrets {
        &self.members().network.secrets
    }

    /// Whether a datagram to this address would travel through the mesh that it is supposed to carry.
    pub(super) fn is_inside(&self, address: SocketAddr) -> bool {
        self.naming.is_inside(address, self.members())
    }
}
