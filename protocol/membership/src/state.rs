//! The state files of membership: `network`, `invites` and `ledger`.

pub use ledger::{Legacy, StoredLedger};
pub use wire::enrolment::Contact;

use component::state::{StateError, encode};
use ed25519_dalek::{SIGNATURE_LENGTH, SigningKey};
use keys::{Identity, PreviousSecret, Secrets};
use ledger::{Entry, Ledger};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};
use std::net::Ipv4Addr;
use wire::invite::InviteRole;
use wire::{Chain, InviteId, Name, NetworkId, NetworkSecret, NodeId, cbor};
use zeroize::Zeroizing;

/// The size of [`component::state::StateFile::Ledger`] for a full ledger, in bytes: its entries, a
/// third more for those of the root key, and a margin for the three bytes that precede each.
pub const LEDGER_FILE_SIZE_MAX: usize = ledger::limits::LEDGER_SIZE_MAX / 2 * 3;

/// A node's membership of a network.
#[derive(Clone, Debug)]
pub struct Network {
    /// The network's name.
    pub name: Name,
    /// Our credential, for handshakes. The ledger may have changed its name, address and role.
    pub chain: Chain,
    /// The current network secret and previous ones.
    pub secrets: Secrets,
    /// The network's root key, on the machine that founded the network and on those that have
    /// recovered the key.
    pub root: Option<SigningKey>,
    /// Whether a copy of the root key was ever printed.
    pub has_root_copy: bool,
    /// The entries that make this node a member, if it has signed them with the root key before its
    /// first start: as the founder, or as its own successor.
    pub entries: Vec<Entry>,
    /// The number of the latest version of the access policy, if there is one. Without that
    /// version, the node denies everything.
    pub policy_number: Option<u64>,
}

#[derive(Encode, Decode)]
struct NetworkForm {
    #[n(0)]
    name: Name,
    #[n(1)]
    id: NetworkId,
    #[n(2)]
    chain: ByteVec,
    #[n(3)]
    epoch: u32,
    #[n(4)]
    secret: ByteArray<32>,
    #[n(5)]
    root: Option<ByteArray<32>>,
    /// Epoch, secret and `until_s` of previous secrets, the latest first. `None` before the first
    /// revocation, and in files of versions without epochs.
    #[n(6)]
    earlier: Option<Vec<(u32, ByteArray<32>, u64)>>,
    /// `Some(true)` or `None`.
    #[n(7)]
    has_root_copy: Option<bool>,
    /// Unused. It stays because only the canonical form of a file is read.
    #[n(8)]
    replaces: Option<NodeId>,
    #[n(9)]
    policy_number: Option<u64>,
    #[n(10)]
    entries: Option<Vec<ByteVec>>,
}

impl Network {
    #[must_use]
    pub fn id(&self) -> NetworkId {
        self.chain.claims().network
    }

    /// Judges its stored ledger.
    #[must_use]
    pub fn restore_ledger(&self, stored: &StoredLedger) -> Ledger {
        Ledger::restore(crate::members::scope_of(&self.chain), stored)
    }

    /// Encodes [`component::state::StateFile::Network`].
    #[must_use]
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        let earlier = self.secrets.earlier();
        let stored =
            |it: &PreviousSecret| (it.secret.epoch(), (*it.secret.bytes()).into(), it.until_s);
        let form = NetworkForm {
            name: self.name.clone(),
            id: self.id(),
            chain: self.chain.encode().into(),
            epoch: self.secrets.current().epoch(),
            secret: (*self.secrets.current().bytes()).into(),
            root: self.root.as_ref().map(|root| root.to_bytes().into()),
            earlier: (!earlier.is_empty()).then(|| earlier.iter().map(stored).collect()),
            has_root_copy: self.has_root_copy.then_some(true),
            replaces: None,
            policy_number: self.policy_number,
            entries: (!self.entries.is_empty())
                .then(|| self.entries.iter().map(Entry::encode).collect()),
        };
        encode(&form)
    }

    /// Decodes [`component::state::StateFile::Network`] of the node with this identity.
    ///
    /// # Errors
    /// [`StateError`].
    pub fn decode(bytes: &[u8], identity: &Identity) -> Result<Self, StateError> {
        let form: NetworkForm = cbor::decode(bytes)?;
        // Check this first, or a file in the old format would be reported as a bad credential.
        if lacks_key_binding(&form.chain) {
            return Err(StateError::Obsolete);
        }

        let chain = Chain::verify(&form.chain, &form.id).map_err(|_| StateError::Credential)?;
        let claims = chain.claims();
        if claims.node != identity.node() || claims.noise_key != identity.noise_key() {
            return Err(StateError::Credential);
        }

        let root = form.root.map(|root| SigningKey::from_bytes(&root.into()));
        if root
            .as_ref()
            .is_some_and(|root| root.verifying_key().to_bytes() != *chain.root())
        {
            return Err(StateError::Credential);
        }

        let entries = form.entries.iter().flatten();
        let entries: Result<_, _> = entries.map(|it| Entry::verify(it, &form.id)).collect();

        let current = NetworkSecret::new(form.epoch, form.secret.into());
        let previous = |(epoch, secret, until_s): (u32, ByteArray<32>, u64)| PreviousSecret {
            secret: NetworkSecret::new(epoch, secret.into()),
            until_s,
        };
        let earlier = form
            .earlier
            .unwrap_or_default()
            .into_iter()
            .map(previous)
            .collect();

        Ok(Self {
            name: form.name,
            chain,
            secrets: Secrets::with_earlier(current, earlier),
            root,
            has_root_copy: form.has_root_copy == Some(true),
            entries: entries.map_err(|_| StateError::Credential)?,
            policy_number: form.policy_number,
        })
    }
}

