//! The changes that each of our reverse proxies makes to HTTP messages between a browser and a
//! service.

use std::net::IpAddr;

use hyper::header::{CONNECTION, HOST, HeaderName, HeaderValue, UPGRADE};
use hyper::{HeaderMap, Request, Response, Uri, Version};

/// Headers that apply to one connection (RFC 9110, section 7.6.1). hyper handles
/// `Transfer-Encoding` itself.
const HOP_BY_HOP: [&str; 6] = [
    "connection",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "upgrade",
];

/// The path and the query of a URL. An empty path becomes `/` (RFC 9112 section 3.2.1).
#[must_use]
pub fn origin_form(url: &Uri) -> Uri {
    let target = match url.query() {
        Some(query) => format!("{}?{query}", url.path()),
        None => url.path().to_owned(),
    };
    target.parse().unwrap_or_default()
}

/// Prepares a request that arrived over HTTPS from `address`: replaces the client's claims about
/// its origin, and removes the headers whose names match `is_reserved`.
///
/// `is_reserved` gets names in lower case, with a hyphen for each punctuation mark: CGI and its
/// successors cannot tell `X_Name` or `X.Name` from `X-Name`.
pub fn prepare_request<B>(
    request: &mut Request<B>,
    address: IpAddr,
    is_reserved: impl Fn(&str) -> bool,
) {
    // A service that is also a proxy would follow an absolute URL, or another `Host`.
    *request.uri_mut() = origin_form(request.uri());

    let headers = request.headers_mut();
    if let Some(first) = headers.remove(HOST) {
        headers.insert(HOST, first);
    }
    remove_hop_by_hop(headers);

    let is_removed = |name: &&HeaderName| {
        let name = name
            .as_str()
            .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        name.starts_with("x-forwarded-")
            || name == "forwarded"
            || name == "x-real-ip"
            || is_reserved(&name)
    };
    let removed: Vec<_> = headers.keys().filter(is_removed).cloned().collect();
    for name in removed {
        headers.remove(name);
    }

    append(headers, "x-forwarded-for", address.to_string());
    append(headers, "x-forwarded-proto", "https");
}

/// Prepares the response of a service for the browser's connection.
pub fn prepare_response<B>(response: &mut Response<B>) {
    *response.version_mut() = Version::HTTP_11;
    remove_hop_by_hop(response.headers_mut());
}

/// Adds a header, unless its value is empty or invalid.
pub fn append(headers: &mut HeaderMap, name: &'static str, value: impl AsRef<[u8]>) {
    if let Some(value) = HeaderValue::from_bytes(value.as_ref())
        .ok()
        .filter(|value| !value.is_empty())
    {
        headers.append(name, value);
    }
}

/// The requested host, without the port. `None` if anything else follows it, as in `a:1@b`, which
/// an application may take for the host `b`.
#[must_use]
pub fn host(headers: &HeaderMap) -> Option<&str> {
    let authority = headers.get(HOST)?.to_str().ok()?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
    port.bytes().all(|it| it.is_ascii_digit()).then_some(host)
}

/// Removes hop-by-hop headers, except for upgrades to WebSocket. After an upgrade to HTTP/2,
/// requests would bypass rewriting.
pub fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let upgrade = headers
        .remove(UPGRADE)
        .filter(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket"));
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
    if let Some(upgrade) = upgrade {
        headers.extend([
            (UPGRADE, upgrade),
            (CONNECTION, HeaderValue::from_static("Upgrade")),
        ]);
    }
}
