//! Fuzzes credentials. A chain has exactly one encoding, and its claims follow the rules.

use crate::world;
use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::ByteVec;
use wire::credential::CHAIN_LENGTH_MAX;
use wire::{Chain, CredentialError, cbor};

pub(crate) fn chain(bytes: &[u8]) -> bool {
    let Ok(chain) = Chain::verify(bytes, &world::network()) else {
        return false;
    };
    check(&chain, bytes);
    true
}

/// Signs the bytes as a claim set, once with the root key and once with the admin's key. This way
/// the fuzzer also reaches the code behind the signature check.
pub(crate) fn claims(payload: &[u8]) -> bool {
    let parts =
        |chain: Chain| cbor::decode::<Vec<ByteVec>>(&chain.encode()).expect("a chain is a list");
    let mut as_member = parts(world::member_chain());
    let mut as_admin = parts(world::admin_chain());
    as_member[2] = sign(payload, &world::admin()).into();
    as_admin[1] = sign(payload, &world::root()).into();
    let [as_member, as_admin] = [as_member, as_admin].map(|parts| cbor::encode(&parts));
    let accepted =
        [as_member, as_admin].map(|bytes| match Chain::verify(&bytes, &world::network()) {
            Ok(chain) => {
                check(&chain, &bytes);
                true
            }
            Err(error) => {
                assert_ne!(
                    error,
                    CredentialError::Signature,
                    "our own signature must verify"
                );
                false
            }
        });
    assert_ne!(
        accepted,
        [true, true],
        "the claims must not be valid for both a member and an admin"
    );
    accepted.contains(&true)
}

fn sign(payload: &[u8], key: &SigningKey) -> Vec<u8> {
    let network = world::network();
    let [protected, external, payload] =
        [&[0xa1, 0x01, 0x27][..], &network.0, payload].map(|bytes| ByteVec::from(bytes.to_vec()));
    let to_sign = cbor::encode(&("Signature1", &protected, &external, &payload));
    let signature = ByteVec::from(key.sign(&to_sign).to_bytes().to_vec());
    // An array of four elements: the protected header, an empty map, the payload and the signature.
    let parts = [
        &[0x84][..],
        &cbor::encode(&protected),
        &[0xa0],
        &cbor::encode(&payload),
    ];
    [&parts.concat()[..], &cbor::encode(&signature)].concat()
}

fn check(chain: &Chain, bytes: &[u8]) {
    assert_eq!(chain.encode(), bytes);
    assert!(bytes.len() <= CHAIN_LENGTH_MAX);
    let claims = chain.claims();
    assert_eq!(claims.network, world::network());
    assert!(chain.names(&claims.node));
    assert!(
        chain.admin().is_some() || claims.roles.admin,
        "the root must sign only admins"
    );
    assert!(
        chain
            .admin()
            .is_none_or(|admin| admin.roles.admin && !claims.roles.admin)
    );
    assert!(claims.not_before_s < claims.expires_s);
    assert!(
        claims.prefixes.iter().all(|prefix| prefix.prefix_len() > 0),
        "the default route must be rejected"
    );
}
