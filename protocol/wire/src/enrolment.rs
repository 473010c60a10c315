//! Payloads of an enrolment, in which a joiner becomes a member with an invite.
//!
//! ```text
//! 1  joiner → issuer   e                      padded, MAC under the invite's secret
//! 2  issuer → joiner   e, ee, s, es
//! 3  joiner → issuer   message 1, then s, se, psk   Request   the psk is the invite's secret
//! 4  issuer → joiner   Answer                 encrypted with the resulting keys
//! ```
//!
//! Other members do not know the secret. Such a responder sends its id in message 2, the psk is
//! derived from the MAC key, and message 3 contains a [`SignedRequest`]. An admin then answers like
//! the issuer. Any other member answers with an [`Offer`], which the joiner signs and presents in a
//! second enrolment.

use crate::datagram::{ENROLMENT_HEADER, LABEL_LENGTH, OVERHEAD, SLOW_LENGTH_MAX, TAG_LENGTH};
use crate::invite::InviteProof;
use crate::login::LoginReply;
use crate::mac::MAC_LENGTH;
use crate::{Candidate, InviteId, KeyBinding, Name, NetworkId, NodeId, NoisePublicKey};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};

/// Maximum length of an enrolment datagram. It still fits in one datagram when a member relays it
/// in a [`Message::Enrolment`](crate::control::Message::Enrolment) through a session and a circuit.
pub const LENGTH_MAX: usize = SLOW_LENGTH_MAX - OVERHEAD - LABEL_LENGTH - MESSAGE_OVERHEAD;
/// CBOR overhead of that message: three one-byte items (two array headers and the message number),
/// the longest joiner number, and the longest header of the byte string.
const MESSAGE_OVERHEAD: usize = 3 + 9 + 3;
/// Length of the nonce before a sealed [`Answer`] in bytes.
pub const ANSWER_NONCE_LENGTH: usize = 12;
/// Maximum encoded length of an [`Answer`] before it is sealed.
pub const ANSWER_LENGTH_MAX: usize =
    LENGTH_MAX - ENROLMENT_HEADER - MAC_LENGTH - ANSWER_NONCE_LENGTH - TAG_LENGTH;
/// Length of the first Noise message in bytes. The joiner repeats it before the third message.
pub const FIRST_LENGTH: usize = 48;
/// Maximum number of contacts in an answer.
pub const CONTACTS_MAX: usize = 4;
/// Maximum number of candidates of a contact.
pub const CONTACT_CANDIDATES_MAX: usize = 3;

/// The Noise protocol of enrolments.
pub const NOISE: &str = "Noise_XXpsk3_25519_ChaChaPoly_BLAKE2s";

/// The Noise prologue of enrolments: protocol, version, network and invite.
#[must_use]
pub fn prologue(network: &NetworkId, invite: &InviteId) -> Vec<u8> {
    [b"hopmesh enrolment 1 ", &network.0[..], &invite.0[..]].concat()
}

/// The members to which a joiner's datagrams may be relayed. The number of the conversation
/// contains this choice, so the first message keeps its format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    /// The member that ranks first. All joiners reach the same one, so it can refuse the use after
    /// the last.
    Ranked = 0,
    /// Only admins, because the joiner doubts the member that ranks first.
    AdminsOnly = 1,
}

impl Routing {
    /// The number of the conversation that begins with this first Noise message.
    #[must_use]
    pub fn conversation(self, first: &[u8]) -> u32 {
        u32::from_be_bytes(crate::secret::sha256(&[
            b"hopmesh conversation ",
            &[self as u8],
            first,
        ]))
    }

    /// The choice of the joiner that has sent a first or third message with this body; `None` if
    /// the number is neither.
    #[must_use]
    pub fn of(conversation: u32, body: &[u8]) -> Option<Self> {
        let first = body.get(..FIRST_LENGTH)?;
        [Self::Ranked, Self::AdminsOnly]
            .into_iter()
            .find(|routing| routing.conversation(first) == conversation)
    }
}

