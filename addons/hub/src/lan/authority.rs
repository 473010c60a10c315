//! The certificate authority that devices with TLS trust. It outlasts the machine's addresses, for each of which it
//! issues a certificate. Certificates do not expire, because many devices have no clock and are hard to reach.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use data_encoding::BASE64;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use crate::file;

/// Characters in a line of PEM (RFC 7468, section 2).
const PEM_LINE: usize = 64;

#[derive(Serialize, Deserialize)]
pub(crate) struct Authority {
    /// PKCS #8.
    key: Vec<u8>,
    /// DER.
    certificate: Vec<u8>,
}

impl Authority {
    /// Reads the file, or creates it.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        if let Some(authority) = file::read(path)? {
            return Ok(authority);
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = parameters().self_signed(&key)?.der().to_vec();
        let authority = Self { key: key.serialize_der(), certificate };
        file::write(path, &authority).map(|()| authority)
    }

    /// The authority's certificate in PEM.
    pub(crate) fn pem(&self) -> String {
        let lines: Vec<_> =
            self.certificate.chunks(PEM_LINE / 4 * 3).map(|line| BASE64.encode(line)).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    }

    /// A TLS server for an address and for the machine's host name.
    pub(crate) fn acceptor(&self, address: IpAddr) -> Result<TlsAcceptor> {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let mut leaf = CertificateParams::default();
        leaf.distinguished_name.push(DnType::CommonName, address.to_string());
        // Mbed TLS before 3.5 compares an address only with the DNS names.
        let names = [address.to_string(), format!("{host}.local"), host];
        let names = names.into_iter().filter_map(|name| name.try_into().ok().map(SanType::DnsName));
        leaf.subject_alt_names = names.chain([SanType::IpAddress(address)]).collect();
        leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        leaf.use_authority_key_identifier_extension = true;

        let signer =
            KeyPair::try_from(&self.key[..]).context("the key of the certificate authority is damaged")?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = leaf.signed_by(&key, &Issuer::new(parameters(), signer))?;
        #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but is our only provider")]
        let builder = ServerConfig::builder().with_no_client_auth();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        Ok(Arc::new(builder.with_single_cert(vec![certificate.der().clone()], key)?).into())
    }
}

/// Certificates name their issuer by these parameters, so they must never change.
fn parameters() -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, "Hopmesh hub");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    parameters
}
