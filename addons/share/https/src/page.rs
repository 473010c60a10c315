//! The gateway's own pages. They contain no text from a browser or an owner.

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};

use crate::Denial;
use crate::headers::{Cookie, append, service_cookies};
use crate::limits::COOKIES_MAX;
use crate::token::Token;

/// A page of the gateway, or a response of the service.
pub(crate) type Reply = Response<Either<Full<Bytes>, Incoming>>;

const HEAD: &str = "<!doctype html><html lang=en><meta name=viewport content='width=device-width'>\
    <title>Shared with Hopmesh</title><body style='font: 1.2em sans-serif; margin: 20vh 1em; text-align: center'>";
const BUTTON: &str = "A web page was shared with you. Its owner will see your IP address.\
    <form method=post><button autofocus style='font: inherit; padding: .5em 2em'>Open</button></form>";
const HEADERS: [(&str, &str); 6] = [
    ("content-type", "text/html; charset=utf-8"),
    ("cache-control", "no-store"),
    // The URL is the secret.
    ("referrer-policy", "no-referrer"),
    ("x-robots-tag", "noindex"),
    ("x-frame-options", "DENY"),
    // An unauthenticated client gets one request per connection.
    ("connection", "close"),
];

/// Exchanges the link for a cookie. This takes a click, so that chat previews and mail scanners do not count
/// as uses.
pub(crate) fn entrance(share: Token, request: &Request<Incoming>) -> Reply {
    let old = Cookie::find(request.headers());
    let is_from_our_page = request.headers().get("sec-fetch-site").is_none_or(|site| site == "same-origin");
    let is_click = request.method() == Method::POST && is_from_our_page;
    if !is_click && old.is_none_or(|old| old.share != share) {
        return text(StatusCode::OK, BUTTON);
    }
    let mut reply = text(StatusCode::SEE_OTHER, "");
    let headers = reply.headers_mut();
    let browser = old.map_or_else(|| Token(sdk::random()), |old| old.browser);
    append(headers, "location", "/");
    append(headers, "set-cookie", Cookie { share, browser }.to_header());
    if old.is_some_and(|old| old.share != share) {
        // The directive "cookies" would also delete those of all other hosts in the registered domain.
        append(headers, "clear-site-data", r#""cache", "storage""#);
        for pair in service_cookies(request.headers()).take(COOKIES_MAX) {
            append(headers, "set-cookie", [pair, b"; Path=/; Max-Age=0; Secure"].concat());
        }
    }
    reply
}

pub(crate) fn denial(denial: Denial) -> Reply {
    text(denial.status(), &denial.to_string())
}

pub(crate) fn text(status: StatusCode, html: &str) -> Reply {
    let mut reply = Response::new(Either::Left(format!("{HEAD}<p>{html}\n").into()));
    *reply.status_mut() = status;
    for (name, value) in HEADERS {
        append(reply.headers_mut(), name, value);
    }
    reply
}
