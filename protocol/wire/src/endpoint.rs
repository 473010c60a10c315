//! Endpoints: the DNS names and URLs under which a member can be reached.
//!
//! An endpoint only tells where to try a handshake. Whoever answers there must still prove that it
//! is a member.

use std::fmt;
use std::str::FromStr;

use crate::HostPort;

/// Maximum number of endpoints in a record or an invite: a name, a URL, and a spare of each.
pub const ENDPOINTS_MAX: usize = 4;
/// Maximum length of an endpoint as text, in bytes. It keeps an invite short enough to paste.
pub const ENDPOINT_LENGTH_MAX: usize = 100;
/// The path of a URL that has none.
pub const STREAM_PATH: &str = "/hopmesh";
/// The port of a URL that has none (RFC 6455 section 3).
const WSS_PORT: u16 = 443;

/// Where a member can be reached, apart from its addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum Endpoint {
    /// A DNS name and a UDP port: `home.example:41820`.
    Name(HostPort),
    /// A WebSocket over TLS.
    Url(StreamUrl),
}

/// The URL of a WebSocket over TLS (RFC 6455 section 3): `wss://mesh.example/hopmesh`.
///
/// The parser also accepts `https://`, and a missing path. It rejects a user, a query and a
/// fragment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamUrl {
    server: HostPort,
    path: String,
}

/// Why a text is not an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// The text is not a DNS name with a port.
    #[error("expected a DNS name with a port, such as home.example:41820")]
    Name,
    /// The text is not a valid URL.
    #[error("expected a URL such as wss://mesh.example or wss://mesh.example:8443/path")]
    Url,
    /// The text is longer than [`ENDPOINT_LENGTH_MAX`].
    #[error("a name or URL can have at most {ENDPOINT_LENGTH_MAX} characters")]
    TooLong,
}

impl StreamUrl {
    /// The host and its TCP port.
    #[must_use]
    pub fn server(&self) -> &HostPort {
        &self.server
    }

    /// The path. It begins with `/`, and needs no escaping.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The value of the `Host` header: the host, and the port unless it is 443.
    #[must_use]
    pub fn authority(&self) -> String {
        let server = self.server.to_string();
        server
            .strip_suffix(&format!(":{WSS_PORT}"))
            .unwrap_or(&server)
            .to_owned()
    }
}

impl FromStr for StreamUrl {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let rest = text
            .strip_prefix("wss://")
            .or(text.strip_prefix("https://"))
            .ok_or(EndpointError::Url)?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));

        let server = authority
            .parse()
            .or_else(|_| format!("{authority}:{WSS_PORT}").parse());
        let server = server.map_err(|_| EndpointError::Url)?;

        // The unreserved characters of RFC 3986 section 2.3.
        if !path
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte))
        {
            return Err(EndpointError::Url);
        }
        let path = if matches!(path, "" | "/") {
            STREAM_PATH
        } else {
            path
        };

        short(Self {
            server,
            path: path.to_owned(),
        })
    }
}

impl fmt::Display for StreamUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "wss://{}{}", self.authority(), self.path)
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        if text.contains("://") {
            return text.parse().map(Self::Url);
        }
        let name = text
            .parse::<HostPort>()
            .ok()
            .filter(|name| name.address().is_none());
        short(Self::Name(name.ok_or(EndpointError::Name)?))
    }
}

crate::cbor_as_text!(Endpoint, Endpoint::to_string, "not an endpoint");

fn short<T: ToString>(endpoint: T) -> Result<T, EndpointError> {
    if endpoint.to_string().len() <= ENDPOINT_LENGTH_MAX {
        Ok(endpoint)
    } else {
        Err(EndpointError::TooLong)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;

    #[test]
    fn an_endpoint_has_one_printed_form() {
        for (text, printed) in [
            ("Home.Example:41820", "home.example:41820"),
            ("wss://Mesh.Example", "wss://mesh.example/hopmesh"),
            ("https://mesh.example:443/", "wss://mesh.example/hopmesh"),
            ("wss://192.0.2.1:8443/a/B", "wss://192.0.2.1:8443/a/B"),
            ("wss://[2001:db8::443]", "wss://[2001:db8::443]/hopmesh"),
        ] {
            let endpoint: Endpoint = text.parse().unwrap();
            assert_eq!(endpoint.to_string(), printed);
            assert_eq!(cbor::decode(&cbor::encode(&printed)), Ok(endpoint));
            assert_eq!(
                cbor::decode::<Endpoint>(&cbor::encode(&text)).is_ok(),
                text == printed
            );
        }
    }

    #[test]
    fn rejects_addresses_other_schemes_and_text_that_could_alter_a_request() {
        let long = format!("wss://mesh.example/{}", "a".repeat(ENDPOINT_LENGTH_MAX));
        for text in [
            "",
            "home.example",
            "192.0.2.1:41820",
            "ws://mesh.example",
            "wss://",
            "wss://mesh.example:0",
            "wss://user@mesh.example",
            "wss://mesh.example/a?b",
            "wss://mesh.example/a HTTP/1.1\r\n",
            &long,
        ] {
            assert!(text.parse::<Endpoint>().is_err(), "{text:?}");
        }
    }
}
