//! The kinds of records. The table in `Kind::row` describes each kind once, and all other code looks its
//! rules up there.
//!
//! A new kind needs a variant of [`Kind`], a row of the table, and the format of its payload in
//! `payload.rs` and in `PROTOCOL.md`, which contains the same table.
//! `protocol/node/src/router/records.rs` passes it to the component that applies it.
//!
//! The numbers that no kind has were those of version 0.2, and must not be used again.
//!
//! Only the owner can replace or withdraw a record of any kind, because the owner is part of the
//! record's key.

use super::app::{APP_LEASE_TTL_S_MAX, APP_RECORD_MEMORY_S};
use super::lease::TTL_S_MAX;
use super::machine::SIGHTING_PAGES_MAX;
use minicbor::{Decode, Encode};

use Authority::{AnyAdmin, AnyMember, Proven};
use Component::{Access, Applications, Membership, Naming, Peering};
use Holders::{Everyone, Shard};
use Propagation::{Flooding, Gossip};
use Validity::{Leased, Replaced, Withdrawn};

/// Maximum number of member records per owner. It needs one.
pub const OWNER_RECORDS_MAX: usize = 64;
/// Maximum number of service instances per owner, including those that ended within the last hour:
/// enough for a machine full of containers. A withdrawn instance counts for two hours, first as a
/// tombstone and then as a remembered sequence.
pub const OWNER_SERVICES_MAX: usize = 256;
/// Maximum number of claims to names per owner: each of its services may have its own name.
pub const OWNER_CLAIMS_MAX: usize = OWNER_SERVICES_MAX;
/// Maximum number of attestations per admin: enough for all claims of 16 members.
pub const OWNER_ATTESTATIONS_MAX: usize = 4096;
/// Maximum number of guests of one member. Every node holds a record for each guest.
pub const GUESTS_MAX: usize = 256;
/// Maximum number of leased application records per owner: four namespaces that are full. An ended
/// one counts for up to two days.
pub const OWNER_APP_LEASES_MAX: usize = 1024;
/// Maximum number of permanent application records per owner. Deleted ones count for 400 days, so
/// this allows for five new names a day.
pub const OWNER_APP_RECORDS_MAX: usize = 2048;
/// Maximum number of reservations per owner: a full namespace, and as many deleted ones.
const OWNER_RESERVATIONS_MAX: usize = 512;
/// Maximum number of reservations of all owners. As with guests, it takes 40 full quotas.
const RESERVATIONS_MAX: usize = 2 * KIND_RECORDS_MAX;
/// Maximum number of invites per admin, including used and expired ones that nodes still remember.
/// Each has a note, and this allows for 270 a day.
pub const OWNER_INVITE_NOTES_MAX: usize = 8192;
/// Maximum number of notes about the invites of all admins: four full quotas.
const INVITE_NOTES_MAX: usize = 4 * OWNER_INVITE_NOTES_MAX;
/// Maximum number of records of a kind of which each member may have one: as many as a /16 has
/// addresses. In a network of that size, only lighthouses and admins hold them all.
const MEMBER_RECORDS_MAX: usize = 65_536;
/// Maximum number of records of any other kind from all owners, if every node holds them.
pub const KIND_RECORDS_MAX: usize = 10_000;

/// The type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Kind {
    /// A member's credentials and candidates, published by the member itself.
    #[n(1)]
    Member = 1,
    /// A node's links to other nodes, and its functions for them.
    #[n(4)]
    LinkState = 4,
    /// An instance of a service, published by the node that runs it or proxies it.
    #[n(5)]
    Service = 5,
    /// A node's claim to own a service name.
    #[n(6)]
    Claim = 6,
    /// An admin attests that a node was the first to claim a service name.
    #[n(9)]
    Attestation = 9,
    /// A WireGuard client behind a member.
    #[n(10)]
    Guest = 10,
    /// The subnets that a node can route to.
    #[n(11)]
    Routes = 11,
    /// An application record that is valid while its program renews it.
    #[n(12)]
    AppLease = 12,
    /// An application record that is valid until its program deletes it.
    #[n(13)]
    AppRecord = 13,
    /// The versions of the access policy that a node applies.
    #[n(14)]
    PolicyReport = 14,
    /// The system and version of a node.
    #[n(17)]
    MachineReport = 17,
    /// Nodes that have gone, and the guests of a node that are online.
    #[n(18)]
    Sightings = 18,
    /// The DNS names and URLs of a node.
    #[n(26)]
    Endpoints = 26,
    /// The advertised routes that a node cannot forward.
    #[n(27)]
    ForwardingFaults = 27,
    /// What an admin knows about an invite beyond the ledger.
    #[n(28)]
    InviteNote = 28,
    /// A permanent application record that reserves a name. Every node holds it.
    #[n(29)]
    Reservation = 29,
    /// The owner holds the soft state of all members, and answers questions about it.
    #[n(30)]
    Lighthouse = 30,
    /// Whether the owner's machine has IPv6 disabled. Small networks read that from link states.
    #[n(31)]
    Ipv4Only = 31,
}

