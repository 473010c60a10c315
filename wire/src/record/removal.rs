//! Records that take something away without revoking a node: a guest's access, or an admin's role.

use super::{Content, Kind, Record, RecordError};
use crate::address::guest_ipv6_address;
use crate::credential::Signatures;
use crate::{Chain, GuestKey, Name, NetworkId, cbor};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use std::net::{Ipv4Addr, Ipv6Addr};

/// A guest that an admin has removed from the network.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RemovedGuest {
    /// The guest's name at that time, for people. The removal applies under any name.
    #[n(0)]
    pub name: Name,
    /// The IPv6 mesh address of its host. Unlike the host's id, this stays the same when its keys
    /// are replaced.
    #[n(1)]
    pub host: Ipv6Addr,
    /// The guest's WireGuard public key.
    #[n(2)]
    pub key: GuestKey,
    /// The guest's IPv4 mesh address, if it had one.
    #[n(3)]
    pub ipv4: Option<Ipv4Addr>,
}

impl RemovedGuest {
    /// The name of the record that removes this guest: its IPv6 mesh address.
    #[must_use]
    pub fn record_name(&self, network: &NetworkId) -> String {
        guest_ipv6_address(network, self.host, &self.key).to_string()
    }
}

#[derive(Encode, Decode)]
pub(super) struct GuestRemovalPayload {
    #[n(0)]
    pub(super) guest: RemovedGuest,
    #[n(1)]
    pub(super) by: ByteVec,
}

#[derive(Encode, Decode)]
pub(super) struct DemotionPayload {
    #[n(0)]
    pub(super) serial: u64,
    #[n(1)]
    pub(super) chain: ByteVec,
}

impl Record {
    /// The guest that a record removes. Unlike [`Record::content`], this does not verify the
    /// owner's authority.
    #[must_use]
    pub fn removed_guest(&self) -> Option<RemovedGuest> {
        let payload: GuestRemovalPayload = cbor::decode(&self.body.payload).ok()?;
        (self.body.kind == Kind::GuestRemoval).then_some(payload.guest)
    }

    pub(super) fn guest_removal(
        &self,
        network: &NetworkId,
        signatures: Signatures,
    ) -> Result<Content, RecordError> {
        let GuestRemovalPayload { guest, by } = cbor::decode(&self.body.payload)?;
        Ok(Content::GuestRemoval {
            guest,
            by: self.verify_admin(&by, network, signatures)?,
        })
    }

    pub(super) fn demotion(&self, network: &NetworkId) -> Result<Content, RecordError> {
        let DemotionPayload { serial, chain } = cbor::decode(&self.body.payload)?;
        let chain = Chain::verify(&chain, network).map_err(|_| RecordError::Malformed)?;
        if *chain.root() != self.body.owner.0 {
            return Err(RecordError::Authority);
        }
        if chain.is_of_root() {
            return Err(RecordError::Malformed);
        }
        Ok(Content::Demotion { serial, chain })
    }
}
