//! Records that announce a new network secret. They must never contain the secret itself.

use super::{Content, Record, RecordError};
use crate::{Chain, Commitment, NetworkId, NodeId, cbor};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// Maximum number of revoked nodes in an epoch record, so that it fits with the longest admin credentials. Further
/// nodes are only named by their own revocations.
pub const EPOCH_NODES_MAX: usize = 8;

/// An epoch that an admin starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Epoch {
    /// The epoch number, which is also the sequence of the record.
    pub number: u32,
    /// The commitment to the epoch's secret.
    pub commitment: Commitment,
    /// The revoked nodes that caused this epoch. No node sends them the secret, even if it has not received their
    /// revocations yet. At most [`EPOCH_NODES_MAX`], in ascending order.
    pub nodes: Vec<NodeId>,
    /// The number of revocations that the admin knew. A node that knows more of them knows that another epoch is due.
    pub revocations: u32,
}

#[derive(Encode, Decode)]
pub(super) struct EpochPayload {
    #[n(0)]
    commitment: Commitment,
    #[n(1)]
    nodes: Vec<NodeId>,
    #[n(2)]
    revocations: u32,
    #[n(3)]
    by: ByteVec,
}

impl EpochPayload {
    pub(super) fn of(epoch: &Epoch, by: &Chain) -> Self {
        let Epoch { commitment, nodes, revocations, .. } = epoch.clone();
        Self { commitment, nodes, revocations, by: by.encode().into() }
    }
}

impl Record {
    /// The epoch in the record, whether the owner is authorized to start it, and the name that the record must have.
    pub(super) fn epoch(&self, network: &NetworkId) -> Result<(Content, bool, String), RecordError> {
        let EpochPayload { commitment, nodes, revocations, by } = cbor::decode(&self.body.payload)?;
        let number = u32::try_from(self.body.sequence).map_err(|_| RecordError::Malformed)?;
        if number == 0 || nodes.len() > EPOCH_NODES_MAX || !nodes.is_sorted_by(|a, b| a < b) {
            return Err(RecordError::Malformed);
        }
        let by = Box::new(Chain::verify(&by, network).map_err(|_| RecordError::Malformed)?);
        let may = by.claims().node == self.body.owner && by.claims().roles.admin;
        let epoch = Epoch { number, commitment, nodes, revocations };
        Ok((Content::Epoch { epoch, by }, may, commitment.to_string()))
    }
}
