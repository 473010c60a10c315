//! TLS around a stream, for firewalls and proxies that pass nothing else.
//!
//! TLS is only a carrier: Noise authenticates the peer and encrypts every datagram. So the server's
//! certificate is self-signed, and the client accepts any certificate, including that of a proxy
//! that inspects TLS. **Must never** be used for data that relies on TLS.

use std::io;
use std::sync::{Arc, LazyLock, OnceLock};

use rcgen::{CertificateParams, DnType, KeyPair};
use tokio::net::TcpStream;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::connection::Connection;
use crate::tls::{HTTP_1, provider, unverified_client};

/// The first byte of a TLS connection (RFC 8446 section 5.1). An HTTP request begins with a letter.
const HANDSHAKE_RECORD: u8 = 22;

/// Starts TLS as a client. If `host` is a name, it is sent for SNI.
pub(super) async fn connect(stream: TcpStream, host: &str) -> io::Result<Connection> {
    static CONNECTOR: LazyLock<TlsConnector> = LazyLock::new(connector);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(CONNECTOR.connect(name, stream).await?))
}

fn connector() -> TlsConnector {
    // Without ALPN, a web server might choose HTTP/2, which has no upgrade.
    let mut settings = unverified_client(&[HTTP_1]);
    settings.resumption = Resumption::disabled();
    Arc::new(settings).into()
}

/// The server's side. Most nodes never see TLS, so the certificate is created for the first client.
pub(super) struct Acceptor {
    host: String,
    acceptor: OnceLock<Result<TlsAcceptor, String>>,
}

impl Acceptor {
    /// The certificate will be for `host`, a name or an IP address.
    pub(super) fn new(host: &str) -> Self {
        Self {
            host: host.trim_end_matches('.').to_owned(),
            acceptor: OnceLock::new(),
        }
    }

    /// Starts TLS if the client does. Reverse proxies send plain HTTP to the same
    /// port.
    pub(super) async fn accept(&self, stream: TcpStream) -> io::Result<Connection> {
        if !is_offered(&stream).await? {
            return Ok(Box::new(stream));
        }
        let acceptor = self
            .acceptor
            .get_or_init(|| self_signed(&self.host).map_err(|e| e.to_string()));
        let acceptor = acceptor.clone().map_err(io::Error::other)?;
        Ok(Box::new(acceptor.accept(stream).await?))
    }
}

/// Whether the client begins with TLS. Waits for its first byte, and leaves it unread.
pub(super) async fn is_offered(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    Ok(first == [HANDSHAKE_RECORD])
}

fn self_signed(host: &str) -> anyhow::Result<TlsAcceptor> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, host);
    let chain = vec![params.self_signed(&key)?.der().clone()];
    let mut settings = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
    settings.alpn_protocols = vec![HTTP_1.to_vec()];
    settings.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(Arc::new(settings).into())
}
