//! The messages that find and relay paths. All have the same header, so that no answer is larger
//! than its request.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// Identifies an owner at gateways and in the DHT: the first bytes of its rendezvous key.
pub(crate) type RendezvousId = [u8; 8];

/// The first byte of a message. QUIC and KRPC start with 64 or more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// From a visitor to an owner.
    Ping = 1,
    /// Like `Ping`, through a gateway. It also asks the owner to punch.
    Call,
    /// The answer to `Ping` and `Call`.
    Pong,
    /// Opens the owner's NAT, and shows its address to the visitor.
    Punch,
    /// Asks a gateway for a cookie.
    Hello,
    Cookie,
    /// From an owner to a gateway, with its key and signature as payload.
    Register,
    Registered,
    /// Asks a gateway to relay the payload.
    Forward,
    /// A relayed payload.
    Deliver,
    /// Describes the sender's NAT. A visitor requests an attempt with it, and the owner agrees with
    /// its own.
    Offer,
}

/// The header of a message. PROTOCOL.md lists the fields that each kind uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) kind: Kind,
    pub(crate) id: RendezvousId,
    /// Chosen by the sender of a request, and repeated in the answer.
    pub(crate) nonce: u64,
    /// A gateway's cookie. In `Pong`, a number that changes when the agent restarts.
    pub(crate) token: u64,
    pub(crate) address: SocketAddr,
}

impl Message {
    pub(crate) fn new(kind: Kind, id: RendezvousId, nonce: u64) -> Self {
        Self {
            kind,
            id,
            nonce,
            token: 0,
            address: (Ipv6Addr::UNSPECIFIED, 0).into(),
        }
    }

    pub(crate) fn encode(&self, payload: &[u8]) -> Vec<u8> {
        let nonce = self.nonce.to_be_bytes();
        let token = self.token.to_be_bytes();
        let ip = to_ipv6(self.address.ip()).octets();
        let port = self.address.port().to_be_bytes();
        [
            &[self.kind as u8][..],
            &self.id,
            &nonce,
            &token,
            &ip,
            &port,
            payload,
        ]
        .concat()
    }

    /// The header and the payload.
    pub(crate) fn decode(mut datagram: &[u8]) -> Option<(Self, &[u8])> {
        use Kind::{
            Call, Cookie, Deliver, Forward, Hello, Offer, Ping, Pong, Punch, Register, Registered,
        };
        let kinds = [
            Ping, Call, Pong, Punch, Hello, Cookie, Register, Registered, Forward, Deliver, Offer,
        ];
        let rest = &mut datagram;
        let [first] = take(rest)?;
        let message = Self {
            kind: kinds.into_iter().find(|&kind| kind as u8 == first)?,
            id: take(rest)?,
            nonce: u64::from_be_bytes(take(rest)?),
            token: u64::from_be_bytes(take(rest)?),
            address: (
                IpAddr::from(take::<16>(rest)?).to_canonical(),
                u16::from_be_bytes(take(rest)?),
            )
                .into(),
        };
        Some((message, datagram))
    }
}

/// Removes the first `N` bytes.
pub(crate) fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

/// Maps an IPv4 address into IPv6.
pub(crate) fn to_ipv6(ip: IpAddr) -> Ipv6Addr {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    }
}
