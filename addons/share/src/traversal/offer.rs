//! The payload of an `Offer` message. It has the format of the punch requests between members.

use std::net::SocketAddr;

use nat::{EscalationLevel, Side};
use wire::cbor;
use wire::control::Message;

use crate::limits::ADDRESSES_MAX;
use crate::location::may_refer;

/// One side's description of its NAT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Offer {
    /// Chosen by the visitor, and repeated by the owner.
    pub(crate) attempt: u64,
    /// Whether the owner has sent it.
    pub(crate) is_answer: bool,
    pub(crate) level: EscalationLevel,
    /// It always has a public address.
    pub(crate) side: Side,
}

impl Offer {
    pub(crate) fn encode(&self) -> Vec<u8> {
        cbor::encode(&Message::PunchRequest {
            nonce: self.attempt,
            is_answer: self.is_answer,
            level: self.level.number(),
            profile: self.side.profile,
            candidates: self.side.candidates.clone(),
            public: self.side.public,
            last_port: self.side.predicted,
        })
    }

    /// Parses an offer that has arrived through `gateway`. It must not direct probes into a local
    /// network.
    pub(crate) fn decode(payload: &[u8], gateway: SocketAddr) -> Option<Self> {
        let Message::PunchRequest {
            nonce,
            is_answer,
            level,
            profile,
            candidates,
            public,
            last_port,
        } = cbor::decode(payload).ok()?
        else {
            return None;
        };
        let is_valid = public.is_some()
            && candidates.len() <= ADDRESSES_MAX
            && public
                .iter()
                .chain(&candidates)
                .all(|named| may_refer(gateway, named.socket_address()));
        let level = EscalationLevel::from_number(level).filter(|_| is_valid)?;
        let side = Side {
            profile,
            candidates,
            public,
            predicted: last_port,
        };
        Some(Self {
            attempt: nonce,
            is_answer,
            level,
            side,
        })
    }
}