/// The payload of the third message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Request {
    /// The joiner's id.
    #[n(0)]
    pub node: NodeId,
    /// The node's signature over the Noise key that the handshake proves. Together they prove
    /// possession of both keys.
    #[n(1)]
    pub binding: KeyBinding,
    /// The requested name.
    #[n(2)]
    pub name: Name,
    /// Whether the joiner insists on this name. Otherwise it also accepts a numbered one.
    #[n(3)]
    pub requires_exact_name: bool,
}

/// The payload of the third message to a member other than the issuer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SignedRequest {
    #[n(0)]
    pub request: Request,
    /// Proves that the joiner holds the invite.
    #[n(1)]
    pub proof: InviteProof,
    /// The provisional chain that the joiner has signed after an [`Offer`].
    #[n(2)]
    pub chain: Option<ByteVec>,
}

/// Everything that a joiner needs to sign a [provisional chain](crate::Chain::provisional).
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Offer {
    /// The chain of the admin that has made the invite.
    #[n(0)]
    pub maker: ByteVec,
    /// The [signed terms](crate::invite::SignedTerms).
    #[n(1)]
    pub terms: ByteVec,
    /// A free name.
    #[n(2)]
    pub name: Name,
    /// A free IPv4 mesh address.
    #[n(3)]
    pub ipv4: u32,
    /// The date for the chain, in seconds since 1970. It is before the invite's expiry.
    #[n(4)]
    pub joined_s: u64,
}

/// A member that the joiner can connect to first.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Contact {
    /// The member's id.
    #[n(0)]
    pub node: NodeId,
    /// The member's Noise key.
    #[n(1)]
    pub noise_key: NoisePublicKey,
    /// Where the member may be reached, at most [`CONTACT_CANDIDATES_MAX`].
    #[n(2)]
    pub candidates: Vec<Candidate>,
}

/// The payload of the fourth message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Answer {
    /// The joiner is now a member.
    #[n(0)]
    Accepted {
        #[n(0)]
        network_name: Name,
        /// The joiner's credential chain.
        #[n(1)]
        chain: ByteVec,
        /// The epoch of the network secret.
        #[n(2)]
        epoch: u32,
        /// The network secret.
        #[n(3)]
        secret: ByteArray<32>,
        /// Members that relay enrolments for the issuer, at most [`CONTACTS_MAX`]. A joiner that
        /// cannot reach the issuer connects through them.
        #[n(4)]
        contacts: Vec<Contact>,
        /// The number of the latest version of the access policy, if there is one. The joiner
        /// accepts no packet until it has that version.
        #[n(5)]
        policy_number: Option<u64>,
    },
    /// The joiner is not a member and cannot become one with this invite.
    #[n(1)]
    Refused {
        #[n(0)]
        refusal: EnrolmentRefusal,
    },
    /// No admin is reachable, and the joiner can become a provisional member.
    #[n(2)]
    Offered {
        #[n(0)]
        offer: Offer,
    },
    /// The joiner is now a provisional member, with the chain that it has presented.
    #[n(3)]
    Provisional {
        /// The epoch of the network secret.
        #[n(0)]
        epoch: u32,
        /// The network secret.
        #[n(1)]
        secret: ByteArray<32>,
        /// Other members, at most [`CONTACTS_MAX`].
        #[n(3)]
        contacts: Vec<Contact>,
    },
    /// Answers a step of a login.
    #[n(4)]
    Login(#[n(0)] LoginReply),
}

