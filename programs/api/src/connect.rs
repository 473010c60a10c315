//! Connects to a running daemon through its unix socket.

use std::io;
use std::path::Path;

use hyper_util::rt::TokioIo;
use platform::descriptors::{Descriptor, Descriptors};
use platform::socket::Connection;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};

use crate::Metadata;
use crate::generated::certificates_client::CertificatesClient;
use crate::generated::daemon_client::DaemonClient;
use crate::generated::diagnosis_client::DiagnosisClient;
use crate::generated::dns_client::DnsClient;
use crate::generated::exits_client::ExitsClient;
use crate::generated::guests_client::GuestsClient;
use crate::generated::identity_client::IdentityClient;
use crate::generated::log_client::LogClient;
use crate::generated::machines_client::MachinesClient;
use crate::generated::membership_client::MembershipClient;
use crate::generated::policy_client::PolicyClient;
use crate::generated::records_client::RecordsClient;
use crate::generated::routes_client::RoutesClient;
use crate::generated::services_client::ServicesClient;
use crate::generated::ssh_client::SshClient;
use crate::generated::sso_client::SsoClient;
use crate::generated::tunnels_client::TunnelsClient;
use crate::generated::users_client::UsersClient;
use crate::generated::wires_client::WiresClient;

/// For replies that can name every machine. The limits of the ledger bound them; gRPC's usual 4 MiB
/// would end at about 15,000 machines.
const REPLY_SIZE_MAX: usize = usize::MAX;

/// The connection that the clients of all services share.
type Transport = InterceptedService<Channel, Metadata>;

/// A client of the daemon behind one socket, with a client for each of its services.
///
/// The client is bound to one connection. After that connection closes, calls fail with
/// `UNAVAILABLE` and never reach another daemon that listens on the same socket by then.
#[derive(Debug, Clone)]
pub struct Client {
    channel: Channel,
    metadata: Metadata,
    descriptors: Descriptors,
}

impl Client {
    /// A client on the same connection whose requests carry the printed root key, or two shares.
    #[must_use]
    pub fn with_root_key(&self, lines: &[String]) -> Self {
        Self {
            metadata: self.metadata.with_root_key(lines),
            ..self.clone()
        }
    }

