//! The terms of an invite: everything about it that members may know, signed by the admin that made
//! it.
//!
//! The terms contain the public half of a key that is derived from the invite's secret. With them,
//! any member can verify that a joiner holds the invite, but no member can use the invite itself.

use super::{Invite, InviteRole};
use crate::credential::{CredentialError, SERVICES_MAX, TAGS_MAX, verify_signature};
use crate::record::Signed;
use crate::{
    Claims, Commitment, InviteId, InviteKey, Name, NetworkId, NodeId, NoisePublicKey, cbor, secret,
};
use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};
use std::net::Ipv4Addr;

/// Highest limit for the uses of an invite. It bounds the damage from an invite that leaks.
pub const USES_MAX: u32 = 1000;
/// Nodes forget an invite this many seconds after its expiry. Until then its holders receive an
/// explanation, and an admin can confirm its provisional members.
pub const MEMORY_S: u64 = 30 * 24 * 3600;

const TERMS_LABEL: &[u8] = b"hopmesh invite terms ";
const PROOF_LABEL: &[u8] = b"hopmesh invite proof ";

/// What an invite grants, and to how many machines.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Terms {
    #[n(0)]
    pub id: InviteId,
    /// Verifies the [`InviteProof`] of a joiner.
    #[n(1)]
    pub key: InviteKey,
    /// Expiry time, seconds since 1970.
    #[n(2)]
    pub expires_s: u64,
    /// The role that it grants.
    #[n(3)]
    pub role: InviteRole,
    /// How many machines may join, 1 to [`USES_MAX`]; `None` for any number.
    #[n(4)]
    pub uses: Option<u32>,
    /// Whether its machines are ephemeral.
    #[n(5)]
    pub is_ephemeral: bool,
    /// The name that it assigns.
    #[n(6)]
    pub name: Option<Name>,
    /// The IPv4 mesh address that it assigns.
    #[n(7)]
    pub ipv4: Option<u32>,
    /// The tags that it grants.
    #[n(8)]
    pub tags: Vec<Name>,
    /// The service names that it delegates.
    #[n(9)]
    pub services: Vec<Name>,
    /// The node that the joiner replaces.
    #[n(10)]
    pub replaces: Option<NodeId>,
    /// The epoch when the terms were signed. Only version 0.2 has this and the next field.
    #[n(11)]
    pub epoch: Option<u32>,
    /// The commitment to the network secret of that epoch.
    #[n(12)]
    pub commitment: Option<Commitment>,
    /// The number of the access policy's version at that time, if there was one.
    #[n(13)]
    pub policy_number: Option<u64>,
    /// The user to whom its machines belong. They are permanent, and have no tags.
    #[n(14)]
    pub owner: Option<Name>,
    /// The workload whose machines the maker admits with it. Nobody else knows its secret.
    #[n(15)]
    pub workload: Option<Name>,
}

impl Terms {
    /// The IPv4 mesh address that it assigns.
    #[must_use]
    pub fn address(&self) -> Option<Ipv4Addr> {
        self.ipv4.map(Ipv4Addr::from)
    }

    /// Whether these terms belong in the ledger. Version 0.2 publishes its own in a record.
    #[must_use]
    pub fn needs_ledger(&self) -> bool {
        self.epoch.is_none()
    }

    /// Whether a member that is not an admin may admit its holder.
    #[must_use]
    pub fn may_be_provisional(&self) -> bool {
        self.role == InviteRole::Member && self.replaces.is_none()
    }

    /// Whether nodes keep only the number of its uses, because there may be any number of
    /// short-lived ones.
    #[must_use]
    pub fn is_only_counted(&self) -> bool {
        self.is_ephemeral && self.uses.is_none()
    }

    /// Signs the terms with the node key of an admin.
    #[must_use]
    pub fn sign(self, network: &NetworkId, admin: &SigningKey) -> SignedTerms {
        let bytes = Signed::sign(&[TERMS_LABEL, &network.0].concat(), &self, admin);
        SignedTerms { terms: self, bytes }
    }

    fn is_valid(&self) -> bool {
        let is_for_one = self.name.is_some() || self.ipv4.is_some() || !self.may_be_provisional();
        let may_have_owner = self.tags.is_empty() && !self.is_ephemeral && self.needs_ledger();
        let uses_max = if is_for_one { 1 } else { USES_MAX };
        self.uses
            .map_or(!is_for_one, |uses| (1..=uses_max).contains(&uses))
            && self.role != InviteRole::Public
            && (self.owner.is_none() || may_have_owner)
            && self.tags.len() <= TAGS_MAX
            && self.services.len() <= SERVICES_MAX
    }
}

