//! An address record lists the addresses where a node may be reached. The node signs it, then seals
//! it for its readers.
//!
//! Address records cross untrusted networks: LAN multicast, addresses with unknown owners, and the
//! DHT. All sealed records have the same length and a fresh nonce, so an observer learns neither
//! the node nor its addresses. An address record is only an unverified candidate, even if it opens.
//! It must never change a path.

use crate::record::Signed;
use crate::secret::{cipher, derive};
use crate::{Candidate, NetworkId, NetworkSecret, NodeId, NoisePublicKey, cbor};
use ed25519_dalek::SigningKey;
use minicbor::{Decode, Encode};
use ring::aead;
use zeroize::{Zeroize, ZeroizeOnDrop};

/// Maximum number of candidates, as in a member record: two of each kind.
pub const ADDRESS_RECORD_CANDIDATES_MAX: usize = 8;
/// Length of the random nonce at the start of a sealed address record, in bytes.
pub const NONCE_LENGTH: usize = 12;
/// Length of every sealed address record in bytes. The longest one (eight IPv6 candidates) fits,
/// and the length reveals nothing.
pub const SEALED_ADDRESS_RECORD_LENGTH: usize = 352;
/// Length of the sealed address record in an ask, in bytes. It makes the datagram of an ask twice
/// as long as the answer.
pub const SEALED_ASK_LENGTH: usize = 2 * SEALED_ADDRESS_RECORD_LENGTH + 4;

const TAG_LENGTH: usize = 16;
/// Length of the length field before the signed address record, inside the seal.
const LENGTH_LENGTH: usize = 2;
/// Domain separation: a signature of an address record is never valid for anything else that a node
/// signs.
const SIGNED_PREFIX: &[u8] = b"hopmesh hint 1 ";

/// Why an address record is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AddressRecordError {
    /// The bytes were not sealed with this key, or their length is wrong.
    #[error("cannot decrypt an address record")]
    Seal,
    /// The content is not canonical CBOR, has too many candidates, or has stream port 0.
    #[error("malformed address record")]
    Malformed,
    /// The signature is not that of the record's node for this network.
    #[error("signature of an address record does not verify")]
    Signature,
}

impl From<cbor::CborError> for AddressRecordError {
    fn from(_: cbor::CborError) -> Self {
        Self::Malformed
    }
}

/// A symmetric key that seals address records and other rendezvous data for all readers that can
/// derive it.
#[derive(Clone, Zeroize, ZeroizeOnDrop, derive_more::Debug)]
#[debug("SealKey")]
pub struct SealKey {
    key: [u8; 32],
    mark: u8,
}

impl SealKey {
    /// The key for beacons on the LAN.
    #[must_use]
    pub fn lan(secret: &NetworkSecret) -> Self {
        Self {
            mark: secret.mark(),
            ..Self::derived(secret.bytes(), b"hopmesh hint lan")
        }
    }

    /// The key for asks, which discover the node at an address.
    #[must_use]
    pub fn who(secret: &NetworkSecret) -> Self {
        Self {
            mark: secret.mark(),
            ..Self::derived(secret.bytes(), b"hopmesh hint who")
        }
    }

    /// The key for the answer to the ask that was sealed with this key and this nonce. An old
    /// answer replayed from another address therefore does not open.
    #[must_use]
    pub fn answer_to(&self, nonce: &[u8; NONCE_LENGTH]) -> Self {
        Self {
            mark: self.mark,
            ..Self::derived(&self.key, &[b"hopmesh hint answer ", &nonce[..]].concat())
        }
    }

    pub(crate) fn derived(secret: &[u8], label: &[u8]) -> Self {
        Self {
            key: derive(secret, label),
            mark: 0,
        }
    }

    /// The epoch mark of the network secret that the key is derived from; 0 if it is derived from
    /// another secret.
    #[must_use]
    pub fn mark(&self) -> u8 {
        self.mark
    }

    /// Seals a text and returns `nonce ‖ ciphertext ‖ tag`. The nonce must be fresh and random: the
    /// holders of a key share no counter.
    #[must_use]
    pub fn seal(&self, nonce: [u8; NONCE_LENGTH], text: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(NONCE_LENGTH + text.len() + TAG_LENGTH);
        bytes.extend(nonce);
        bytes.extend(text);
        let unique = aead::Nonce::assume_unique_for_key(nonce);
        let tag = cipher(&self.key)
            .seal_in_place_separate_tag(unique, aead::Aad::empty(), &mut bytes[NONCE_LENGTH..])
            .expect("the plaintext is within the limit of ChaCha20-Poly1305");
        bytes.extend(tag.as_ref());
        bytes
    }

    /// Opens the output of [`SealKey::seal`]. Returns `None` if the key is wrong or the bytes were
    /// modified.
    #[must_use]
    pub fn open(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = bytes.split_first_chunk::<NONCE_LENGTH>()?;
        let mut text = sealed.to_vec();
        let nonce = aead::Nonce::assume_unique_for_key(*nonce);
        let length = cipher(&self.key)
            .open_in_place(nonce, aead::Aad::empty(), &mut text)
            .ok()?
            .len();
        text.truncate(length);
        Some(text)
    }

