//! The gateway's cookie, and the headers that change between the browser and the service.

use std::net::IpAddr;

use hyper::header::{CONNECTION, COOKIE, HOST, HeaderName, HeaderValue, SET_COOKIE, UPGRADE};
use hyper::{HeaderMap, Request, Response, Uri, Version};

use crate::limits::COOKIE_LIFETIME;
use crate::token::Token;

/// With this prefix, browsers accept the cookie only from this very host, over HTTPS.
const COOKIE_NAME: &str = "__Host-hopmesh";
/// Headers that apply to one connection (RFC 9110, section 7.6.1). hyper handles `Transfer-Encoding` itself.
const HOP_BY_HOP: [&str; 6] =
    ["connection", "keep-alive", "proxy-authorization", "proxy-connection", "te", "upgrade"];
/// Headers that would let one share change the domain for all later shares, or receive reports that contain
/// their links.
const DOMAIN_WIDE: [&str; 4] = ["alt-svc", "nel", "report-to", "strict-transport-security"];

/// The share that a browser has opened, and a random ID of that browser.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cookie {
    pub(crate) share: Token,
    pub(crate) browser: Token,
}

impl Cookie {
    pub(crate) fn find(headers: &HeaderMap) -> Option<Self> {
        let value = cookies(headers)
            .find_map(|pair| pair.strip_prefix(COOKIE_NAME.as_bytes())?.strip_prefix(b"="))?;
        let (share, browser) = str::from_utf8(value).ok()?.split_once('.')?;
        Some(Self { share: Token::parse(share)?, browser: Token::parse(browser)? })
    }

    /// The value of `Set-Cookie`.
    pub(crate) fn to_header(self) -> String {
        let Self { share, browser } = self;
        let seconds = COOKIE_LIFETIME.as_secs();
        format!("{COOKIE_NAME}={share}.{browser}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite=Lax")
    }
}

/// The requested host, without the port.
pub(crate) fn host(headers: &HeaderMap) -> Option<&str> {
    headers.get(HOST)?.to_str().ok()?.split(':').next()
}

/// Removes our cookie and the browser's claims about its address, and adds the real address.
pub(crate) fn rewrite_request<B>(request: &mut Request<B>, address: IpAddr) {
    // A service that is also a proxy would follow an absolute URL, or another `Host`.
    *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
    let headers = request.headers_mut();
    if let Some(first) = headers.remove(HOST) {
        headers.insert(HOST, first);
    }
    remove_hop_by_hop(headers);
    let others = service_cookies(headers).collect::<Vec<_>>().join(&b"; "[..]);
    // CGI and its successors read an underscore as a hyphen.
    let is_replaced = |name: &&HeaderName| {
        let name = name.as_str().replace('_', "-");
        name.starts_with("x-forwarded-") || ["cookie", "forwarded", "x-real-ip"].contains(&name.as_str())
    };
    let replaced: Vec<_> = headers.keys().filter(is_replaced).cloned().collect();
    for name in replaced {
        headers.remove(name);
    }
    append(headers, "cookie", others);
    append(headers, "x-forwarded-for", address.to_string());
    append(headers, "x-forwarded-proto", "https");
}

/// Keeps the service from replacing our cookie, and from changing the domain.
pub(crate) fn rewrite_response<B>(response: &mut Response<B>) {
    *response.version_mut() = Version::HTTP_11;
    let headers = response.headers_mut();
    remove_hop_by_hop(headers);
    let cookies: Vec<_> =
        headers.get_all(SET_COOKIE).iter().filter(|value| !is_ours(value.as_bytes())).cloned().collect();
    for name in DOMAIN_WIDE.into_iter().chain(["set-cookie"]) {
        headers.remove(name);
    }
    headers.extend(cookies.into_iter().map(|value| (SET_COOKIE, value)));
}

/// Adds a header, unless its value is empty or invalid.
pub(crate) fn append(headers: &mut HeaderMap, name: &'static str, value: impl AsRef<[u8]>) {
    if let Some(value) = HeaderValue::from_bytes(value.as_ref()).ok().filter(|value| !value.is_empty()) {
        headers.append(name, value);
    }
}

/// The `NAME=VALUE` pairs of a request, except ours.
pub(crate) fn service_cookies(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    cookies(headers).filter(|pair| !is_ours(pair))
}

fn cookies(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(COOKIE).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).map(<[u8]>::trim_ascii)
}

fn is_ours(cookie: &[u8]) -> bool {
    cookie.starts_with(COOKIE_NAME.as_bytes())
}

/// Removes hop-by-hop headers, except for upgrades to WebSocket. After an upgrade to HTTP/2, requests would
/// bypass rewriting.
fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let upgrade = headers.remove(UPGRADE).filter(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket"));
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
    if let Some(upgrade) = upgrade {
        headers.extend([(UPGRADE, upgrade), (CONNECTION, HeaderValue::from_static("Upgrade"))]);
    }
}
