//! Payloads of the session handshake, encrypted in its two Noise messages.
//!
//! Neither node knows the other's revision yet. Only here does a receiver therefore skip fields
//! that a later revision has appended. Noise authenticates the payloads, so an attacker cannot
//! force a lower revision.

use crate::Revisions;
use crate::cbor::{CborError, decode_longer};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The Noise protocol of sessions.
pub const NOISE: &str = "Noise_IKpsk2_25519_ChaChaPoly_BLAKE2s";

/// The Noise prologue of sessions: protocol, version and network.
#[must_use]
pub fn prologue(network: &crate::NetworkId) -> Vec<u8> {
    [b"hopmesh session 1 ", &network.0[..]].concat()
}

/// Ciphers for the transport messages of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum Suite {
    /// ChaCha20-Poly1305 (RFC 8439): fast on every CPU.
    #[n(0)]
    ChaCha20Poly1305,
    /// AES-256-GCM (NIST SP 800-38D): faster on CPUs with AES instructions.
    #[n(1)]
    Aes256Gcm,
}

impl Suite {
    /// The name that is used in key derivation.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ChaCha20Poly1305 => "ChaCha20-Poly1305",
            Self::Aes256Gcm => "AES-256-GCM",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct InitiationPayload {
    /// Increases with every initiation of a node: the number of its starts, then milliseconds since
    /// the last start. A responder rejects a timestamp that does not exceed the highest one seen.
    /// It does not depend on the wall clock.
    #[n(0)]
    pub timestamp: u64,
    /// The sender's clock in seconds since 1970. Nodes compare clocks to agree on the date.
    #[n(1)]
    pub unix_s: u64,
    /// Ciphers that are fast on the initiator's CPU.
    #[n(2)]
    pub suites: Vec<Suite>,
    /// The initiator's credential chain ([`crate::Chain`]).
    #[n(3)]
    pub chain: ByteVec,
    /// The revisions that the initiator supports.
    #[n(4)]
    pub revisions: Revisions,
    /// The id of a secret that both nodes have agreed on with ML-KEM
    /// ([`crate::secret::shared_secret_id`]). A responder that has the secret answers under the
    /// [hybrid psk](crate::NetworkSecret::hybrid_psk).
    #[n(5)]
    pub secret: Option<u32>,
    /// A random number, chosen at each start of the initiator. It distinguishes two machines that
    /// use the same keys.
    #[n(6)]
    pub run: Option<u32>,
}

impl InitiationPayload {
    /// Parses a payload, also one of a later revision.
    ///
    /// # Errors
    /// [`CborError`] if the payload is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        decode_longer(bytes, 0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ResponsePayload {
    /// The session is established.
    #[n(0)]
    Accepted {
        /// The cipher of the session.
        #[n(0)]
        suite: Suite,
        /// The initiator's address as the responder sees it; absent if it is not a valid candidate.
        #[n(1)]
        observed: Option<crate::Candidate>,
        /// The responder's credential chain without the root key, which both nodes know
        /// ([`crate::Chain::encode_without_root`]).
        #[n(2)]
        chain: ByteVec,
        /// The responder's clock in seconds since 1970. Nodes compare clocks to agree on the date.
        #[n(3)]
        unix_s: u64,
        /// The revisions that the responder supports.
        #[n(4)]
        revisions: Revisions,
    },
    /// The responder has authenticated the initiator but rejects the session.
    #[n(1)]
    Refused {
        #[n(0)]
        refusal: HandshakeRefusal,
        /// The responder's clock, seconds since 1970.
        #[n(1)]
        unix_s: u64,
        /// The revisions that the responder supports, so that people see which node needs an
        /// upgrade.
        #[n(2)]
        revisions: Revisions,
        /// With [`HandshakeRefusal::Stale`]: the timestamp that the initiator must exceed.
        #[n(3)]
        latest: Option<u64>,
    },
}

impl ResponsePayload {
    /// Parses a payload, also one of a later revision.
    ///
    /// # Errors
    /// [`CborError`] if the payload is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        decode_longer(bytes, 2)
    }
}

