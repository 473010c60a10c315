//! Mutual TLS between holders of certificates from this machine's authority.

use std::sync::Arc;

use anyhow::Result;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{WebPkiClientVerifier, danger::ClientCertVerifier};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, rustls};

/// The first byte of a TLS connection (RFC 8446, section 5.1). HTTP/2 starts with a letter.
pub(crate) const HANDSHAKE_RECORD: u8 = 22;

/// A stream with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) acceptor: TlsAcceptor,
    pub(crate) connector: TlsConnector,
}

impl Tls {
    pub(crate) fn new(
        root: &CertificateDer<'_>,
        own: CertificateDer<'static>,
        key: &rcgen::KeyPair,
    ) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        roots.add(root.clone())?;
        #[expect(
            deprecated,
            reason = "it lacks post-quantum key exchange, but these connections are local"
        )]
        let ring = Arc::new(rustls::crypto::ring::default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), ring.clone()).build()?;
        let mut server = ServerConfig::builder_with_provider(ring.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier.clone())
            .with_single_cert(vec![own.clone()], key.clone_key())?;
        let mut client = ClientConfig::builder_with_provider(ring)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(WithoutHostName(verifier)))
            .with_client_auth_cert(vec![own], key)?;
        // Sessions are cached by server name, which is the same for all endpoints.
        client.resumption = rustls::client::Resumption::disabled();
        // grpc-go refuses connections without ALPN.
        server.alpn_protocols = vec![b"h2".into()];
        client.alpn_protocols = vec![b"h2".into()];
        Ok(Self {
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
        })
    }
}

/// The certificate that the other side has presented.
pub(crate) fn leaf(connection: &rustls::CommonState) -> Option<CertificateDer<'static>> {
    connection.peer_certificates()?.first().cloned()
}

/// Verifies a server like a client, because an SVID has no host name. `Peer` checks the SPIFFE ID.
#[derive(Debug)]
struct WithoutHostName(Arc<dyn ClientCertVerifier>);

impl ServerCertVerifier for WithoutHostName {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0
            .verify_client_cert(leaf, intermediates, now)
            .map(|_| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
