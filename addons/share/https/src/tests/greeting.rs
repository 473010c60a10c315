//! Real gateways and impostors against an owner.

use std::sync::Arc;

use anyhow::Result;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CrlDistributionPoint,
    IsCa, KeyIdMethod, RevokedCertParams, date_time_ymd,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::{Authority, DOMAIN, SECRET};
use crate::{Authorities, Certificate, receive_secret, send_secret};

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
    let (result, received) = tokio::join!(
        register(authority, host, owner),
        receive_secret(gateway, certificate)
    );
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
    let unusual = |change: fn(&mut CertificateParams)| {
        let mut params = CertificateParams::new([DOMAIN.to_owned()]).unwrap();
        change(&mut params);
        Certificate::parse(DOMAIN, authority.sign(&params).concat().as_bytes()).unwrap()
    };
    for (advice, certificate) in [
        ("private authority", Authority::new().issue(DOMAIN, 3000)),
        (
            "for another name",
            authority.issue("impostor.example.org", 3000),
        ),
        ("renew it", authority.issue(DOMAIN, 2000)),
        (
            "not valid yet",
            unusual(|params| params.not_before = date_time_ymd(3000, 1, 1)),
        ),
        (
            "CA:FALSE",
            unusual(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
        ),
    ] {
        let (result, received) = greet(&authority, DOMAIN, &certificate).await;
        let error = result.unwrap_err();
        assert!(error.to_string().contains(advice), "{error:#}");
        assert_eq!(received, None, "{advice}");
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
    assert!(
        !seen
            .windows(16)
            .any(|window| window == SECRET.0 || window == SECRET.token().0)
    );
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
async fn a_local_owner_sends_its_secret_without_tls() {
    let certificate = Authority::new().issue(DOMAIN, 3000);
    let (mut owner, gateway) = duplex(1 << 16);
    owner.write_all(&SECRET.0).await.unwrap();
    let (secret, _stream) = receive_secret(gateway, &certificate).await.unwrap();
    assert_eq!((secret.0, owner.read_u8().await.unwrap()), (SECRET.0, 0));
}

#[tokio::test]
async fn a_broken_connection_is_not_blamed_on_the_certificate() {
    let (owner, mut gateway) = duplex(1 << 16);
    gateway.shutdown().await.unwrap();
    let error = register(&Authority::new(), DOMAIN, owner)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("try again"), "{error}");
}

#[tokio::test]
async fn an_unreadable_list_of_authorities_is_reported() {
    let load = || rustls_native_certs::load_certs_from_paths(Some("/missing.pem".as_ref()), None);
    assert!(
        Authorities::new(load()).is_err_and(|error| error.to_string().contains("/missing.pem"))
    );

    let mut partial = load();
    partial.certs.push(Authority::new().0.der().clone());
    let certificate = Authority::new().issue(DOMAIN, 3000);
    let (owner, gateway) = duplex(1 << 16);
    let verify = Authorities::new(partial)
        .unwrap()
        .verify_gateway(DOMAIN, owner);
    let (result, _) = tokio::join!(verify, receive_secret(gateway, &certificate));
    assert!(result.is_err_and(|error| error.to_string().contains("/missing.pem")));
}

/// A list that revokes the certificate with this serial number.
fn revocation_list(authority: &Authority, serial_number: u64) -> Vec<u8> {
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(3000, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: serial_number.into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(&authority.0).unwrap().der().to_vec()
}

#[tokio::test]
async fn a_certificate_needs_a_valid_list_that_does_not_revoke_it() {
    let authority = Authority::new();
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut params = CertificateParams::new([DOMAIN.to_owned()]).unwrap();
    params.serial_number = Some(7.into());
    let url = format!("http://{}/1.crl", server.local_addr().unwrap());
    params.crl_distribution_points = vec![CrlDistributionPoint {
        uris: vec!["ldap://example.org/list".into(), url],
    }];
    let certificate = Certificate::parse(DOMAIN, authority.sign(&params).concat().as_bytes());
    let certificate = certificate.unwrap();
    let (owner, gateway) = duplex(1 << 16);
    let register = async {
        let session = authority.trusted().verify_gateway(DOMAIN, owner).await;
        let mut session = session.unwrap();
        send_secret(&mut session, SECRET).await.unwrap();
        session
    };
    let (session, _) = tokio::join!(register, receive_secret(gateway, &certificate));

    for (list, refusal) in [
        (revocation_list(&authority, 8), None),
        (
            revocation_list(&authority, 7),
            Some("its certificate is revoked"),
        ),
        (revocation_list(&Authority::new(), 8), Some("cannot check")),
        (vec![], Some("cannot check")),
    ] {
        let serve = async {
            let (mut client, _) = server.accept().await.unwrap();
            client.read_u8().await.unwrap();
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", list.len());
            client
                .write_all(&[head.as_bytes(), &list].concat())
                .await
                .unwrap();
            std::future::pending().await
        };
        let result = tokio::select! {
            result = authority.trusted().check_revocation(DOMAIN, &session) => result,
            never = serve => never,
        };
        match (result, refusal) {
            (Ok(()), None) => {}
            (Err(error), Some(words)) if error.to_string().starts_with(words) => {}
            other => panic!("{other:?}"),
        }
    }

    drop(server);
    let unreachable = authority.trusted().check_revocation(DOMAIN, &session);
    unreachable.await.unwrap();
}
