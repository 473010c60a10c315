//! Properties of services: versions, transport protocols, permissions to publish under a name, health checks and
//! proxy targets.

mod health_check;
mod target;

pub use health_check::{HealthCheck, HealthCheckError, HttpPath};
pub use target::{Host, Target, TargetError, machine_address};

use crate::NodeId;
use minicbor::{Decode, Encode};
use std::fmt;
use std::str::FromStr;

/// Maximum length of a version in bytes.
const VERSION_LENGTH_MAX: usize = 16;

/// The version of a service, such as `2` or `1.4-rc1`: letters, digits, dots and hyphens. Name and version together
/// identify a service.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(String);

/// Why a text is not a valid [`Version`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The text is empty or longer than 16 bytes.
    #[error("a version must have 1 to {VERSION_LENGTH_MAX} characters")]
    Length,
    /// A character other than a letter, a digit, a dot or a hyphen.
    #[error("a version can only contain letters, digits, dots and hyphens, not {0:?}")]
    Character(char),
}

impl Version {
    /// The version as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Version {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<Self, VersionError> {
        if let Some(c) = text.chars().find(|c| !(c.is_ascii_alphanumeric() || "-.".contains(*c))) {
            return Err(VersionError::Character(c));
        }
        if text.is_empty() || text.len() > VERSION_LENGTH_MAX {
            return Err(VersionError::Length);
        }
        Ok(Self(text.to_ascii_lowercase()))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

crate::cbor_as_text!(Version, Version::as_str, "not a version");

/// The transport protocol of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Protocol {
    /// TCP connections.
    #[n(0)]
    Tcp,
    /// UDP datagrams.
    #[n(1)]
    Udp,
}

impl Protocol {
    /// The name in DNS and in output.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// The nodes that may publish instances under a name in addition to its owner.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub enum Sharing {
    /// No other node.
    #[n(0)]
    #[default]
    Owner,
    /// The listed nodes; at most [`crate::record::SHARED_NODES_MAX`].
    #[n(1)]
    Nodes(#[n(0)] Vec<NodeId>),
    /// Every member.
    #[n(2)]
    Members,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_short_words() {
        for good in ["1", "2.0", "1.4-RC1", &"9".repeat(16)] {
            assert_eq!(good.parse::<Version>().unwrap().as_str(), good.to_lowercase());
        }
        for (bad, why) in [
            ("", VersionError::Length),
            (&"9".repeat(17), VersionError::Length),
            ("1 0", VersionError::Character(' ')),
            ("1/0", VersionError::Character('/')),
        ] {
            assert_eq!(bad.parse::<Version>(), Err(why), "{bad:?}");
        }
    }
}
