//! Parts of the fuzz targets `token` and `share` (`tests/fuzz`). They are here because the parsers
//! are private.

use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};

use hyper::header::{COOKIE, HeaderValue, SET_COOKIE};
use hyper::{Request, Response};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring::sign::any_eddsa_type;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::greeting::{OWNER_ALPN, accept_secret};
use crate::http::{Cookie, rewrite_request, rewrite_response};
use crate::token::Token;
use crate::tunnel::parse_browser;

/// Reads the bytes as the token of a URL, a browser's cookies and a service's cookie. Returns
/// whether they have a token.
pub fn token(bytes: &[u8]) -> bool {
    let token = str::from_utf8(bytes).ok().and_then(Token::parse);
    if let Some(token) = token {
        assert!(
            token.to_string().as_bytes().eq_ignore_ascii_case(bytes),
            "a token must have one spelling"
        );
    }
    let Ok(header) = HeaderValue::from_bytes(bytes) else {
        return false;
    };

    let mut request = Request::new(());
    request.headers_mut().insert(COOKIE, header.clone());
    let cookie = Cookie::find(request.headers());
    rewrite_request(&mut request, [192, 0, 2, 1].into());
    assert!(
        Cookie::find(request.headers()).is_none(),
        "the service must not see the gateway's cookie"
    );

    let mut response = Response::new(());
    response.headers_mut().insert(SET_COOKIE, header);
    rewrite_response(&mut response);
    // A browser returns the part before the attributes, and omits an empty name.
    let returned = response
        .headers()
        .get(SET_COOKIE)
        .and_then(|set| set.as_bytes().split(|byte| *byte == b';').next());
    let returned = returned
        .map(<[u8]>::trim_ascii)
        .map(|pair| pair.strip_prefix(b"=").unwrap_or(pair));
    let returned = returned.and_then(|pair| HeaderValue::from_bytes(pair).ok());
    let next = returned.into_iter().map(|pair| (COOKIE, pair)).collect();
    assert!(
        Cookie::find(&next).is_none(),
        "the service must not replace the gateway's cookie"
    );
    token.is_some() || cookie.is_some()
}

/// Reads the bytes as a gateway's description of a browser. Returns whether they are one.
pub fn browser(bytes: &[u8]) -> bool {
    let Some(browser) = HeaderValue::from_bytes(bytes)
        .ok()
        .as_ref()
        .and_then(parse_browser)
    else {
        return false;
    };
    assert!(
        bytes
            .to_ascii_lowercase()
            .starts_with(Token(browser.id).to_string().as_bytes())
    );
    true
}

/// Reads the bytes as all that an owner sends to a gateway. Returns whether the gateway gets a
/// secret.
pub fn greeting(bytes: &[u8]) -> bool {
    static ACCEPTOR: LazyLock<TlsAcceptor> = LazyLock::new(acceptor);
    let greeting = pin!(accept_secret(
        tokio::io::join(bytes, tokio::io::sink()),
        &ACCEPTOR
    ));
    let Poll::Ready(result) = greeting.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("the greeting must end with its input");
    };
    let Ok((secret, _)) = result else {
        return false;
    };
    assert!(
        bytes.starts_with(&secret.0),
        "recorded bytes must not complete a handshake"
    );
    true
}

/// A gateway does not parse its own certificate in a handshake, so any bytes can stand for it.
fn acceptor() -> TlsAcceptor {
    let pkcs8_header = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let key = any_eddsa_type(&[&pkcs8_header[..], &[7; 32]].concat().into())
        .expect("any seed is an Ed25519 key");
    let resolver = SingleCertAndKey::from(CertifiedKey::new(vec![vec![0].into()], key));
    #[expect(
        deprecated,
        reason = "ring lacks post-quantum key exchange, but is our only provider"
    )]
    let mut config = ServerConfig::builder()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = vec![OWNER_ALPN.into()];
    Arc::new(config).into()
}
