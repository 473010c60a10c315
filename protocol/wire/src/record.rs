//! Records: signed data that nodes replicate.
//!
//! Every [`Record`] value has a verified signature. [`Record::content`] checks whether the owner
//! may make the statement, for which it needs the network id. Of all records with one key, the one
//! with the highest sequence counts.

mod app;
mod content;
mod invite;
mod kind;
mod labels;
mod lease;
mod lookup_name;
mod machine;
mod payload;
mod route;

pub use app::{
    APP_LEASE_TTL_S_MAX, APP_RECORD_LENGTH_MAX, APP_RECORD_MEMORY_S, AppRecordName,
    AppRecordNameError, RESERVATION_PREFIX, key_of_app_record,
};
pub use content::{
    CANDIDATES_MAX, Content, GRANT_DELAY_S, LINKS_ADVERTISED_MAX, LINKS_MAX, LighthouseAccess,
    Link, LinkState, PolicyReport, REPORTED_VERSIONS_MAX,
};
pub use invite::InviteNote;
pub use kind::{
    Authority, Component, GUESTS_MAX, Holders, KIND_RECORDS_MAX, Kind, OWNER_APP_LEASES_MAX,
    OWNER_APP_RECORDS_MAX, OWNER_ATTESTATIONS_MAX, OWNER_CLAIMS_MAX, OWNER_INVITE_NOTES_MAX,
    OWNER_RECORDS_MAX, OWNER_SERVICES_MAX, Propagation, Rules, Validity,
};
pub use labels::{
    LABEL_KEY_LENGTH_MAX, LABEL_VALUE_LENGTH_MAX, LABELS_MAX, LabelError, check_labels,
};
pub use lease::{
    EPHEMERAL_TTL_S, Lease, SHARED_NODES_MAX, TTL_S_MAX, TTL_S_MIN, key_of_attestation,
    key_of_claim, key_of_guest, key_of_service,
};
pub use lookup_name::LookupName;
pub use machine::{
    MachineReport, PAGE_SIGHTINGS_MAX, REPORT_TEXT_LENGTH_MAX, SEQUENTIAL_PAGES,
    SIGHTING_PAGES_MAX, Sighting, root_key_holder_message,
};
pub use route::{AdvertisedRoute, FaultCause, ForwardingFault, ROUTE_OFFERS_MAX, SUBNETS_MAX};

use crate::credential::{Signatures, verify_signature};
use crate::shard::{POSITION_BITS, ShardKey};
use crate::{NodeId, Revision, cbor};
use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Maximum length of a record in bytes, so that it fits in one datagram with its control message.
pub const RECORD_LENGTH_MAX: usize = 1180;
/// Maximum length of a record's name in bytes. Application records have the longest: a namespace,
/// and some 100 bytes that the program chooses.
pub const NAME_LENGTH_MAX: usize = 128;

/// Why a record is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record is too long or not canonical CBOR, its kind is unknown, or its payload does not
    /// match its kind.
    #[error("malformed record")]
    Malformed,
    /// The signature is not that of the record's owner.
    #[error("signature of a record does not verify")]
    Signature,
    /// The owner is not authorized to publish this content.
    #[error("the owner of a record is not allowed to publish its content")]
    Authority,
}

impl From<cbor::CborError> for RecordError {
    fn from(_: cbor::CborError) -> Self {
        Self::Malformed
    }
}

/// The key of a record in the registry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The type of the record.
    pub kind: Kind,
    /// The node that signed the record.
    pub owner: NodeId,
    /// Distinguishes the owner's records of this kind.
    pub name: String,
}

/// The signed part of a record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Body {
    /// The type of the record.
    #[n(0)]
    pub kind: Kind,
    /// The node that signs the record.
    #[n(1)]
    pub owner: NodeId,
    /// Distinguishes the owner's records of this kind.
    #[n(2)]
    pub name: String,
    /// Increases with every change.
    #[n(3)]
    pub sequence: u64,
    /// Start of validity, seconds since 1970.
    #[n(4)]
    pub not_before_s: u64,
    /// Seconds of validity after signing; 0 if the record is valid until it is replaced.
    #[n(5)]
    pub ttl_s: u32,
    /// Labels by which readers select records.
    #[n(6)]
    pub labels: BTreeMap<String, String>,
    /// The content, encoded according to the kind.
    #[n(7)]
    pub payload: ByteVec,
    /// The protocol revision that a reader needs, for the kinds below [`Kind::InviteNote`]. Stored
    /// records may lack it.
    #[n(8)]
    pub revision: Option<Revision>,
}

/// An encoded body with its signature. The signature also covers a prefix, which separates the uses
/// of a key.
#[derive(Encode, Decode)]
pub(crate) struct Signed {
    #[n(0)]
    pub(crate) body: ByteVec,
    #[n(1)]
    pub(crate) signature: ByteArray<64>,
}

impl Signed {
    pub(crate) fn sign(prefix: &[u8], body: &impl Encode<()>, key: &SigningKey) -> Vec<u8> {
        let body = cbor::encode(body);
        let signature = key.sign(&[prefix, &body].concat()).to_bytes();
        cbor::encode(&Self {
            body: body.into(),
            signature: signature.into(),
        })
    }

    pub(crate) fn verifies(&self, prefix: &[u8], signer: &NodeId) -> bool {
        verify_signature(
            &signer.0,
            &[prefix, &self.body].concat(),
            &self.signature[..],
        )
        .is_ok()
    }
}

/// A record with a verified signature. Clones share its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    body: Arc<Body>,
    bytes: Arc<[u8]>,
}

/// Domain separation: a signature of a record is never valid for anything else that a node signs.
const SIGNED_PREFIX: &[u8] = b"hopmesh record 1 ";

