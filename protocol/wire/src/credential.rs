//! Credentials: signed claims about a node (COSE_Sign1, RFC 9052; CWT, RFC 8392).
//!
//! The root key signs admins, and admins sign members, so a [`Chain`] has one or two credentials.
//! Every `Chain` value has been verified, perhaps before it was stored, or was signed here.
//! Non-canonical encodings are rejected. Revocation must use node ids and serials, never a hash of
//! the encoded bytes.

mod claims;
mod provisional;

pub use claims::{
    Admission, Claims, FormerName, LeasedInvite, PREFIXES_MAX, Roles, SERIAL_BITS, SERVICES_MAX,
    TAGS_MAX, is_routable,
};
pub use provisional::Place;

use crate::cbor::CborError;
use crate::{NetworkId, NodeId, NoisePublicKey};
use coset::{CborSerializable, CoseSign1, CoseSign1Builder, HeaderBuilder, iana};
use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};

/// Tolerated clock difference in seconds when the end of a lease is checked.
pub const CLOCK_SKEW_S: u64 = 3600;

/// Maximum length of a chain in bytes. A member record with a chain and the member's addresses must
/// fit in one datagram.
pub const CHAIN_LENGTH_MAX: usize = 860;

/// Why a credential or a chain is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The input is not a COSE_Sign1 structure with valid claims, or the claims contradict each
    /// other.
    #[error("malformed credential")]
    Malformed,
    /// The claims are not in canonical encoding.
    #[error("credential is not canonically encoded")]
    NotCanonical,
    /// The signature is not that of the expected signer.
    #[error("signature of a credential does not verify")]
    Signature,
    /// The node has not signed the Noise key in its credential.
    #[error("a credential contains a Noise key that its node has not signed")]
    KeyBinding,
    /// The credential belongs to another network.
    #[error("credential belongs to another network")]
    WrongNetwork,
    /// The signer is not an admin, or a credential not signed by the root key claims the admin
    /// role.
    #[error("credential is not signed by an admin of the network")]
    Authority,
}

/// What a parser does with signatures. It checks everything else in both cases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signatures {
    Verify,
    /// This node has verified them, and then stored the bytes.
    Trust,
}

impl Signatures {
    pub(crate) fn check<E>(self, verify: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        match self {
            Self::Verify => verify(),
            Self::Trust => Ok(()),
        }
    }
}

/// Claims with a verified signature.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("{claims:?}")]
struct Credential {
    claims: Claims,
    bytes: Vec<u8>,
}

impl Credential {
    fn sign(mut claims: Claims, key: &SigningKey) -> Self {
        claims.roles.is_provisional = false;
        let sign = |message: &[u8]| key.sign(message).to_bytes().to_vec();
        let sign1 = unsigned(&claims)
            .create_signature(&claims.network.0, sign)
            .build();
        Self {
            claims,
            bytes: sign1.to_vec().expect("plain claims always encode"),
        }
    }

    /// Verifies a credential. The signature covers the network id as external data, so the
    /// credential does not contain it.
    fn verify(
        bytes: &[u8],
        signer: &[u8; 32],
        network: NetworkId,
        signatures: Signatures,
    ) -> Result<Self, CredentialError> {
        let sign1 = CoseSign1::from_slice(bytes).map_err(|_| CredentialError::Malformed)?;
        let payload = sign1.payload.as_deref().ok_or(CredentialError::Malformed)?;
        let claims = Claims::decode(payload, network).ok_or(CredentialError::Malformed)?;
        // This also rejects unknown claims, and claims in another order.
        let canonical = unsigned(&claims).signature(sign1.signature.clone()).build();
        if canonical.to_vec().map_err(|_| CredentialError::Malformed)? != bytes {
            return Err(CredentialError::NotCanonical);
        }
        signatures.check(|| {
            sign1.verify_signature(&network.0, |signature, message| {
                verify_signature(signer, message, signature)
            })
        })?;
        Ok(Self {
            claims,
            bytes: bytes.to_vec(),
        })
    }
}

fn unsigned(claims: &Claims) -> CoseSign1Builder {
    let header = HeaderBuilder::new()
        .algorithm(iana::Algorithm::EdDSA)
        .build();
    CoseSign1Builder::new()
        .protected(header)
        .payload(claims.encode())
}

/// Verifies an Ed25519 signature strictly: weak keys and malleable encodings are rejected.
///
/// # Errors
/// [`CredentialError::Signature`] if the signature is invalid.
pub fn verify_signature(
    key: &[u8; 32],
    message: &[u8],
    signature: &[u8],
) -> Result<(), CredentialError> {
    let key = VerifyingKey::from_bytes(key).map_err(|_| CredentialError::Signature)?;
    let signature = Signature::from_slice(signature).map_err(|_| CredentialError::Signature)?;
    key.verify_strict(message, &signature)
        .map_err(|_| CredentialError::Signature)
}

