//! Signed, mutable items (BEP 44).

use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use wire::bencode::Writer;

use crate::Id;

/// A value that only the owner of a key can store or replace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// The owner's public key.
    pub key: [u8; 32],
    /// Distinguishes the items of one key. At most 64 bytes.
    pub salt: Vec<u8>,
    /// A higher sequence replaces a lower one.
    pub sequence: i64,
    /// At most [`VALUE_BYTES_MAX`](crate::limits::VALUE_BYTES_MAX) bytes, or nodes reject the item.
    pub value: Vec<u8>,
    pub(crate) signature: [u8; 64],
}

impl Item {
    /// Creates an item.
    #[must_use]
    pub fn sign(key: &SigningKey, salt: &[u8], sequence: i64, value: Vec<u8>) -> Self {
        let signature = key.sign(&signed_bytes(salt, sequence, &value)).to_bytes();
        Self { key: key.verifying_key().to_bytes(), salt: salt.to_vec(), sequence, value, signature }
    }

    pub(crate) fn target(&self) -> Id {
        Id::of(&[&self.key, &self.salt])
    }

    pub(crate) fn is_valid_at(&self, target: Id) -> bool {
        let bytes = signed_bytes(&self.salt, self.sequence, &self.value);
        let signature = Signature::from_bytes(&self.signature);
        self.target() == target
            && VerifyingKey::from_bytes(&self.key)
                .is_ok_and(|key| key.verify_strict(&bytes, &signature).is_ok())
    }
}

fn signed_bytes(salt: &[u8], sequence: i64, value: &[u8]) -> Vec<u8> {
    Writer::default().salt(salt).integer("seq", sequence).bytes("v", value).0
}
