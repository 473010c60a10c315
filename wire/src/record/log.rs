//! The records of the event log: entries that admins sign, and seals that end the log of a former
//! admin.
//!
//! The name of an entry's record contains the hash of its content, so not even its owner can
//! replace it. Like commits in git, entries name their parents. The latest entries therefore
//! determine all earlier ones.

use super::{Kind, Record, RecordError};
use crate::id::base32;
use crate::{NetworkId, NodeId, cbor};
use minicbor::{Decode, Encode};
use std::collections::BTreeMap;

/// Maximum number of parents of an entry. It has more than one only after its admin was restored
/// from a backup.
pub const ENTRY_PARENTS_MAX: usize = 4;
/// Maximum number of entries that a seal names: the log may have holes while its entries are still
/// arriving.
pub const SEAL_HEADS_MAX: usize = 16;

/// Values by name, as text. Readers show the names that they do not know.
pub type Details = BTreeMap<String, String>;

/// Identifies an entry among those of one admin. Later entries sort last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct EntryId {
    /// The number of the entry.
    #[n(0)]
    pub number: u64,
    /// The first 16 bytes of the SHA-256 of the encoded entry.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub hash: [u8; 16],
}

impl EntryId {
    /// The name of the entry's record. Later entries sort first, so a full quota displaces the
    /// oldest.
    #[must_use]
    pub fn record_name(&self) -> String {
        format!("{:016x}-{}", !self.number, base32(&self.hash))
    }
}

/// One entry in the log of an admin.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LogEntry {
    /// One above the highest number of a parent; 1 for the admin's first entry.
    #[n(0)]
    pub number: u64,
    /// The admin's previous entries, at most [`ENTRY_PARENTS_MAX`].
    #[n(1)]
    pub parents: Vec<EntryId>,
    /// When it was signed, in seconds since 1970.
    #[n(2)]
    pub signed_s: u64,
    /// The admin's action.
    #[n(3)]
    pub change: Change,
}

impl LogEntry {
    /// The id of this entry.
    #[must_use]
    pub fn id(&self) -> EntryId {
        EntryId {
            number: self.number,
            hash: crate::secret::sha256(&[&cbor::encode(self)]),
        }
    }
}

/// The action that an entry reports.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Change {
    /// The admin has signed a credential. Readers compare this with the node's real credential.
    #[n(0)]
    Credential(#[n(0)] CredentialChange),
    /// Any other action.
    #[n(1)]
    Other(#[n(0)] Action),
}

/// A new credential, and how it differs from the previous one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CredentialChange {
    /// The node of the credential.
    #[n(0)]
    pub node: NodeId,
    /// The serial of the credential.
    #[n(1)]
    pub serial: u64,
    /// Its claims. Empty values are left out.
    #[n(2)]
    pub claims: Details,
    /// The serial of the previous credential, and those of its claims that differ; `None` for an
    /// admission.
    #[n(3)]
    pub previous: Option<(u64, Details)>,
}

/// Something that was done in the network.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Action {
    /// The type, such as `revoked`. Any text is valid, so that later versions can add types.
    #[n(0)]
    pub name: String,
    /// The name of the machine or other thing that it concerns; empty for the whole network.
    #[n(1)]
    pub subject: String,
    /// The node that it concerns.
    #[n(2)]
    pub node: Option<NodeId>,
    /// Further values, which depend on the type.
    #[n(3)]
    pub details: Details,
}

impl Action {
    /// Adds a detail.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.details.insert(name.to_owned(), value.to_string());
        self
    }
}

/// The root key's statement about the log of a former admin.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LogSeal {
    /// The former admin.
    #[n(0)]
    pub admin: NodeId,
    /// Its last entries, at most [`SEAL_HEADS_MAX`]. Only these and their ancestors are valid.
    /// `None` lifts the seal, because the node is an admin again.
    #[n(1)]
    pub heads: Option<Vec<EntryId>>,
}

impl Record {
    /// The log entry in a record; `None` if the record is of another kind or malformed.
    #[must_use]
    pub fn log_entry(&self) -> Option<LogEntry> {
        let entry: LogEntry = cbor::decode(&self.body.payload).ok()?;
        let is_earlier = |parent: &EntryId| parent.number < entry.number;
        let has_valid_parents =
            entry.parents.len() <= ENTRY_PARENTS_MAX && entry.parents.iter().all(is_earlier);
        let has_valid_number = entry.number > 0 && entry.number == self.body.sequence;
        (self.body.kind == Kind::LogEntry && has_valid_parents && has_valid_number).then_some(entry)
    }

    /// Decodes a seal, and checks that the root key of the network owns it.
    pub(super) fn log_seal(&self, network: &NetworkId) -> Result<LogSeal, RecordError> {
        let seal: LogSeal = cbor::decode(&self.body.payload)?;
        if seal
            .heads
            .as_ref()
            .is_some_and(|heads| heads.len() > SEAL_HEADS_MAX)
        {
            return Err(RecordError::Malformed);
        }
        let is_of_root = NetworkId::of_root(&self.body.owner.0) == *network;
        if is_of_root {
            Ok(seal)
        } else {
            Err(RecordError::Authority)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Body, Content};
    use ed25519_dalek::SigningKey;

    fn key(seed: u8) -> SigningKey {
        SigningKey::from_bytes(&[seed; 32])
    }

    fn network() -> NetworkId {
        NetworkId::of_root(&key(1).verifying_key().to_bytes())
    }

    fn entry(number: u64, name: &str) -> LogEntry {
        let action = Action {
            name: name.to_owned(),
            subject: "b".to_owned(),
            node: None,
            details: Details::new(),
        };
        LogEntry {
            number,
            parents: vec![],
            signed_s: 5,
            change: Change::Other(action),
        }
    }

    fn signed(entry: LogEntry) -> Record {
        let number = entry.number;
        Content::LogEntry { entry }
            .sign(number, 5, &key(2), None)
            .unwrap()
    }

    #[test]
    fn an_entry_of_an_unknown_type_is_valid() {
        let entry = entry(1, "teleported");
        assert_eq!(
            signed(entry.clone()).content(&network()),
            Ok(Content::LogEntry { entry })
        );
    }

    #[test]
    fn an_entry_cannot_be_replaced_or_withdrawn() {
        let body = signed(entry(3, "revoked")).body().clone();
        let other = signed(entry(3, "renamed")).body().payload.clone();
        for body in [
            Body {
                payload: other,
                ..body.clone()
            },
            Body {
                payload: vec![].into(),
                ..body.clone()
            },
            Body {
                sequence: 4,
                ..body
            },
        ] {
            assert_eq!(
                Record::sign(body, &key(2)).unwrap().content(&network()),
                Err(RecordError::Malformed)
            );
        }
    }

    #[test]
    fn parents_must_have_lower_numbers() {
        let parents = vec![entry(3, "revoked").id()];
        assert_eq!(
            signed(LogEntry {
                parents,
                ..entry(3, "renamed")
            })
            .log_entry(),
            None
        );
    }

    #[test]
    fn only_the_root_key_seals_a_log() {
        let content = Content::LogSeal {
            seal: LogSeal {
                admin: NodeId([3; 32]),
                heads: Some(vec![]),
            },
        };
        let read = |seed| {
            content
                .sign(1, 5, &key(seed), None)
                .unwrap()
                .content(&network())
        };
        assert_eq!(read(1), Ok(content.clone()));
        assert_eq!(read(2), Err(RecordError::Authority));
    }
}
