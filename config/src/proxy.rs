//! The URL of an HTTP proxy, in the form that `HTTPS_PROXY` has for other programs.

use std::str::FromStr;

use crate::HostPort;

/// The port of a URL that has none (RFC 9110 section 4.2.1).
const HTTP_PORT: u16 = 80;

/// An HTTP proxy: `http://user:password@proxy.example:3128`. Only the host is required.
#[derive(Clone, PartialEq, Eq, derive_more::Debug, serde::Serialize)]
pub struct ProxyUrl {
    /// The host and its TCP port.
    pub server: HostPort,
    /// `user:password`, still percent-encoded. It must never be printed.
    #[debug(skip)]
    pub credentials: Option<String>,
}

/// The text is not the URL of an HTTP proxy. The error does not repeat it, because it may contain a
/// password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected an HTTP proxy, like http://proxy.example:3128")]
pub struct ProxyUrlError;

impl FromStr for ProxyUrl {
    type Err = ProxyUrlError;

    fn from_str(text: &str) -> Result<Self, ProxyUrlError> {
        let (scheme, rest) = text
            .trim()
            .split_once("://")
            .unwrap_or(("http", text.trim()));
        if !scheme.eq_ignore_ascii_case("http") {
            return Err(ProxyUrlError);
        }
        // People often forget to encode an `@` in a password, so the host begins after the last
        // one.
        let (credentials, authority) = match rest.rsplit_once('@') {
            Some((user, authority)) if !user.contains(':') => (Some(format!("{user}:")), authority),
            Some((credentials, authority)) => (Some(credentials.to_owned()), authority),
            None => (None, rest),
        };
        let authority = authority.trim_end_matches('/');
        let server = authority
            .parse()
            .or_else(|_| format!("{authority}:{HTTP_PORT}").parse());
        Ok(Self {
            server: server.map_err(|_| ProxyUrlError)?,
            credentials,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_the_forms_that_other_programs_accept() {
        for (text, server, credentials) in [
            ("http://proxy.example:3128/", "proxy.example:3128", None),
            ("proxy", "proxy:80", None),
            (
                "HTTP://ann:p%40ss@[2001:db8::1]:8080",
                "[2001:db8::1]:8080",
                Some("ann:p%40ss"),
            ),
            (
                "ann:p@s/s@192.0.2.1:8080",
                "192.0.2.1:8080",
                Some("ann:p@s/s"),
            ),
            ("http://ann@proxy", "proxy:80", Some("ann:")),
        ] {
            let url: ProxyUrl = text.parse().unwrap();
            assert_eq!(
                (url.server.to_string().as_str(), url.credentials.as_deref()),
                (server, credentials)
            );
        }
        for text in [
            "",
            "http://",
            "socks5://proxy:1080",
            "https://proxy",
            "proxy:0",
            "proxy/path",
        ] {
            assert_eq!(text.parse::<ProxyUrl>(), Err(ProxyUrlError), "{text}");
        }
    }

    #[test]
    fn neither_errors_nor_debug_output_contain_the_password() {
        let settings = crate::parse("[stream]\nproxy = 'http://ann:sesame@proxy'\n").unwrap();
        assert!(!format!("{settings:?}").contains("sesame"));
        let error = crate::parse("[stream]\nproxy = 'socks5://ann:sesame@proxy'\n")
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("line 2: `proxy` in [stream]") && !error.contains("sesame"),
            "{error}"
        );
    }
}
