//! The records about invites. The reader must check that their owners may state these facts.

use super::{Key, Kind, RecordError};
use crate::EntryId;
use crate::invite::SignedTerms;
use crate::{Chain, InviteId, NetworkId, NodeId, cbor};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};

/// What an admin knows about an invite beyond the ledger. Public members do not receive it.
#[derive(Clone, PartialEq, Eq, Encode, Decode, derive_more::Debug)]
#[debug("InviteNote({invite:?}, {count})")]
pub struct InviteNote {
    /// The entry of the invite.
    #[n(0)]
    pub invite: EntryId,
    /// How many machines the admin has admitted, if the invite [is only
    /// counted](crate::invite::Terms::is_only_counted).
    #[n(1)]
    pub count: u32,
    /// The key for the MACs of its enrolments, if the admin has made the invite. It admits no
    /// machine, but keeps strangers out.
    #[n(2)]
    pub mac_key: Option<ByteArray<32>>,
}

impl InviteNote {
    /// The key of the record in which `owner` has its note about an invite.
    #[must_use]
    pub fn key(owner: NodeId, invite: &EntryId) -> Key {
        Key {
            kind: Kind::InviteNote,
            owner,
            name: invite.to_string(),
        }
    }
}

/// What a record of version 0.2 says about an invite.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
pub enum InviteFact {
    /// The owner has made the invite.
    Made(Box<MadeInvite>),
    /// The key for the MACs of its enrolments. It admits no machine, but keeps strangers out, so
    /// public members do not receive it.
    #[debug("MacKey")]
    MacKey(ByteArray<32>),
    /// The owner's count of uses, and whether it has closed the invite.
    Status(InviteStatus),
    /// The owner, an admin, has admitted or confirmed a machine.
    Used {
        /// The machine.
        node: NodeId,
        /// When, in seconds since 1970.
        at_s: u64,
    },
    /// The owner has admitted the machine with this provisional chain.
    Provisional(Box<Chain>),
}

/// An invite without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MadeInvite {
    /// The credentials of the admin that has made it.
    pub maker: Chain,
    /// Its terms.
    pub terms: SignedTerms,
}

/// One node's statement about an invite.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct InviteStatus {
    /// How many machines the node has admitted, if the invite [is only
    /// counted](crate::invite::Terms::is_only_counted).
    #[n(0)]
    pub count: u32,
    /// When the node, an admin, closed the invite, in seconds since 1970. Before the expiry, this
    /// is a cancellation.
    #[n(1)]
    pub closed_s: Option<u64>,
}

#[derive(Encode, Decode)]
struct MadePayload {
    #[n(0)]
    maker: ByteVec,
    #[n(1)]
    terms: ByteVec,
}

impl InviteFact {
    /// The key of the record in which `owner` states this about an invite.
    #[must_use]
    pub fn key(&self, owner: NodeId, invite: &InviteId) -> Key {
        let (kind, name) = match self {
            // A full quota keeps the lowest names, so it displaces the invite that expires first.
            Self::Made(made) => (
                Kind::Invite,
                format!("{:016x}-{invite}", !made.terms.terms().expires_s),
            ),
            Self::MacKey(_) => (Kind::InviteMacKey, invite.to_string()),
            Self::Status(_) => (Kind::InviteStatus, invite.to_string()),
            Self::Used { node, .. } => (Kind::InviteUse, format!("{invite}/{node}")),
            Self::Provisional(chain) => (
                Kind::Provisional,
                format!("{invite}/{}", chain.claims().node),
            ),
        };
        Key { kind, owner, name }
    }

    pub(super) fn payload(&self, invite: &InviteId) -> Vec<u8> {
        match self {
            Self::Made(made) => cbor::encode(&MadePayload {
                maker: made.maker.encode().into(),
                terms: made.terms.bytes().to_vec().into(),
            }),
            Self::MacKey(key) => cbor::encode(&(invite, key)),
            Self::Status(status) => cbor::encode(&(invite, status)),
            Self::Used { node, at_s } => cbor::encode(&(invite, node, at_s)),
            Self::Provisional(chain) => chain.encode(),
        }
    }

    /// Decodes the payload of a record of one of the five kinds.
    pub(super) fn decode(
        kind: Kind,
        owner: NodeId,
        payload: &[u8],
        network: &NetworkId,
    ) -> Result<(InviteId, Self), RecordError> {
        if kind == Kind::InviteMacKey {
            let (invite, key) = cbor::decode(payload)?;
            return Ok((invite, Self::MacKey(key)));
        }
        if kind == Kind::InviteStatus {
            let (invite, status) = cbor::decode(payload)?;
            return Ok((invite, Self::Status(status)));
        }
        if kind == Kind::InviteUse {
            let (invite, node, at_s) = cbor::decode(payload)?;
            return Ok((invite, Self::Used { node, at_s }));
        }

        // The other two kinds contain signed terms, which name the invite.
        if kind == Kind::Provisional {
            let chain = Chain::verify(payload, network).map_err(|_| RecordError::Malformed)?;
            let invite = chain.terms().ok_or(RecordError::Malformed)?.id;
            return Ok((invite, Self::Provisional(Box::new(chain))));
        }

        let MadePayload { maker, terms } = cbor::decode(payload)?;
        let maker = Chain::verify(&maker, network).map_err(|_| RecordError::Malformed)?;
        let terms =
            SignedTerms::verify(&terms, maker.claims()).map_err(|_| RecordError::Malformed)?;
        // Only the admin that has signed the terms may publish them.
        if maker.claims().node != owner {
            return Err(RecordError::Authority);
        }

        Ok((
            terms.terms().id,
            Self::Made(Box::new(MadeInvite { maker, terms })),
        ))
    }
}
