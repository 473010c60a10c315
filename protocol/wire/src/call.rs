//! A *call* tells a node through the DHT where its sender is, so that both can punch a hole. Its
//! answer has the same form.
//!
//! Each node has one slot a day for calls and its answers. Anyone who knows the IDs of the network
//! and of the node can write there, so each message is signed, and sealed for one reader. Like an
//! address record, it must never change a path.

use crate::address_record::{NONCE_LENGTH, SEALED_ADDRESS_RECORD_LENGTH, SealKey};
use crate::record::Signed;
use crate::secret::{derive, sha256};
use crate::{Candidate, NatProfile, NetworkId, NodeId, cbor};
use ed25519_dalek::SigningKey;
use minicbor::{Decode, Encode};

/// Maximum number of candidates. With these, the longest call fits into its seal.
pub const CALL_CANDIDATES_MAX: usize = 6;
/// Length of every sealed call in bytes. In the DHT, it looks like an address record.
pub const SEALED_CALL_LENGTH: usize = SEALED_ADDRESS_RECORD_LENGTH;

/// Domain separation: a signature of a call is never valid for anything else that a node signs.
const SIGNED_PREFIX: &[u8] = b"hopmesh call 1 ";

/// A call or its answer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Call {
    /// The sender, which signs it.
    #[n(0)]
    pub node: NodeId,
    /// A random number. A repeated call keeps it.
    #[n(1)]
    pub id: u64,
    /// Time of creation by the sender's clock, in seconds since 1970.
    #[n(2)]
    pub unix_s: u64,
    /// The behaviour of the sender's NAT.
    #[n(3)]
    pub profile: NatProfile,
    /// Where the sender may be reached, at most [`CALL_CANDIDATES_MAX`].
    #[n(4)]
    pub candidates: Vec<Candidate>,
    /// Its public address with the latest observed port.
    #[n(5)]
    pub public: Option<Candidate>,
    /// The ID of the call that this answers.
    #[n(6)]
    pub answers: Option<u64>,
}

impl Call {
    /// Signs and seals the call. The nonce must be fresh and random.
    ///
    /// # Panics
    /// If there are too many candidates.
    #[must_use]
    pub fn seal(
        &self,
        network: &NetworkId,
        signing: &SigningKey,
        key: &SealKey,
        nonce: [u8; NONCE_LENGTH],
    ) -> Vec<u8> {
        let signed = Signed::sign(&[SIGNED_PREFIX, &network.0].concat(), self, signing);
        key.seal_padded(nonce, &signed, SEALED_CALL_LENGTH)
    }

    /// The first call in a slot's value that opens with this key and has a valid signature. A value
    /// may contain the same call for several readers.
    #[must_use]
    pub fn open(key: &SealKey, network: &NetworkId, value: &[u8]) -> Option<Self> {
        value
            .as_chunks::<SEALED_CALL_LENGTH>()
            .0
            .iter()
            .find_map(|sealed| {
                let signed: Signed = cbor::decode(&key.open_padded(sealed).ok()?).ok()?;
                let call: Self = cbor::decode(&signed.body).ok()?;
                let is_valid = call.candidates.len() <= CALL_CANDIDATES_MAX
                    && signed.verifies(&[SIGNED_PREFIX, &network.0].concat(), &call.node);
                is_valid.then_some(call)
            })
    }

    /// The tag under which the sender announces itself beside the slot. It depends on the sender,
    /// so that no node can pass off another's announcement as its own.
    #[must_use]
    pub fn tag(&self) -> u64 {
        u64::from_be_bytes(sha256(&[&self.node.0, &self.id.to_be_bytes()]))
    }
}

/// The seed of the slot at which a node listens on a day. It depends on no network secret, because
/// a joiner has none, and a member may have missed the latest one.
#[must_use]
pub fn slot(network: &NetworkId, listener: &NodeId, day: u64) -> [u8; 32] {
    let label: [&[u8]; 3] = [b"hopmesh slot of calls ", &day.to_le_bytes(), &listener.0];
    derive(&network.0, &label.concat())
}

/// The key that seals the calls and answers of two parties who share this secret.
#[must_use]
pub fn key(secret: &[u8]) -> SealKey {
    SealKey::derived(secret, b"hopmesh call key")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rendezvous::VALUE_LENGTH_MAX;
    use crate::{Dependence, Ports};

    const NETWORK: NetworkId = NetworkId([7; _]);

    fn longest(signing: &SigningKey) -> Call {
        let address = Candidate::new("[2001:db8:1:2:3:4:5:6]:65535".parse().unwrap()).unwrap();
        Call {
            node: NodeId(signing.verifying_key().to_bytes()),
            id: u64::MAX,
            unix_s: u64::MAX,
            profile: NatProfile {
                translates: true,
                mapping: Dependence::AddressAndPortDependent,
                filtering: Dependence::AddressAndPortDependent,
                ports: Ports::Block {
                    first: 60_000,
                    last: 65_535,
                },
            },
            candidates: vec![address; CALL_CANDIDATES_MAX],
            public: Some(address),
            answers: Some(u64::MAX),
        }
    }

    #[test]
    fn each_reader_opens_its_own_copy_of_the_longest_call() {
        let signing = SigningKey::from_bytes(&[1; 32]);
        let call = longest(&signing);
        let keys = [key(b"one"), key(b"two")];
        let seal = |key| call.seal(&NETWORK, &signing, key, [3; 12]);
        let value: Vec<u8> = keys.iter().flat_map(seal).collect();

        assert!(value.len() <= VALUE_LENGTH_MAX);
        for key in &keys {
            assert_eq!(Call::open(key, &NETWORK, &value).as_ref(), Some(&call));
        }
        assert_eq!(Call::open(&key(b"three"), &NETWORK, &value), None);
        assert_eq!(Call::open(&keys[0], &NetworkId([8; _]), &value), None);
    }

    #[test]
    fn a_call_in_the_name_of_another_node_does_not_open() {
        let call = longest(&SigningKey::from_bytes(&[1; 32]));
        let forger = SigningKey::from_bytes(&[2; 32]);
        let sealed = call.seal(&NETWORK, &forger, &key(b"one"), [3; 12]);
        assert_eq!(Call::open(&key(b"one"), &NETWORK, &sealed), None);
    }
}
