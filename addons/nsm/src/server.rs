//! The connection to the gRPC server of a local endpoint.

use std::os::fd::OwnedFd;
use std::rc::Rc;

use api::WireRole;
use nsm_protocol::connection::monitor_connection_client::MonitorConnectionClient;
use nsm_protocol::connection::{Connection, Mechanism, MonitorScopeSelector};
use nsm_protocol::networkservice::NetworkServiceRequest;
use nsm_protocol::networkservice::network_service_client::NetworkServiceClient;
use nsm_protocol::{Dialled, Peer, inode, path};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Result, Status};

use crate::SEGMENT;
use crate::device::KERNEL;
use crate::end::Key;
use crate::limits::ENDPOINT_TIMEOUT;
use crate::table::Table;

pub(crate) struct Server {
    /// The process that has registered the endpoint.
    pub(crate) owner: Peer,
    socket_file: OwnedFd,
    /// Receives the server's events.
    table: Rc<Table>,
    /// Our connection, and the task that follows its events.
    connection: Mutex<Option<(Dialled, JoinSet<Result<()>>)>>,
}

impl Server {
    pub(crate) fn new(owner: Peer, socket_file: OwnedFd, table: Rc<Table>) -> Self {
        Self {
            owner,
            socket_file,
            table,
            connection: Mutex::default(),
        }
    }

    /// Whether the same process has registered this server with the same socket.
    pub(crate) fn is_at(&self, caller: &Peer, url: &str) -> bool {
        self.owner.pid == caller.pid && inode::url(&self.socket_file).is_ok_and(|own| own == url)
    }

    /// Turns `connection` into a request and sends it. Returns the answer, and the process that has
    /// sent it.
    pub(crate) async fn request(&self, connection: &mut Connection) -> Result<(Connection, Peer)> {
        self.call(async |Dialled { channel, peer }| {
            prepare(&peer, connection);
            let kernel = Mechanism {
                cls: "LOCAL".into(),
                r#type: KERNEL.into(),
                ..Mechanism::default()
            };
            let request = NetworkServiceRequest {
                connection: Some(connection.clone()),
                mechanism_preferences: vec![kernel],
            };
            Ok((
                NetworkServiceClient::new(channel)
                    .request(path::with_token(&peer, request))
                    .await?
                    .into_inner(),
                peer,
            ))
        })
        .await
    }

    pub(crate) async fn close(&self, mut connection: Connection) -> Result<()> {
        self.call(async |Dialled { channel, peer }| {
            prepare(&peer, &mut connection);
            NetworkServiceClient::new(channel)
                .close(path::with_token(&peer, connection))
                .await
                .map(drop)
        })
        .await
    }

    async fn call<T>(&self, call: impl AsyncFnOnce(Dialled) -> Result<T>) -> Result<T> {
        match timeout(ENDPOINT_TIMEOUT, async { call(self.dial().await?).await }).await {
            // Only errors of the transport have a source.
            Ok(Err(error)) if std::error::Error::source(&error).is_some() => {
                self.connection.lock().await.take();
                Err(Status::unavailable(
                    "the connection to the endpoint has ended: try again",
                ))
            }
            Ok(result) => result,
            Err(_) => Err(Status::deadline_exceeded(
                "the endpoint does not answer: see its log",
            )),
        }
    }

    async fn dial(&self) -> Result<Dialled> {
        let mut connection = self.connection.lock().await;
        if let Some((dialled, _)) = &*connection {
            return Ok(dialled.clone());
        }
        let dialled = nsm_protocol::dial_descriptor(&self.socket_file, &self.owner).await;
        let dialled = dialled.map_err(|error| {
            Status::unavailable(format!("cannot reach the endpoint: {error:#}"))
        })?;
        let mut monitor = JoinSet::new();
        monitor.spawn_local(forward_events(dialled.clone(), self.table.clone()));
        *connection = Some((dialled.clone(), monitor));
        Ok(dialled)
    }
}

/// Follows the events of an endpoint, if it has a monitor. They affect only the endpoints' ends of
/// the same user.
async fn forward_events(server: Dialled, table: Rc<Table>) -> Result<()> {
    let mut monitor = MonitorConnectionClient::new(server.channel);
    let request = path::with_token(&server.peer, MonitorScopeSelector::default());
    let mut events = monitor.monitor_connections(request).await?.into_inner();
    while let Some(event) = events.message().await? {
        for connection in event.connections.values() {
            let own = connection
                .path
                .as_ref()
                .and_then(|path| path.path_segments.first());
            if let Some(end) =
                table.get(&Key::Id(own.map_or(&connection.id, |own| &own.id).clone()))
                && end.role() == WireRole::Endpoint
                && end.owner().uid == server.peer.uid
            {
                table.forward_event(&end, event.r#type(), connection);
            }
        }
    }
    Ok(())
}

/// Turns an endpoint's last answer into a request. An endpoint may wait for each descriptor that a
/// request names.
fn prepare(server: &Peer, connection: &mut Connection) {
    path::prepare(SEGMENT, server, connection);
    if let Some(mechanism) = &mut connection.mechanism {
        mechanism.parameters.remove(inode::PARAMETER);
    }
}