/// A node's signature over its Noise key.
///
/// Every chain contains the binding of its subject, so an admin cannot bind another node's id to a
/// Noise key of its own. The admin does not sign the binding, so it remains valid when a credential
/// is reissued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct KeyBinding(#[n(0)] ByteArray<64>);

impl KeyBinding {
    /// Signs a Noise key with the node's own key.
    #[must_use]
    pub fn sign(network: &NetworkId, noise_key: &NoisePublicKey, node: &SigningKey) -> Self {
        Self(
            node.sign(&binding_message(network, noise_key))
                .to_bytes()
                .into(),
        )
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
        verify_signature(&node.0, &binding_message(network, noise_key), &self.0[..])
            .map_err(|_| CredentialError::KeyBinding)
    }
}

fn binding_message(network: &NetworkId, noise_key: &NoisePublicKey) -> Vec<u8> {
    [b"hopmesh noise key ", &network.0[..], &noise_key.0[..]].concat()
}

/// A node's credential with the node's signature over its Noise key, and the credential of the
/// admin that signed it. An admin's chain has no second credential, because the root key signs
/// admins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chain {
    root: [u8; 32],
    admin: Option<Credential>,
    provisional: Option<Box<provisional::Provisional>>,
    leaf: Credential,
    binding: KeyBinding,
}

impl Chain {
    /// Creates an admin's chain, signed by the root key.
    #[must_use]
    pub fn of_root(claims: Claims, binding: KeyBinding, root: &SigningKey) -> Self {
        let leaf = Credential::sign(claims, root);
        Self {
            root: root.verifying_key().to_bytes(),
            admin: None,
            provisional: None,
            leaf,
            binding,
        }
    }

    /// Creates a member's chain, signed by the admin with this chain.
    ///
    /// # Errors
    /// [`CredentialError::Authority`] if this chain is not an admin's or the claims contain the
    /// admin role, [`CredentialError::WrongNetwork`] if the claims are for another network,
    /// [`CredentialError::Malformed`] if their IPv4 range differs from the admin's.
    pub fn extend(
        &self,
        claims: Claims,
        binding: KeyBinding,
        admin: &SigningKey,
    ) -> Result<Self, CredentialError> {
        let leaf = Credential::sign(claims, admin);
        let chain = Self {
            root: self.root,
            admin: Some(self.leaf.clone()),
            provisional: None,
            leaf,
            binding,
        };
        chain.check()?;
        Ok(chain)
    }

    /// Parses and verifies a chain for a given network. Its dates are not checked.
    ///
    /// # Errors
    /// [`CredentialError`] if any part of the chain is invalid.
    pub fn verify(bytes: &[u8], network: &NetworkId) -> Result<Self, CredentialError> {
        Self::parse(bytes, network, Signatures::Verify)
    }

    /// Parses a chain that this node has verified, and then stored.
    ///
    /// # Errors
    /// Like [`Chain::verify`], except for signatures.
    pub fn restore(bytes: &[u8], network: &NetworkId) -> Result<Self, CredentialError> {
        Self::parse(bytes, network, Signatures::Trust)
    }

    pub(crate) fn parse(
        bytes: &[u8],
        network: &NetworkId,
        signatures: Signatures,
    ) -> Result<Self, CredentialError> {
        let parts = split(bytes)?;
        let (root, credentials) = parts.split_first().ok_or(CredentialError::Malformed)?;
        let root: [u8; 32] = root
            .as_slice()
            .try_into()
            .map_err(|_| CredentialError::Malformed)?;
        if NetworkId::of_root(&root) != *network {
            return Err(CredentialError::WrongNetwork);
        }
        Self::verify_credentials(root, credentials, signatures)
    }

    /// Parses and verifies the output of [`Chain::encode_without_root`] for a reader that knows the
    /// network's root key.
    ///
    /// # Errors
    /// The same as [`Chain::verify`].
    pub fn verify_under(bytes: &[u8], root: &[u8; 32]) -> Result<Self, CredentialError> {
        Self::verify_credentials(*root, &split(bytes)?, Signatures::Verify)
    }

