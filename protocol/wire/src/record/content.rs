//! The content of each kind of record. `payload.rs` encodes and checks it.

use super::{
    AdvertisedRoute, AppRecordName, Body, ForwardingFault, InviteNote, Key, Lease, MachineReport,
    Record, RecordError, Sighting,
};
use crate::service::{Protocol, Sharing, Version};
use crate::{Candidate, Chain, ChunkId, Endpoint, GuestKey, Name, NatProfile, NodeId, Revision};
use ed25519_dalek::SigningKey;
use minicbor::{Decode, Encode};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// Maximum number of candidates in a member record: two of each kind (host IPv4 and IPv6,
/// reflexive, port-mapped).
pub const CANDIDATES_MAX: usize = 8;
/// If another admin signed a member's credential, an admin waits this many seconds before it
/// allocates addresses to the member's guests. The other admin acts first.
pub const GRANT_DELAY_S: u64 = 3;

/// The validated content of a record. The reader must check whether the lease of a public member
/// has ended.
#[expect(
    clippy::large_enum_variant,
    reason = "members are the most frequent records"
)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A member's credentials and candidates.
    Member {
        /// The member's credentials.
        chain: Chain,
        /// Where the member may be reached.
        candidates: Vec<Candidate>,
    },
    /// A node's links to other nodes, and its functions for them.
    LinkState {
        /// The node. The reader must check that it is a member.
        node: NodeId,
        /// The node's link state.
        state: LinkState,
    },
    /// An instance of a service. Its labels are those of the record.
    Service {
        /// The node that publishes the instance. The reader must check that it may, which requires
        /// all claims to the name.
        node: NodeId,
        /// Name of the service.
        name: Name,
        /// The version, if the service has several.
        version: Option<Version>,
        /// The transport protocol.
        protocol: Protocol,
        /// The port on which the instance listens.
        port: u16,
        /// Whether the instance passes its health check.
        is_healthy: bool,
    },
    /// A node's claim to own a service name.
    Claim {
        /// The node that claims the name.
        node: NodeId,
        /// The service name.
        name: Name,
        /// The other nodes that may publish instances under this name.
        sharing: Sharing,
    },
    /// The versions of the access policy that a node applies.
    PolicyReport {
        /// The node. The reader must check that it is a member.
        node: NodeId,
        report: PolicyReport,
    },
    /// The software that a node runs.
    MachineReport {
        /// The node. The reader must check that it is a member.
        node: NodeId,
        /// Its system and version.
        report: MachineReport,
        /// Whether the node has proved that it holds the root key.
        has_root_key: bool,
    },
    /// The DNS names and URLs under which a node can be reached.
    Endpoints {
        /// The node. The reader must check that it is a member.
        node: NodeId,
        /// At most [`crate::endpoint::ENDPOINTS_MAX`], the preferred one first.
        endpoints: Vec<Endpoint>,
    },
    /// The advertised routes that a node cannot forward.
    ForwardingFaults {
        /// The node. The reader must check that it is a member.
        node: NodeId,
        /// At most [`super::ROUTE_OFFERS_MAX`]; none if all routes work.
        faults: Vec<ForwardingFault>,
    },
    /// A part of a node's observations of other machines.
    Sightings {
        /// The node. The reader must check that it is a member.
        node: NodeId,
        /// The number of the part, below [`super::SIGHTING_PAGES_MAX`].
        page: usize,
        /// At most [`super::PAGE_SIGHTINGS_MAX`] observations.
        sightings: Vec<Sighting>,
    },
    /// An attestation that a node was the first to claim a service name.
    Attestation {
        /// The node that signed the attestation. The reader must check that it is an admin.
        by: NodeId,
        /// The node that owns the name.
        node: NodeId,
        /// The service name.
        name: Name,
    },
    /// A WireGuard client behind a member.
    Guest {
        /// The member that hosts the guest.
        host: NodeId,
        /// The guest's name.
        name: Name,
        /// The guest's WireGuard public key.
        key: GuestKey,
        /// The guest's IPv4 mesh address, or the requested one; `None` if any address will do. The
        /// reader must check that the address lies in a block of the host's credential.
        ipv4: Option<Ipv4Addr>,
    },
    /// The subnets that a node advertises as a router.
    Routes {
        /// The node. The reader must check that it is a member.
        node: NodeId,
        /// The advertised routes in ascending order, each prefix once.
        offers: Vec<AdvertisedRoute>,
    },
    /// An application record.
    AppRecord {
        /// The node on which the program runs. The reader must check that it is a member.
        node: NodeId,
        name: AppRecordName,
        /// The value, which only programs interpret.
        value: Vec<u8>,
        /// Whether the record expires unless the program renews it.
        is_leased: bool,
    },
    /// What an admin knows about an invite beyond the ledger.
    InviteNote {
        /// The admin. The reader must check that it is one.
        by: NodeId,
        note: InviteNote,
    },
    /// A member serves as a lighthouse.
    Lighthouse {
        /// The node. The reader must check that it is an invited member.
        node: NodeId,
        /// How others can reach it.
        access: LighthouseAccess,
    },
    /// Whether a machine has IPv6 disabled.
    Ipv4Only {
        /// The node. The reader must check that it is a member.
        node: NodeId,
        /// As in [`LinkState::is_ipv4_only`].
        is_ipv4_only: bool,
    },
    /// The record with this key was withdrawn (a tombstone).
    Withdrawn {
        /// The key of the withdrawn record.
        key: Key,
    },
}

