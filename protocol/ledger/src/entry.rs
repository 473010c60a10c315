//! Entries: the signed links of the ledger.

use std::sync::Arc;

use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::{ByteArray, ByteSlice, ByteVec};
use minicbor::{Decode, Encode};
use wire::credential::verify_signature;
use wire::ledger::ENTRY_LENGTH_MAX;
use wire::secret::sha256;
use wire::{EntryId, NetworkId, NodeId, cbor};

use crate::limits::{PARENTS_MAX, PARTS_MAX};

/// Domain separation: the signature of an entry is never valid for anything else.
const SIGNED_PREFIX: &[u8] = b"hopmesh entry 1 ";

/// Why an entry is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// It is too long, has too many parents, or is not canonical CBOR.
    #[error("malformed entry")]
    Malformed,
    /// The signature is not that of its signer, or it is for another network.
    #[error("signature of an entry does not verify")]
    Signature,
}

/// The signed part of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Body {
    /// A node, or the public half of the root key.
    #[n(0)]
    pub(crate) signer: NodeId,
    /// In ascending order.
    #[n(1)]
    pub(crate) parents: Vec<EntryId>,
    /// The signer's clock, in seconds since 1970.
    #[n(2)]
    pub(crate) time_s: u64,
    /// The number of entries that contain the statement: this one, and the line of single parents
    /// before it. 0 if this entry ends no statement.
    #[n(3)]
    pub(crate) parts: u8,
    /// A part of an encoded [`crate::Statement`].
    #[n(4)]
    pub(crate) part: ByteVec,
}

/// An entry with a verified signature. Clones share its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    id: EntryId,
    body: Arc<Body>,
    signature: [u8; 64],
}

impl Entry {
    pub(crate) fn sign(body: Body, network: &NetworkId, key: &SigningKey) -> Self {
        let id = id_of(&cbor::encode(&body), network);
        Self {
            id,
            body: Arc::new(body),
            signature: key.sign(&signed_message(&id)).to_bytes(),
        }
    }

    /// Parses an entry, and verifies its signature.
    ///
    /// # Errors
    /// [`EntryError`].
    pub fn verify(bytes: &[u8], network: &NetworkId) -> Result<Self, EntryError> {
        Self::parse_unverified(bytes, network)?.verified()
    }

    /// Parses an entry that we have verified before, or only want to recognize.
    pub(crate) fn parse_unverified(bytes: &[u8], network: &NetworkId) -> Result<Self, EntryError> {
        let (encoded, signature): (&ByteSlice, ByteArray<64>) =
            cbor::decode(bytes).map_err(|_| EntryError::Malformed)?;
        let body: Body = cbor::decode(encoded).map_err(|_| EntryError::Malformed)?;

        let is_valid = bytes.len() <= ENTRY_LENGTH_MAX
            && body.parents.len() <= PARENTS_MAX
            && body.parents.is_sorted_by(|a, b| a < b)
            && usize::from(body.parts) <= PARTS_MAX;
        if !is_valid {
            return Err(EntryError::Malformed);
        }

        Ok(Self {
            id: id_of(encoded, network),
            body: Arc::new(body),
            signature: signature.into(),
        })
    }

    /// Puts an entry together again, from the fields of one that we have verified.
    pub(crate) fn assemble(id: EntryId, body: Body, signature: [u8; 64]) -> Self {
        Self {
            id,
            body: Arc::new(body),
            signature,
        }
    }

    pub(crate) fn verified(self) -> Result<Self, EntryError> {
        verify_signature(&self.signer().0, &signed_message(&self.id), &self.signature)
            .map_err(|_| EntryError::Signature)?;
        Ok(self)
    }

    /// The canonical encoding, at most [`ENTRY_LENGTH_MAX`] bytes.
    #[must_use]
    pub fn encode(&self) -> ByteVec {
        let body = ByteVec::from(cbor::encode(&*self.body));
        cbor::encode(&(body, ByteArray::from(self.signature))).into()
    }

    /// The hash by which other entries name it.
    #[must_use]
    pub fn id(&self) -> EntryId {
        self.id
    }

    /// The node that has signed it, or the public half of the root key.
    #[must_use]
    pub fn signer(&self) -> NodeId {
        self.body.signer
    }

    /// The latest entries that its signer knew.
    #[must_use]
    pub fn parents(&self) -> &[EntryId] {
        &self.body.parents
    }

    /// The time that its signer claims, in seconds since 1970.
    #[must_use]
    pub fn time_s(&self) -> u64 {
        self.body.time_s
    }

    pub(crate) fn signature(&self) -> [u8; 64] {
        self.signature
    }

    pub(crate) fn body(&self) -> &Body {
        &self.body
    }
}

fn id_of(body: &[u8], network: &NetworkId) -> EntryId {
    EntryId(sha256(&[SIGNED_PREFIX, &network.0, body]))
}

fn signed_message(id: &EntryId) -> Vec<u8> {
    [SIGNED_PREFIX, &id.0].concat()
}
