//! `mac1` and `mac2`, the two MACs at the end of every handshake message, as in WireGuard.
//!
//! The key of `mac1` is derived from the network secret and the receiver's Noise key. A datagram
//! from a non-member therefore costs one HMAC and a counter. The key of `mac2` is a cookie that the
//! receiver has sent to the sender's address, so a valid `mac2` proves that the sender can receive
//! there. Both are HMAC-SHA256, truncated to 16 bytes.

use crate::secret::{cipher, derive};
use crate::{NetworkSecret, NoisePublicKey};
use ring::{aead, hmac};
use subtle::ConstantTimeEq;

/// Length of a MAC and of a cookie in bytes.
pub const MAC_LENGTH: usize = 16;
/// Length of the nonce of a cookie reply in bytes.
pub const COOKIE_NONCE_LENGTH: usize = 16;
/// Length of a sealed cookie in bytes.
pub const SEALED_COOKIE_LENGTH: usize = MAC_LENGTH + 16;

/// A secret that a receiver sends to an address, and later requires as the key of `mac2`.
pub type Cookie = [u8; MAC_LENGTH];

/// HMAC-SHA256, truncated to 16 bytes.
#[must_use]
pub fn mac(key: &[u8], parts: &[&[u8]]) -> [u8; MAC_LENGTH] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    parts.iter().for_each(|part| context.update(part));
    *context
        .sign()
        .as_ref()
        .first_chunk()
        .expect("HMAC-SHA256 has 32 bytes")
}

/// Compares MACs in constant time.
#[must_use]
pub fn equal(a: &[u8], b: &[u8]) -> bool {
    a.ct_eq(b).into()
}

/// Keys for handshake messages to one receiver.
#[derive(Clone)]
pub struct MacKeys {
    mark: u8,
    mac1: [u8; 16],
    cookie: [u8; 32],
    reply: [u8; 16],
}

impl MacKeys {
    /// Derives the keys for the receiver with this Noise key in the network with this secret.
    #[must_use]
    pub fn of_receiver(secret: &NetworkSecret, receiver: &NoisePublicKey) -> Self {
        let mac_base_key = &secret.mac_base_key();
        Self {
            mark: secret.mark(),
            mac1: mac(mac_base_key, &[b"mac1", &receiver.0]),
            cookie: derive(mac_base_key, &[b"cookie", &receiver.0[..]].concat()),
            reply: mac(mac_base_key, &[b"cookie reply"]),
        }
    }

    /// The epoch mark of the secret. It is in the header of each message under these keys.
    #[must_use]
    pub fn mark(&self) -> u8 {
        self.mark
    }

    /// Computes `mac1` over all bytes before it.
    #[must_use]
    pub fn mac1(&self, message: &[u8]) -> [u8; MAC_LENGTH] {
        mac(&self.mac1, &[message])
    }

    /// Computes the MAC of a cookie reply. Any member can create and verify it; a non-member
    /// cannot.
    #[must_use]
    pub fn reply_mac(&self, message: &[u8]) -> [u8; MAC_LENGTH] {
        mac(&self.reply, &[message])
    }

    /// Seals a cookie for the sender of the message with this `mac1`.
    #[must_use]
    pub fn seal_cookie(
        &self,
        cookie: &Cookie,
        nonce: &[u8; COOKIE_NONCE_LENGTH],
        mac1: &[u8; MAC_LENGTH],
    ) -> [u8; SEALED_COOKIE_LENGTH] {
        let mut sealed = [0; SEALED_COOKIE_LENGTH];
        sealed[..MAC_LENGTH].copy_from_slice(cookie);
        let (body, tag) = sealed.split_at_mut(MAC_LENGTH);
        let made = self
            .cookie_key(nonce)
            .seal_in_place_separate_tag(zero_nonce(), aead::Aad::from(mac1), body)
            .expect("16 bytes are within the cipher's limit");
        tag.copy_from_slice(made.as_ref());
        sealed
    }

    /// Opens a sealed cookie. Returns `None` if it does not answer the message with this `mac1`.
    #[must_use]
    pub fn open_cookie(
        &self,
        sealed: &[u8; SEALED_COOKIE_LENGTH],
        nonce: &[u8; COOKIE_NONCE_LENGTH],
        mac1: &[u8; MAC_LENGTH],
    ) -> Option<Cookie> {
        let mut buffer = *sealed;
        let cookie = self
            .cookie_key(nonce)
            .open_in_place(zero_nonce(), aead::Aad::from(mac1), &mut buffer)
            .ok()?;
        Cookie::try_from(&*cookie).ok()
    }

    /// Derives a single-use key from each random nonce. This makes a 16-byte nonce safe with a
    /// cipher that takes 12 bytes.
    fn cookie_key(&self, nonce: &[u8; COOKIE_NONCE_LENGTH]) -> aead::LessSafeKey {
        cipher(&derive(&self.cookie, nonce))
    }
}

fn zero_nonce() -> aead::Nonce {
    aead::Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(byte: u8) -> NetworkSecret {
        NetworkSecret::new(1, [byte; 32])
    }

    #[test]
    fn mac1_depends_on_network_receiver_and_message() {
        let keys = MacKeys::of_receiver(&secret(1), &NoisePublicKey([2; 32]));
        let mac1 = keys.mac1(b"message");
        assert_ne!(
            mac1,
            MacKeys::of_receiver(&secret(3), &NoisePublicKey([2; 32])).mac1(b"message")
        );
        assert_ne!(
            mac1,
            MacKeys::of_receiver(&secret(1), &NoisePublicKey([3; 32])).mac1(b"message")
        );
        assert_ne!(mac1, keys.mac1(b"massage"));
        assert!(equal(&mac1, &keys.mac1(b"message")));
        assert!(!equal(&mac1, &mac1[..15]));
    }

    #[test]
    fn a_cookie_opens_only_for_the_message_that_it_answers() {
        let keys = MacKeys::of_receiver(&secret(1), &NoisePublicKey([2; 32]));
        let sealed = keys.seal_cookie(&[7; 16], &[4; 16], &[5; 16]);
        assert_eq!(keys.open_cookie(&sealed, &[4; 16], &[5; 16]), Some([7; 16]));
        assert_eq!(keys.open_cookie(&sealed, &[4; 16], &[6; 16]), None);
        assert_eq!(keys.open_cookie(&sealed, &[5; 16], &[5; 16]), None);
    }
}
