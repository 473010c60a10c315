//! The payload of each kind of record, and the rules for who may publish it.

use super::lease::split_name;
use super::machine::encode_report;
use super::route::RoutesPayload;
use super::{
    Body, CANDIDATES_MAX, Content, Kind, LINKS_MAX, LinkState, PolicyReport, REPORTED_VERSIONS_MAX,
    ROUTE_OFFERS_MAX, Record, RecordError, SHARED_NODES_MAX, key_of_service,
};
use crate::credential::Signatures;
use crate::endpoint::ENDPOINTS_MAX;
use crate::service::{Protocol, Sharing};
use crate::{Candidate, Chain, GuestKey, NetworkId, NodeId, cbor};
use ed25519_dalek::SigningKey;
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};
use std::net::Ipv4Addr;

#[derive(Encode, Decode)]
struct MemberPayload {
    #[n(0)]
    chain: ByteVec,
    #[n(1)]
    candidates: Vec<Candidate>,
}

#[derive(Encode, Decode)]
struct GuestPayload {
    #[n(0)]
    key: GuestKey,
    #[n(1)]
    ipv4: Option<ByteArray<4>>,
}

#[derive(Encode, Decode)]
pub(super) struct ServicePayload {
    #[n(0)]
    pub(super) protocol: Protocol,
    #[n(1)]
    pub(super) port: u16,
    #[n(2)]
    pub(super) is_healthy: bool,
}

/// The node that owns the name.
#[derive(Encode, Decode)]
pub(super) struct AttestationPayload {
    #[n(0)]
    pub(super) node: NodeId,
}

/// The other nodes that may publish under a name: all members, or the listed ones. If `members` is
/// false and the list is empty, only the owner may.
#[derive(Encode, Decode)]
pub(super) struct ClaimPayload {
    #[n(0)]
    pub(super) members: bool,
    #[n(1)]
    pub(super) nodes: Vec<NodeId>,
}

impl ClaimPayload {
    pub(super) fn of(sharing: &Sharing) -> Self {
        match sharing {
            Sharing::Owner => Self {
                members: false,
                nodes: vec![],
            },
            Sharing::Members => Self {
                members: true,
                nodes: vec![],
            },
            Sharing::Nodes(nodes) => {
                let mut nodes = nodes.clone();
                nodes.sort_unstable();
                nodes.dedup();
                Self {
                    members: false,
                    nodes,
                }
            }
        }
    }

    fn sharing(self) -> Result<Sharing, RecordError> {
        let ascend = self.nodes.is_sorted_by(|a, b| a < b);
        match (self.members, self.nodes) {
            (false, nodes) if nodes.is_empty() => Ok(Sharing::Owner),
            (true, nodes) if nodes.is_empty() => Ok(Sharing::Members),
            (false, nodes) if ascend && nodes.len() <= SHARED_NODES_MAX => {
                Ok(Sharing::Nodes(nodes))
            }
            _ => Err(RecordError::Malformed),
        }
    }
}

/// Decodes an array of at most `length_max` items.
fn list<'b, T: Decode<'b, ()> + Encode<()>>(
    payload: &'b [u8],
    length_max: usize,
) -> Result<Vec<T>, RecordError> {
    let items: Vec<T> = cbor::decode(payload)?;
    check_form(items.len() <= length_max)?;
    Ok(items)
}

impl Content {
    /// The kind and the name of the record with this content.
    pub(super) fn kind_and_name(&self) -> (Kind, String) {
        match self {
            Self::Member { .. } => (Kind::Member, String::new()),
            Self::LinkState { .. } => (Kind::LinkState, String::new()),
            Self::Service {
                node,
                name,
                version,
                ..
            } => (
                Kind::Service,
                key_of_service(*node, name, version.as_ref()).name,
            ),
            Self::Claim { name, .. } => (Kind::Claim, name.to_string()),
            Self::PolicyReport { .. } => (Kind::PolicyReport, String::new()),
            Self::MachineReport { .. } => (Kind::MachineReport, String::new()),
            Self::Endpoints { .. } => (Kind::Endpoints, String::new()),
            Self::ForwardingFaults { .. } => (Kind::ForwardingFaults, String::new()),
            Self::Sightings { page, .. } => (Kind::Sightings, page.to_string()),
            Self::Attestation { name, .. } => (Kind::Attestation, name.to_string()),
            Self::Guest { name, .. } => (Kind::Guest, name.to_string()),
            Self::Routes { .. } => (Kind::Routes, String::new()),
            Self::AppRecord {
                name, is_leased, ..
            } => (name.kind(*is_leased), name.to_string()),
            Self::InviteNote { note, .. } => (Kind::InviteNote, note.invite.to_string()),
            Self::Lighthouse { .. } => (Kind::Lighthouse, String::new()),
            Self::Ipv4Only { .. } => (Kind::Ipv4Only, String::new()),
            Self::Withdrawn { key } => (key.kind, key.name.clone()),
        }
    }