impl Record {
    /// Signs a record. `key` must belong to the owner.
    ///
    /// # Errors
    /// [`RecordError::Malformed`] if the record would be longer than [`RECORD_LENGTH_MAX`] or
    /// exceed another limit, [`RecordError::Signature`] if `key` does not belong to the owner.
    pub fn sign(body: Body, key: &SigningKey) -> Result<Self, RecordError> {
        Self::verify(&Signed::sign(SIGNED_PREFIX, &body, key))
    }

    /// Parses a record and verifies its signature.
    ///
    /// # Errors
    /// [`RecordError`] if the record is malformed or its signature is invalid.
    pub fn verify(bytes: &[u8]) -> Result<Self, RecordError> {
        Self::parse(bytes, Signatures::Verify)
    }

    /// Parses a record that this node has verified, and then stored.
    ///
    /// # Errors
    /// [`RecordError::Malformed`].
    pub fn restore(bytes: &[u8]) -> Result<Self, RecordError> {
        Self::parse(bytes, Signatures::Trust)
    }

    fn parse(bytes: &[u8], signatures: Signatures) -> Result<Self, RecordError> {
        if bytes.len() > RECORD_LENGTH_MAX {
            return Err(RecordError::Malformed);
        }
        let signed: Signed = cbor::decode(bytes)?;
        let body: Body = cbor::decode(&signed.body)?;
        let is_known = |revision| body.kind.states_revision() && revision <= Revision::CURRENT;
        if body.name.len() > NAME_LENGTH_MAX
            || check_labels(&body.labels).is_err()
            || !body.revision.is_none_or(is_known)
        {
            return Err(RecordError::Malformed);
        }
        if signatures == Signatures::Verify && !signed.verifies(SIGNED_PREFIX, &body.owner) {
            return Err(RecordError::Signature);
        }
        Ok(Self {
            body: body.into(),
            bytes: bytes.into(),
        })
    }

    /// Reads the key and the sequence of an encoded record without verifying its signature. The
    /// result must only be used to skip known records.
    #[must_use]
    pub fn peek(bytes: &[u8]) -> Option<(Key, u64)> {
        if bytes.len() > RECORD_LENGTH_MAX {
            return None;
        }
        let signed: Signed = cbor::decode(bytes).ok()?;
        let Body {
            kind,
            owner,
            name,
            sequence,
            ..
        } = cbor::decode(&signed.body).ok()?;
        Some((Key { kind, owner, name }, sequence))
    }

    /// The signed part.
    #[must_use]
    pub fn body(&self) -> &Body {
        &self.body
    }

    /// The canonical encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The key of the record in the registry.
    #[must_use]
    pub fn key(&self) -> Key {
        Key {
            kind: self.body.kind,
            owner: self.body.owner,
            name: self.body.name.clone(),
        }
    }

    /// How long the record is valid after signing; `None` if it is valid until it is replaced.
    #[must_use]
    pub fn ttl(&self) -> Option<Duration> {
        (self.body.ttl_s > 0).then(|| Duration::from_secs(self.body.ttl_s.into()))
    }

    /// The 64-bit hash of the key that identifies the record in summaries; see [`Key::hash`].
    #[must_use]
    pub fn key_hash(&self) -> u64 {
        hash_of_key(self.body.kind, &self.body.owner, &self.body.name)
    }

    /// The first 64 bits of a hash over key and sequence. The digest of a set of records is the XOR
    /// of these hashes.
    #[must_use]
    pub fn version_hash(&self) -> u64 {
        hash(&[
            b"version",
            &self.key_hash().to_le_bytes(),
            &self.body.sequence.to_le_bytes(),
        ])
    }
}

impl Key {
    /// A 64-bit hash of the key.
    ///
    /// The first bit is 0 if every node holds the record, and 1 if it is sharded. In a sharded
    /// record's hash, the [`POSITION_BITS`] of [`Key::position`] follow, so each shard is one
    /// contiguous range of hashes. The remaining bits are taken from a hash over the whole key.
    #[must_use]
    pub fn hash(&self) -> u64 {
        hash_of_key(self.kind, &self.owner, &self.name)
    }

    /// The key of a kind of which each owner has one record.
    #[must_use]
    pub fn only(kind: Kind, owner: NodeId) -> Self {
        Self {
            kind,
            owner,
            name: String::new(),
        }
    }

    /// The shard key of a sharded record, which is that of its lookup name; `None` for other
    /// records.
    #[must_use]
    pub fn position(&self) -> Option<ShardKey> {
        self.kind
            .is_sharded()
            .then(|| ShardKey::of_name(self.lookup_name()))
    }

    /// The name by which the record is looked up; see [`LookupName`].
    #[must_use]
    pub fn lookup_name(&self) -> &str {
        lookup_name(self.kind, &self.name)
    }
}

fn hash_of_key(kind: Kind, owner: &NodeId, name: &str) -> u64 {
    let whole = hash(&[&[kind as u8], &owner.0, name.as_bytes()]);
    if !kind.is_sharded() {
        return whole >> 1;
    }
    let position = u64::from(ShardKey::of_name(lookup_name(kind, name)).number());
    let rest = 63 - POSITION_BITS;
    1 << 63 | position << rest | whole & ((1 << rest) - 1)
}

/// Removes the version from the name of a service.
fn lookup_name(kind: Kind, name: &str) -> &str {
    if kind.is_of_application() {
        return name;
    }
    name.split_once('/').map_or(name, |(service, _)| service)
}

pub(crate) fn hash(parts: &[&[u8]]) -> u64 {
    u64::from_be_bytes(crate::secret::sha256(parts))
}

#[cfg(test)]
mod tests;
