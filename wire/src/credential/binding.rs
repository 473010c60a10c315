//! Key bindings: a node's own signature over its Noise key.

use super::{CredentialError, verify_signature};
use crate::{NetworkId, NodeId, NoisePublicKey};
use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};

/// Length of a key binding in bytes.
const LENGTH: usize = 64;

/// A node's signature over its Noise key.
///
/// Every chain contains the binding of its subject, so an admin cannot bind another node's id to a Noise key of its
/// own. The admin does not sign the binding, so it remains valid when a credential is reissued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct KeyBinding(#[n(0)] ByteArray<LENGTH>);

impl KeyBinding {
    /// Signs a Noise key with the node's own key.
    #[must_use]
    pub fn sign(network: &NetworkId, noise_key: &NoisePublicKey, node: &SigningKey) -> Self {
        Self(node.sign(&message(network, noise_key)).to_bytes().into())
    }

    /// Verifies that the node signed the Noise key for this network.
    ///
    /// # Errors
    /// [`CredentialError::KeyBinding`] if it did not.
    pub fn verify(
        &self,
        network: &NetworkId,
        node: &NodeId,
        noise_key: &NoisePublicKey,
    ) -> Result<(), CredentialError> {
        verify_signature(&node.0, &message(network, noise_key), &self.0[..])
            .map_err(|_| CredentialError::KeyBinding)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0[..]
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, CredentialError> {
        let bytes: [u8; LENGTH] = bytes.try_into().map_err(|_| CredentialError::Malformed)?;
        Ok(Self(bytes.into()))
    }
}

/// The signed message.
fn message(network: &NetworkId, noise_key: &NoisePublicKey) -> Vec<u8> {
    [b"hopmesh noise key ", &network.0[..], &noise_key.0[..]].concat()
}
