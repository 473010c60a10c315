//! A node's own keys. They are created on the machine and never leave it.

use crate::random::Random;
use component::state::{StateError, encode};
use ed25519_dalek::SigningKey;
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};
use wire::{KeyBinding, NetworkId, NodeId, NoisePublicKey, cbor};
use x25519_dalek::StaticSecret;
use zeroize::Zeroizing;

/// A start has 2^32 seconds for its sequences. This leaves eight years of them.
const HEAD_START_S_MAX: u64 = (1 << 32) - (1 << 28);

/// The two key pairs of a node, and the number of its starts.
#[derive(Clone)]
pub struct Identity {
    /// Ed25519 key. Its public half is the node id.
    pub signing: SigningKey,
    /// X25519 key for Noise handshakes.
    pub noise: StaticSecret,
    /// Number of starts. It is the upper part of the timestamps in initiations, so that these grow
    /// even if the clock is set back.
    pub starts: u64,
    /// Seconds that are added to the time since the start; see [`Identity::start_uncounted`]. It is
    /// not saved.
    pub head_start_s: u64,
    /// The key that guests use for this machine, if version 0.3 or earlier has kept it when it
    /// replaced the other keys.
    pub(crate) kept_guest_key: Option<StaticSecret>,
}

impl Identity {
    /// Creates new keys from 32 bytes of entropy.
    #[must_use]
    pub fn generate(seed: [u8; 32]) -> Self {
        let mut keys = [[0; 32]; 2];
        Random::new(seed).fill(keys.as_flattened_mut());
        let [signing, noise] = keys;
        Self {
            signing: SigningKey::from_bytes(&signing),
            noise: noise.into(),
            starts: 0,
            head_start_s: 0,
            kept_guest_key: None,
        }
    }

    /// Prepares a start whose count could not be saved. It continues the last counted start, as if
    /// that had been in 1970. Its timestamps and sequences are then above those of earlier runs,
    /// and below those of the next counted start. If the clock is wrong, peers correct them as they
    /// do after a backup was restored.
    pub fn start_uncounted(&mut self, unix_s: u64) {
        self.head_start_s = unix_s.min(HEAD_START_S_MAX);
    }

    /// The secret key of this machine towards its guests.
    #[must_use]
    pub fn guest_key(&self) -> [u8; 32] {
        let own = || wire::secret::guest_tunnel_key(&self.noise.to_bytes());
        self.kept_guest_key
            .as_ref()
            .map_or_else(own, StaticSecret::to_bytes)
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        NodeId(self.signing.verifying_key().to_bytes())
    }

    /// The node's signature of its Noise key.
    #[must_use]
    pub fn binding(&self, network: &NetworkId) -> KeyBinding {
        KeyBinding::sign(network, &self.noise_key(), &self.signing)
    }

    /// The public half of its Noise key.
    #[must_use]
    pub fn noise_key(&self) -> NoisePublicKey {
        NoisePublicKey(x25519_dalek::PublicKey::from(&self.noise).to_bytes())
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Identity({:?})", self.node())
    }
}

#[derive(Encode, Decode)]
struct IdentityForm {
    #[n(0)]
    signing: ByteArray<32>,
    #[n(1)]
    noise: ByteArray<32>,
    #[n(2)]
    starts: u64,
    #[n(3)]
    kept_guest_key: Option<ByteArray<32>>,
}

impl Identity {
    /// Encodes [`component::state::StateFile::Identity`].
    #[must_use]
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        let form = IdentityForm {
            signing: self.signing.to_bytes().into(),
            noise: self.noise.to_bytes().into(),
            starts: self.starts,
            kept_guest_key: self
                .kept_guest_key
                .as_ref()
                .map(|key| key.to_bytes().into()),
        };
        encode(&form)
    }

    /// Decodes [`component::state::StateFile::Identity`].
    ///
    /// # Errors
    /// [`StateError::Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        let form: IdentityForm = cbor::decode(bytes)?;
        let signing: [u8; 32] = form.signing.into();
        let noise: [u8; 32] = form.noise.into();
        Ok(Self {
            signing: SigningKey::from_bytes(&signing),
            noise: noise.into(),
            starts: form.starts,
            head_start_s: 0,
            kept_guest_key: form.kept_guest_key.map(|key| <[u8; 32]>::from(key).into()),
        })
    }
}
