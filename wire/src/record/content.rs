//! The content of each kind of record, and the rules for who may publish it.

use super::app::encode_value;
use super::epoch::{Epoch, EpochPayload};
use super::guest::GuestPayload;
use super::lease::{AttestationPayload, ClaimPayload, ServicePayload, split_name};
use super::policy::{PolicyPayload, PolicyReport};
use super::route::{AdvertisedRoute, RoutesPayload};
use super::{
    AppRecordName, Body, Key, Kind, Lease, Record, RecordError, key_of_app_record, key_of_attestation,
    key_of_claim, key_of_guest, key_of_service,
};
use crate::credential::verify_signature;
use crate::policy::PolicyChunk;
use crate::service::{Protocol, Sharing, Version};
use crate::{Candidate, Chain, Dependence, GuestKey, Name, NatProfile, NetworkId, NodeId, cbor};
use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// Maximum number of candidates in a member record: two of each kind (host IPv4 and IPv6, reflexive, port-mapped).
pub const CANDIDATES_MAX: usize = 8;

/// The validated content of a record. The reader must check whether the lease of a public member has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A member's credentials and candidates.
    Member {
        /// The member's credentials.
        chain: Chain,
        /// Where the member may be reached.
        candidates: Vec<Candidate>,
    },
    /// The revocation of a node.
    Revocation {
        /// The revoked node.
        node: NodeId,
        /// Credentials of the node that signed the revocation: the revoked node itself, or an admin.
        by: Box<Chain>,
        /// Whether the root key has signed the revocation too. Without it, an admin cannot revoke another admin.
        by_root: bool,
    },
    /// New credentials for a node.
    Reissue {
        /// The credentials.
        chain: Chain,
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
        /// The node that publishes the instance. The reader must check that it may, which requires all claims to the
        /// name.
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
    /// A new network secret exists.
    Epoch {
        /// The epoch of the secret.
        epoch: Epoch,
        /// Credentials of the admin that started the epoch.
        by: Box<Chain>,
    },
    /// A part of a version of the access policy.
    Policy {
        /// The part.
        chunk: PolicyChunk,
        /// Credentials of the admin that publishes it: the version's author, or the admin that revoked the author.
        by: Box<Chain>,
    },
    /// The versions of the access policy that a node applies.
    PolicyReport {
        /// The node. The reader must check that it is a member.
        node: NodeId,
        /// Its report.
        report: PolicyReport,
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
        /// The guest's IPv4 mesh address, or the requested one; `None` if any address will do. The reader must check
        /// that the address lies in a block of the host's credential.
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
        /// The name.
        name: AppRecordName,
        /// The value, which only programs interpret.
        value: Vec<u8>,
        /// Whether the record expires unless the program renews it.
        is_leased: bool,
    },
    /// The record with this key was withdrawn (a tombstone).
    Withdrawn {
        /// The key of the withdrawn record.
        key: Key,
    },
}

/// Maximum number of links in a link state.
pub const LINKS_MAX: usize = 64;
/// Links that a node advertises, although a record has room for [`LINKS_MAX`]: enough that some of them stay up. Links
/// to anchors come first, then links that are already advertised, so that the record rarely changes in a network where
/// every node has hundreds of links.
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
    /// Whether the node is an anchor: unrelated members have dialled it, so nodes that cannot be dialled themselves can
    /// meet there.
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
    /// Whether the machine has IPv6 disabled. DNS then must not return its IPv6 mesh address. Since
    /// [`crate::Revision::THIRD`].
    #[cbor(n(5), skip_if = "std::ops::Not::not")]
    pub is_ipv4_only: bool,
}

#[derive(Encode, Decode)]
struct MemberPayload {
    #[n(0)]
    chain: ByteVec,
    #[n(1)]
    candidates: Vec<Candidate>,
}

#[derive(Encode, Decode)]
struct RevocationPayload {
    #[n(0)]
    node: NodeId,
    #[n(1)]
    by: ByteVec,
    #[n(2)]
    root_signature: Option<ByteArray<64>>,
}

impl LinkState {
    /// Whether unrelated nodes can probably dial this node: either others have done so, or it is not behind a NAT.
    #[must_use]
    pub fn may_be_dialled(&self) -> bool {
        self.is_anchor || !self.may_translate()
    }

