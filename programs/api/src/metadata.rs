//! The gRPC metadata of requests and replies.

use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The key in the metadata of a request with the account that has run sudo, so that the log names a
/// person instead of root. The daemon accepts it only from root.
pub const SUDO_USER: &str = "hopmesh-sudo-user";

/// The key in the metadata of a request with the printed root key, or with each of two shares. The
/// daemon uses it for that request, and never writes it to disk. It keeps the key in memory for ten
/// more seconds, only to sign the certificates and address pools of admins.
pub const ROOT_KEY: &str = "hopmesh-root-key";

/// The key in the metadata of the reply to a call that can change something. Its value is `true`,
/// `false`, or [`UNSAVED`].
pub const CHANGED: &str = "hopmesh-changed";

/// The value of [`CHANGED`] for a removal that applies, although the disk has not accepted it yet.
pub const UNSAVED: &str = "unsaved";

/// Adds [`SUDO_USER`] and [`ROOT_KEY`] to each request, as far as they apply.
#[derive(Debug, Clone)]
pub struct Metadata {
    sudo_user: Option<AsciiMetadataValue>,
    root_key: Vec<AsciiMetadataValue>,
}

impl Metadata {
    pub(crate) fn of_this_process() -> Self {
        let account = std::env::var("SUDO_USER").ok();
        Self {
            sudo_user: account.and_then(|account| account.parse().ok()),
            root_key: vec![],
        }
    }

    /// Skips lines that are not printable ASCII, which no key is.
    pub(crate) fn with_root_key(&self, lines: &[String]) -> Self {
        let values = lines.iter().filter_map(|line| line.parse().ok());
        let sensitive = values.map(|mut value: AsciiMetadataValue| {
            value.set_sensitive(true);
            value
        });
        Self {
            sudo_user: self.sudo_user.clone(),
            root_key: sensitive.collect(),
        }
    }
}

impl Interceptor for Metadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        if let Some(account) = &self.sudo_user {
            metadata.insert(SUDO_USER, account.clone());
        }
        for line in &self.root_key {
            metadata.append(ROOT_KEY, line.clone());
        }
        Ok(request)
    }
}
