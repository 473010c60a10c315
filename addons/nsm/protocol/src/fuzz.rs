//! A part of the fuzz target `token` (`tests/fuzz`). It is here because the parser is private.

use std::sync::LazyLock;
use std::time::SystemTime;

use data_encoding::BASE64URL_NOPAD as BASE64;

use crate::token::{Claims, Signer};

static SIGNER: LazyLock<Signer> = LazyLock::new(|| {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .expect("the kernel has random numbers");
    Signer::new(&key).expect("the key is a P-256 key")
});

/// Reads the bytes as a token and as the claims of one. Returns whether they have unexpired claims.
pub fn token(bytes: &[u8]) -> bool {
    let whole = str::from_utf8(bytes).ok().and_then(|token| {
        assert!(
            Claims::verify(token, SIGNER.public_key()).is_none(),
            "only the key's owner can sign"
        );
        Claims::unverified(token)
    });
    let inner = || Claims::unverified(&format!("e30.{}.", BASE64.encode(bytes)));
    let Some(claims) = whole.or_else(inner) else {
        return false;
    };
    // The claims may expire in the meantime.
    match Claims::verify(&SIGNER.sign(&claims), SIGNER.public_key()) {
        Some(again) => assert_eq!(
            (again.sub, again.aud, again.exp),
            (claims.sub, claims.aud, claims.exp)
        ),
        None => assert!(
            claims.expires() <= SystemTime::now(),
            "our own token must be valid"
        ),
    }
    true
}
