//! A part of the fuzz target `token` (`tests/fuzz`). It is here because the parsers are private.

use hyper::header::{COOKIE, HeaderValue, SET_COOKIE};
use hyper::{Request, Response};

use crate::http::{Cookie, rewrite_request, rewrite_response};
use crate::token::Token;

/// Reads the bytes as the token of a URL, a browser's cookies and a service's cookie. Returns whether they have a token.
pub fn token(bytes: &[u8]) -> bool {
    let token = str::from_utf8(bytes).ok().and_then(Token::parse);
    if let Some(token) = token {
        assert!(token.to_string().as_bytes().eq_ignore_ascii_case(bytes), "a token must have one spelling");
    }
    let Ok(header) = HeaderValue::from_bytes(bytes) else { return false };

    let mut request = Request::new(());
    request.headers_mut().insert(COOKIE, header.clone());
    let cookie = Cookie::find(request.headers());
    rewrite_request(&mut request, [192, 0, 2, 1].into());
    assert!(Cookie::find(request.headers()).is_none(), "the service must not see the gateway's cookie");

    let mut response = Response::new(());
    response.headers_mut().insert(SET_COOKIE, header);
    rewrite_response(&mut response);
    // A browser returns the part before the attributes, and omits an empty name.
    let returned =
        response.headers().get(SET_COOKIE).and_then(|set| set.as_bytes().split(|byte| *byte == b';').next());
    let returned = returned.map(<[u8]>::trim_ascii).map(|pair| pair.strip_prefix(b"=").unwrap_or(pair));
    let returned = returned.and_then(|pair| HeaderValue::from_bytes(pair).ok());
    let next = returned.into_iter().map(|pair| (COOKIE, pair)).collect();
    assert!(Cookie::find(&next).is_none(), "the service must not replace the gateway's cookie");
    token.is_some() || cookie.is_some()
}
