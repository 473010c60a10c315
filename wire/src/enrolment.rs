//! Payloads of an enrolment, in which a joiner becomes a member with an invite.
//!
//! ```text
//! 1  joiner → issuer   e                      padded, MAC under the invite's secret
//! 2  issuer → joiner   e, ee, s, es
//! 3  joiner → issuer   message 1, then s, se, psk   Request   the psk is the invite's secret
//! 4  issuer → joiner   Answer                 encrypted with the resulting keys
//! ```

use crate::datagram::{ENROLMENT_HEADER, LABEL_LENGTH, OVERHEAD, SLOW_LENGTH_MAX, TAG_LENGTH};
use crate::mac::MAC_LENGTH;
use crate::{Candidate, InviteId, KeyBinding, Name, NetworkId, NodeId, NoisePublicKey};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};

/// Maximum length of an enrolment datagram. It still fits in one datagram when a member relays it in a
/// [`Message::Enrolment`](crate::control::Message::Enrolment) through a session and a circuit.
pub const LENGTH_MAX: usize = SLOW_LENGTH_MAX - OVERHEAD - LABEL_LENGTH - MESSAGE_OVERHEAD;
/// CBOR overhead of that message: three one-byte items (two array headers and the message number), the longest joiner
/// number, and the longest header of the byte string.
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

/// The payload of the third message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Request {
    /// The joiner's id.
    #[n(0)]
    pub node: NodeId,
    /// The node's signature over the Noise key that the handshake proves. Together they prove possession of both keys.
    #[n(1)]
    pub binding: KeyBinding,
    /// The requested name.
    #[n(2)]
    pub name: Name,
    /// Whether the joiner insists on this name. Otherwise it also accepts a numbered one.
    #[n(3)]
    pub requires_exact_name: bool,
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
        /// The network's name.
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
        /// Members that relay enrolments for the issuer, at most [`CONTACTS_MAX`]. A joiner that cannot reach the
        /// issuer connects through them.
        #[n(4)]
        contacts: Vec<Contact>,
        /// The number of the latest version of the access policy, if there is one. The joiner accepts no packet until it
        /// has that version.
        #[n(5)]
        policy_number: Option<u64>,
    },
    /// The joiner is not a member and cannot become one with this invite.
    #[n(1)]
    Refused {
        /// The reason.
        #[n(0)]
        refusal: EnrolmentRefusal,
    },
}

/// Why an enrolment is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, thiserror::Error)]
#[cbor(index_only)]
pub enum EnrolmentRefusal {
    /// Another machine has already used the invite.
    #[n(0)]
    #[error(
        "this invite was already used, and each adds only one machine: create another with `hopmesh invite`"
    )]
    Used,
    /// The invite has expired by the issuer's clock.
    #[n(1)]
    #[error("this invite has expired: create another with `hopmesh invite`")]
    Expired,
    /// Another node has this name.
    #[n(2)]
    #[error(
        "the name is taken in this network: choose another with --node-name; a name that the access policy uses must be in the invite"
    )]
    NameTaken,
    /// The address promised by the invite is taken, or the range is full.
    #[n(3)]
    #[error(
        "the address is taken, or the network's range is full: create another invite with a different --address"
    )]
    AddressTaken,
    /// The node was revoked from this network.
    #[n(4)]
    #[error("this machine was revoked: remove its old keys with `hopmesh leave`, then join again")]
    Revoked,
    /// The issuer could not write its journal, or is no longer an admin.
    #[n(5)]
    #[error("the machine that created the invite cannot enrol anyone now: check `hopmesh status` there")]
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
        "too many members have joined from addresses near yours: try again in an hour, or ask an admin for an invite"
    )]
    Crowded,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;

    #[test]
    fn payloads_round_trip() {
        let request = Request {
            node: NodeId([1; 32]),
            binding: KeyBinding::sign(&NetworkId([1; 16]), &NoisePublicKey([2; 32]), &[3; 32].into()),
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
        for answer in [accepted, Answer::Refused { refusal: EnrolmentRefusal::NameTaken }] {
            assert_eq!(cbor::decode(&cbor::encode(&answer)), Ok(answer));
        }
    }

    #[test]
    fn the_longest_datagram_can_be_relayed_over_a_circuit() {
        let length = |bytes| {
            let message =
                crate::control::Message::Enrolment { joiner: u64::MAX, bytes: vec![0; bytes].into() };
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
            candidates: vec![Candidate::new("192.0.2.1:5".parse().unwrap()).unwrap(); CONTACT_CANDIDATES_MAX],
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
