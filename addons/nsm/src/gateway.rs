//! `SERVICE@NETWORK`: passes a request to this machine's manager of another network, in the name of the caller.
//!
//! That manager owns the wire and applies its own policy. After our restart, the client's next request finds it again.

use std::rc::Rc;

use nsm_protocol::connection::monitor_connection_client::MonitorConnectionClient;
use nsm_protocol::connection::{Connection, MonitorScopeSelector, Path, PathSegment};
use nsm_protocol::networkservice::NetworkServiceRequest;
use nsm_protocol::networkservice::network_service_client::NetworkServiceClient;
use nsm_protocol::{Dialled, inode, path};
use tokio::time::timeout;
use tonic::{Result, Status};

use crate::PROGRAM;
use crate::client::Request;
use crate::device::new_wire;
use crate::end::{End, GATEWAY, client_id};
use crate::limits::LEASE;
use crate::manager::{self, Manager};

impl Manager {
    pub(crate) async fn request_in_other_network(
        self: &Rc<Self>,
        request: &Request,
        known: Option<Rc<End>>,
    ) -> Result<Connection> {
        let wire = new_wire(GATEWAY, &request.connection.network_service);
        let end = known.map_or_else(|| self.ends.create(wire.clone(), request.state(&wire.id)), Ok)?;
        let mut state = request.state(&end.wire.id);
        let (other, connection) = self.forward(&state.connection).await?;
        if let Ok(namespace) = &request.namespace {
            inode::send(&other.peer.descriptors, namespace)?;
        }
        let segment = PathSegment { id: connection.id.clone(), ..PathSegment::default() };
        let selector = MonitorScopeSelector { path_segments: vec![segment], network_services: vec![] };
        let onward = NetworkServiceRequest { connection: Some(connection), mechanism_preferences: vec![] };
        let (answer, mut events) = in_time(async {
            let answer = NetworkServiceClient::new(other.channel.clone())
                .request(request.owner.request(onward))
                .await?;
            let events = MonitorConnectionClient::new(other.channel)
                .monitor_connections(request.owner.request(selector))
                .await?;
            Ok((answer.into_inner(), events.into_inner()))
        })
        .await?;
        let Connection { id, path, network_service, .. } = state.connection;
        state.connection = Connection { id, path, network_service, ..answer };
        end.state.replace(state);
        self.commit(&end);
        let (manager, watched) = (self.clone(), end.clone());
        end.tasks.borrow_mut().spawn_local(async move {
            while let Ok(Some(event)) = events.message().await
                && let Some(connection) = event.connections.values().next()
            {
                manager.relay(&watched, event.r#type(), connection);
            }
            manager.request_refresh(&watched);
        });
        Ok(end.connection())
    }

    pub(crate) async fn close_in_other_network(&self, end: &End) -> Result<()> {
        let (other, connection) = self.forward(&end.connection()).await?;
        let request = end.state.borrow().owner.request(connection);
        in_time(NetworkServiceClient::new(other.channel).close(request)).await.map(drop)
    }

    /// Connects to the other manager, and translates a connection for it. With `--state-dir`, the directory of the other
    /// network is the sibling with its name.
    async fn forward(&self, connection: &Connection) -> Result<(Dialled, Connection)> {
        let is_name = |name: &str| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let parts = connection.network_service.split_once('@').filter(|(_, network)| is_name(network));
        let (service, network) = parts
            .ok_or_else(|| Status::invalid_argument("after the @, name another network of this machine"))?;
        let mut options = self.options.clone();
        options.network = network.into();
        options.state_dir = options.state_dir.map(|directory| directory.with_file_name(network));
        let other = manager::dial(&options.socket(PROGRAM), network).await?;
        if !other.peer.is_operator {
            return Err(nsm_protocol::denied());
        }
        let id = format!("{}@{}", client_id(connection), self.options.network);
        let segment = PathSegment {
            id: id.clone(),
            expires: Some(path::expiry(connection).into()),
            ..PathSegment::default()
        };
        let path = Some(Path { index: 0, path_segments: vec![segment] });
        Ok((other, Connection { id, path, network_service: service.into(), ..connection.clone() }))
    }
}

async fn in_time<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(LEASE, call)
        .await
        .map_err(|_| Status::unavailable("the manager of the other network does not answer: see its log"))?
}
