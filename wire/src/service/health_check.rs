//! Health checks of published services. The Node only stores them; the daemon runs them.

use super::{Protocol, Target};
use std::fmt;
use std::str::FromStr;

/// Longest path of a health check, in bytes: longer than any in practice, and the request still fits into one small segment.
const HEALTH_PATH_LENGTH_MAX: usize = 255;

/// A health check. Its text form is `none`, `tcp`, or `http:` and a path.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum HealthCheck {
    /// No check: the instance is healthy while its publisher is connected.
    #[default]
    None,
    /// It accepts connections.
    Tcp,
    /// It replies to a GET request for this path with a status from 200 to 399.
    Http(HttpPath),
}

/// Path and query of an HTTP request. It starts with a slash and contains only visible ASCII characters, so that it
/// cannot inject another header line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpPath(String);

/// Why a text is not a valid [`HealthCheck`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HealthCheckError {
    /// There is no such check.
    #[error("a health check must be none, tcp, or http: and a path, like http:/healthz")]
    Word,
    /// The path is invalid.
    #[error(
        "the path of a health check must begin with / and have at most {HEALTH_PATH_LENGTH_MAX} visible ASCII characters"
    )]
    Path,
}

impl HealthCheck {
    /// The default check. Only a TCP service on another host is checked, because its publisher cannot know otherwise
    /// whether that host is up. For UDP, a connection would prove nothing.
    #[must_use]
    pub fn usual(protocol: Protocol, target: Option<&Target>) -> Self {
        match (protocol, target) {
            (Protocol::Tcp, Some(_)) => Self::Tcp,
            (Protocol::Udp, Some(_)) | (_, None) => Self::None,
        }
    }
}

impl HttpPath {
    /// The path as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for HttpPath {
    type Err = HealthCheckError;

    fn from_str(text: &str) -> Result<Self, HealthCheckError> {
        let is_path = text.starts_with('/')
            && text.len() <= HEALTH_PATH_LENGTH_MAX
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        if is_path { Ok(Self(text.to_owned())) } else { Err(HealthCheckError::Path) }
    }
}

impl FromStr for HealthCheck {
    type Err = HealthCheckError;

    fn from_str(text: &str) -> Result<Self, HealthCheckError> {
        match text {
            "none" => Ok(Self::None),
            "tcp" => Ok(Self::Tcp),
            other => match other.strip_prefix("http:") {
                Some(path) => Ok(Self::Http(path.parse()?)),
                None => Err(HealthCheckError::Word),
            },
        }
    }
}

impl fmt::Display for HealthCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::Tcp => f.write_str("tcp"),
            Self::Http(path) => write!(f, "http:{}", path.as_str()),
        }
    }
}

crate::cbor_as_text!(HealthCheck, ToString::to_string, "not a health check");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_round_trip_as_text_and_as_bytes() {
        for text in ["none", "tcp", "http:/", "http:/healthz?deep=1", &format!("http:/{}", "a".repeat(254))] {
            let check: HealthCheck = text.parse().unwrap();
            assert_eq!(check.to_string(), text);
            let bytes = crate::cbor::encode(&check);
            assert_eq!(crate::cbor::decode::<HealthCheck>(&bytes), Ok(check));
        }
    }

    #[test]
    fn only_tcp_targets_are_checked_by_default() {
        let target: Target = "printer:631".parse().unwrap();
        assert_eq!(HealthCheck::usual(Protocol::Tcp, Some(&target)), HealthCheck::Tcp);
        assert_eq!(HealthCheck::usual(Protocol::Udp, Some(&target)), HealthCheck::None);
        assert_eq!(HealthCheck::usual(Protocol::Tcp, None), HealthCheck::None);
    }

    #[test]
    fn rejects_malformed_checks_and_header_injection() {
        for (text, why) in [
            ("", HealthCheckError::Word),
            ("TCP", HealthCheckError::Word),
            ("https:/", HealthCheckError::Word),
            ("http:", HealthCheckError::Path),
            ("http:healthz", HealthCheckError::Path),
            ("http:/a b", HealthCheckError::Path),
            ("http:/a\r\nHost: x", HealthCheckError::Path),
            ("http:/é", HealthCheckError::Path),
            (&format!("http:/{}", "a".repeat(255)), HealthCheckError::Path),
        ] {
            assert_eq!(text.parse::<HealthCheck>(), Err(why), "{text:?}");
        }
    }
}
