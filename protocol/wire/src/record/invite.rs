//! The record about an invite. The reader must check that its owner is an admin.

use super::{Key, Kind};
use crate::{EntryId, NodeId};
use minicbor::bytes::ByteArray;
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