    /// Encodes the content. `root` signs a machine report too.
    pub(super) fn payload(&self, root: Option<&SigningKey>) -> Vec<u8> {
        match self {
            Self::Member { chain, candidates } => cbor::encode(&MemberPayload {
                chain: chain.encode().into(),
                candidates: candidates.clone(),
            }),
            Self::LinkState { state, .. } => cbor::encode(state),
            &Self::Service {
                protocol,
                port,
                is_healthy,
                ..
            } => cbor::encode(&ServicePayload {
                protocol,
                port,
                is_healthy,
            }),
            Self::Claim { sharing, .. } => cbor::encode(&ClaimPayload::of(sharing)),
            Self::PolicyReport { report, .. } => cbor::encode(report),
            Self::MachineReport { node, report, .. } => encode_report(node, report, root),
            Self::Endpoints { endpoints, .. } => cbor::encode(endpoints),
            Self::ForwardingFaults { faults, .. } => cbor::encode(faults),
            Self::Sightings { sightings, .. } => cbor::encode(sightings),
            Self::Attestation { node, .. } => cbor::encode(&AttestationPayload { node: *node }),
            Self::Guest { key, ipv4, .. } => cbor::encode(&GuestPayload {
                key: *key,
                ipv4: ipv4.map(|ipv4| ipv4.octets().into()),
            }),
            Self::Routes { offers, .. } => cbor::encode(&RoutesPayload {
                offers: offers.clone(),
            }),
            Self::AppRecord { value, .. } => cbor::encode(&ByteVec::from(value.clone())),
            Self::InviteNote { note, .. } => cbor::encode(note),
            Self::Lighthouse { access, .. } => cbor::encode(access),
            Self::Ipv4Only { is_ipv4_only, .. } => cbor::encode(is_ipv4_only),
            Self::Withdrawn { .. } => vec![],
        }
    }
}

impl Record {
    /// Decodes the record's content. Checks the credential in a member record, and that it is
    /// the owner's. For all other kinds, the
    /// caller must check the owner.
    ///
    /// # Errors
    /// [`RecordError::Malformed`] if the payload does not match the kind or contains an invalid
    /// credential chain, [`RecordError::Authority`] if the owner is not authorized.
    pub fn content(&self, network: &NetworkId) -> Result<Content, RecordError> {
        self.parse_content(network, Signatures::Verify)
    }

    /// Like [`Record::content`], for a record whose content this node has accepted before. The
    /// signatures of credentials are not verified again.
    ///
    /// # Errors
    /// Like [`Record::content`].
    pub fn accepted_content(&self, network: &NetworkId) -> Result<Content, RecordError> {
        self.parse_content(network, Signatures::Trust)
    }

    fn parse_content(
        &self,
        network: &NetworkId,
        signatures: Signatures,
    ) -> Result<Content, RecordError> {
        self.check_lease()?;
        if self.is_tombstone() {
            self.check_withdrawn_name()?;
            return Ok(Content::Withdrawn { key: self.key() });
        }
        let content = self.decode_payload(network, signatures)?;
        let (_, proper_name) = content.kind_and_name();
        check_form(self.body.name == proper_name)?;
        check_form(self.has_valid_ttl(&content))?;
        Ok(content)
    }

