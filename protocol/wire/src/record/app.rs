//! Application records: small values that programs publish, and that nodes replicate without
//! interpreting them.
//!
//! There are two kinds. A lease expires unless its program renews it; a permanent record stays
//! until it is deleted. They are separate kinds, because their tombstones have different lifetimes.
//! If a short lease could replace the tombstone of a permanent record, an old copy of that record
//! would return after the lease.
//!
//! Permanent records that reserve names have a third kind, which is never sharded.

use super::{Content, Key, Kind, NAME_LENGTH_MAX, Record, RecordError};
use crate::{Name, NodeId, cbor};
use minicbor::bytes::{ByteSlice, ByteVec};
use std::str::FromStr;

/// Maximum length of an application record's name and value together, in bytes: the space that a
/// record has for them. A value of 1 KiB fits with a name of up to 16 bytes.
pub const APP_RECORD_LENGTH_MAX: usize = 1040;
/// Maximum lifetime of a leased application record, in seconds: a program that does something once
/// a day can announce it.
pub const APP_LEASE_TTL_S_MAX: u32 = 24 * 3600;
/// How long nodes remember that a permanent application record was deleted, in seconds (400 days):
/// a machine that is used once a year must not bring it back. A machine that was off for longer
/// discards its copies instead.
pub const APP_RECORD_MEMORY_S: u32 = 400 * 24 * 3600;

/// The beginning of the names of the records that reserve a name for the hosts of replicas.
pub const RESERVATION_PREFIX: &str = "replicas/reserve/";

/// The name of an application record, such as `hub/topic/door`: a namespace, a slash, and a name
/// that the program chooses.
///
/// The namespace is a DNS label in lower case. The rest consists of printable ASCII characters
/// without spaces. The whole name has at most [`NAME_LENGTH_MAX`] bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug, derive_more::Display)]
#[debug("{_0:?}")]
pub struct AppRecordName(String);

/// Why a text is not a valid [`AppRecordName`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AppRecordNameError {
    /// There is no valid namespace, or nothing after it.
    #[error(
        "the name of a record is a namespace, a slash and a name, such as hub/topic; a namespace \
         has only lower-case letters, digits and hyphens"
    )]
    Namespace,
    /// The name is too long.
    #[error(
        "the name of a record has at most {NAME_LENGTH_MAX} characters, including its namespace"
    )]
    TooLong,
    /// A space, a control character, or a character outside ASCII.
    #[error("the name of a record has only printable ASCII characters and no spaces, not {0:?}")]
    Character(char),
}

impl AppRecordName {
    /// The whole name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The part before the first slash.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.0
            .split_once('/')
            .map_or("", |(namespace, _)| namespace)
    }

    /// The kind of a new record with this name.
    pub(super) fn kind(&self, is_leased: bool) -> Kind {
        if is_leased {
            Kind::AppLease
        } else if self.0.starts_with(RESERVATION_PREFIX) {
            Kind::Reservation
        } else {
            Kind::AppRecord
        }
    }
}

impl FromStr for AppRecordName {
    type Err = AppRecordNameError;

    fn from_str(text: &str) -> Result<Self, AppRecordNameError> {
        let is_label = |text: &str| {
            text.parse::<Name>()
                .is_ok_and(|label| label.as_str() == text)
        };
        if let Some(c) = text.chars().find(|c| !c.is_ascii_graphic()) {
            return Err(AppRecordNameError::Character(c));
        }
        if text.len() > NAME_LENGTH_MAX {
            return Err(AppRecordNameError::TooLong);
        }
        match text.split_once('/') {
            Some((namespace, name)) if is_label(namespace) && !name.is_empty() => {
                Ok(Self(text.to_owned()))
            }
            Some(_) | None => Err(AppRecordNameError::Namespace),
        }
    }
}

crate::cbor_as_text!(
    AppRecordName,
    AppRecordName::as_str,
    "not the name of an application record"
);

/// The key of an application record.
#[must_use]
pub fn key_of_app_record(owner: NodeId, name: &AppRecordName, is_leased: bool) -> Key {
    Key {
        kind: name.kind(is_leased),
        owner,
        name: name.to_string(),
    }
}

impl Record {
    /// The value of an application record that was not deleted; empty for all other records.
    #[must_use]
    pub fn app_value(&self) -> &[u8] {
        if !self.body.kind.is_of_application() {
            return &[];
        }
        // The payload of a tombstone is empty, which is not a byte string.
        minicbor::decode::<&ByteSlice>(&self.body.payload).map_or(&[], |value| &value[..])
    }

    /// The application record in this record.
    pub(super) fn app_record(&self) -> Result<Content, RecordError> {
        let name: AppRecordName = self.body.name.parse().map_err(|_| RecordError::Malformed)?;
        let value: Vec<u8> = cbor::decode::<ByteVec>(&self.body.payload)?.into();
        if name.as_str().len() + value.len() > APP_RECORD_LENGTH_MAX || !self.body.labels.is_empty()
        {
            return Err(RecordError::Malformed);
        }
        // Version 0.2 signs a reservation as an ordinary record, so only the reverse is invalid.
        if self.body.kind == Kind::Reservation && name.kind(false) != Kind::Reservation {
            return Err(RecordError::Malformed);
        }
        let is_leased = self.body.kind == Kind::AppLease;
        Ok(Content::AppRecord {
            node: self.body.owner,
            name,
            value,
            is_leased,
        })
    }
}

#[cfg(test)]
mod tests;
