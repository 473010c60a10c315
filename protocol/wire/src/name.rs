//! Names of nodes and networks: one DNS label each (RFC 1035 section 2.3.1, RFC 1123 section 2.1).

use std::str::FromStr;
use std::sync::Arc;

/// Longest DNS label, in bytes (RFC 1035 section 2.3.4).
const LABEL_LENGTH_MAX: usize = 63;

/// A valid DNS label in lower case: letters, digits and inner hyphens. Clones share the text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug, derive_more::Display)]
#[debug("{_0:?}")]
pub struct Name(Arc<str>);

/// Why a text is not a valid [`Name`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The text is empty.
    #[error("a name cannot be empty")]
    Empty,
    /// Longer than 63 bytes.
    #[error("a name can have at most {LABEL_LENGTH_MAX} characters")]
    TooLong,
    /// A character other than a letter, a digit or a hyphen.
    #[error("a name can only contain letters, digits and hyphens (one DNS label), not {0:?}")]
    Character(char),
    /// A hyphen at the start or end.
    #[error("a name cannot begin or end with a hyphen")]
    Hyphen,
    /// A reserved name: `localhost`, `wpad` or `isatap`.
    #[error("this name is reserved: choose another")]
    Reserved,
}

/// Names with a special meaning to resolvers, browsers or the operating system (RFC 6761; WPAD;
/// ISATAP).
const RESERVED: [&str; 3] = ["localhost", "wpad", "isatap"];

impl Name {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name with the suffix `-N`, shortened if necessary to remain a valid label.
    #[must_use]
    pub fn numbered(&self, n: u32) -> Self {
        let suffix = format!("-{n}");
        let keep = self.0.len().min(LABEL_LENGTH_MAX - suffix.len());
        Self(format!("{}{suffix}", self.0[..keep].trim_end_matches('-')).into())
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.is_empty() {
            return Err(NameError::Empty);
        }
        if let Some(c) = text
            .chars()
            .find(|c| !(c.is_ascii_alphanumeric() || *c == '-'))
        {
            return Err(NameError::Character(c));
        }
        if text.len() > LABEL_LENGTH_MAX {
            return Err(NameError::TooLong);
        }
        if text.starts_with('-') || text.ends_with('-') {
            return Err(NameError::Hyphen);
        }
        let lower = text.to_ascii_lowercase();
        if RESERVED.contains(&lower.as_str()) {
            return Err(NameError::Reserved);
        }
        Ok(Self(lower.into()))
    }
}

impl AsRef<str> for Name {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

crate::cbor_as_text!(Name, Name::as_str, "not a DNS label");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_dns_labels() {
        for good in ["a", "Laptop", "web-1", "0", &"x".repeat(63)] {
            assert_eq!(good.parse::<Name>().unwrap().as_str(), good.to_lowercase());
        }
        for (bad, why) in [
            ("", NameError::Empty),
            ("-a", NameError::Hyphen),
            ("a-", NameError::Hyphen),
            ("a.b", NameError::Character('.')),
            ("../etc", NameError::Character('.')),
            ("a\0", NameError::Character('\0')),
            ("é", NameError::Character('é')),
            ("a b", NameError::Character(' ')),
            ("localhost", NameError::Reserved),
            ("WPAD", NameError::Reserved),
        ] {
            assert_eq!(bad.parse::<Name>(), Err(why), "{bad:?}");
        }
        assert_eq!("x".repeat(64).parse::<Name>(), Err(NameError::TooLong));
    }

    #[test]
    fn numbered_names_stay_labels() {
        let long: Name = "x".repeat(63).parse().unwrap();
        assert_eq!(long.numbered(12).as_str().len(), 63);
        let name: Name = "web".parse().unwrap();
        assert_eq!(name.numbered(2).as_str(), "web-2");
    }
}
