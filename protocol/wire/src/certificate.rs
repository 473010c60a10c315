//! Messages about the X.509 certificates of mesh names.
//!
//! They never contain a certificate, only the parts in which certificates differ. The receiver
//! builds the rest itself. A whole chain therefore fits in one datagram, and no sender can change a
//! constraint.

use crate::Name;
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};

/// A P-256 public key as an uncompressed point (SEC 1 section 2.3.3).
pub type PublicKey = ByteArray<65>;

/// The parts in which the certificates of one subject differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Signed {
    /// The subject's key.
    #[n(0)]
    pub key: PublicKey,
    /// The first day of validity, in days since 1970.
    #[n(1)]
    pub first_day: u16,
    /// The issuer's ECDSA signature: r and s, big-endian.
    #[n(2)]
    pub signature: ByteArray<64>,
}

/// The network's certificate authority (CA).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Authority {
    /// Its self-signed certificate.
    #[n(0)]
    pub certificate: Signed,
    /// The root key's Ed25519 signature over that certificate.
    #[n(1)]
    pub root_signature: ByteArray<64>,
}

/// The certificate that a node requests.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Subject {
    /// That of the CA. Any node that has it answers.
    #[n(0)]
    Authority,
    /// An intermediate for this key of an admin. Only a holder of the root key answers.
    #[n(1)]
    Admin(#[n(0)] PublicKey),
    /// One for this name and this key. Any admin answers.
    #[n(2)]
    Name(#[n(0)] Name, #[n(1)] PublicKey),
}

/// Why an admin does not issue a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Refusal {
    /// The admin uses another DNS suffix.
    #[n(0)]
    OtherZone,
    /// The name is not the requester's, or not yet.
    #[n(1)]
    NotOwner,
    /// The admin has no valid intermediate, or does not know the CA.
    #[n(2)]
    NoIntermediate,
}

/// A message about certificates.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[expect(
    clippy::large_enum_variant,
    reason = "a control message holds it in a box"
)]
pub enum CertificateMessage {
    /// Requests a certificate.
    #[n(0)]
    Request {
        /// The sender's zone, such as `home.internal`.
        #[n(0)]
        zone: String,
        #[n(1)]
        subject: Subject,
    },
    /// Answers a request with the chain from the CA down to the requested certificate.
    #[n(1)]
    Issued {
        #[n(0)]
        authority: Authority,
        /// An admin's intermediate.
        #[n(1)]
        intermediate: Option<Signed>,
        /// A name and its certificate.
        #[n(2)]
        leaf: Option<(Name, Signed)>,
    },
    /// An admin refuses a request.
    #[n(2)]
    Refused {
        #[n(0)]
        reason: Refusal,
        /// The requested name, if there was one.
        #[n(1)]
        name: Option<Name>,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;
    use crate::control::Message;

    #[test]
    fn the_longest_chain_fits_in_a_datagram() {
        let signed = Signed {
            key: [4; 65].into(),
            first_day: u16::MAX,
            signature: [1; 64].into(),
        };
        let message = Message::Certificate(Box::new(CertificateMessage::Issued {
            authority: Authority {
                certificate: signed,
                root_signature: [2; 64].into(),
            },
            intermediate: Some(signed),
            leaf: Some(("x".repeat(63).parse().unwrap(), signed)),
        }));
        let bytes = cbor::encode(&message);
        assert!(Message::has_length(&bytes));
        assert_eq!(cbor::decode(&bytes), Ok(message));
    }
}
