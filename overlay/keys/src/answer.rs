//! The fourth message of an enrolment, encrypted with a key that is derived from the Noise
//! handshake. If a joiner repeats its request, the issuer replies again, possibly with different
//! content, so each reply has its own nonce.

use crate::noise::RawKeys;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf;
use wire::cbor;
use wire::enrolment::{ANSWER_NONCE_LENGTH, Answer};

/// Encrypts the issuer's reply with a random nonce.
pub fn seal_answer(keys: &RawKeys, answer: &Answer, nonce: [u8; ANSWER_NONCE_LENGTH]) -> Vec<u8> {
    let mut bytes = cbor::encode(answer);
    key(keys)
        .seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::empty(),
            &mut bytes,
        )
        .expect("an answer is within the cipher's limit");
    [&nonce[..], &bytes].concat()
}

/// Decrypts the reply. `None` if it is not authentic or cannot be decoded.
pub fn open_answer(keys: &RawKeys, sealed: &[u8]) -> Option<Answer> {
    let (nonce, sealed) = sealed.split_first_chunk::<ANSWER_NONCE_LENGTH>()?;
    let mut bytes = sealed.to_vec();
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let plaintext = key(keys)
        .open_in_place(nonce, Aad::empty(), &mut bytes)
        .ok()?;
    cbor::decode(plaintext).ok()
}

fn key(keys: &RawKeys) -> LessSafeKey {
    let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, b"hopmesh enrolment answer");
    let key: UnboundKey = salt
        .extract(&*keys.outbound_of_responder)
        .expand(&[b""], &CHACHA20_POLY1305)
        .expect("a cipher's key is within what HKDF expands to")
        .into();
    LessSafeKey::new(key)
}