/// Why a responder rejects a session with a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum HandshakeRefusal {
    /// The initiator, or the admin that signed its credential, was revoked.
    #[n(0)]
    Revoked,
    /// The initiator's credential has expired.
    #[n(1)]
    Expired,
    /// The initiator's credential is not valid yet.
    #[n(2)]
    NotYetValid,
    /// The nodes have no revision in common.
    #[n(3)]
    Revision,
    /// The initiation's timestamp does not exceed the latest one. Either the message is a replay,
    /// or the initiator was restored from a backup and can retry with a later timestamp.
    #[n(4)]
    Stale,
    /// Another machine with the initiator's keys has a session.
    #[n(5)]
    Duplicate,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Revision;
    use crate::cbor;

    fn initiation() -> InitiationPayload {
        InitiationPayload {
            timestamp: 1 << 42,
            unix_s: 5,
            suites: vec![Suite::Aes256Gcm, Suite::ChaCha20Poly1305],
            chain: vec![1, 2].into(),
            revisions: Revisions::OURS,
            secret: Some(7),
            run: Some(8),
        }
    }

    fn responses() -> Vec<ResponsePayload> {
        let revisions =
            Revisions::new(Revision::new(3).unwrap(), Revision::new(500).unwrap()).unwrap();
        let accepted = |suite, observed, unix_s| ResponsePayload::Accepted {
            suite,
            observed,
            chain: vec![3].into(),
            unix_s,
            revisions,
        };
        let observed = crate::Candidate::new("192.0.2.1:5".parse().unwrap());
        vec![
            accepted(Suite::Aes256Gcm, observed, 7),
            accepted(Suite::ChaCha20Poly1305, None, 0),
            ResponsePayload::Refused {
                refusal: HandshakeRefusal::Revision,
                unix_s: 9,
                revisions,
                latest: None,
            },
            ResponsePayload::Refused {
                refusal: HandshakeRefusal::Stale,
                unix_s: 9,
                revisions,
                latest: Some(1 << 42),
            },
        ]
    }

    #[test]
    fn payloads_round_trip() {
        let without = InitiationPayload {
            secret: None,
            run: None,
            ..initiation()
        };
        for payload in [initiation(), without] {
            assert_eq!(
                InitiationPayload::decode(&cbor::encode(&payload)),
                Ok(payload)
            );
        }
        for payload in responses() {
            assert_eq!(
                ResponsePayload::decode(&cbor::encode(&payload)),
                Ok(payload)
            );
        }
    }

    /// Imitates a later revision: appends three fields, one of them nested, to a payload whose
    /// array starts after `head` bytes.
    fn longer(bytes: &[u8], head: usize) -> Vec<u8> {
        let mut longer = [
            bytes,
            &[0x19, 0x03, 0xe8, 0xf6, 0x82, 0x61, b'x', 0x81, 0x40],
        ]
        .concat();
        longer[head] += 3;
        longer
    }

    #[test]
    fn fields_of_later_revisions_are_ignored() {
        assert_eq!(
            InitiationPayload::decode(&longer(&cbor::encode(&initiation()), 0)),
            Ok(initiation())
        );
        for mut payload in responses() {
            if let ResponsePayload::Refused { latest, .. } = &mut payload {
                // An encoder writes null for an absent field only if other fields follow, as they
                // do in a later revision.
                *latest = Some(7);
            }
            assert_eq!(
                ResponsePayload::decode(&longer(&cbor::encode(&payload), 2)),
                Ok(payload)
            );
        }
    }

    #[test]
    fn truncated_and_non_canonical_payloads_are_rejected() {
        let whole = cbor::encode(&initiation());
        for bytes in [whole.clone(), longer(&whole, 0)] {
            for length in 0..bytes.len() {
                assert!(
                    InitiationPayload::decode(&bytes[..length]).is_err(),
                    "truncated to {length}"
                );
            }
            assert!(
                InitiationPayload::decode(&[&bytes[..], &[0]].concat()).is_err(),
                "trailing bytes must be rejected"
            );
        }
        // An array with one field less, one whose length takes two bytes, and one of indefinite
        // length.
        for head in [&[0x84][..], &[0x98, 5], &[0x9f]] {
            let end: &[u8] = if head == [0x9f] { &[0xff] } else { &[] };
            assert!(
                InitiationPayload::decode(&[head, &whole[1..], end].concat()).is_err(),
                "{head:x?}"
            );
        }
        let mut long_form = whole.clone();
        long_form.splice(whole.len() - 1.., [0x18, 2]);
        assert!(
            InitiationPayload::decode(&long_form).is_err(),
            "a non-canonical encoding of a known field must be rejected"
        );
        for payload in responses() {
            for bytes in [cbor::encode(&payload), longer(&cbor::encode(&payload), 2)] {
                for length in 0..bytes.len() {
                    assert!(
                        ResponsePayload::decode(&bytes[..length]).is_err(),
                        "truncated to {length}"
                    );
                }
                let beside = [&[0x83], &bytes[1..], &[0]].concat();
                assert!(
                    ResponsePayload::decode(&beside).is_err(),
                    "an enum with more than a tag and fields must be rejected"
                );
            }
        }
    }
}
