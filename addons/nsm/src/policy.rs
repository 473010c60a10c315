//! Decides which users may request and offer a service, and which existing vwires must close.
//!
//! The last grants stay in force while the daemon does not answer.

use api::WireRole;
use nsm_protocol::connection::Connection;
use nsm_protocol::{Peer, denied};
use sdk::{GrantCache, Node};
use tokio::sync::watch;
use tonic::{Code, Result};

use crate::directory::{Directory, MESH};
use crate::end::{CloseReason, End, GATEWAY};
use crate::selection;

/// The action in the access policy that lets a client request a vwire.
const CONNECT: &str = "wire";
/// The action that lets an endpoint provide a service.
const OFFER: &str = "offer";

/// A user of some node.
#[derive(Clone, Copy)]
pub(crate) struct User<'a> {
    /// The node ID.
    pub(crate) node: &'a str,
    pub(crate) uid: u32,
}

/// The users to whom a grant applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Grantee {
    /// All users of the machine.
    Machine,
    /// One user, whom the grant names.
    User,
}

pub(crate) struct Policy {
    node_id: String,
    grants: GrantCache,
    directory: watch::Receiver<Directory>,
}

impl Policy {
    pub(crate) fn new(node: Node, directory: watch::Receiver<Directory>) -> Self {
        Self {
            node_id: node.id.clone(),
            grants: GrantCache::new(node),
            directory,
        }
    }

    /// A user of this node.
    pub(crate) fn local_user(&self, uid: u32) -> User<'_> {
        User {
            node: &self.node_id,
            uid,
        }
    }

    /// Both managers apply this check. Only a provider of the service may use the labels of a step
    /// in its chain.
    pub(crate) async fn authorize_client(
        &self,
        user: User<'_>,
        service: &str,
        connection: &Connection,
    ) -> Result<()> {
        if selection::is_pass_through(
            &self.directory.borrow().service(service),
            &connection.labels,
        ) {
            self.authorize_endpoint(user, service).await?;
        }
        self.require(user, CONNECT, service).await.map(drop)
    }

    pub(crate) async fn authorize_endpoint(&self, user: User<'_>, service: &str) -> Result<()> {
        self.require(user, OFFER, service).await.map(drop)
    }

    /// An endpoint chooses its clients' routes, so a grant for a whole machine is not enough for
    /// each of its users.
    pub(crate) async fn authorize_registration(&self, caller: &Peer, service: &str) -> Result<()> {
        let grantee = self
            .require(self.local_user(caller.uid), OFFER, service)
            .await?;
        let is_trusted = caller.is_operator || grantee == Grantee::User;
        (is_trusted || service.ends_with(&format!("-u{}", caller.uid)))
            .then_some(())
            .ok_or_else(denied)
    }

    /// The reason why the access policy or the service no longer permits an end, if there is one.
    pub(crate) async fn violation(&self, end: &End) -> Option<CloseReason> {
        if self
            .authorize_end(end)
            .await
            .is_err_and(|error| error.code() == Code::PermissionDenied)
        {
            return Some(CloseReason::Forbidden);
        }
        (!self.is_selected(end)).then_some(CloseReason::Deselected)
    }

    async fn authorize_end(&self, end: &End) -> Result<()> {
        let local = self.local_user(end.owner().uid);
        let remote = User {
            node: &end.vwire.peer_id,
            uid: end.state.borrow().peer_uid,
        };
        let (client, endpoint) = match end.role() {
            WireRole::Client => (local, remote),
            WireRole::Endpoint => (remote, local),
            WireRole::Guest => return self.require(local, CONNECT, MESH).await.map(drop),
            GATEWAY => return Ok(()),
        };
        self.authorize_client(client, &end.vwire.service, &end.connection())
            .await?;
        self.authorize_endpoint(endpoint, &end.vwire.service).await
    }

    /// Returns the grantee of the most specific grant that applies. Fails with `PERMISSION_DENIED`
    /// if none does, and with another code if the grants are unknown.
    async fn require(&self, user: User<'_>, action: &str, service: &str) -> Result<Grantee> {
        let reply = self.grants.current_or_last(user.node).await?;
        let matches = |grant: &&api::Grant| {
            grant.action == action && ["#", service].contains(&grant.pattern.as_str())
        };
        let grantee = |grant: &api::Grant| match grant.uid {
            None => Some(Grantee::Machine),
            Some(uid) => (uid == user.uid).then_some(Grantee::User),
        };
        reply
            .grants
            .iter()
            .filter(matches)
            .filter_map(grantee)
            .max()
            .ok_or_else(denied)
    }

    /// An endpoint without a record counts as selected, because a restarted daemon lacks the record
    /// for a moment.
    fn is_selected(&self, end: &End) -> bool {
        let directory = self.directory.borrow();
        let connection = &end.state.borrow().connection;
        let service = &end.vwire.service;
        let node = if end.role() == WireRole::Endpoint {
            &self.node_id
        } else {
            &end.vwire.peer_id
        };
        let key = (
            connection.network_service_endpoint_name.clone(),
            node.clone(),
        );
        directory.endpoints.get(&key).is_none_or(|offer| {
            offer.endpoint.network_service_names.contains(service)
                && selection::permits(
                    &directory.service(service),
                    &connection.labels,
                    &offer.endpoint,
                )
        })
    }
}
