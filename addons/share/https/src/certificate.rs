//! The certificate of a gateway's domain.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore, ServerConfig};

use crate::greeting::OWNER_ALPN;
use crate::token::Token;

/// A certificate chain and its key, for one domain.
pub struct Certificate {
    /// The domain, in lower case.
    pub domain: String,
    /// Whether the certificate is valid for all names directly below the domain.
    pub is_wildcard: bool,
    pub(crate) acceptor: TlsAcceptor,
    pub(crate) owner_acceptor: TlsAcceptor,
    leaf: CertificateDer<'static>,
}

const UNUSABLE: &str = "the certificate is damaged or does not belong to the key";

impl Certificate {
    /// Reads a chain and a private key from one PEM text.
    ///
    /// # Errors
    /// If they do not fit each other or the domain.
    pub fn parse(domain: &str, pem: &[u8]) -> Result<Self> {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(pem)
            .map_while(Result::ok)
            .collect();
        let (Some(leaf), Ok(key)) = (chain.first().cloned(), PrivateKeyDer::from_pem_slice(pem))
        else {
            bail!("the files must contain a certificate and its private key in PEM format");
        };
        let parsed = ParsedCertificate::try_from(&leaf).context(UNUSABLE)?;
        let covers = |name: &str| {
            ServerName::try_from(name).is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
        };
        let is_wildcard = covers(&Token([0; 16]).host(domain, true));
        ensure!(
            is_wildcard || covers(domain),
            "the certificate is not valid for {domain}: get one for this domain"
        );
        let builder = ServerConfig::builder_with_provider(crate::provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth();
        let config = builder.with_single_cert(chain, key).context(UNUSABLE)?;
        let acceptor = |protocol: &[u8]| {
            let mut config = config.clone();
            config.alpn_protocols = vec![protocol.to_vec()];
            TlsAcceptor::from(Arc::new(config))
        };
        Ok(Self {
            domain: domain.to_ascii_lowercase(),
            is_wildcard,
            acceptor: acceptor(b"http/1.1"),
            owner_acceptor: acceptor(OWNER_ALPN),
            leaf,
        })
    }

    /// Whether the certificate has expired.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        // The verifier checks the dates before it looks for an issuer.
        let Ok(leaf) = ParsedCertificate::try_from(&self.leaf) else {
            return false;
        };
        let roots = RootCertStore::empty();
        let verified =
            verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &[], UnixTime::now(), &[]);
        matches!(
            verified,
            Err(Error::InvalidCertificate(
                CertificateError::ExpiredContext { .. }
            ))
        )
    }
}
