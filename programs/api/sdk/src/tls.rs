//! A small certificate authority for an add-on's own TLS servers. Its certificates do not expire.
//!
//! A self-signed certificate would be simpler, but some clients, such as Erlang's, refuse a server
//! that is its own authority.

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{Context, Result};
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

/// A certificate with its private key.
#[derive(Serialize, Deserialize)]
pub struct Identity {
    /// PKCS #8.
    pub key: Vec<u8>,
    /// DER.
    pub certificate: Vec<u8>,
}

/// Issues the certificates of servers.
pub struct Authority {
    /// The common name in its certificate.
    pub name: &'static str,
    /// Store this to keep the authority.
    pub identity: Identity,
}

impl Authority {
    /// Creates an authority with a new key.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn generate(name: &'static str) -> Result<Self> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = authority_parameters(name).self_signed(&key)?.der().to_vec();
        Ok(Self {
            name,
            identity: Identity {
                key: key.serialize_der(),
                certificate,
            },
        })
    }

    /// The certificate that clients must trust, in PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        let block = Pem::new("CERTIFICATE", self.identity.certificate.as_slice());
        pem::encode_config(&block, EncodeConfig::new().set_line_ending(LineEnding::LF))
    }

    /// Issues a certificate for a server's address and DNS names. Names that are not ASCII are left
    /// out.
    ///
    /// # Errors
    /// If the authority's key is damaged.
    pub fn issue(
        &self,
        common_name: &str,
        address: IpAddr,
        dns_names: &[String],
    ) -> Result<Identity> {
        let dns_names = dns_names
            .iter()
            .filter_map(|name| name.as_str().try_into().ok());
        let mut server = CertificateParams::default();
        server
            .distinguished_name
            .push(DnType::CommonName, common_name);
        server.subject_alt_names = dns_names
            .map(SanType::DnsName)
            .chain([SanType::IpAddress(address)])
            .collect();
        server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        server.use_authority_key_identifier_extension = true;

        let signer = KeyPair::try_from(self.identity.key.as_slice())
            .context("the key of the certificate authority is damaged")?;
        let issuer = Issuer::new(authority_parameters(self.name), signer);

        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = server.signed_by(&key, &issuer)?.der().to_vec();
        Ok(Identity {
            key: key.serialize_der(),
            certificate,
        })
    }
}

impl Identity {
    /// A TLS server that presents this certificate.
    ///
    /// # Errors
    /// If the certificate or the key is damaged.
    pub fn into_acceptor(self) -> Result<TlsAcceptor> {
        let chain = vec![self.certificate.into()];
        let key = PrivateKeyDer::Pkcs8(self.key.into());

        #[expect(
            deprecated,
            reason = "ring lacks post-quantum key exchange, but is our only provider"
        )]
        let builder = ServerConfig::builder().with_no_client_auth();
        Ok(Arc::new(builder.with_single_cert(chain, key)?).into())
    }
}

/// Certificates name their issuer by these parameters, so they must never change.
fn authority_parameters(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    parameters
}
