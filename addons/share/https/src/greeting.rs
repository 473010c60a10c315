//! The start of a tunnel: the gateway proves that it has the domain's certificate, and only then
//! gets the secret.
//!
//! The proof is a TLS handshake, and the tunnel stays inside that session. An impostor that passes
//! the handshake on to the real gateway therefore sees only ciphertext. The owner on the gateway's
//! own machine sends its secret without TLS.

use std::io;
use std::sync::Arc;

use anyhow::{Result, ensure};
use rustls_native_certs::CertificateResult;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{CertificateError as Fault, ClientConfig, Error, RootCertStore};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use tokio_util::either::Either;

use crate::{Certificate, Secret};

/// Takes the place of the secret, and asks for the handshake.
const START_TLS: [u8; 16] = *b"hopshare1 verify";
/// No web server agrees to this protocol, so an impostor cannot borrow the handshake of one.
pub(crate) const OWNER_ALPN: &[u8] = b"hopshare-gateway/1";

/// The certificate authorities that an owner trusts.
pub struct Authorities {
    pub(crate) roots: RootCertStore,
    /// The first error in reading the list. It may be the reason why an authority is missing.
    pub(crate) read_error: Option<String>,
}

impl Authorities {
    /// Reads the system's list, or the one that `SSL_CERT_FILE` or `SSL_CERT_DIR` names.
    ///
    /// # Errors
    /// If the list is missing or empty.
    pub fn of_system() -> Result<Self> {
        Self::new(rustls_native_certs::load_native_certs())
    }

    pub(crate) fn new(loaded: CertificateResult) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(loaded.certs);
        let read_error = loaded.errors.first().map(ToString::to_string);
        let remedy = remedy(read_error.as_deref(), "install ca-certificates");
        ensure!(
            !roots.is_empty(),
            "this machine trusts no certificate authority: {remedy}"
        );
        Ok(Self { roots, read_error })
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
        ensure!(
            is_gateway,
            "it relayed the handshake to a web server, so it has not proved that it owns the \
             certificate"
        );
        Ok(session)
    }

    pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        host: &str,
        protocols: Vec<Vec<u8>>,
        stream: S,
    ) -> Result<client::TlsStream<S>> {
        let mut config = ClientConfig::builder_with_provider(crate::provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(self.roots)
            .with_no_client_auth();
        config.alpn_protocols = protocols;
        let name = ServerName::try_from(host.to_owned())?;
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
            .map_err(|error| {
                let advice = explain(&error, host, self.read_error.as_deref());
                anyhow::Error::new(error).context(advice)
            })
    }
}

/// The cause of a failed handshake, and its remedy.
fn explain(error: &io::Error, host: &str, read_error: Option<&str>) -> String {
    let Some(Error::InvalidCertificate(fault)) =
        error.get_ref().and_then(|cause| cause.downcast_ref())
    else {
        return "the TLS handshake with it has failed: try again, and read the log of \
            hopmesh-share there"
            .into();
    };
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other faults have the same remedy"
    )]
    match fault {
        Fault::UnknownIssuer | Fault::BadSignature => {
            let usual = "if yours is from a private authority, add that to this machine's list";
            format!(
                "it has no certificate that this machine trusts; {}",
                remedy(read_error, usual)
            )
        }
        Fault::NotValidForName | Fault::NotValidForNameContext { .. } => {
            format!("its certificate is for another name: install one for {host} there")
        }
        Fault::Expired | Fault::ExpiredContext { .. } => {
            "its certificate has expired by this machine's clock: renew it there, or correct the \
             clock"
                .into()
        }
        Fault::NotValidYet | Fault::NotValidYetContext { .. } => {
            "its certificate is not valid yet by this machine's clock: correct the clock".into()
        }
        Fault::Other(other)
            if other.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity) =>
        {
            "its certificate is that of an authority: create a self-signed one with `openssl req \
             -x509 -addext basicConstraints=CA:FALSE`"
                .into()
        }
        _ => "its certificate is not valid for a TLS server: install another one there".into(),
    }
}

/// The remedy for a missing authority.
fn remedy(read_error: Option<&str>, usual: &str) -> String {
    read_error.map_or_else(
        || usual.into(),
        |error| {
            format!("make its list readable, or correct SSL_CERT_FILE or SSL_CERT_DIR ({error})")
        },
    )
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

/// Proves the certificate if the owner asks for it, and receives the secret. Returns the stream for
/// the tunnel.
///
/// # Errors
/// If the connection breaks, or the owner rejects the certificate.
pub async fn receive_secret<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    certificate: &Certificate,
) -> io::Result<(Secret, Either<S, server::TlsStream<S>>)> {
    accept_secret(stream, &certificate.owner_acceptor).await
}

pub(crate) async fn accept_secret<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    acceptor: &TlsAcceptor,
) -> io::Result<(Secret, Either<S, server::TlsStream<S>>)> {
    let mut secret = Secret([0; 16]);
    stream.read_exact(&mut secret.0).await?;
    let mut stream = if secret.0 == START_TLS {
        let mut session = acceptor.accept(stream).await?;
        session.read_exact(&mut secret.0).await?;
        Either::Right(session)
    } else {
        Either::Left(stream)
    };
    stream.write_u8(0).await?;
    stream.flush().await?;
    Ok((secret, stream))
}