/// Terms whose maker is proved, by their own signature or by that of their entry in the ledger.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("{terms:?}")]
pub struct SignedTerms {
    terms: Terms,
    bytes: Vec<u8>,
}

impl SignedTerms {
    /// Parses terms, and verifies that the admin with these claims has signed them.
    ///
    /// # Errors
    /// [`CredentialError`] if the terms are malformed, or not signed by that node, or if it is not
    /// an admin.
    pub fn verify(bytes: &[u8], maker: &Claims) -> Result<Self, CredentialError> {
        let terms = Self::verify_signer(bytes, &maker.network, &maker.node)?;
        if maker.roles.admin {
            Ok(terms)
        } else {
            Err(CredentialError::Authority)
        }
    }

    /// Parses terms, and verifies that this node has signed them.
    ///
    /// # Errors
    /// [`CredentialError`] if the terms are malformed, or not signed by that node.
    pub fn verify_signer(
        bytes: &[u8],
        network: &NetworkId,
        signer: &NodeId,
    ) -> Result<Self, CredentialError> {
        let (terms, signed) = Self::parse(bytes)?;
        if !signed.verifies(&[TERMS_LABEL, &network.0].concat(), signer) {
            return Err(CredentialError::Signature);
        }
        Ok(terms)
    }

    /// Parses the terms in an entry of the ledger, whose own signature proves who has made them. The
    /// signature inside is for joiners, which have no ledger, and they verify it.
    ///
    /// # Errors
    /// [`CredentialError::Malformed`].
    pub fn of_entry(bytes: &[u8]) -> Result<Self, CredentialError> {
        Ok(Self::parse(bytes)?.0)
    }

    fn parse(bytes: &[u8]) -> Result<(Self, Signed), CredentialError> {
        let signed: Signed = cbor::decode(bytes).map_err(|_| CredentialError::Malformed)?;
        let terms = cbor::decode(&signed.body)
            .ok()
            .filter(Terms::is_valid)
            .ok_or(CredentialError::Malformed)?;

        let bytes = bytes.to_vec();
        Ok((Self { terms, bytes }, signed))
    }

    #[must_use]
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// The canonical encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// The signature of an invite's key over the keys of one joiner. It is useless to any other
/// machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct InviteProof(#[n(0)] pub(crate) ByteArray<64>);

impl InviteProof {
    /// Signs the keys of a joiner.
    #[must_use]
    pub fn sign(invite: &Invite, node: &NodeId, noise_key: &NoisePublicKey) -> Self {
        Self::of_secret(&invite.secret, &invite.network, node, noise_key)
    }

    /// Like [`InviteProof::sign`], for the admin that knows the invite's secret.
    #[must_use]
    pub fn of_secret(
        secret: &[u8; 16],
        network: &NetworkId,
        node: &NodeId,
        noise_key: &NoisePublicKey,
    ) -> Self {
        let message = proof_message(network, node, noise_key);
        Self(signing_key(secret).sign(&message).to_bytes().into())
    }

    /// Verifies that the holder of the invite with this key has signed these keys.
    ///
    /// # Errors
    /// [`CredentialError::Signature`] if it has not.
    pub fn verify(
        &self,
        key: &InviteKey,
        network: &NetworkId,
        node: &NodeId,
        noise_key: &NoisePublicKey,
    ) -> Result<(), CredentialError> {
        verify_signature(
            &key.0,
            &proof_message(network, node, noise_key),
            &self.0[..],
        )
    }
}

impl InviteKey {
    /// The public key of the invite with this secret.
    #[must_use]
    pub fn of_secret(secret: &[u8; 16]) -> Self {
        Self(signing_key(secret).verifying_key().to_bytes())
    }
}

fn signing_key(secret: &[u8; 16]) -> SigningKey {
    SigningKey::from_bytes(&secret::derive(secret, b"hopmesh invite key"))
}

fn proof_message(network: &NetworkId, node: &NodeId, noise_key: &NoisePublicKey) -> Vec<u8> {
    [PROOF_LABEL, &network.0, &node.0, &noise_key.0].concat()
}
