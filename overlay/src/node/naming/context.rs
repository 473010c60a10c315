//! Naming's view of the other components.

use crate::members::Members;
use crate::node::membership::taken;
use crate::peers::Peers;
use crate::state::IssuedInvite;
use nat::Topology;
use registry::Registry;
use routing::Taken;
use wire::{Claims, Name, NodeId, Shard, ShardKey};

/// The state of the other components, as far as naming reads it.
#[derive(Clone, Copy)]
pub(crate) struct NamingContext<'a> {
    /// All credentials and revocations.
    pub(crate) members: &'a Members,
    /// Whether this node was revoked.
    pub(crate) is_revoked: bool,
    /// Invites that this node has issued. They reserve names and addresses.
    pub(crate) invites: &'a [IssuedInvite],
    /// All records.
    pub(crate) registry: &'a Registry,
    /// All peers.
    pub(crate) peers: &'a Peers,
    /// The link states of other members, which tell whether they have IPv6.
    pub(crate) topology: &'a Topology,
    /// Whether this node has no IPv6.
    pub(crate) is_ipv4_only: bool,
}

impl<'a> NamingContext<'a> {
    /// The claims in this node's credential.
    pub(super) fn own(&self) -> &'a Claims {
        self.members.own().claims()
    }

    /// The claims in a node's credential; `None` if it is not a member.
    pub(super) fn credentials(&self, node: &NodeId) -> Option<&'a Claims> {
        self.members.credentials(node)
    }

    /// Whether this node is an admin.
    pub(super) fn is_admin(&self) -> bool {
        !self.is_revoked && self.own().roles.admin
    }

    /// Addresses that are in use or reserved.
    pub(super) fn taken(&self) -> Taken {
        taken(self.members, self.invites, None)
    }
}

/// Further inputs that naming needs for the work that is due.
#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    /// The wall clock, in seconds since 1970.
    pub(crate) unix_s: u64,
    /// The shard in which a missing record means that it does not exist.
    pub(crate) known: Shard,
    /// Whether the members that hold a name of another shard have been asked for its records.
    pub(crate) was_asked: &'a dyn Fn(&Name) -> bool,
    /// Whether a connected peer has the same records.
    pub(crate) has_agreement: &'a dyn Fn() -> bool,
}

impl Facts<'_> {
    /// Whether all records of a name are here.
    pub(super) fn knows(&self, name: &Name) -> bool {
        self.known.covers(ShardKey::of_name(name.as_str()))
    }

    /// Whether we know enough to decide who owns a name.
    pub(super) fn may_judge(&self, name: &Name) -> bool {
        self.knows(name) || (self.was_asked)(name)
    }
}