    /// Whether the node is behind a NAT, or does not know yet.
    #[must_use]
    pub fn may_translate(&self) -> bool {
        self.profile.translates || self.profile.mapping == Dependence::Unknown
    }
}

/// The message that the root key signs to revoke an admin.
#[must_use]
pub fn revocation_of_admin_message(network: &NetworkId, node: &NodeId) -> Vec<u8> {
    [b"hopmesh revocation of admin ", &network.0[..], &node.0[..]].concat()
}

impl Content {
    fn encode(&self, root: Option<&SigningKey>) -> (Kind, String, Vec<u8>) {
        match self {
            Self::Member { chain, candidates } => {
                let payload = MemberPayload { chain: chain.encode().into(), candidates: candidates.clone() };
                (Kind::Member, String::new(), cbor::encode(&payload))
            }
            Self::Revocation { node, by, .. } => {
                let message = revocation_of_admin_message(&by.claims().network, node);
                let root_signature = root.map(|root| root.sign(&message).to_bytes().into());
                let payload = RevocationPayload { node: *node, by: by.encode().into(), root_signature };
                (Kind::Revocation, node.to_string(), cbor::encode(&payload))
            }
            Self::LinkState { state, .. } => (Kind::LinkState, String::new(), cbor::encode(state)),
            Self::Reissue { chain } => (Kind::Reissue, chain.claims().node.to_string(), chain.encode()),
            Self::Service { node, name, version, protocol, port, is_healthy } => {
                let payload = ServicePayload { protocol: *protocol, port: *port, is_healthy: *is_healthy };
                (Kind::Service, key_of_service(*node, name, version.as_ref()).name, cbor::encode(&payload))
            }
            Self::Claim { node, name, sharing } => {
                (Kind::Claim, key_of_claim(*node, name).name, cbor::encode(&ClaimPayload::of(sharing)))
            }
            Self::Epoch { epoch, by } => {
                (Kind::Epoch, epoch.commitment.to_string(), cbor::encode(&EpochPayload::of(epoch, by)))
            }
            Self::Policy { chunk, by } => {
                (Kind::Policy, chunk.record_name(), cbor::encode(&PolicyPayload::of(chunk, by)))
            }
            Self::PolicyReport { report, .. } => (Kind::PolicyReport, String::new(), cbor::encode(report)),
            Self::Attestation { by, node, name } => {
                let payload = AttestationPayload { node: *node };
                (Kind::Attestation, key_of_attestation(*by, name).name, cbor::encode(&payload))
            }
            Self::Guest { host, name, key, ipv4 } => {
                (Kind::Guest, key_of_guest(*host, name).name, GuestPayload::encode(key, *ipv4))
            }
            Self::Routes { offers, .. } => {
                (Kind::Routes, String::new(), cbor::encode(&RoutesPayload { offers: offers.clone() }))
            }
            Self::AppRecord { node, name, value, is_leased } => {
                let key = key_of_app_record(*node, name, *is_leased);
                (key.kind, key.name, encode_value(value))
            }
            Self::Withdrawn { key } => (key.kind, key.name.clone(), vec![]),
        }
    }

    /// Signs a record with this content that is valid until it is replaced. `root` is the network's root key; it adds
    /// the root signature to the revocation of an admin.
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
        let lease = Lease { sequence, not_before_s: unix_s, ttl_s: 0, labels: BTreeMap::new() };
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
        let (kind, name, payload) = self.encode(root);
        let Lease { sequence, not_before_s, ttl_s, labels } = lease;
        let owner = NodeId(key.verifying_key().to_bytes());
        let payload = payload.into();
        Record::sign(Body { kind, owner, name, sequence, not_before_s, ttl_s, labels, payload }, key)
    }
}

