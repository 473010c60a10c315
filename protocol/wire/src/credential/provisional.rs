//! Provisional chains, which prove membership without the signature of an admin for the node
//! itself.
//!
//! ```text
//! root key ─▶ admin ─▶ terms of an invite ─▶ keys of the node ─▶ its name and address
//! ```
//!
//! The node signs only its [`Place`]. All other claims follow from the terms, so it cannot have
//! more than they grant. Whether the invite has a use left for it, and whether the place is free,
//! depends on records: the reader must check that.

use super::{
    CHAIN_LENGTH_MAX, Chain, Claims, Credential, CredentialError, KeyBinding, Roles, SERIAL_BITS,
};
use crate::invite::{InviteProof, MEMORY_S, SignedTerms, Terms};
use crate::record::Signed;
use crate::{Name, NetworkId, NodeId, NoisePublicKey, cbor};
use ed25519_dalek::SigningKey;
use ipnet::Ipv4Net;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

const PLACE_LABEL: &[u8] = b"hopmesh provisional place ";

/// The claims that a provisional member signs itself.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Place {
    #[n(0)]
    pub node: NodeId,
    #[n(1)]
    pub noise_key: NoisePublicKey,
    #[n(2)]
    pub name: Name,
    /// Its IPv4 mesh address.
    #[n(3)]
    pub ipv4: u32,
    /// See [`Claims::serial`]. Its time is not after the expiry of the invite.
    #[n(4)]
    pub serial: u64,
    /// Whether the node has left the network. It cannot revoke itself: revocations are permanent,
    /// and the holder of an invite can sign any number of provisional chains.
    #[n(5)]
    pub has_left: bool,
}

/// The parts that only a provisional chain has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Provisional {
    pub(super) terms: SignedTerms,
    pub(super) proof: InviteProof,
    place: Place,
}

impl Chain {
    /// Creates a provisional chain. `maker` is the chain of the admin that has signed the terms,
    /// and `key` the node's key.
    ///
    /// # Errors
    /// [`CredentialError`] if the parts do not belong together, or if the chain would be too long.
    pub fn provisional(
        maker: &Self,
        terms: &SignedTerms,
        proof: InviteProof,
        place: &Place,
        key: &SigningKey,
    ) -> Result<Self, CredentialError> {
        Self::sign_place(maker.root, &maker.leaf, terms, proof, place, key)
    }

    /// The successor of a provisional chain, by which its node leaves the network; `None` for other
    /// chains.
    #[must_use]
    pub fn departure(&self, key: &SigningKey) -> Option<Self> {
        let Provisional {
            terms,
            proof,
            place,
        } = self.provisional.as_deref()?;
        let place = Place {
            serial: place.serial.saturating_add(1),
            has_left: true,
            ..place.clone()
        };
        Self::sign_place(self.root, self.admin.as_ref()?, terms, *proof, &place, key).ok()
    }

    /// The terms of the invite on which a provisional chain rests; `None` for other chains.
    #[must_use]
    pub fn terms(&self) -> Option<&Terms> {
        self.provisional
            .as_ref()
            .map(|provisional| provisional.terms.terms())
    }

    /// The proof that the node holds its invite, if it is provisional or has a lease with one.
    #[must_use]
    pub fn invite_proof(&self) -> Option<InviteProof> {
        let of_lease = self.claims().invite.as_ref().map(|invite| invite.proof);
        let provisional = self.provisional.as_ref();
        provisional.map(|it| it.proof).or(of_lease)
    }

    /// Whether no admin has signed the node's credential.
    #[must_use]
    pub fn is_provisional(&self) -> bool {
        self.provisional.is_some()
    }

    /// Whether this is a [`Chain::departure`].
    #[must_use]
    pub fn is_departure(&self) -> bool {
        self.provisional
            .as_ref()
            .is_some_and(|provisional| provisional.place.has_left)
    }

