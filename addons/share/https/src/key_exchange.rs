//! The key exchange X25519MLKEM768 of TLS 1.3 (draft-ietf-tls-ecdhe-mlkem), which ring lacks.
//!
//! Both key shares and the secret consist of the part of ML-KEM-768, followed by that of X25519.

use std::sync::Arc;

use ml_kem::{Decapsulate, DecapsulationKey768, EncapsulationKey768, KeyExport, TryKeyInit};
use tokio_rustls::rustls::crypto::ring::kx_group::X25519;
use tokio_rustls::rustls::crypto::{
    ActiveKeyExchange, CompletedKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup,
};
use tokio_rustls::rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

/// Bytes of a public key of X25519.
const X25519_LENGTH: usize = 32;
const INVALID: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

/// The algorithms of all TLS sessions of shares. The key exchange is post-quantum if the other side
/// supports that. TLS authenticates this choice, so nobody on the path can change it.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "it lacks only the key exchange that we add")]
    let mut provider = tokio_rustls::rustls::crypto::ring::default_provider();
    provider.kx_groups.insert(0, &Hybrid);
    provider.into()
}

#[derive(Debug)]
struct Hybrid;

/// The keys of a client that waits for the server's share.
struct Offered {
    post_quantum: DecapsulationKey768,
    classical: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

impl SupportedKxGroup for Hybrid {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let post_quantum = DecapsulationKey768::from_seed(sdk::random::<64>().into());
        let classical = X25519.start()?;
        let key = post_quantum.encapsulation_key().to_bytes();
        Ok(Box::new(Offered {
            share: [&key, classical.pub_key()].concat(),
            post_quantum,
            classical,
        }))
    }

    fn start_and_complete(&self, share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (key, classical) = share.split_last_chunk::<X25519_LENGTH>().ok_or(INVALID)?;
        let key = EncapsulationKey768::new_from_slice(key).map_err(|_| INVALID)?;
        // The function is only as deterministic as its argument, which is fresh from the system.
        let (ciphertext, secret) = key.encapsulate_deterministic(&sdk::random::<32>().into());
        let classical = X25519.start_and_complete(classical)?;
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [&ciphertext, &classical.pub_key[..]].concat(),
            secret: [&secret, classical.secret.secret_bytes()].concat().into(),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

impl ActiveKeyExchange for Offered {
    fn complete(self: Box<Self>, share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, classical) = share.split_last_chunk::<X25519_LENGTH>().ok_or(INVALID)?;
        let secret = self.post_quantum.decapsulate_slice(ciphertext);
        let secret = secret.map_err(|_| INVALID)?;
        let classical = self.classical.complete(classical)?;
        Ok([&secret, classical.secret_bytes()].concat().into())
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}