    /// The state of the node, its metrics and its connectivity.
    #[must_use]
    pub fn diagnosis(&self) -> DiagnosisClient<Transport> {
        DiagnosisClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// The identity behind a mesh address.
    #[must_use]
    pub fn identity(&self) -> IdentityClient<Transport> {
        IdentityClient::new(self.transport())
    }

    /// The machines of the network, and the keys.
    #[must_use]
    pub fn membership(&self) -> MembershipClient<Transport> {
        MembershipClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// The event log.
    #[must_use]
    pub fn log(&self) -> LogClient<Transport> {
        LogClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// The access policy, and tags.
    #[must_use]
    pub fn policy(&self) -> PolicyClient<Transport> {
        PolicyClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// Services of all nodes.
    #[must_use]
    pub fn services(&self) -> ServicesClient<Transport> {
        ServicesClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// Certificates for HTTPS.
    #[must_use]
    pub fn certificates(&self) -> CertificatesClient<Transport> {
        CertificatesClient::new(self.transport())
    }

    /// Application records of all nodes.
    #[must_use]
    pub fn records(&self) -> RecordsClient<Transport> {
        RecordsClient::new(self.transport())
    }

    /// All nodes and guests, and their roles.
    #[must_use]
    pub fn machines(&self) -> MachinesClient<Transport> {
        MachinesClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// Users and groups.
    #[must_use]
    pub fn users(&self) -> UsersClient<Transport> {
        UsersClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// Single sign-on.
    #[must_use]
    pub fn sso(&self) -> SsoClient<Transport> {
        SsoClient::new(self.transport())
    }

    /// SSH by identity.
    #[must_use]
    pub fn ssh(&self) -> SshClient<Transport> {
        SshClient::new(self.transport())
    }

    /// WireGuard clients.
    #[must_use]
    pub fn guests(&self) -> GuestsClient<Transport> {
        GuestsClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// DNS records and name servers.
    #[must_use]
    pub fn dns(&self) -> DnsClient<Transport> {
        DnsClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// Routes to subnets.
    #[must_use]
    pub fn routes(&self) -> RoutesClient<Transport> {
        RoutesClient::new(self.transport()).max_decoding_message_size(REPLY_SIZE_MAX)
    }

    /// Routes to the internet.
    #[must_use]
    pub fn exits(&self) -> ExitsClient<Transport> {
        ExitsClient::new(self.transport())
    }

    /// Local ports that lead to other hosts.
    #[must_use]
    pub fn tunnels(&self) -> TunnelsClient<Transport> {
        TunnelsClient::new(self.transport())
    }

    /// Virtual wires.
    #[must_use]
    pub fn wires(&self) -> WiresClient<Transport> {
        WiresClient::new(self.transport())
    }

    /// Sends a descriptor with the next request, and returns the number by which that request can
    /// name it.
    #[must_use]
    pub fn send_descriptor(&self, descriptor: Descriptor) -> u64 {
        self.descriptors.send(descriptor)
    }

    /// The daemon itself.
    #[must_use]
    pub fn daemon(&self) -> DaemonClient<Transport> {
        DaemonClient::new(self.transport())
    }

    fn transport(&self) -> Transport {
        InterceptedService::new(self.channel.clone(), self.metadata.clone())
    }
}

/// Why connecting to a daemon failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The socket does not exist, or no process listens on it.
    #[error("no daemon is running")]
    NoDaemon,
    /// The socket exists, but this user may not use it.
    #[error("this user may not control the daemon")]
    NotPermitted,
    /// Any other error of the operating system.
    #[error("cannot reach the daemon: {0}")]
    Os(#[source] io::Error),
}

/// gRPC requires a URI, but a unix socket has none. The daemon ignores this value, which is sent as
/// `:authority`.
const AUTHORITY: &str = "http://hopmesh";

/// Connects to the daemon that listens on the unix socket at `path`.
///
/// # Errors
///
/// See [`ConnectError`].
pub async fn connect(path: &Path) -> Result<Client, ConnectError> {
    let stream = Connection::open(path)
        .await
        .map_err(refused)?
        .into_stream(0);
    let descriptors = stream.descriptors();
    let mut once = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_| {
        let stream = once
            .take()
            .ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected));
        async move { stream }
    });
    let channel = Endpoint::from_static(AUTHORITY)
        .connect_with_connector(connector)
        .await
        .map_err(|e| ConnectError::Os(io::Error::other(e)))?;

    Ok(Client {
        channel,
        metadata: Metadata::of_this_process(),
        descriptors,
    })
}

fn refused(error: io::Error) -> ConnectError {
    use io::ErrorKind::{ConnectionRefused, NotFound, PermissionDenied};
    if matches!(error.kind(), NotFound | ConnectionRefused) {
        ConnectError::NoDaemon
    } else if error.kind() == PermissionDenied {
        ConnectError::NotPermitted
    } else {
        ConnectError::Os(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn failure(path: &Path) -> ConnectError {
        connect(path)
            .await
            .expect_err("connecting must fail without a listener")
    }

    #[tokio::test]
    async fn absent_and_stale_sockets_mean_no_daemon() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("control.sock");
        assert!(matches!(failure(&path).await, ConnectError::NoDaemon));
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists(), "a closed listener leaves its file behind");
        assert!(matches!(failure(&path).await, ConnectError::NoDaemon));
    }

    #[tokio::test]
    async fn a_path_too_long_for_a_socket_means_no_daemon() {
        let error = failure(Path::new(&format!("/{}", "x".repeat(200)))).await;
        assert!(matches!(error, ConnectError::NoDaemon), "{error}");
    }

    #[test]
    fn a_denied_permission_has_its_own_error() {
        let error = refused(io::Error::from(io::ErrorKind::PermissionDenied));
        assert!(matches!(error, ConnectError::NotPermitted));
    }
}