/// Why an enrolment is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, thiserror::Error)]
#[cbor(index_only)]
pub enum EnrolmentRefusal {
    /// Other machines have used the invite as often as it allows.
    #[n(0)]
    #[error("this invite was already used")]
    Used,
    /// The invite has expired by the responder's clock.
    #[n(1)]
    #[error("this invite has expired")]
    Expired,
    /// Another node has this name.
    #[n(2)]
    #[error("the name is taken in this network")]
    NameTaken,
    /// The address promised by the invite is taken, or the range is full.
    #[n(3)]
    #[error("the address is taken, or the network's range is full")]
    AddressTaken,
    /// The node was revoked from this network.
    #[n(4)]
    #[error("this machine was revoked")]
    Revoked,
    /// The responder could not write its state, or is no longer an admin.
    #[n(5)]
    #[error("the machine that created the invite cannot enrol anyone now")]
    Unable,
    /// An admin has closed the open network.
    #[n(6)]
    #[error("this network is closed to new members: ask one of its admins for an invite")]
    Closed,
    /// The open network has reached its limit.
    #[n(7)]
    #[error("this network is full: try again later, or ask one of its admins for an invite")]
    Full,
    /// Too many members have joined from the joiner's address prefix.
    #[n(8)]
    #[error(
        "too many members have joined from addresses near yours: try again in an hour, or ask an \
         admin for an invite"
    )]
    Crowded,
    /// An admin has cancelled the invite.
    #[n(9)]
    #[error("this invite was cancelled: ask an admin for another")]
    Cancelled,
    /// The responder may not admit the joiner, and reaches no node that may.
    #[n(10)]
    #[error(
        "members have answered, but none of them may add this machine: start the machine that \
         created the invite, then join again"
    )]
    NeedsAdmin,
    /// The user of the invite is suspended.
    #[n(11)]
    #[error("the user of this invite is suspended: ask an admin")]
    Suspended,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;

    #[test]
    fn payloads_round_trip() {
        let request = Request {
            node: NodeId([1; 32]),
            binding: KeyBinding::sign(
                &NetworkId([1; 16]),
                &NoisePublicKey([2; 32]),
                &[3; 32].into(),
            ),
            name: "b".parse().unwrap(),
            requires_exact_name: true,
        };
        assert_eq!(cbor::decode(&cbor::encode(&request)), Ok(request));
        let accepted = Answer::Accepted {
            network_name: "home".parse().unwrap(),
            chain: vec![1].into(),
            epoch: 3,
            secret: [4; 32].into(),
            contacts: vec![Contact {
                node: NodeId([5; 32]),
                noise_key: NoisePublicKey([6; 32]),
                candidates: vec![Candidate::new("192.0.2.1:5".parse().unwrap()).unwrap()],
            }],
            policy_number: Some(u64::MAX),
        };
        for answer in [
            accepted,
            Answer::Refused {
                refusal: EnrolmentRefusal::NameTaken,
            },
        ] {
            assert_eq!(cbor::decode(&cbor::encode(&answer)), Ok(answer));
        }
    }

    #[test]
    fn the_longest_datagram_can_be_relayed_over_a_circuit() {
        let length = |bytes| {
            let message = crate::control::Message::Enrolment {
                joiner: u64::MAX,
                bytes: vec![0; bytes].into(),
            };
            cbor::encode(&message).len() + OVERHEAD + LABEL_LENGTH
        };
        assert_eq!(length(LENGTH_MAX), SLOW_LENGTH_MAX);
        assert!(length(crate::datagram::ENROLMENT_FIRST_LENGTH) < SLOW_LENGTH_MAX);
    }

    #[test]
    fn the_longest_answer_has_room_for_a_contact() {
        let contact = Contact {
            node: NodeId([5; 32]),
            noise_key: NoisePublicKey([6; 32]),
            candidates: vec![
                Candidate::new("192.0.2.1:5".parse().unwrap()).unwrap();
                CONTACT_CANDIDATES_MAX
            ],
        };
        let answer = Answer::Accepted {
            network_name: "x".repeat(63).parse().unwrap(),
            chain: vec![0; crate::credential::CHAIN_LENGTH_MAX].into(),
            epoch: u32::MAX,
            secret: [4; 32].into(),
            contacts: vec![contact],
            policy_number: Some(u64::MAX),
        };
        assert!(cbor::encode(&answer).len() <= ANSWER_LENGTH_MAX);
        let sealed = vec![0; ANSWER_NONCE_LENGTH + ANSWER_LENGTH_MAX + TAG_LENGTH];
        let bytes = crate::datagram::write_enrolment(4, &InviteId([1; 16]), 1, &sealed, &[2; 32]);
        assert_eq!(bytes.len(), LENGTH_MAX);
    }
}