    fn sign_place(
        root: [u8; 32],
        maker: &Credential,
        terms: &SignedTerms,
        proof: InviteProof,
        place: &Place,
        key: &SigningKey,
    ) -> Result<Self, CredentialError> {
        let network = maker.claims.network;
        let signed = Signed::sign(&place_prefix(&network, terms.terms()), place, key);
        let binding = KeyBinding::sign(&network, &place.noise_key, key);
        let parts = [
            maker.bytes.clone(),
            terms.bytes().to_vec(),
            proof.0.to_vec(),
            signed,
            binding.0.to_vec(),
        ];
        let chain = Self::verify_provisional(root, &parts.map(ByteVec::from))?;
        if chain.encode().len() > CHAIN_LENGTH_MAX {
            Err(CredentialError::Malformed)
        } else {
            Ok(chain)
        }
    }

    pub(super) fn verify_provisional(
        root: [u8; 32],
        parts: &[ByteVec; 5],
    ) -> Result<Self, CredentialError> {
        let [admin, terms, proof, signed_place, binding] = parts;
        let signature = |bytes: &ByteVec| {
            <[u8; 64]>::try_from(&bytes[..]).map_err(|_| CredentialError::Malformed)
        };

        let network = NetworkId::of_root(&root);
        let admin = Credential::verify(admin, &root, network, super::Signatures::Verify)?;
        let terms = SignedTerms::verify(terms, &admin.claims)?;

        // No admin has signed the place. The node signs it itself, so the terms must permit it.
        let signed: Signed = cbor::decode(signed_place).map_err(|_| CredentialError::Malformed)?;
        let place: Place = cbor::decode(&signed.body).map_err(|_| CredentialError::Malformed)?;
        let claims =
            claims_of(&place, terms.terms(), &admin.claims).ok_or(CredentialError::Authority)?;
        if !signed.verifies(&place_prefix(&network, terms.terms()), &place.node) {
            return Err(CredentialError::Signature);
        }

        // The proof shows that the node holds the invite, and the binding that the Noise key is its
        // own.
        let proof = InviteProof(signature(proof)?.into());
        proof.verify(&terms.terms().key, &network, &place.node, &place.noise_key)?;
        let binding = KeyBinding(signature(binding)?.into());
        binding.verify(&network, &place.node, &place.noise_key)?;

        let leaf = Credential {
            claims,
            bytes: signed_place.to_vec(),
        };
        let provisional = Some(Box::new(Provisional {
            terms,
            proof,
            place,
        }));
        Ok(Self {
            root,
            admin: Some(admin),
            provisional,
            leaf,
            binding,
        })
    }
}

/// The invite is part of the message, so the holder of another one cannot move the node under that.
fn place_prefix(network: &NetworkId, terms: &Terms) -> Vec<u8> {
    [PLACE_LABEL, &network.0, &terms.key.0].concat()
}

/// The claims of a provisional member; `None` if the terms do not permit the place.
fn claims_of(place: &Place, terms: &Terms, maker: &Claims) -> Option<Claims> {
    let joined_s = place.serial >> SERIAL_BITS;
    let ipv4 = Ipv4Net::new(place.ipv4.into(), maker.ipv4.prefix_len()).ok()?;
    let is_permitted = terms.may_be_provisional()
        && terms.name.as_ref().is_none_or(|name| *name == place.name)
        && terms.ipv4.is_none_or(|address| address == place.ipv4)
        && joined_s <= terms.expires_s
        && ipv4.trunc() == maker.ipv4.trunc()
        && super::claims::is_host(ipv4);

    is_permitted.then(|| Claims {
        network: maker.network,
        node: place.node,
        noise_key: place.noise_key,
        name: place.name.clone(),
        former_name: None,
        ipv4,
        kept_ipv6: None,
        prefixes: vec![],
        tags: terms.tags.clone(),
        services: terms.services.clone(),
        roles: Roles {
            admission: maker.roles.admission,
            is_ephemeral: terms.is_ephemeral,
            is_provisional: true,
            needs_ledger: terms.needs_ledger(),
            ..Roles::default()
        },
        serial: place.serial,
        not_before_s: joined_s,
        expires_s: terms.expires_s.saturating_add(MEMORY_S),
        invite: None,
    })
}

#[cfg(test)]
mod tests;
