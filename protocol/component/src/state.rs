//! State that survives a restart: fourteen files, each of which is one canonical CBOR value, except
//! that changes are appended to `ledger` and `records`.
//!
//! The caller writes the files and verifies their integrity, so this module only decodes complete
//! contents. Keys and secrets are in `identity`, `network`, `invites` and `logins`. `services`, `guests` and
//! `app-records` contain what the user and programs have published and added on this machine.
//! `ledger` and `legacy` may contain decisions that no other node has. `records`, `contacts`, `leases`, `last-seen`
//! and `certificates` can be received again from other nodes.

use minicbor::{Decode, Encode};
use wire::cbor::{self, CborError};
use zeroize::Zeroizing;

/// The state files of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateFile {
    /// The node's keys.
    Identity,
    /// The network, its secret and our credential.
    Network,
    /// Invites that we issued.
    Invites,
    /// The entries of the ledger, and this node's holds.
    Ledger,
    /// The decisions from before the ledger.
    Legacy,
    /// All records.
    Records,
    /// Addresses where peers were reached.
    Contacts,
    /// Services that the user has published on this machine.
    Services,
    /// Claims to names, the guests and permanent application records of all members, and the
    /// sequences of leases.
    Leases,
    /// Guests of this machine.
    Guests,
    /// Permanent application records of programs on this machine.
    AppRecords,
    /// When each node and guest was last online.
    LastSeen,
    /// The certificates of mesh names, without their keys.
    Certificates,
    /// The refresh tokens of the logins that this admin has served.
    Logins,
}

impl StateFile {
    /// Name of the file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Identity => "identity",
            Self::Network => "network",
            Self::Invites => "invites",
            Self::Ledger => "ledger",
            Self::Legacy => "legacy",
            Self::Records => "records",
            Self::Contacts => "contacts",
            Self::Services => "services",
            Self::Leases => "leases",
            Self::Guests => "guests",
            Self::AppRecords => "app-records",
            Self::LastSeen => "last-seen",
            Self::Certificates => "certificates",
            Self::Logins => "logins",
        }
    }
}

/// Why a complete file is not valid state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// It is not CBOR in the form that this version writes.
    #[error("this version of Hopmesh does not understand its contents")]
    Malformed,
    /// The credential does not verify or belongs to another node.
    #[error("the credentials in it do not belong to this node's keys")]
    Credential,
    /// The credential has the format from before key bindings. It cannot be converted, because it
    /// is signed.
    #[error("it was written by a version of Hopmesh that is no longer supported")]
    Obsolete,
}

impl From<CborError> for StateError {
    fn from(_: CborError) -> Self {
        Self::Malformed
    }
}

/// Encodes a file that needs no conversion: a list of invites, contacts, services, guests or
/// application records.
#[must_use]
pub fn encode(value: &impl Encode<()>) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(cbor::encode(value))
}

/// Decodes a list that [`encode`] has written.
///
/// # Errors
/// [`StateError::Malformed`].
pub fn decode<T: Encode<()> + for<'b> Decode<'b, ()>>(bytes: &[u8]) -> Result<Vec<T>, StateError> {
    Ok(cbor::decode(bytes)?)
}

/// Carries out an `Output::Persist` on content in memory. Returns false, and changes
/// nothing, if the bytes continue other content.
#[must_use]
pub fn write_at(content: &mut Vec<u8>, offset: usize, bytes: &[u8]) -> bool {
    let fits = offset == 0 || offset == content.len();
    if fits {
        content.truncate(offset);
        content.extend_from_slice(bytes);
    }
    fits
}
