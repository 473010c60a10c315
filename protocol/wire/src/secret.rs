//! The network secret, the keys derived from it, and the cryptographic functions that the formats
//! share.

use ring::{aead, digest, hkdf};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// 32 random bytes that only members know, with the number of their epoch.
#[derive(Clone, Zeroize, ZeroizeOnDrop, derive_more::Debug)]
#[debug("NetworkSecret(epoch {epoch})")]
pub struct NetworkSecret {
    epoch: u32,
    bytes: [u8; 32],
}

impl NetworkSecret {
    /// Creates the secret of an epoch.
    #[must_use]
    pub fn new(epoch: u32, bytes: [u8; 32]) -> Self {
        Self { epoch, bytes }
    }

    /// The secret of epoch 0, which never changes. It is derived from the public half of the root
    /// key, which only present and former members know. A member that has missed any number of
    /// epochs can still begin a handshake with it.
    #[must_use]
    pub fn permanent(root: &[u8; 32]) -> Self {
        Self::new(0, derive(root, b"hopmesh permanent secret"))
    }

    /// The epoch number. It increases by one with every new secret.
    #[must_use]
    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    /// The epoch mark: the lowest 8 bits of the epoch number. Handshakes and address records
    /// contain it in the clear, so that a receiver with several secrets needs to try only one key.
    #[must_use]
    pub fn mark(&self) -> u8 {
        self.epoch.to_le_bytes()[0]
    }

    /// The secret itself, for storing it or sending it to a new member.
    #[must_use]
    pub fn bytes(&self) -> &[u8; 32] {
        &self.bytes
    }

    /// The pre-shared key of session handshakes.
    #[must_use]
    pub fn psk(&self) -> [u8; 32] {
        derive(&self.bytes, b"hopmesh session psk")
    }

    /// The pre-shared key for handshakes between two nodes that have agreed on a secret with
    /// ML-KEM. Deriving it requires both secrets.
    #[must_use]
    pub fn hybrid_psk(&self, shared: &[u8; 32]) -> Zeroizing<[u8; 32]> {
        let both = Zeroizing::new([self.psk(), *shared].concat());
        Zeroizing::new(derive(&both, b"hopmesh hybrid psk"))
    }

    /// The key from which members derive the keys of `mac1` and of cookies.
    #[must_use]
    pub fn mac_base_key(&self) -> [u8; 32] {
        derive(&self.bytes, b"hopmesh gate")
    }
}

/// Derives the X25519 secret key of a member's WireGuard tunnels to its guests from its Noise
/// secret key. A separate key makes messages of one protocol useless in the other.
#[must_use]
pub fn guest_tunnel_key(noise_secret: &[u8; 32]) -> [u8; 32] {
    derive(noise_secret, b"hopmesh guest door")
}

/// The seed of the Ed25519 key with which a node signs certificates for its own sshd.
#[must_use]
pub fn ssh_authority_seed(guest_tunnel_key: &[u8; 32]) -> [u8; 32] {
    derive(guest_tunnel_key, b"hopmesh ssh authority")
}

/// The id by which two nodes refer to their shared secret. It reveals nothing about the secret.
#[must_use]
pub fn shared_secret_id(shared: &[u8; 32]) -> u32 {
    let [a, b, c, d, ..] = derive(shared, b"hopmesh shared secret id");
    u32::from_le_bytes([a, b, c, d])
}

/// HKDF-SHA256 (RFC 5869) without salt: derives a 32-byte key from `secret` for the purpose
/// `label`.
#[must_use]
pub fn derive(secret: &[u8], label: &[u8]) -> [u8; 32] {
    let mut key = [0; 32];
    hkdf::Salt::new(hkdf::HKDF_SHA256, &[])
        .extract(secret)
        .expand(&[label], hkdf::HKDF_SHA256)
        .and_then(|okm| okm.fill(&mut key))
        .expect("32 bytes are within what HKDF-SHA256 expands to");
    key
}

/// The first `N` bytes of SHA-256 over the concatenated parts.
#[must_use]
pub fn sha256<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut context = digest::Context::new(&digest::SHA256);
    parts.iter().for_each(|part| context.update(part));
    *context
        .finish()
        .as_ref()
        .first_chunk()
        .expect("callers need at most 32 bytes")
}

/// ChaCha20-Poly1305 with this key.
pub(crate) fn cipher(key: &[u8; 32]) -> aead::LessSafeKey {
    let key = aead::UnboundKey::new(&aead::CHACHA20_POLY1305, key).expect("the key has 32 bytes");
    aead::LessSafeKey::new(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purposes_have_different_keys_and_debug_shows_none() {
        let secret = NetworkSecret::new(3, [5; 32]);
        assert_ne!(secret.psk(), secret.mac_base_key());
        assert_ne!(secret.psk(), NetworkSecret::new(3, [6; 32]).psk());
        assert_eq!(format!("{secret:?}"), "NetworkSecret(epoch 3)");
    }
}
