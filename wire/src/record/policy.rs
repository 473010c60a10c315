//! Policy records. Each carries one [`PolicyChunk`] of a [`crate::policy::PolicyVersion`].
//!
//! A record's name and sequence follow from its chunk, so not even its owner can replace it with other content.

use super::{Content, Kind, Record, RecordError};
use crate::policy::{CHUNK_LENGTH_MAX, PolicyChunk};
use crate::{Chain, NetworkId, cbor};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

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
