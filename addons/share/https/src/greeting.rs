//! The start of a tunnel: the gateway proves that it has the domain's certificate, and only then gets the secret.
//!
//! The proof is a TLS handshake, and the tunnel stays inside that session. An impostor that passes the handshake on
//! to the real gateway therefore sees only ciphertext. Owners of older versions send their secret without TLS.

use std::io;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tokio_rustls::{TlsConnector, client, server};
use tokio_util::either::Either;

use crate::{Certificate, Secret};

/// Takes the place of the secret, and asks for the handshake.
const START_TLS: [u8; 16] = *b"hopshare1 verify";
/// No web server agrees to this protocol, so an impostor cannot borrow the handshake of one.
pub(crate) const OWNER_ALPN: &[u8] = b"hopshare-gateway/1";

/// The certificate authorities that an owner trusts.
pub struct Authorities(pub(crate) RootCertStore);

impl Authorities {
    /// Reads the system's list, or the one that `SSL_CERT_FILE` or `SSL_CERT_DIR` names.
    ///
    /// # Errors
    /// If the list is missing or empty.
    pub fn of_system() -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        ensure!(!roots.is_empty(), "this machine trusts no certificate authority: install ca-certificates");
        Ok(Self(roots))
    }

    /// Makes a gateway prove that it may serve `host`. Returns the session for [`send_secret`].
    ///
    /// # Errors
    /// If the proof fails.
    pub async fn verify_gateway<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        host: &str,
        mut stream: S,
    ) -> Result<client::TlsStream<S>> {
        stream.write_all(&START_TLS).await?;
        let session = self.connect(host, vec![OWNER_ALPN.into()], stream).await?;
        let is_gateway = session.get_ref().1.alpn_protocol() == Some(OWNER_ALPN);
        ensure!(is_gateway, "it has passed on the certificate of a web server, which is not its own");
        Ok(session)
    }

    /// Checks that the web server at the other end may serve `host`.
    ///
    /// # Errors
    /// If it may not.
    pub async fn verify_site(self, host: &str, stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
        self.connect(host, vec![], stream).await.map(drop)
    }

    pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        host: &str,
        protocols: Vec<Vec<u8>>,
        stream: S,
    ) -> Result<client::TlsStream<S>> {
        #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but is our only provider")]
        let mut config = ClientConfig::builder().with_root_certificates(self.0).with_no_client_auth();
        config.alpn_protocols = protocols;
        let name = ServerName::try_from(host.to_owned())?;
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.context(
            "it has no certificate that this machine trusts; if yours is from a private authority, add that to \
             this machine's list",
        )
    }
}

/// Sends the secret of a share, and waits for the gateway's confirmation.
///
/// # Errors
/// If the connection breaks.
pub async fn send_secret(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    secret: Secret,
) -> io::Result<()> {
    stream.write_all(&secret.0).await?;
    stream.flush().await?;
    stream.read_u8().await.map(drop)
}

/// Proves the certificate if the owner asks for it, and receives the secret. Returns the stream for the tunnel.
///
/// # Errors
/// If the connection breaks, or the owner rejects the certificate.
pub async fn receive_secret<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    certificate: &Certificate,
) -> io::Result<(Secret, Either<S, server::TlsStream<S>>)> {
    let mut secret = Secret([0; 16]);
    stream.read_exact(&mut secret.0).await?;
    let mut stream = if secret.0 == START_TLS {
        let mut session = certificate.owner_acceptor.accept(stream).await?;
        session.read_exact(&mut secret.0).await?;
        Either::Right(session)
    } else {
        Either::Left(stream)
    };
    stream.write_u8(0).await?;
    stream.flush().await?;
    Ok((secret, stream))
}