    /// The report in a record; `None` if the record is of another kind or malformed.
    #[must_use]
    pub fn policy_report(&self) -> Option<PolicyReport> {
        let report: PolicyReport = cbor::decode(&self.body.payload).ok()?;
        (self.body.kind == Kind::PolicyReport && report.versions.len() <= REPORTED_VERSIONS_MAX)
            .then_some(report)
    }

    /// Whether this record says that its owner's machine has IPv6 disabled.
    #[must_use]
    pub fn is_ipv4_only(&self) -> bool {
        self.body.kind == Kind::Ipv4Only && cbor::decode(&self.body.payload) == Ok(true)
    }

    fn decode_payload(
        &self,
        network: &NetworkId,
        signatures: Signatures,
    ) -> Result<Content, RecordError> {
        let Body {
            kind,
            owner,
            ref name,
            ref payload,
            ..
        } = *self.body;

        Ok(match kind {
            Kind::Member => {
                let MemberPayload { chain, candidates } = cbor::decode(payload)?;
                check_form(candidates.len() <= CANDIDATES_MAX)?;
                let chain = Chain::parse(&chain, network, signatures)
                    .map_err(|_| RecordError::Malformed)?;
                check_authority(chain.claims().node == owner)?;
                Content::Member { chain, candidates }
            }
            Kind::LinkState => {
                let state: LinkState = cbor::decode(payload)?;
                check_form(state.links.len() <= LINKS_MAX && state.links.is_sorted())?;
                Content::LinkState { node: owner, state }
            }
            Kind::Service => {
                let (name, version) = split_name(kind, name)?;
                let ServicePayload {
                    protocol,
                    port,
                    is_healthy,
                } = cbor::decode(payload)?;
                check_form(port != 0)?;
                Content::Service {
                    node: owner,
                    name,
                    version,
                    protocol,
                    port,
                    is_healthy,
                }
            }
            Kind::Claim => {
                let sharing = cbor::decode::<ClaimPayload>(payload)?.sharing()?;
                Content::Claim {
                    node: owner,
                    name: split_name(kind, name)?.0,
                    sharing,
                }
            }
            Kind::PolicyReport => {
                let report = self.policy_report().ok_or(RecordError::Malformed)?;
                Content::PolicyReport {
                    node: owner,
                    report,
                }
            }
            Kind::Attestation => {
                let AttestationPayload { node } = cbor::decode(payload)?;
                Content::Attestation {
                    by: owner,
                    node,
                    name: split_name(kind, name)?.0,
                }
            }
            Kind::Guest => {
                let GuestPayload { key, ipv4 } = cbor::decode(payload)?;
                let ipv4 = ipv4.map(|octets| Ipv4Addr::from(*octets));
                Content::Guest {
                    host: owner,
                    name: split_name(kind, name)?.0,
                    key,
                    ipv4,
                }
            }
            Kind::Routes => Content::Routes {
                node: owner,
                offers: cbor::decode::<RoutesPayload>(payload)?.offers()?,
            },
            Kind::AppLease | Kind::AppRecord | Kind::Reservation => self.app_record()?,
            Kind::MachineReport => self.machine_report(network)?,
            Kind::Endpoints => Content::Endpoints {
                node: owner,
                endpoints: list(payload, ENDPOINTS_MAX)?,
            },
            Kind::ForwardingFaults => Content::ForwardingFaults {
                node: owner,
                faults: list(payload, ROUTE_OFFERS_MAX)?,
            },
            Kind::InviteNote => Content::InviteNote {
                by: owner,
                note: cbor::decode(payload)?,
            },
            Kind::Lighthouse => Content::Lighthouse {
                node: owner,
                access: cbor::decode(payload)?,
            },
            Kind::Ipv4Only => Content::Ipv4Only {
                node: owner,
                is_ipv4_only: cbor::decode(payload)?,
            },
            Kind::Sightings => self.sightings()?,
        })
    }
}

fn check_form(is_valid: bool) -> Result<(), RecordError> {
    if is_valid {
        Ok(())
    } else {
        Err(RecordError::Malformed)
    }
}

fn check_authority(is_authorized: bool) -> Result<(), RecordError> {
    if is_authorized {
        Ok(())
    } else {
        Err(RecordError::Authority)
    }
}