    fn verify_credentials(
        root: [u8; 32],
        parts: &[ByteVec],
        signatures: Signatures,
    ) -> Result<Self, CredentialError> {
        // The number of parts gives the form: five in a provisional chain, two for an admin, and
        // three for a member. Provisional chains are few, and are always verified.
        if let Ok(parts) = parts.try_into() {
            return Self::verify_provisional(root, parts);
        }
        let (admin, leaf, binding) = match parts {
            [leaf, binding] => (None, leaf, binding),
            [admin, leaf, binding] => (Some(admin), leaf, binding),
            _ => return Err(CredentialError::Malformed),
        };

        let network = NetworkId::of_root(&root);
        let admin = admin
            .map(|bytes| Credential::verify(bytes, &root, network, signatures))
            .transpose()?;
        let signer = admin.as_ref().map_or(root, |admin| admin.claims.node.0);
        let leaf = Credential::verify(leaf, &signer, network, signatures)?;

        let binding: [u8; 64] = binding
            .as_slice()
            .try_into()
            .map_err(|_| CredentialError::Malformed)?;
        let chain = Self {
            root,
            admin,
            provisional: None,
            leaf,
            binding: KeyBinding(binding.into()),
        };

        chain.check()?;
        // The binding proves that the node itself has chosen this Noise key.
        let Claims {
            node, noise_key, ..
        } = chain.claims();
        signatures.check(|| chain.binding.verify(&network, node, noise_key))?;
        Ok(chain)
    }

    /// Checks the rules between the credentials of a chain.
    fn check(&self) -> Result<(), CredentialError> {
        let network = NetworkId::of_root(&self.root);
        if self
            .admin
            .iter()
            .chain([&self.leaf])
            .any(|credential| credential.claims.network != network)
        {
            return Err(CredentialError::WrongNetwork);
        }
        match &self.admin {
            None if !self.leaf.claims.roles.admin => Err(CredentialError::Authority),
            Some(admin) if !admin.claims.roles.admin || self.leaf.claims.roles.admin => {
                Err(CredentialError::Authority)
            }
            Some(admin) if admin.claims.ipv4.trunc() != self.leaf.claims.ipv4.trunc() => {
                Err(CredentialError::Malformed)
            }
            _ => Ok(()),
        }
    }

    /// Whether the root key signed the node's credential. Only the root key can then replace it.
    #[must_use]
    pub fn is_of_root(&self) -> bool {
        self.admin.is_none()
    }

    /// Whether the ledger decides about its node. Otherwise it is a public member's lease, or from
    /// before the ledger.
    #[must_use]
    pub fn needs_ledger(&self) -> bool {
        let needs_ledger = |claims: &Claims| claims.roles.needs_ledger || claims.invite.is_some();
        needs_ledger(self.claims()) || self.admin().is_some_and(needs_ledger)
    }

    /// The claims about the node itself.
    #[must_use]
    pub fn claims(&self) -> &Claims {
        &self.leaf.claims
    }

    /// The claims of the admin that signed the node's credential or its invite; `None` if the root
    /// key signed it.
    #[must_use]
    pub fn admin(&self) -> Option<&Claims> {
        self.admin.as_ref().map(|admin| &admin.claims)
    }

    /// The admin that has signed the node's credential or its invite, or the node itself if the
    /// root key has signed it. The chain proves nothing once that node is no longer an admin.
    #[must_use]
    pub fn guarantor(&self) -> NodeId {
        self.admin().unwrap_or(self.claims()).node
    }

    /// The node's signature over its Noise key. An admin needs it to reissue the credential.
    #[must_use]
    pub fn binding(&self) -> KeyBinding {
        self.binding
    }

    /// The network's root public key.
    #[must_use]
    pub fn root(&self) -> &[u8; 32] {
        &self.root
    }

    /// The canonical encoding: a CBOR array of the root key, the admin's credential if any, the
    /// node's credential and the key binding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let root = ByteVec::from(self.root.to_vec());
        crate::cbor::encode(
            &std::iter::once(root)
                .chain(self.parts())
                .collect::<Vec<_>>(),
        )
    }

    /// The encoding without the root key, 34 bytes shorter, for readers that know the root key.
    #[must_use]
    pub fn encode_without_root(&self) -> Vec<u8> {
        crate::cbor::encode(&self.parts().collect::<Vec<_>>())
    }

    fn parts(&self) -> impl Iterator<Item = ByteVec> + '_ {
        let admin = self.admin.iter().map(|admin| admin.bytes.clone());
        let invite = self
            .provisional
            .iter()
            .flat_map(|it| [it.terms.bytes().to_vec(), it.proof.0.to_vec()]);
        admin
            .chain(invite)
            .chain([self.leaf.bytes.clone(), self.binding.0.to_vec()])
            .map(ByteVec::from)
    }

    /// Whether a credential of the chain belongs to this node. Revocation uses this.
    #[must_use]
    pub fn names(&self, node: &NodeId) -> bool {
        self.leaf.claims.node == *node || self.admin().is_some_and(|admin| admin.node == *node)
    }
}

/// Splits an encoded chain into its byte strings.
fn split(bytes: &[u8]) -> Result<Vec<ByteVec>, CredentialError> {
    if bytes.len() > CHAIN_LENGTH_MAX {
        return Err(CredentialError::Malformed);
    }
    crate::cbor::decode(bytes).map_err(|error| match error {
        CborError::Malformed => CredentialError::Malformed,
        CborError::NotCanonical => CredentialError::NotCanonical,
    })
}

#[cfg(test)]
mod tests;
