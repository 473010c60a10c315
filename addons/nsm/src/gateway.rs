//! `SERVICE@NETWORK`: passes a request to this machine's manager of another network, on behalf of
//! the caller.
//!
//! That manager owns the vwire and applies its own policy. After our restart, the client's next
//! request finds the vwire again.

use std::rc::Rc;

use nsm_protocol::connection::monitor_connection_client::MonitorConnectionClient;
use nsm_protocol::connection::{Connection, MonitorScopeSelector, Path, PathSegment};
use nsm_protocol::networkservice::NetworkServiceRequest;
use nsm_protocol::networkservice::network_service_client::NetworkServiceClient;
use nsm_protocol::{Dialled, inode, path};
use sdk::Options;
use sdk::control::connect_error;
use tokio::time::timeout;
use tonic::{Result, Status};

use crate::PROGRAM;
use crate::device::Namespace;
use crate::end::{End, GATEWAY, client_id, new_vwire};
use crate::limits::LEASE;
use crate::request::Request;
use crate::table::Table;

pub(crate) struct Gateway {
    pub(crate) options: Options,
    pub(crate) table: Rc<Table>,
}

impl Gateway {
    /// Creates a vwire, or refreshes the `known` one, and commits its end. The caller holds the
    /// lock of the end.
    pub(crate) async fn request(
        &self,
        request: &Request,
        namespace: &Namespace,
        known: Option<Rc<End>>,
    ) -> Result<Connection> {
        let vwire = new_vwire(path::new_id(), GATEWAY, &request.connection.network_service);
        let end = known.map_or_else(
            || {
                self.table
                    .create(vwire.clone(), request.initial_state(&vwire.id))
            },
            Ok,
        )?;
        let mut state = request.initial_state(&end.vwire.id);
        let (other, connection) = self.dial_and_translate(&state.connection).await?;
        if let Ok(namespace) = namespace {
            inode::send(&other.peer.descriptors, namespace)?;
        }
        let segment = PathSegment {
            id: connection.id.clone(),
            ..PathSegment::default()
        };
        let selector = MonitorScopeSelector {
            path_segments: vec![segment],
            network_services: vec![],
        };
        let onward = NetworkServiceRequest {
            connection: Some(connection),
            mechanism_preferences: vec![],
        };
        let exchange = async {
            let mut service = NetworkServiceClient::new(other.channel.clone());
            let answer = service.request(request.owner.request(onward)).await?;
            let mut monitor = MonitorConnectionClient::new(other.channel);
            let events = monitor
                .monitor_connections(request.owner.request(selector))
                .await?;
            Ok((answer.into_inner(), events.into_inner()))
        };
        let (answer, mut events) = with_timeout(exchange).await?;
        let Connection {
            id,
            path,
            network_service,
            ..
        } = state.connection;
        state.connection = Connection {
            id,
            path,
            network_service,
            ..answer
        };
        end.state.replace(state);
        self.table.commit(&end);
        let table = self.table.clone();
        let watched = end.clone();
        end.spawn_watcher(async move {
            while let Ok(Some(event)) = events.message().await
                && let Some(connection) = event.connections.values().next()
            {
                table.forward_event(&watched, event.r#type(), connection);
            }
            table.request_refresh(&watched);
        });
        Ok(end.connection())
    }

    pub(crate) async fn close_onward(&self, end: &End) -> Result<()> {
        let (other, connection) = self.dial_and_translate(&end.connection()).await?;
        let request = end.owner().request(connection);
        with_timeout(NetworkServiceClient::new(other.channel).close(request))
            .await
            .map(drop)
    }

    /// Connects to the other manager, and translates a connection for it. With `--state-dir`, the
    /// directory of the other network is the sibling with its name.
    async fn dial_and_translate(&self, connection: &Connection) -> Result<(Dialled, Connection)> {
        let is_name = |name: &str| {
            !name.is_empty()
                && name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let parts = connection
            .network_service
            .split_once('@')
            .filter(|(_, network)| is_name(network));
        let (service, network) = parts.ok_or_else(|| {
            Status::invalid_argument("after the @, name another network of this machine")
        })?;
        let mut options = self.options.clone();
        options.network = network.into();
        options.state_dir = options
            .state_dir
            .map(|directory| directory.with_file_name(network));
        let not_running = format!(
            "the manager of the network {network} is not running: start it with \
             `systemctl enable --now hopmesh-nsm@{network}`"
        );
        let other = dial(&options, not_running).await?;
        if !other.peer.is_operator {
            return Err(nsm_protocol::denied());
        }
        let id = format!("{}@{}", client_id(connection), self.options.network);
        let expires = Some(path::expiry(connection).into());
        let segment = PathSegment {
            id: id.clone(),
            expires,
            ..PathSegment::default()
        };
        let path = Some(Path {
            index: 0,
            path_segments: vec![segment],
        });
        Ok((
            other,
            Connection {
                id,
                path,
                network_service: service.into(),
                ..connection.clone()
            },
        ))
    }
}

/// Connects to the manager of the network that `options` selects. `not_running` is the error
/// message if there is none.
pub(crate) async fn dial(options: &Options, not_running: String) -> Result<Dialled> {
    let path = options.socket(PROGRAM);
    let explain =
        |error| Status::unavailable(format!("{:#}", connect_error(error, &path, not_running)));
    nsm_protocol::dial(&path).await.map_err(explain)
}

async fn with_timeout<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(LEASE, call).await.map_err(|_| {
        Status::unavailable("the manager of the other network does not answer: see its log")
    })?
}
