//! The token and the certificates with which one pod and the API recognise each other.

use std::sync::Arc;

use anyhow::Result;
use data_encoding::{BASE64, HEXLOWER};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use work_model::{API_SERVICE, CLUSTER_DOMAIN, Key, cluster_address};

/// Bytes in a line of PEM (RFC 7468, section 2).
const PEM_LINE: usize = 48;

/// The credentials of one pod. They are valid only at that pod's socket, so they need no expiry.
#[derive(Clone, Serialize, Deserialize)]
pub struct Credentials {
    /// The [`Key::name`] of its service account.
    pub(crate) account: String,
    pub(crate) token: String,
    /// The certificate that the pod trusts, in PEM.
    authority: String,
    /// The server's certificate, as DER in base64.
    certificate: String,
    /// The server's key, as PKCS #8 in base64.
    key: String,
}

impl Credentials {
    /// The directory in which clients expect the [`Self::files`].
    pub const DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

    /// Generates credentials for a pod of the service account with this [`Key::name`].
    ///
    /// # Panics
    /// If the system has no random numbers.
    #[must_use]
    pub fn new(account: &str) -> Self {
        Self::generate(account).expect("the parameters of the certificates are constant and valid")
    }

    /// The names and contents of the pod's files.
    #[must_use]
    pub fn files(&self) -> [(&'static str, &str); 3] {
        [("ca.crt", &self.authority), ("namespace", Key::split(&self.account).1), ("token", &self.token)]
    }

    pub(crate) fn acceptor(&self) -> Result<TlsAcceptor> {
        let chain = vec![BASE64.decode(self.certificate.as_bytes())?.into()];
        let key = PrivateKeyDer::Pkcs8(BASE64.decode(self.key.as_bytes())?.into());
        #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but is our only provider")]
        let builder = ServerConfig::builder().with_no_client_auth();
        Ok(Arc::new(builder.with_single_cert(chain, key)?).into())
    }

    /// Some clients, such as Erlang's, refuse a server's certificate that is its own authority.
    fn generate(account: &str) -> Result<Self> {
        let signer = KeyPair::generate()?;
        let mut authority = CertificateParams::default();
        authority.distinguished_name.push(DnType::CommonName, "Hopmesh workloads");
        authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];

        let key = KeyPair::generate()?;
        let mut server = CertificateParams::new([
            cluster_address(API_SERVICE).to_string(),
            API_SERVICE.to_owned(),
            format!("{API_SERVICE}.default"),
            format!("{API_SERVICE}.default.svc"),
            format!("{API_SERVICE}.default.svc.{CLUSTER_DOMAIN}"),
        ])?;
        server.distinguished_name.push(DnType::CommonName, API_SERVICE);
        server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        server.use_authority_key_identifier_extension = true;
        Ok(Self {
            account: account.into(),
            token: HEXLOWER.encode(&sdk::random::<16>()),
            authority: pem(authority.self_signed(&signer)?.der()),
            certificate: BASE64.encode(server.signed_by(&key, &Issuer::new(authority, signer))?.der()),
            key: BASE64.encode(&key.serialize_der()),
        })
    }
}

fn pem(certificate: &[u8]) -> String {
    let lines: String = certificate.chunks(PEM_LINE).map(|line| BASE64.encode(line) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}