/// The rules for the records of one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    /// The nodes that may sign the records.
    pub authority: Authority,
    /// How long a record is valid.
    pub life: Validity,
    /// Which nodes hold the records.
    pub holders: Holders,
    /// Maximum number of records per owner, including ended ones that are still remembered. With 1,
    /// the record has a fixed name.
    pub per_owner: usize,
    /// Whether nodes write the records to disk, their own and those of others.
    pub is_stored: bool,
    /// How new records reach other nodes.
    pub propagation: Propagation,
    /// The part of a node that applies the records.
    pub component: Component,
}

/// The nodes that may sign records of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority {
    /// A node that proves its right with its credential in the record. [`crate::Record::content`]
    /// checks them.
    Proven,
    /// Any member. The reader must check that the owner is one.
    AnyMember,
    /// Any admin. The reader must check that the owner is one.
    AnyAdmin,
}

/// How long records of a kind are valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Validity {
    /// Until the owner replaces them.
    Replaced,
    /// Until the owner replaces or withdraws them. A tombstone lives this many seconds.
    Withdrawn(u32),
    /// At most this many seconds, unless the owner renews them. A tombstone lives as long.
    Leased(u32),
}

/// Which nodes hold the records of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holders {
    /// Every node, because it needs them to validate other records or to reach members, but see
    /// [`Kind::is_soft_state`]. There are at most this many of all owners.
    Everyone(usize),
    /// In large networks, the nodes of a shard. These are the kinds whose number grows with the use
    /// of the network. If a shard is full and cannot be made smaller, this many tenths of it are
    /// guaranteed to the kind. A publisher that floods the network then displaces application
    /// records first, then instances, but not the ownership of names.
    Shard(usize),
}

/// How new records of a kind reach other nodes. Anti-entropy replicates those that got lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// Along the broadcast tree.
    Gossip,
    /// At once to every node with a session, because a joiner may need them there.
    Flooding,
}

/// The parts of a node that apply records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Component {
    /// Credentials and invites.
    Membership,
    /// The access policy.
    Access,
    /// Paths to other nodes.
    Peering,
    /// Names, services, guests and subnets.
    Naming,
    /// Application records, which the node only replicates.
    Applications,
}

type Row = (
    Authority,
    Validity,
    Holders,
    usize,
    bool,
    Propagation,
    Component,
);

/// The usual [`Holders`].
const ALL_NODES: Holders = Everyone(KIND_RECORDS_MAX);
/// The [`Holders`] of the kinds of which each member may have a record.
const EACH_MEMBER: Holders = Everyone(MEMBER_RECORDS_MAX);

/// All kinds, in the order of their numbers.
const KINDS: [Kind; 18] = [
    Kind::Member,
    Kind::LinkState,
    Kind::Service,
    Kind::Claim,
    Kind::Attestation,
    Kind::Guest,
    Kind::Routes,
    Kind::AppLease,
    Kind::AppRecord,
    Kind::PolicyReport,
    Kind::MachineReport,
    Kind::Sightings,
    Kind::Endpoints,
    Kind::ForwardingFaults,
    Kind::InviteNote,
    Kind::Reservation,
    Kind::Lighthouse,
    Kind::Ipv4Only,
];

impl Kind {
    /// The kinds of soft state; see [`Kind::is_soft_state`].
    pub const SOFT_STATE: [Self; 5] = [
        Self::LinkState,
        Self::Member,
        Self::PolicyReport,
        Self::MachineReport,
        Self::Sightings,
    ];
    /// The kinds of soft state that tell how to reach their owner. The link state comes first, because
    /// it tells whether the addresses may be dialled.
    pub const LOCATION: [Self; 2] = [Self::LinkState, Self::Member];

    /// All kinds, in the order of their numbers.
    pub fn all() -> impl Iterator<Item = Self> {
        KINDS.into_iter()
    }

    /// The rules for records of this kind.
    #[must_use]
    pub fn rules(self) -> Rules {
        let (authority, life, holders, per_owner, is_stored, propagation, component) = self.row();
        Rules {
            authority,
            life,
            holders,
            per_owner,
            is_stored,
            propagation,
            component,
        }
    }