    /// Seals a text with its length in front, and pads the result to `length` bytes.
    pub(crate) fn seal_padded(
        &self,
        nonce: [u8; NONCE_LENGTH],
        text: &[u8],
        length: usize,
    ) -> Vec<u8> {
        let mut padded = (text.len() as u16).to_le_bytes().to_vec();
        padded.extend(text);
        let room = length - NONCE_LENGTH - TAG_LENGTH;
        assert!(
            padded.len() <= room,
            "a record has few candidates, so it must fit"
        );
        padded.resize(room, 0);
        self.seal(nonce, &padded)
    }

    /// Opens the output of [`SealKey::seal_padded`].
    pub(crate) fn open_padded(&self, bytes: &[u8]) -> Result<Vec<u8>, AddressRecordError> {
        let padded = self.open(bytes).ok_or(AddressRecordError::Seal)?;
        let (length, rest) = padded
            .split_first_chunk::<LENGTH_LENGTH>()
            .ok_or(AddressRecordError::Malformed)?;
        let length = usize::from(u16::from_le_bytes(*length));
        let (text, padding) = rest
            .split_at_checked(length)
            .ok_or(AddressRecordError::Malformed)?;
        if padding.iter().any(|&byte| byte != 0) {
            return Err(AddressRecordError::Malformed);
        }
        Ok(text.to_vec())
    }

    /// Whether [`SealKey::open`] would succeed. For unauthenticated datagrams: it allocates
    /// nothing, and rejects input longer than the sealed record of an ask.
    #[must_use]
    pub fn opens(&self, bytes: &[u8]) -> bool {
        let Some((nonce, sealed)) = bytes.split_first_chunk::<NONCE_LENGTH>() else {
            return false;
        };
        let mut room = [0; SEALED_ASK_LENGTH];
        let Some(text) = room.get_mut(..sealed.len()) else {
            return false;
        };
        text.copy_from_slice(sealed);
        let nonce = aead::Nonce::assume_unique_for_key(*nonce);
        cipher(&self.key)
            .open_in_place(nonce, aead::Aad::empty(), text)
            .is_ok()
    }
}

/// The signed content of an address record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AddressRecordBody {
    /// The node that the record describes and that signs it.
    #[n(0)]
    pub node: NodeId,
    /// The node's Noise key, which an initiator needs for the handshake.
    #[n(1)]
    pub noise_key: NoisePublicKey,
    /// Where the node may be reached, at most [`ADDRESS_RECORD_CANDIDATES_MAX`].
    #[n(2)]
    pub candidates: Vec<Candidate>,
    /// Time of creation by the node's clock, in seconds since 1970.
    #[n(3)]
    pub unix_s: u64,
    /// The TCP port on which the node accepts streams, if any.
    #[n(4)]
    pub stream: Option<u16>,
}

/// An address record with a verified signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressRecord {
    body: AddressRecordBody,
    bytes: Vec<u8>,
}

impl AddressRecord {
    /// Signs an address record for a network.
    ///
    /// # Errors
    /// [`AddressRecordError::Malformed`] if there are too many candidates or the stream port is 0,
    /// [`AddressRecordError::Signature`] if `key` is not the key of the body's node.
    pub fn sign(
        body: &AddressRecordBody,
        network: &NetworkId,
        key: &SigningKey,
    ) -> Result<Self, AddressRecordError> {
        Self::verify(
            &Signed::sign(&[SIGNED_PREFIX, &network.0].concat(), body, key),
            network,
        )
    }

    /// Opens a sealed address record, from an ask or any other source, and verifies its signature.
    ///
    /// # Errors
    /// [`AddressRecordError`] if the record does not open, parse or verify.
    pub fn open(
        key: &SealKey,
        network: &NetworkId,
        bytes: &[u8],
    ) -> Result<Self, AddressRecordError> {
        if bytes.len() != SEALED_ADDRESS_RECORD_LENGTH && bytes.len() != SEALED_ASK_LENGTH {
            return Err(AddressRecordError::Seal);
        }
        Self::verify(&key.open_padded(bytes)?, network)
    }

    /// Seals the address record. The nonce must be fresh and random.
    #[must_use]
    pub fn seal(&self, key: &SealKey, nonce: [u8; NONCE_LENGTH]) -> Vec<u8> {
        key.seal_padded(nonce, &self.bytes, SEALED_ADDRESS_RECORD_LENGTH)
    }

    /// Seals the address record for an ask, padded so that the answer is half as long.
    #[must_use]
    pub fn seal_ask(&self, key: &SealKey, nonce: [u8; NONCE_LENGTH]) -> Vec<u8> {
        key.seal_padded(nonce, &self.bytes, SEALED_ASK_LENGTH)
    }

    /// The signed content.
    #[must_use]
    pub fn body(&self) -> &AddressRecordBody {
        &self.body
    }

    fn verify(bytes: &[u8], network: &NetworkId) -> Result<Self, AddressRecordError> {
        let signed: Signed = cbor::decode(bytes)?;
        let body: AddressRecordBody = cbor::decode(&signed.body)?;
        if body.candidates.len() > ADDRESS_RECORD_CANDIDATES_MAX || body.stream == Some(0) {
            return Err(AddressRecordError::Malformed);
        }
        if !signed.verifies(&[SIGNED_PREFIX, &network.0].concat(), &body.node) {
            return Err(AddressRecordError::Signature);
        }
        Ok(Self {
            body,
            bytes: bytes.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests;
