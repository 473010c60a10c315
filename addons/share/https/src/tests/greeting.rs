//! Real gateways and impostors against an owner.

use std::sync::Arc;

use anyhow::Result;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};
use tokio_rustls::TlsAcceptor;

use super::{Authority, DOMAIN, SECRET};
use crate::{Certificate, receive_secret, send_secret};

async fn register(authority: &Authority, host: &str, stream: DuplexStream) -> Result<()> {
    let mut session = authority.trusted().verify_gateway(host, stream).await?;
    Ok(send_secret(&mut session, SECRET).await?)
}

/// Returns the owner's result, and the secret that the gateway has received.
async fn greet(
    authority: &Authority,
    host: &str,
    certificate: &Certificate,
) -> (Result<()>, Option<[u8; 16]>) {
    let (owner, gateway) = duplex(1 << 16);
    let (result, received) =
        tokio::join!(register(authority, host, owner), receive_secret(gateway, certificate));
    (result, received.ok().map(|(secret, _)| secret.0))
}

/// Copies a stream to its end, and returns the bytes.
async fn record(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> Vec<u8> {
    let mut seen = vec![];
    let mut buffer = [0; 4096];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        seen.extend(&buffer[..length]);
        let _closed = to.write_all(&buffer[..length]).await;
    }
    let _closed = to.shutdown().await;
    seen
}

#[tokio::test]
async fn a_gateway_with_a_trusted_certificate_gets_the_secret() {
    let authority = Authority::new();
    for (name, is_wildcard) in [(DOMAIN.to_owned(), false), (format!("*.{DOMAIN}"), true)] {
        let host = SECRET.host(DOMAIN, is_wildcard);
        let (result, received) = greet(&authority, &host, &authority.issue(&name, 3000)).await;
        result.unwrap();
        assert_eq!(received, Some(SECRET.0));
    }
}

#[tokio::test]
async fn an_impostor_is_refused_before_it_gets_the_secret() {
    let authority = Authority::new();
    for (fault, certificate) in [
        ("UnknownIssuer|BadSignature", Authority::new().issue(DOMAIN, 3000)),
        ("not valid for name", authority.issue("impostor.example.org", 3000)),
        ("expired", authority.issue(DOMAIN, 2000)),
    ] {
        let (result, received) = greet(&authority, DOMAIN, &certificate).await;
        let error = format!("{:#}", result.unwrap_err());
        assert!(fault.split('|').any(|fault| error.contains(fault)), "{error}");
        assert_eq!(received, None, "{fault}");
    }
}

#[tokio::test]
async fn an_impostor_that_relays_to_the_real_gateway_sees_no_secret() {
    let authority = Authority::new();
    let certificate = authority.issue(DOMAIN, 3000);
    let (owner, front) = duplex(1 << 16);
    let (back, gateway) = duplex(1 << 16);
    let (from_owner, to_owner) = split(front);
    let (from_gateway, to_gateway) = split(back);
    let (result, is_received, seen, _) = tokio::join!(
        register(&authority, DOMAIN, owner),
        async { receive_secret(gateway, &certificate).await.is_ok() },
        record(from_owner, to_gateway),
        record(from_gateway, to_owner),
    );
    assert!(result.is_ok() && is_received);
    assert!(!seen.windows(16).any(|window| window == SECRET.0 || window == SECRET.token().0));
}

#[tokio::test]
async fn an_impostor_cannot_borrow_the_handshake_of_a_web_server() {
    let authority = Authority::new();
    let site = authority.issue(DOMAIN, 3000).acceptor;
    let mut without_alpn = (**site.config()).clone();
    without_alpn.alpn_protocols.clear();
    for server in [site, TlsAcceptor::from(Arc::new(without_alpn))] {
        let (owner, mut impostor) = duplex(1 << 16);
        let borrow = async {
            impostor.read_u128().await?;
            server.accept(impostor).await?.read_u128().await
        };
        let (result, secret) = tokio::join!(register(&authority, DOMAIN, owner), borrow);
        assert!(result.is_err() && secret.is_err());
    }
}

#[tokio::test]
async fn an_old_owner_sends_its_secret_without_tls() {
    let certificate = Authority::new().issue(DOMAIN, 3000);
    let (mut owner, gateway) = duplex(1 << 16);
    owner.write_all(&SECRET.0).await.unwrap();
    let (secret, _stream) = receive_secret(gateway, &certificate).await.unwrap();
    assert_eq!((secret.0, owner.read_u8().await.unwrap()), (SECRET.0, 0));
}

#[tokio::test]
async fn the_site_of_an_old_gateway_needs_a_trusted_certificate() {
    let authority = Authority::new();
    for (issuer, is_trusted) in [(&authority, true), (&Authority::new(), false)] {
        let (owner, site) = duplex(1 << 16);
        let accept = issuer.issue(DOMAIN, 3000).acceptor.accept(site);
        let (result, _) = tokio::join!(authority.trusted().verify_site(DOMAIN, owner), accept);
        assert_eq!(result.is_ok(), is_trusted);
    }
}