/// Whether an encoded chain ends with a credential, which is longer than the signature that now
/// follows it.
fn lacks_key_binding(chain: &[u8]) -> bool {
    let parts: Vec<ByteVec> = cbor::decode(chain).unwrap_or_default();
    parts
        .last()
        .is_some_and(|last| last.len() > SIGNATURE_LENGTH)
}

/// An invite, as its issuer stores it.
#[derive(Clone, Encode, Decode)]
pub struct IssuedInvite {
    /// Its id, which is not secret.
    #[n(0)]
    pub id: InviteId,
    /// The secret that its holder must prove.
    #[n(1)]
    pub secret: ByteArray<16>,
    /// When it expires, in seconds since 1970.
    #[n(2)]
    pub expires_s: u64,
    /// The role that it grants.
    #[n(3)]
    pub role: InviteRole,
    /// The name that it assigns.
    #[n(4)]
    pub name: Option<Name>,
    /// The IPv4 mesh address that it assigns.
    #[n(5)]
    pub ipv4: Option<u32>,
    /// The node that used it before the ledger, if it is for one machine.
    #[n(6)]
    pub used_by: Option<NodeId>,
    /// Unused. It stays because only the canonical form of a file is read.
    #[n(7)]
    pub chain: Option<ByteVec>,
    /// The service names that it delegates, if any.
    #[n(8)]
    pub services: Option<Vec<Name>>,
    /// The node that the joiner replaces. The joiner takes over that node's name, addresses and
    /// role, and the node is revoked.
    #[n(9)]
    pub replaces: Option<NodeId>,
    /// The tags that it grants, if any.
    #[n(10)]
    pub tags: Option<Vec<Name>>,
    /// `Some(true)` if the joiner becomes an ephemeral member, or else `None`.
    #[n(11)]
    pub is_ephemeral: Option<bool>,
    /// How many machines may use it: `None` for one, and 0 for any number.
    #[n(12)]
    pub uses: Option<u32>,
    /// `Some(true)` if it was cancelled before it had an entry, or else `None`.
    #[n(13)]
    pub is_cancelled: Option<bool>,
    /// Its entry in the ledger; `None` if it is from before the ledger, and has none yet.
    #[n(14)]
    pub entry: Option<wire::EntryId>,
    /// The user to whom its machines belong.
    #[n(15)]
    pub owner: Option<Name>,
    /// The workload whose machines this node admits with it.
    #[n(16)]
    pub workload: Option<Name>,
}

impl IssuedInvite {
    /// The IPv4 mesh address that it assigns.
    #[must_use]
    pub fn address(&self) -> Option<Ipv4Addr> {
        self.ipv4.map(Ipv4Addr::from)
    }

    /// How many machines may use it; `None` for any number.
    #[must_use]
    pub fn limit(&self) -> Option<u32> {
        Some(self.uses.unwrap_or(1)).filter(|uses| *uses > 0)
    }
}

/// Decodes [`component::state::StateFile::Ledger`], without a copy of its bytes.
///
/// # Errors
/// [`StateError::Malformed`].
pub fn decode_ledger(bytes: Vec<u8>) -> Result<StoredLedger, StateError> {
    StoredLedger::parse(bytes).ok_or(StateError::Malformed)
}

#[cfg(test)]
mod tests;
