//! Policy records and policy reports. A policy record carries one [`PolicyChunk`] of a [`crate::policy::PolicyVersion`].
//!
//! A record's name and sequence follow from its chunk, so not even its owner can replace it with other content.

use super::{Content, Kind, Record, RecordError};
use crate::policy::{CHUNK_LENGTH_MAX, PolicyChunk};
use crate::{Chain, ChunkId, NetworkId, cbor};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// Maximum number of versions in a [`PolicyReport`]: as many as nodes merge.
pub const REPORTED_VERSIONS_MAX: usize = 16;

/// A node's statement about the access policy that it applies. It is only informational, and grants nothing.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PolicyReport {
    /// The versions that the node applies, latest first: none without a policy, several if it merges them.
    #[n(0)]
    pub versions: Vec<ChunkId>,
    /// Whether the node denies all traffic, because it lacks the policy or cannot read it.
    #[n(1)]
    pub is_closed: bool,
    /// Whether the node can evaluate Rego documents.
    #[n(2)]
    pub has_rego: bool,
    /// The highest protocol revision that the node supports. It determines which rules the node can read.
    #[n(3)]
    pub revision: u16,
}

#[derive(Encode, Decode)]
pub(super) struct PolicyPayload {
    #[n(0)]
    chunk: PolicyChunk,
    #[n(1)]
    by: ByteVec,
}

impl PolicyPayload {
    pub(super) fn of(chunk: &PolicyChunk, by: &Chain) -> Self {
        Self { chunk: chunk.clone(), by: by.encode().into() }
    }
}

impl Record {
    /// The report in a record; `None` if the record is of another kind or malformed.
    #[must_use]
    pub fn policy_report(&self) -> Option<PolicyReport> {
        let report: PolicyReport = cbor::decode(&self.body.payload).ok()?;
        (self.body.kind == Kind::PolicyReport && report.versions.len() <= REPORTED_VERSIONS_MAX)
            .then_some(report)
    }

    /// The chunk in a policy record. Unlike [`Record::content`], this does not verify the owner's authority.
    #[must_use]
    pub fn policy_chunk(&self) -> Option<PolicyChunk> {
        let payload: PolicyPayload = cbor::decode(&self.body.payload).ok()?;
        (self.body.kind == Kind::Policy).then_some(payload.chunk)
    }

    /// The content of the record, whether the owner is authorized to publish it, and the name that the record must have.
    pub(super) fn policy(&self, network: &NetworkId) -> Result<(Content, bool, String), RecordError> {
        let PolicyPayload { chunk, by } = cbor::decode(&self.body.payload)?;
        if chunk.bytes.len() > CHUNK_LENGTH_MAX || chunk.number != self.body.sequence {
            return Err(RecordError::Malformed);
        }
        let by = Box::new(Chain::verify(&by, network).map_err(|_| RecordError::Malformed)?);
        let may = by.claims().node == self.body.owner && by.claims().roles.admin;
        let proper_name = chunk.record_name();
        Ok((Content::Policy { chunk, by }, may, proper_name))
    }
}
