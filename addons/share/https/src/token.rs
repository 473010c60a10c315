//! The secrets of a share. Each one is a hash of the previous one: owner's secret, token in the
//! URL, host name.

use std::fmt;

use ring::digest::{SHA256, digest};

/// The start of the path of a link.
pub(crate) const LINK_PATH: &str = "/.hopmesh/";

/// Proves to a gateway that a tunnel belongs to a URL. A member that knows only the URL cannot take
/// it over.
#[derive(Clone, Copy)]
pub struct Secret(pub [u8; 16]);

/// 128 bits that cannot be guessed, written in hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Token(pub(crate) [u8; 16]);

impl Secret {
    /// The host name in the URL. With a wildcard certificate, each share has its own, and thus its
    /// own origin.
    #[must_use]
    pub fn host(self, domain: &str, is_wildcard: bool) -> String {
        self.token().host(domain, is_wildcard)
    }

    /// The path in the URL.
    #[must_use]
    pub fn path(self) -> String {
        format!("{LINK_PATH}{}", self.token())
    }

    pub(crate) fn token(self) -> Token {
        Token(self.0).derive(b"token")
    }
}

impl Token {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        // The parser of numbers also accepts a sign, and any number of leading zeros.
        let number = u128::from_str_radix(text, 16)
            .ok()
            .filter(|_| text.len() == 32 && !text.starts_with('+'))?;
        Some(Self(number.to_be_bytes()))
    }

    pub(crate) fn host(self, domain: &str, is_wildcard: bool) -> String {
        if is_wildcard {
            format!("{}.{domain}", self.derive(b"host"))
        } else {
            domain.to_owned()
        }
    }

    pub(crate) fn derive(self, purpose: &[u8]) -> Self {
        Self(
            digest(&SHA256, &[&self.0, purpose].concat())
                .as_ref()
                .as_chunks()
                .0[0],
        )
    }
}

impl fmt::Display for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", u128::from_be_bytes(self.0))
    }
}
