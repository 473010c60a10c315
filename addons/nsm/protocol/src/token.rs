//! JSON Web Tokens with ES256 signatures (RFC 7519 and 7518), the only kind that NSM uses.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::BASE64URL_NOPAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, KeyPair, UnparsedPublicKey};
use sdk::unix_time;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::TOKEN_LIFETIME;

/// The length of an uncompressed point on P-256: a tag and two coordinates.
pub(crate) const PUBLIC_KEY_LENGTH: usize = 65;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Claims {
    pub(crate) sub: String,
    #[serde(default)]
    pub(crate) aud: Vec<String>,
    pub(crate) exp: u32,
}

impl Claims {
    pub(crate) fn new(subject: &str, audience: Vec<String>) -> Self {
        let exp = (unix_time() + TOKEN_LIFETIME)
            .as_secs()
            .try_into()
            .unwrap_or(u32::MAX);
        Self {
            sub: subject.to_owned(),
            aud: audience,
            exp,
        }
    }

    /// The claims of an unexpired token that this key has signed. The token's header cannot select
    /// another algorithm.
    pub(crate) fn verify(token: &str, public_key: &[u8]) -> Option<Self> {
        let (message, signature) = token.rsplit_once('.')?;
        let key = UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, public_key);
        key.verify(
            message.as_bytes(),
            &BASE64.decode(signature.as_bytes()).ok()?,
        )
        .ok()?;
        Self::unverified(token)
    }

    /// The claims of an unexpired token, without verifying its signature.
    pub(crate) fn unverified(token: &str) -> Option<Self> {
        let payload = token.split_once('.')?.1.rsplit_once('.')?.0;
        let claims: Self = serde_json::from_slice(&BASE64.decode(payload.as_bytes()).ok()?).ok()?;
        (SystemTime::now() < claims.expires()).then_some(claims)
    }

    pub(crate) fn expires(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.exp.into())
    }
}

pub(crate) struct Signer(EcdsaKeyPair);

impl Signer {
    pub(crate) fn new(key: &rcgen::KeyPair) -> anyhow::Result<Self> {
        let algorithm = &signature::ECDSA_P256_SHA256_FIXED_SIGNING;
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, key.serialized_der(), &SystemRandom::new());
        pair.map(Self)
            .map_err(|error| anyhow::anyhow!("the key is not a P-256 key: {error}"))
    }

    pub(crate) fn sign(&self, claims: &Claims) -> String {
        let header = json!({"alg": "ES256", "typ": "JWT", "kid": self.key_id()});
        let message = [header, json!(claims)]
            .map(|part| BASE64.encode(part.to_string().as_bytes()))
            .join(".");
        let signature = self
            .0
            .sign(&SystemRandom::new(), message.as_bytes())
            .expect("the kernel has random numbers");
        format!("{message}.{}", BASE64.encode(signature.as_ref()))
    }

    pub(crate) fn public_key(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    /// The public key as a JWK set (RFC 7517).
    pub(crate) fn key_set(&self) -> String {
        let (x, y) = self.public_key()[1..].split_at(PUBLIC_KEY_LENGTH / 2);
        let x = BASE64.encode(x);
        let y = BASE64.encode(y);
        let id = self.key_id();
        json!({"keys": [{"kty": "EC", "crv": "P-256", "use": "jwt-svid", "kid": id, "x": x, "y": y}]})
            .to_string()
    }

    fn key_id(&self) -> String {
        BASE64.encode(ring::digest::digest(&ring::digest::SHA256, self.public_key()).as_ref())
    }
}
