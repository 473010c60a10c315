//! Tunnels through an HTTP proxy (CONNECT, RFC 9110 section 9.3.6).
//!
//! The proxy resolves the server's name, because networks with a proxy often have no DNS for
//! outside names.
//!
//! **Must never** put the password into a log or an error, or send it before a proxy has asked for
//! it: in another network, the proxy's name or address can lead to any server.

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

    /// Asks the proxy for a tunnel to `server`. If it demands a password, calls `connect` again,
    /// because many proxies close the connection after a refusal.
    pub(super) async fn tunnel<S, F>(
        &self,
        connect: impl Fn() -> F,
        server: &HostPort,
    ) -> Result<S, CloseReason>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        F: Future<Output = Option<S>>,
    {
        let mut credentials = None;
        loop {
            let mut stream = connect().await.ok_or(CloseReason::NoProxy)?;
            let head = exchange(&mut stream, &request(server, credentials)).await;
            let response = head.as_deref().and_then(Response::parse);
            let response = response.ok_or(CloseReason::NoProxy)?;

            let is_withheld = credentials.is_none() && self.url.credentials.is_some();
            match response.status {
                200..300 => return Ok(stream),
                407 if is_withheld && response.offers_basic => {
                    credentials = self.url.credentials.as_deref();
                }
                // tinyproxy answers a wrong password with 401.
                status @ (401 | 407) => return Err(CloseReason::ProxyPassword(status)),
                status @ 400..500 => return Err(CloseReason::ProxyForbids(status)),
                status => return Err(CloseReason::ProxyFails(status)),
            }
        }
    }
}

/// Sends a request, and returns the head of the response.
async fn exchange<S>(stream: &mut S, request: &str) -> Option<Vec<u8>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    stream.write_all(request.as_bytes()).await.ok()?;
    let (head, _) = read_head(stream, b"HTTP/1.").await.ok()??;
    Some(head)
}

fn request(server: &HostPort, credentials: Option<&str>) -> String {
    let mut request = format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n");
    if let Some(credentials) = credentials {
        // RFC 7617.
        let credentials: Vec<u8> = percent_decode_str(credentials).collect();
        request += &format!(
            "Proxy-Authorization: Basic {}\r\n",
            BASE64.encode(&credentials)
        );
    }
    request + "\r\n"
}

/// A proxy's response to CONNECT.
struct Response {
    status: u16,
    /// Whether it has a challenge for the scheme Basic (RFC 9110 section 11.7.1).
    offers_basic: bool,
}

impl Response {
    fn parse(head: &[u8]) -> Option<Self> {
        let lines = head.split(|byte| *byte == b'\n').count();
        let mut headers = vec![httparse::EMPTY_HEADER; lines];
        let mut response = httparse::Response::new(&mut headers);
        httparse::ParserConfig::default()
            .allow_multiple_spaces_in_response_status_delimiters(true)
            .ignore_invalid_headers_in_responses(true)
            .parse_response(&mut response, head)
            .ok()?;

        let offers_basic = (response.headers.iter())
            .filter(|header| header.name.eq_ignore_ascii_case("proxy-authenticate"))
            .flat_map(|header| header.value.split(|byte| *byte == b','))
            .filter_map(|challenge| challenge.trim_ascii().split(u8::is_ascii_whitespace).next())
            .any(|scheme| scheme.eq_ignore_ascii_case(b"basic"));
        Some(Self {
            status: response.code?,
            offers_basic,
        })
    }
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
    use std::cell::RefCell;

    use tokio::io::AsyncReadExt;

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

    /// The outcome with a server that always gives one response, and the requests that it has got.
    async fn ask(response: &str) -> (Result<(), CloseReason>, Vec<String>) {
        let accepted = RefCell::new(vec![]);
        let connect = || async {
            let (ours, mut theirs) = tokio::io::duplex(1024);
            theirs.write_all(response.as_bytes()).await.unwrap();
            accepted.borrow_mut().push(theirs);
            Some(ours)
        };
        let proxy = proxy("http://Aladdin:open%20sesame@proxy", "");
        let server = "a.example:443".parse().unwrap();
        let outcome = proxy.tunnel(connect, &server).await.map(drop);

        let mut requests = vec![];
        for mut stream in accepted.take() {
            let mut request = String::new();
            stream.read_to_string(&mut request).await.unwrap();
            requests.push(request);
        }
        (outcome, requests)
    }

    #[tokio::test]
    async fn only_a_proxy_that_asks_for_the_password_gets_it() {
        let start = "CONNECT a.example:443 HTTP/1.1\r\nHost: a.example:443\r\n";
        let anonymous = format!("{start}\r\n");
        for response in [
            "HTTP/1.1 200 OK\r\n\r\n",
            "HTTP/1.1 302 Found\r\nLocation: http://portal.example\r\n\r\n",
            "HTTP/1.1 401 Who?\r\nWWW-Authenticate: Basic realm=\"router\"\r\n\r\n",
            "HTTP/1.1 407 Who?\r\nProxy-Authenticate: Negotiate\r\n\r\n",
        ] {
            assert_eq!(ask(response).await.1, [anonymous.as_str()], "{response}");
        }

        let challenge = "HTTP/1.1 407 Who?\r\nProxy-Authenticate: NTLM, Basic realm=\"a\"\r\n\r\n";
        let named =
            format!("{start}Proxy-Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\n\r\n");
        let refused = Err(CloseReason::ProxyPassword(407));
        assert_eq!(ask(challenge).await, (refused, vec![anonymous, named]));
    }

    #[tokio::test]
    async fn the_status_of_the_response_gives_the_reason() {
        let many_headers = format!("HTTP/1.1 200 OK\r\n{}\r\n", "A: b\r\n".repeat(100));
        for (response, outcome) in [
            (many_headers.as_str(), Ok(())),
            ("HTTP/1.0 200 Connection established\r\n\r\n", Ok(())),
            (
                "HTTP/1.1 407 Who?\r\nA: b\r\n\r\n<html>",
                Err(CloseReason::ProxyPassword(407)),
            ),
            ("HTTP/1.0  200  OK\r\nno header\r\n\r\n", Ok(())),
            ("HTTP/1.1 403\r\n\r\n", Err(CloseReason::ProxyForbids(403))),
            (
                "HTTP/1.1 503 Unavailable\r\n\r\n",
                Err(CloseReason::ProxyFails(503)),
            ),
            ("HTTP/1.1 x\r\n\r\n", Err(CloseReason::NoProxy)),
            ("SSH-2.0-x\r\n", Err(CloseReason::NoProxy)),
        ] {
            assert_eq!(ask(response).await.0, outcome, "{response}");
        }
    }
}
