//! The names by which sharded records are distributed among nodes and looked up.

use super::{AppRecordName, RecordError};
use crate::Name;
use std::str::FromStr;

/// The name by which sharded records are looked up. All records with one lookup name are in the
/// same shard.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LookupName {
    /// Records about a service name, in all versions.
    Service(Name),
    /// Application records with this name.
    AppRecord(AppRecordName),
}

impl LookupName {
    /// The name as text. Only names of application records contain a slash.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Service(name) => name.as_str(),
            Self::AppRecord(name) => name.as_str(),
        }
    }
}

impl AsRef<str> for LookupName {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

impl From<&Name> for LookupName {
    fn from(name: &Name) -> Self {
        Self::Service(name.clone())
    }
}

impl FromStr for LookupName {
    type Err = RecordError;

    fn from_str(text: &str) -> Result<Self, RecordError> {
        let name = if text.contains('/') {
            text.parse().ok().map(Self::AppRecord)
        } else {
            text.parse().ok().map(Self::Service)
        };
        name.ok_or(RecordError::Malformed)
    }
}

crate::cbor_as_text!(
    LookupName,
    LookupName::as_str,
    "not a name that can be looked up"
);