    #[rustfmt::skip]
    fn row(self) -> Row {
        match self {
            // kind                    authority  life                            holders                     per owner               stored spread    component
            Self::Member           => (Proven,    Replaced,                       EACH_MEMBER,                OWNER_RECORDS_MAX,      true,  Gossip,   Membership),
            Self::LinkState        => (AnyMember, Replaced,                       EACH_MEMBER,                1,                      false, Gossip,   Peering),
            Self::Service          => (AnyMember, Leased(TTL_S_MAX),              Shard(7),                   OWNER_SERVICES_MAX,     false, Gossip,   Naming),
            Self::Claim            => (AnyMember, Leased(TTL_S_MAX),              Shard(2),                   OWNER_CLAIMS_MAX,       true,  Gossip,   Naming),
            Self::Attestation      => (AnyAdmin,  Withdrawn(TTL_S_MAX),           Shard(1),                   OWNER_ATTESTATIONS_MAX, true,  Gossip,   Naming),
            Self::Guest            => (AnyMember, Withdrawn(TTL_S_MAX),           ALL_NODES,                  GUESTS_MAX,             true,  Gossip,   Naming),
            Self::Routes           => (AnyMember, Replaced,                       ALL_NODES,                  1,                      true,  Gossip,   Naming),
            Self::AppLease         => (AnyMember, Leased(APP_LEASE_TTL_S_MAX),    Shard(0),                   OWNER_APP_LEASES_MAX,   false, Gossip,   Applications),
            Self::AppRecord        => (AnyMember, Withdrawn(APP_RECORD_MEMORY_S), Shard(0),                   OWNER_APP_RECORDS_MAX,  true,  Gossip,   Applications),
            Self::PolicyReport     => (AnyMember, Replaced,                       EACH_MEMBER,                1,                      false, Gossip,   Access),
            Self::MachineReport    => (AnyMember, Replaced,                       EACH_MEMBER,                1,                      true,  Gossip,   Membership),
            Self::Sightings        => (AnyMember, Replaced,                       EACH_MEMBER,                SIGHTING_PAGES_MAX,     false, Gossip,   Peering),
            Self::Endpoints        => (AnyMember, Replaced,                       ALL_NODES,                  1,                      true,  Gossip,   Peering),
            Self::ForwardingFaults => (AnyMember, Replaced,                       ALL_NODES,                  1,                      false, Gossip,   Naming),
            Self::InviteNote       => (AnyAdmin,  Replaced,                       Everyone(INVITE_NOTES_MAX), OWNER_INVITE_NOTES_MAX, true,  Flooding, Membership),
            Self::Reservation      => (AnyMember, Withdrawn(APP_RECORD_MEMORY_S), Everyone(RESERVATIONS_MAX), OWNER_RESERVATIONS_MAX, true,  Gossip,   Applications),
            Self::Lighthouse       => (AnyMember, Leased(TTL_S_MAX),              EACH_MEMBER,                1,                      false, Gossip,   Peering),
            Self::Ipv4Only         => (AnyMember, Replaced,                       EACH_MEMBER,                1,                      true,  Gossip,   Naming),
        }
    }

    /// Whether records of this kind have the field [`super::Body::revision`].
    pub(super) fn states_revision(self) -> bool {
        self < Self::InviteNote
    }

    /// Lifetime of this kind's tombstones in seconds; `None` if its records cannot be withdrawn.
    #[must_use]
    pub fn tombstone_s(self) -> Option<u32> {
        match self.rules().life {
            Replaced => None,
            Withdrawn(tombstone_s) | Leased(tombstone_s) => Some(tombstone_s),
        }
    }

    /// Whether records of this kind can be withdrawn. Their sequences are remembered after they
    /// have ended.
    #[must_use]
    pub fn can_be_withdrawn(self) -> bool {
        self.tombstone_s().is_some()
    }

    /// Whether records of this kind are sharded in large networks.
    #[must_use]
    pub fn is_sharded(self) -> bool {
        matches!(self.rules().holders, Shard(_))
    }

    /// Whether records of this kind are soft state: they describe a running node, and in a large
    /// network only its peers and the lighthouses need them.
    #[must_use]
    pub fn is_soft_state(self) -> bool {
        Self::SOFT_STATE.contains(&self)
    }

    /// Whether records of this kind are withheld from the public members of an open network.
    #[must_use]
    pub fn is_private(self) -> bool {
        self == Self::InviteNote
    }

    /// Whether this is one of the kinds of application records.
    #[must_use]
    pub fn is_of_application(self) -> bool {
        self.rules().component == Applications
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_every_kind_in_the_order_of_the_numbers() {
        let decoded =
            (0..=u8::MAX).filter_map(|it| crate::cbor::decode(&crate::cbor::encode(&it)).ok());
        assert_eq!(Vec::<Kind>::from_iter(decoded), KINDS);
    }

    #[test]
    fn the_guaranteed_shares_fill_a_shard() {
        let shares: usize = Kind::all()
            .map(|kind| match kind.rules().holders {
                Shard(tenths) => tenths,
                Everyone(_) => 0,
            })
            .sum();
        assert_eq!(
            shares, 10,
            "the guaranteed shares must add up to ten tenths"
        );
    }
}