/// Maximum number of links in a link state.
pub const LINKS_MAX: usize = 64;
/// Links that a node advertises, although a record has room for [`LINKS_MAX`]: enough that some of
/// them stay up. Links to anchors come first, then links that are already advertised, so that the
/// record rarely changes in a network where every node has hundreds of links.
pub const LINKS_ADVERTISED_MAX: usize = 16;

/// A node that the owner reaches without a hop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Link {
    /// The first 8 bytes of the node's id, big-endian.
    #[n(0)]
    pub node: u64,
    /// Round-trip time in milliseconds.
    #[n(1)]
    pub round_trip_ms: u16,
}

/// A node's direct links, and its functions for other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LinkState {
    /// Whether the node relays datagrams of other members.
    #[n(0)]
    pub is_hop: bool,
    /// Whether the node is an anchor: unrelated members have dialled it, so nodes that cannot be
    /// dialled themselves can meet there.
    #[n(1)]
    pub is_anchor: bool,
    /// The NAT in front of the node.
    #[n(2)]
    pub profile: NatProfile,
    /// The TCP port on which the node accepts datagrams over WebSocket.
    #[n(3)]
    pub stream_port: Option<u16>,
    /// The node's links in ascending order, at most [`LINKS_MAX`].
    #[n(4)]
    pub links: Vec<Link>,
    /// Whether the machine has IPv6 disabled. DNS then must not return its IPv6 mesh address.
    #[cbor(n(5), skip_if = "std::ops::Not::not")]
    pub is_ipv4_only: bool,
}

impl LinkState {
    /// Whether unrelated nodes can probably dial this node: either others have done so, or it is
    /// not behind a NAT.
    #[must_use]
    pub fn may_be_dialled(&self) -> bool {
        self.is_anchor || !self.may_translate()
    }

    /// Whether the node is behind a NAT, or does not know yet.
    #[must_use]
    pub fn may_translate(&self) -> bool {
        self.profile.may_translate()
    }
}

/// How other nodes can reach a lighthouse, by its own account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct LighthouseAccess {
    /// As in [`LinkState::is_anchor`]. Otherwise perhaps only its own site can dial it.
    #[n(0)]
    pub is_anchor: bool,
    /// Whether it accepts streams on TCP port 443, for nodes whose networks allow only the web.
    #[n(1)]
    pub has_web_port: bool,
}

/// Maximum number of versions in a [`PolicyReport`]: as many as nodes merge.
pub const REPORTED_VERSIONS_MAX: usize = 16;

/// A node's statement about the access policy that it applies. It is only informational, and grants
/// nothing.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PolicyReport {
    /// The versions that the node applies, latest first: none without a policy, several if it
    /// merges them.
    #[n(0)]
    pub versions: Vec<ChunkId>,
    /// Whether the node denies all traffic, because it lacks the policy or cannot read it.
    #[n(1)]
    pub is_closed: bool,
    /// Whether the node can evaluate Rego documents.
    #[n(2)]
    pub has_rego: bool,
    /// The highest protocol revision that the node supports. It determines which rules the node can
    /// read.
    #[n(3)]
    pub revision: u16,
}

impl Content {
    /// Signs a record with this content that is valid until it is replaced. `root` is the network's
    /// root key; it adds the root signature to the report of its holder.
    ///
    /// # Errors
    /// [`RecordError::Malformed`] if the record would be too long.
    pub fn sign(
        &self,
        sequence: u64,
        unix_s: u64,
        key: &SigningKey,
        root: Option<&SigningKey>,
    ) -> Result<Record, RecordError> {
        let lease = Lease {
            sequence,
            not_before_s: unix_s,
            ttl_s: 0,
            labels: BTreeMap::new(),
        };
        self.sign_under(lease, key, root)
    }

    /// Signs a lease with this content.
    ///
    /// # Errors
    /// [`RecordError::Malformed`] if the record would be too long or has invalid labels.
    pub fn sign_lease(&self, lease: Lease, key: &SigningKey) -> Result<Record, RecordError> {
        self.sign_under(lease, key, None)
    }

    fn sign_under(
        &self,
        lease: Lease,
        key: &SigningKey,
        root: Option<&SigningKey>,
    ) -> Result<Record, RecordError> {
        let (kind, name) = self.kind_and_name();
        let Lease {
            sequence,
            not_before_s,
            ttl_s,
            labels,
        } = lease;
        let owner = NodeId(key.verifying_key().to_bytes());
        let payload = self.payload(root).into();
        let revision = kind.states_revision().then_some(Revision::LOWEST);

        Record::sign(
            Body {
                kind,
                owner,
                name,
                sequence,
                not_before_s,
                ttl_s,
                labels,
                payload,
                revision,
            },
            key,
        )
    }
}
