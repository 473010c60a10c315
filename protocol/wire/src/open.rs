//! Enrolment in an open network: the public link, the proof of work, and the payloads that differ
//! from an invite's.
//!
//! ```text
//! 1  joiner → admin   e, nonce                    under load, the answer is a challenge for the nonce
//! 2  admin → joiner   e, ee, s, es                the admin's credential chain
//! 3  joiner → admin   message 1, s, se, psk, nonce    Application
//! 4  admin → joiner   Answer
//! ```
//!
//! Everything here is derived from the network id, so it must never serve as proof of an identity.

use crate::credential::CHAIN_LENGTH_MAX;
use crate::datagram::ENROLMENT_HEADER;
use crate::enrolment::{FIRST_LENGTH, LENGTH_MAX, Request};
use crate::invite::InviteRole;
use crate::login::LoginCall;
use crate::mac::{Cookie, MAC_LENGTH};
use crate::{Candidate, Invite, InviteId, Name, NetworkId, NodeId};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The invite id of every public link.
pub const LINK_ID: InviteId = InviteId(*b"hopmesh open net");
/// Leading zero bits of a proof of work: 65,536 hashes on average, a fraction of a second even on a
/// small machine.
pub const WORK_BITS: u32 = 16;
/// Length of the nonce that ends the first and the third message, in bytes.
pub const NONCE_LENGTH: usize = 8;
/// Length of the first message with its nonce, in bytes.
pub const FIRST_BODY_LENGTH: usize = FIRST_LENGTH + NONCE_LENGTH;
/// Length of the second Noise message without a payload, in bytes.
const SECOND_LENGTH: usize = 96;
/// Length of the first datagram in bytes: twice that of the longest reply, which contains an
/// admin's chain.
pub const FIRST_DATAGRAM_LENGTH: usize =
    2 * (ENROLMENT_HEADER + SECOND_LENGTH + CHAIN_LENGTH_MAX / 2 + MAC_LENGTH);
const _: () = assert!(FIRST_DATAGRAM_LENGTH <= LENGTH_MAX);
/// The expiry of a link, in seconds since 1970: the end of the year 9999.
const NEVER_S: u64 = 253_402_300_799;

/// The payload of the third message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Application {
    /// A new machine wants to join.
    #[n(0)]
    Join(#[n(0)] Request),
    /// A public member wants a new lease.
    #[n(1)]
    Renew {
        /// Its latest credential chain, which may have expired.
        #[n(0)]
        chain: ByteVec,
        /// The reason why the member asks to be listed, if any.
        #[n(1)]
        listing: Option<Listing>,
    },
    /// A step of a [login](crate::login).
    #[n(2)]
    Login {
        #[n(0)]
        request: Request,
        #[n(1)]
        call: LoginCall,
        /// Whether the machine is a member, and only renews the login of its user.
        #[n(2)]
        is_renewal: bool,
    },
}

/// Why a public member is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum Listing {
    /// It publishes an instance of a service.
    #[n(0)]
    Publisher,
    /// It can be dialled, and forwards records to unlisted members.
    #[n(1)]
    Supernode,
}

/// The public link of a network, as the member `issuer` prints it.
#[must_use]
pub fn link(
    network: NetworkId,
    network_name: Name,
    issuer: NodeId,
    addresses: Vec<Candidate>,
) -> Invite {
    let secret = link_secret(&network).into();
    let role = InviteRole::Public;
    Invite {
        network,
        network_name,
        issuer,
        id: LINK_ID,
        secret,
        expires_s: NEVER_S,
        role,
        addresses,
        login_page: None,
        former_admins: None,
        endpoints: vec![],
    }
}

/// The value that a link has in place of an invite's secret.
#[must_use]
pub fn link_secret(network: &NetworkId) -> [u8; 16] {
    derived(network, &[b"hopmesh open link"])
}

/// The BEP 5 info hash under which admins and invited members announce themselves on a given day.
#[must_use]
pub fn entry_nodes(network: &NetworkId, day: u64) -> [u8; 20] {
    derived(network, &[b"hopmesh open entrances ", &day.to_le_bytes()])
}

/// The BEP 5 info hash under which joiners announce themselves, so that admins open their NATs for
/// them.
#[must_use]
pub fn joiners(network: &NetworkId, day: u64) -> [u8; 20] {
    derived(network, &[b"hopmesh open joiners ", &day.to_le_bytes()])
}

fn derived<const N: usize>(network: &NetworkId, label: &[&[u8]]) -> [u8; N] {
    *crate::secret::derive(&network.0, &label.concat())
        .first_chunk()
        .expect("callers need at most 32 bytes")
}

/// Whether a nonce is a proof of work for a challenge.
#[must_use]
pub fn is_solution(challenge: &Cookie, nonce: &[u8; NONCE_LENGTH]) -> bool {
    crate::record::hash(&[b"hopmesh work", challenge, nonce]).leading_zeros() >= WORK_BITS
}

/// Finds a proof of work for a challenge.
#[must_use]
pub fn solve(challenge: &Cookie) -> [u8; NONCE_LENGTH] {
    (1..u64::MAX)
        .map(u64::to_le_bytes)
        .find(|nonce| is_solution(challenge, nonce))
        .unwrap_or_default()
}