impl Record {
    /// Decodes the record's content. Checks the credentials that it contains, and whether its owner may publish it if
    /// these prove that ([`super::Authority::Proven`]). For all other kinds, the caller must check the owner.
    ///
    /// # Errors
    /// [`RecordError::Malformed`] if the payload does not match the kind or contains an invalid credential chain,
    /// [`RecordError::Authority`] if the owner is not authorized, [`RecordError::Signature`] if the root signature of a
    /// revocation is invalid.
    pub fn content(&self, network: &NetworkId) -> Result<Content, RecordError> {
        let Body { kind, owner, name, payload, .. } = &*self.body;
        self.check_lease()?;
        if self.is_tombstone() {
            self.check_withdrawn_name()?;
            return Ok(Content::Withdrawn { key: self.key() });
        }
        let chain = |bytes: &[u8]| Chain::verify(bytes, network).map_err(|_| RecordError::Malformed);
        let (content, may, proper_name) = match kind {
            Kind::Member => {
                let MemberPayload { chain: bytes, candidates } = cbor::decode(payload)?;
                if candidates.len() > CANDIDATES_MAX {
                    return Err(RecordError::Malformed);
                }
                let chain = chain(&bytes)?;
                let own = chain.claims().node == *owner;
                (Content::Member { chain, candidates }, own, String::new())
            }
            Kind::Revocation => self.revocation(network)?,
            Kind::LinkState => {
                let state: LinkState = cbor::decode(payload)?;
                if state.links.len() > LINKS_MAX || !state.links.is_sorted() {
                    return Err(RecordError::Malformed);
                }
                (Content::LinkState { node: *owner, state }, true, String::new())
            }
            Kind::Service => (self.service()?, true, name.clone()),
            Kind::Claim => {
                let (service, _) = split_name(*kind, name)?;
                let sharing = cbor::decode::<ClaimPayload>(payload)?.sharing()?;
                (Content::Claim { node: *owner, name: service, sharing }, true, name.clone())
            }
            Kind::Epoch => self.epoch(network)?,
            Kind::Policy => self.policy(network)?,
            Kind::PolicyReport => {
                let report = self.policy_report().ok_or(RecordError::Malformed)?;
                (Content::PolicyReport { node: *owner, report }, true, String::new())
            }
            Kind::Attestation => {
                let (service, _) = split_name(*kind, name)?;
                let AttestationPayload { node } = cbor::decode(payload)?;
                (Content::Attestation { by: *owner, node, name: service }, true, name.clone())
            }
            Kind::Guest => {
                let (guest, _) = split_name(*kind, name)?;
                let (key, ipv4) = GuestPayload::decode(payload)?;
                (Content::Guest { host: *owner, name: guest, key, ipv4 }, true, name.clone())
            }
            Kind::Routes => {
                let offers = cbor::decode::<RoutesPayload>(payload)?.offers()?;
                (Content::Routes { node: *owner, offers }, true, String::new())
            }
            Kind::AppLease | Kind::AppRecord => (self.app_record()?, true, name.clone()),
            Kind::Reissue => {
                let chain = chain(payload)?;
                // The record must be signed by the key that signed the credentials: the admin's key or the root key.
                let may = chain.admin().map_or(chain.root(), |admin| &admin.node.0) == &owner.0;
                let name = chain.claims().node.to_string();
                (Content::Reissue { chain }, may, name)
            }
        };
        match (may, *name == proper_name) {
            (true, true) => Ok(content),
            (false, _) => Err(RecordError::Authority),
            (true, false) => Err(RecordError::Malformed),
        }
    }

    /// The instance in a service record.
    fn service(&self) -> Result<Content, RecordError> {
        let Body { kind, owner, name, payload, .. } = &*self.body;
        let (name, version) = split_name(*kind, name)?;
        let ServicePayload { protocol, port, is_healthy } = cbor::decode(payload)?;
        if port == 0 {
            return Err(RecordError::Malformed);
        }
        Ok(Content::Service { node: *owner, name, version, protocol, port, is_healthy })
    }

    /// The revocation in the record, whether the owner is authorized to publish it, and the name that the record must
    /// have.
    fn revocation(&self, network: &NetworkId) -> Result<(Content, bool, String), RecordError> {
        let Body { owner, payload, .. } = &*self.body;
        let RevocationPayload { node, by, root_signature } = cbor::decode(payload)?;
        let by = Box::new(Chain::verify(&by, network).map_err(|_| RecordError::Malformed)?);
        let message = revocation_of_admin_message(network, &node);
        let by_root = match root_signature {
            None => false,
            Some(signature) => verify_signature(by.root(), &message, &signature[..])
                .map(|()| true)
                .map_err(|_| RecordError::Signature)?,
        };
        let claims = by.claims();
        let may = claims.node == *owner && (node == *owner || claims.roles.admin);
        Ok((Content::Revocation { node, by, by_root }, may, node.to_string()))
    }
}
