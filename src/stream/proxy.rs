//! Tunnels through an HTTP proxy (CONNECT, RFC 9110 section 9.3.6).
//!
//! The proxy resolves the server's name, because networks with a proxy often have no DNS for
//! outside names. **Must never** put the password into a log or an error.

use std::net::IpAddr;

use config::ProxyUrl;
use data_encoding::BASE64;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use wire::HostPort;

use super::CloseReason;
use super::upgrade::read_head;

/// An HTTP proxy, and the servers that bypass it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Proxy {
    /// The proxy.
    pub url: ProxyUrl,
    /// The value of `NO_PROXY`: domains, addresses and prefixes, separated by commas, or `*`.
    pub exceptions: String,
}

impl Proxy {
    /// Whether connections to `server` use the proxy. Those to this machine never do.
    pub(super) fn applies_to(&self, server: &HostPort) -> bool {
        let is_loopback = server
            .address()
            .is_some_and(|address| address.is_loopback());
        !is_loopback
            && !self
                .exceptions
                .split([',', ' '])
                .any(|exception| covers(exception, server))
    }

    /// Asks the proxy at the other end of `stream` for a tunnel to `server`.
    pub(super) async fn tunnel<S>(
        &self,
        stream: &mut S,
        server: &HostPort,
    ) -> Result<(), CloseReason>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        stream
            .write_all(self.request(server).as_bytes())
            .await
            .map_err(|_| CloseReason::NoProxy)?;
        let head = read_head(stream, b"HTTP/1.").await.ok().flatten();
        match head
            .and_then(|(head, _)| status(&head))
            .ok_or(CloseReason::NoProxy)?
        {
            200..300 => Ok(()),
            // tinyproxy answers a wrong password with 401.
            status @ (401 | 407) => Err(CloseReason::ProxyPassword(status)),
            status @ 400..500 => Err(CloseReason::ProxyForbids(status)),
            status => Err(CloseReason::ProxyFails(status)),
        }
    }

    fn request(&self, server: &HostPort) -> String {
        let mut request = format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n");
        if let Some(credentials) = &self.url.credentials {
            // RFC 7617.
            let credentials: Vec<u8> = percent_decode_str(credentials).collect();
            request += &format!(
                "Proxy-Authorization: Basic {}\r\n",
                BASE64.encode(&credentials)
            );
        }
        request + "\r\n"
    }
}

fn status(head: &[u8]) -> Option<u16> {
    String::from_utf8_lossy(head)
        .split_ascii_whitespace()
        .nth(1)?
        .parse()
        .ok()
}

/// Whether an entry of `NO_PROXY` covers a server. A domain also covers the names below it.
fn covers(exception: &str, server: &HostPort) -> bool {
    if exception == "*" {
        return true;
    }
    let exception = exception
        .strip_suffix(&format!(":{}", server.port))
        .unwrap_or(exception);
    if let Some(address) = server.address() {
        let is_same = exception.trim_matches(['[', ']']).parse::<IpAddr>() == Ok(address);
        return is_same
            || exception
                .parse::<IpNet>()
                .is_ok_and(|prefix| prefix.contains(&address));
    }
    let domain = exception.trim_matches(['*', '.']).to_ascii_lowercase();
    let host = server.host.trim_end_matches('.');
    host == domain || host.ends_with(&format!(".{domain}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(url: &str, exceptions: &str) -> Proxy {
        Proxy {
            url: url.parse().unwrap(),
            exceptions: exceptions.to_owned(),
        }
    }

    #[test]
    fn exceptions_cover_domains_addresses_and_prefixes() {
        let some = proxy(
            "proxy",
            ".Corp.example, a.example:8443,,10.0.0.0/8,192.0.2.1,[2001:db8::1]",
        );
        for (server, applies) in [
            ("corp.example:443", false),
            ("mesh.corp.example.:443", false),
            ("notcorp.example:443", true),
            ("a.example:8443", false),
            ("a.example:443", true),
            ("10.1.2.3:443", false),
            ("192.0.2.1:443", false),
            ("192.0.2.11:443", true),
            ("[2001:db8::1]:443", false),
            ("127.0.0.1:443", false),
        ] {
            let server = server.parse().unwrap();
            assert_eq!(some.applies_to(&server), applies, "{server}");
            assert!(!proxy("proxy", "*").applies_to(&server));
        }
    }

    #[test]
    fn the_request_has_the_name_and_the_decoded_password() {
        let request = proxy("http://Aladdin:open%20sesame@proxy", "")
            .request(&"a.example:443".parse().unwrap());
        let expected = "CONNECT a.example:443 HTTP/1.1\r\nHost: a.example:443\r\n\
            Proxy-Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\n\r\n";
        assert_eq!(request, expected);
    }

    #[tokio::test]
    async fn the_status_of_the_response_gives_the_reason() {
        for (response, outcome) in [
            ("HTTP/1.0 200 Connection established\r\n\r\n", Ok(())),
            (
                "HTTP/1.1 407 Who?\r\nA: b\r\n\r\n<html>",
                Err(CloseReason::ProxyPassword(407)),
            ),
            ("HTTP/1.1 403\r\n\r\n", Err(CloseReason::ProxyForbids(403))),
            (
                "HTTP/1.1 503 Unavailable\r\n\r\n",
                Err(CloseReason::ProxyFails(503)),
            ),
            ("HTTP/1.1 x\r\n\r\n", Err(CloseReason::NoProxy)),
            ("SSH-2.0-x\r\n", Err(CloseReason::NoProxy)),
        ] {
            let (mut ours, mut theirs) = tokio::io::duplex(1024);
            theirs.write_all(response.as_bytes()).await.unwrap();
            let server = "a.example:443".parse().unwrap();
            assert_eq!(
                proxy("proxy", "").tunnel(&mut ours, &server).await,
                outcome,
                "{response}"
            );
        }
    }
}
