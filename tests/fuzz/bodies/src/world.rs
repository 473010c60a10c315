//! The network that all fuzz functions use: fixed keys, an admin and a member. Without it, no
//! signed input would verify.

use ed25519_dalek::SigningKey;
use wire::{Chain, Claims, KeyBinding, NetworkId, NodeId, NoisePublicKey, Roles};

/// The start of validity of all credentials, in seconds since 1970.
pub const NOT_BEFORE_S: u64 = 1_800_000_000;

/// The root key of the network.
#[must_use]
pub fn root() -> SigningKey {
    SigningKey::from_bytes(&[1; 32])
}

/// The node key of the admin.
#[must_use]
pub fn admin() -> SigningKey {
    SigningKey::from_bytes(&[2; 32])
}

/// The node key of the member.
#[must_use]
pub fn member() -> SigningKey {
    SigningKey::from_bytes(&[3; 32])
}

/// Returns the node ID that belongs to a key.
#[must_use]
pub fn node(key: &SigningKey) -> NodeId {
    NodeId(key.verifying_key().to_bytes())
}

#[must_use]
pub fn network() -> NetworkId {
    NetworkId::of_root(&root().verifying_key().to_bytes())
}

/// Returns minimal claims for a node of the network.
#[must_use]
pub fn claims(key: &SigningKey, host: u8, is_admin: bool) -> Claims {
    Claims {
        network: network(),
        node: node(key),
        noise_key: NoisePublicKey([9; 32]),
        name: "laptop".parse().expect("the literal is valid"),
        ipv4: format!("10.7.0.{host}/16")
            .parse()
            .expect("the address has a prefix length"),
        kept_ipv6: None,
        former_name: None,
        prefixes: vec![],
        tags: vec![],
        services: vec![],
        roles: Roles {
            admin: is_admin,
            ..Roles::default()
        },
        serial: u64::from(host),
        not_before_s: NOT_BEFORE_S,
        expires_s: NOT_BEFORE_S + 1000,
        invite: None,
    }
}

/// Signs the Noise key of [`claims`] with a node key.
#[must_use]
pub fn binding(key: &SigningKey) -> KeyBinding {
    KeyBinding::sign(&network(), &NoisePublicKey([9; 32]), key)
}

/// The credential chain of the admin.
#[must_use]
pub fn admin_chain() -> Chain {
    Chain::of_root(claims(&admin(), 1, true), binding(&admin()), &root())
}

/// The credential chain of the member.
///
/// # Panics
/// Never panics, because the admin may sign the member.
#[must_use]
pub fn member_chain() -> Chain {
    let claims = claims(&member(), 2, false);
    admin_chain()
        .extend(claims, binding(&member()), &admin())
        .expect("the admin may sign a member")
}
