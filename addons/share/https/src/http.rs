//! The gateway's cookie and pages, and the headers that change between the browser and the service.
//!
//! The pages contain no text from a browser or an owner.

use std::net::IpAddr;

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::header::{COOKIE, SET_COOKIE};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use sdk::reverse_proxy::{self, append};

use crate::Denial;
use crate::limits::{COOKIE_LIFETIME, COOKIES_MAX};
use crate::token::Token;

/// With this prefix, browsers accept the cookie only from this very host, over HTTPS.
const COOKIE_NAME: &str = "__Host-hopmesh";
/// Headers that would let one share change the domain for all later shares, or receive reports that
/// contain their links.
const DOMAIN_WIDE: [&str; 4] = ["alt-svc", "nel", "report-to", "strict-transport-security"];

/// The share that a browser has opened, and a random ID of that browser.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cookie {
    pub(crate) share: Token,
    pub(crate) browser: Token,
}

impl Cookie {
    pub(crate) fn find(headers: &HeaderMap) -> Option<Self> {
        let value = cookies(headers).find_map(|pair| {
            pair.strip_prefix(COOKIE_NAME.as_bytes())?
                .strip_prefix(b"=")
        })?;
        let (share, browser) = str::from_utf8(value).ok()?.split_once('.')?;
        Some(Self {
            share: Token::parse(share)?,
            browser: Token::parse(browser)?,
        })
    }

    /// The value of `Set-Cookie`.
    fn to_header(self) -> String {
        let Self { share, browser } = self;
        let seconds = COOKIE_LIFETIME.as_secs();
        format!(
            "{COOKIE_NAME}={share}.{browser}; Path=/; Max-Age={seconds}; Secure; HttpOnly; \
             SameSite=Lax"
        )
    }
}

/// Removes our cookie and the browser's claims about its address, and adds the real address.
pub(crate) fn rewrite_request<B>(request: &mut Request<B>, address: IpAddr) {
    let others = service_cookies(request.headers())
        .collect::<Vec<_>>()
        .join(&b"; "[..]);
    reverse_proxy::prepare_request(request, address, |name| name == "cookie");
    append(request.headers_mut(), "cookie", others);
}

/// Keeps the service from replacing our cookie, and from changing the domain.
pub(crate) fn rewrite_response<B>(response: &mut Response<B>) {
    reverse_proxy::prepare_response(response);
    let headers = response.headers_mut();
    let cookies: Vec<_> = headers
        .get_all(SET_COOKIE)
        .iter()
        .filter(|value| !is_ours(value.as_bytes()))
        .cloned()
        .collect();
    for name in DOMAIN_WIDE.into_iter().chain(["set-cookie"]) {
        headers.remove(name);
    }
    headers.extend(cookies.into_iter().map(|value| (SET_COOKIE, value)));
}

/// The `NAME=VALUE` pairs of a request, except ours.
fn service_cookies(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    cookies(headers).filter(|pair| !is_ours(pair))
}

fn cookies(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(COOKIE).into_iter();
    lines
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'))
        .map(<[u8]>::trim_ascii)
}

/// A browser ignores leading spaces. It returns the cookie `=NAME=VALUE`, which has no name, as
/// `NAME=VALUE`.
fn is_ours(cookie: &[u8]) -> bool {
    let cookie = cookie.trim_ascii_start();
    cookie
        .strip_prefix(b"=")
        .unwrap_or(cookie)
        .trim_ascii_start()
        .starts_with(COOKIE_NAME.as_bytes())
}

/// A page of the gateway, or a response of the service.
pub(crate) type Reply = Response<Either<Full<Bytes>, Incoming>>;

const PAGE_START: &str = "<!doctype html><html lang=en><meta name=viewport \
    content='width=device-width'><title>Shared with Hopmesh</title><body style='font: 1.2em \
    sans-serif; margin: 20vh 1em; text-align: center'>";
const BUTTON: &str = "A web page was shared with you. Its owner will see your IP address.<form \
    method=post><button autofocus style='font: inherit; padding: .5em 2em'>Open</button></form>";
const PAGE_HEADERS: [(&str, &str); 6] = [
    ("content-type", "text/html; charset=utf-8"),
    ("cache-control", "no-store"),
    // The URL is the secret.
    ("referrer-policy", "no-referrer"),
    ("x-robots-tag", "noindex"),
    ("x-frame-options", "DENY"),
    // An unauthenticated client gets one request per connection.
    ("connection", "close"),
];

/// Exchanges the link for a cookie. This takes a click, so that chat previews and mail scanners do
/// not count as uses.
pub(crate) fn exchange_link<B>(share: Token, request: &Request<B>) -> Reply {
    let old = Cookie::find(request.headers());
    let is_from_our_page = request
        .headers()
        .get("sec-fetch-site")
        .is_none_or(|site| site == "same-origin");
    let is_click = request.method() == Method::POST && is_from_our_page;
    if !is_click && old.is_none_or(|old| old.share != share) {
        return page(StatusCode::OK, BUTTON);
    }
    let mut reply = page(StatusCode::SEE_OTHER, "");
    let headers = reply.headers_mut();
    let browser = old.map_or_else(|| Token(sdk::random()), |old| old.browser);
    append(headers, "location", "/");
    append(headers, "set-cookie", Cookie { share, browser }.to_header());
    if old.is_some_and(|old| old.share != share) {
        // The directive "cookies" would also delete those of all other hosts in the registered
        // domain.
        append(headers, "clear-site-data", r#""cache", "storage""#);
        for pair in service_cookies(request.headers()).take(COOKIES_MAX) {
            append(
                headers,
                "set-cookie",
                [pair, b"; Path=/; Max-Age=0; Secure"].concat(),
            );
        }
    }
    reply
}

pub(crate) fn denial_page(denial: Denial) -> Reply {
    page(denial.status(), &denial.to_string())
}

pub(crate) fn page(status: StatusCode, html: &str) -> Reply {
    let mut reply = Response::new(Either::Left(format!("{PAGE_START}<p>{html}\n").into()));
    *reply.status_mut() = status;
    for (name, value) in PAGE_HEADERS {
        append(reply.headers_mut(), name, value);
    }
    reply
}
