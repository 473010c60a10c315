//! Request and Close: decides whether a client gets a new vwire, a refresh, or the manager of another network.

use std::rc::Rc;

use nsm_protocol::connection::{Connection, State};
use tonic::Result;

use crate::balancer::Balancer;
use crate::connector::Connector;
use crate::device::{Devices, Namespace, check_size};
use crate::directory::MESH;
use crate::end::{CloseReason, Key, client_id};
use crate::gateway::Gateway;
use crate::owner::Owner;
use crate::policy::Policy;
use crate::request::Request;
use crate::table::Table;

/// Serves the clients of this machine.
pub(crate) struct Clients {
    policy: Rc<Policy>,
    table: Rc<Table>,
    devices: Rc<Devices>,
    balancer: Balancer,
    connector: Connector,
    gateway: Rc<Gateway>,
}

impl Clients {
    pub(crate) fn new(
        policy: Rc<Policy>,
        table: Rc<Table>,
        devices: Rc<Devices>,
        balancer: Balancer,
        connector: Connector,
        gateway: Rc<Gateway>,
    ) -> Self {
        Self { policy, table, devices, balancer, connector, gateway }
    }

    /// Creates or refreshes the vwire with the client's ID.
    pub(crate) async fn request(&self, request: &Request) -> Result<Connection> {
        let wanted = &request.connection;
        check_size(wanted)?;
        let key = Key::Client(client_id(wanted), request.owner.uid);
        let _lock = self.table.lock(&key).await;
        if let Some(end) = self.table.get(&key)
            && (wanted.state() == State::ReselectRequested
                || end.connection().network_service != wanted.network_service)
        {
            self.table.close_locked(&end, CloseReason::Replaced).await;
        }
        if self.gateway.is_in_other_network(&wanted.network_service) {
            return self.gateway.request(request, self.table.get(&key)).await;
        }
        self.policy
            .authorize_client(self.policy.local_user(request.owner.uid), request.service(), wanted)
            .await?;
        if let Some(end) = self.table.get(&key) {
            if self.connector.refresh(&end, request).await.is_ok() {
                self.table.commit(&end);
                return Ok(end.connection());
            }
            self.table.close_locked(&end, CloseReason::Replaced).await;
        }
        request.namespace.as_ref().map_err(Clone::clone)?;
        let end = if request.service() == MESH {
            self.connector.join_mesh(request).await?
        } else {
            self.balancer
                .try_endpoints(request, async |offer| self.connector.connect(request, offer).await)
                .await?
        };
        self.table.commit(&end);
        Ok(end.connection())
    }

    /// Closes the caller's vwire with this ID. An operator may close any end by the ID of our segment.
    pub(crate) async fn close(&self, owner: Owner, id: &str, namespace: Namespace) -> Result<()> {
        let key = Key::Client(id.into(), owner.uid);
        // A request that the caller has abandoned may still be running.
        drop(self.table.lock(&key).await);
        let (end, reason) = match (self.table.get(&key), self.table.get(&Key::Id(id.into()))) {
            (Some(end), _) => (end, CloseReason::ByClient),
            (_, Some(end)) if owner.is_operator || end.owner().uid == owner.uid => {
                (end, CloseReason::ByOperator)
            }
            (_, Some(_)) => return Err(nsm_protocol::denied()),
            (None, None) => return Ok(()),
        };
        self.table.close(&end, reason).await;
        self.devices.remove_rules(&end, namespace).await;
        Ok(())
    }
}
