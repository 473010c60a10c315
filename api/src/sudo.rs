//! Tells the daemon who has run a program with sudo, so that the log names a person instead of root.

use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The key in the metadata of a request with the account that has run sudo. The daemon accepts it
/// only from root.
pub const SUDO_USER: &str = "hopmesh-sudo-user";

/// Adds [`SUDO_USER`] to each request, if this process was started with sudo.
#[derive(Debug, Clone)]
pub struct SudoUser(Option<AsciiMetadataValue>);

impl SudoUser {
    pub(crate) fn of_this_process() -> Self {
        let account = std::env::var("SUDO_USER").ok();
        Self(account.and_then(|account| account.parse().ok()))
    }
}

impl Interceptor for SudoUser {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(account) = &self.0 {
            request.metadata_mut().insert(SUDO_USER, account.clone());
        }
        Ok(request)
    }
}
