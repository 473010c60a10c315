//! The token and the certificates with which one pod and the API recognise each other.

use anyhow::Result;
use data_encoding::{BASE64, HEXLOWER};
use sdk::tls::{Authority, Identity};
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsAcceptor;
use work_model::{API_SERVICE, CLUSTER_DOMAIN, Key, cluster_address};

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
        [
            ("ca.crt", &self.authority),
            ("namespace", Key::split(&self.account).1),
            ("token", &self.token),
        ]
    }

    pub(crate) fn acceptor(&self) -> Result<TlsAcceptor> {
        let certificate = BASE64.decode(self.certificate.as_bytes())?;
        let key = BASE64.decode(self.key.as_bytes())?;
        Identity { key, certificate }.into_acceptor()
    }

    fn generate(account: &str) -> Result<Self> {
        let dns_names = [
            API_SERVICE.to_owned(),
            format!("{API_SERVICE}.default"),
            format!("{API_SERVICE}.default.svc"),
            format!("{API_SERVICE}.default.svc.{CLUSTER_DOMAIN}"),
        ];
        let authority = Authority::generate("Hopmesh workloads")?;
        let server =
            authority.issue(API_SERVICE, cluster_address(API_SERVICE).into(), &dns_names)?;

        Ok(Self {
            account: account.into(),
            token: HEXLOWER.encode(&sdk::random::<16>()),
            authority: authority.pem(),
            certificate: BASE64.encode(&server.certificate),
            key: BASE64.encode(&server.key),
        })
    }
}
