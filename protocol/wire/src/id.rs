//! Ids: fixed-length byte strings that identify nodes, networks, invites and keys.

use data_encoding::Specification;
use minicbor::{Decode, Encode};
use std::fmt;
use std::sync::LazyLock;

/// Lower-case base32 (RFC 4648 alphabet, no padding). It fits in a DNS label and survives case
/// folding.
static BASE32_LOWER: LazyLock<data_encoding::Encoding> = LazyLock::new(|| {
    let mut spec = Specification::new();
    spec.symbols.push_str("abcdefghijklmnopqrstuvwxyz234567");
    spec.translate.from.push_str("ABCDEFGHIJKLMNOPQRSTUVWXYZ");
    spec.translate.to.push_str("abcdefghijklmnopqrstuvwxyz");
    spec.encoding()
        .expect("the alphabet above has 32 distinct symbols")
});

/// Encodes bytes as lower-case base32 without padding, the printed form of ids.
#[must_use]
pub(crate) fn base32(bytes: &[u8]) -> String {
    BASE32_LOWER.encode(bytes)
}

/// Decodes the output of [`base32`] in either case. Returns `None` if the text is not base32.
#[must_use]
pub(crate) fn unbase32(text: &str) -> Option<Vec<u8>> {
    BASE32_LOWER.decode(text.as_bytes()).ok()
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $length:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, derive_more::Display)]
        #[cbor(transparent)]
        #[display("{}", base32(&self.0))]
        pub struct $name(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; $length]);

        impl $name {
            /// Length in bytes.
            pub const LENGTH: usize = $length;
        }

        impl TryFrom<&[u8]> for $name {
            type Error = std::array::TryFromSliceError;

            fn try_from(bytes: &[u8]) -> Result<Self, Self::Error> {
                Ok(Self(bytes.try_into()?))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:.8})"), base32(&self.0))
            }
        }
    };
}

id! {
    /// A node's Ed25519 public key. It identifies the node and verifies its records.
    NodeId, 32
}
id! {
    /// SHA-256 of a chunk of the access policy. The id of its first chunk identifies a version.
    ChunkId, 32
}
id! {
    /// SHA-256 of the signed part of an entry of the ledger.
    EntryId, 32
}
id! {
    /// The first 16 bytes of SHA-256 over the network's Ed25519 root public key.
    NetworkId, 16
}
id! {
    /// A node's X25519 static public key, authenticated by Noise.
    NoisePublicKey, 32
}
id! {
    /// The X25519 static public key of a guest, a WireGuard client behind a member.
    GuestKey, 32
}
id! {
    /// Identifies an invite. It is sent in the clear and proves nothing.
    InviteId, 16
}
id! {
    /// The Ed25519 public key that is derived from an invite's secret.
    InviteKey, 32
}

id! {
    /// Commits to a network secret and its epoch without revealing the secret (see
    /// [`crate::epoch`]).
    Commitment, 32
}

impl NodeId {
    /// Parses a whole printed id.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        unbase32(text)?.try_into().ok().map(Self)
    }

    /// The first ten characters of the printed id, for people. It is not unique.
    #[must_use]
    pub fn short(&self) -> String {
        format!("{:.10}", base32(&self.0))
    }
}

impl EntryId {
    /// The first ten characters of the printed id, for people. It is not unique.
    #[must_use]
    pub fn short(&self) -> String {
        format!("{:.10}", base32(&self.0))
    }
}

impl NetworkId {
    /// The id of the network with this root public key.
    #[must_use]
    pub fn of_root(root: &[u8; 32]) -> Self {
        Self(crate::secret::sha256(&[root]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_and_round_trips_in_either_case() {
        let id = NodeId([0xa7; 32]);
        let text = id.to_string();
        assert_eq!(text.len(), 52, "an id fits in a DNS label");
        assert_eq!(unbase32(&text).unwrap(), id.0);
        assert_eq!(unbase32(&text.to_uppercase()).unwrap(), id.0);
        assert_eq!(unbase32("not base32!"), None);
    }

    #[test]
    fn a_wrong_length_is_refused() {
        assert!(NodeId::try_from(&[0u8; 31][..]).is_err());
        let bytes = minicbor::to_vec(NetworkId([1; 16])).unwrap();
        assert!(minicbor::decode::<NodeId>(&bytes).is_err());
        assert_eq!(
            minicbor::decode::<NetworkId>(&bytes).unwrap(),
            NetworkId([1; 16])
        );
    }
}
