//! Identifies the remote end of a connection, and asks the access policy for its grants.

use anyhow::Result;
use hub_engine::{Action, Grants};
use sdk::{GrantCache, Node};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::limits::GRANTS_RETRY;
use crate::socket_owner;

/// The user or machine whose grants apply to a connection.
#[derive(Debug, Clone)]
pub(crate) enum Subject {
    /// A user of this machine.
    User(u32),
    /// An unknown user of the node or guest with this address.
    Machine {
        address: String,
        /// `node:ID` or `guest:NAME@ID`.
        owner: String,
    },
    /// The hub of the node with this ID.
    Hub(String),
}

impl Subject {
    /// The owner of sessions and quotas.
    pub(crate) fn owner(&self) -> String {
        match self {
            Self::User(uid) => format!("uid:{uid}"),
            Self::Machine { owner, .. } | Self::Hub(owner) => owner.clone(),
        }
    }
}

pub(crate) struct Access {
    pub(crate) node: Node,
    pub(crate) cache: GrantCache,
}

impl Access {
    /// Fails for a client that is neither a local user nor a machine of the network.
    pub(crate) async fn identify(&self, stream: &TcpStream) -> Result<Subject> {
        let client = stream.peer_addr()?;
        let server = stream.local_addr()?;
        if !server.ip().is_loopback() && client.ip() != server.ip() {
            let address = client.ip().to_string();
            let request = api::WhoIsRequest { address: address.clone() };
            let machine = self.node.client()?.identity().who_is(request).await?.into_inner();
            let owner = match machine.guest {
                Some(guest) => format!("guest:{guest}@{}", machine.host_id),
                None => format!("node:{}", machine.id),
            };
            return Ok(Subject::Machine { address, owner });
        }
        Ok(Subject::User(socket_owner::uid(client, server)?))
    }

    /// Fails with `NOT_FOUND` if the subject is no longer a member.
    pub(crate) async fn grants(&self, subject: &Subject) -> Result<Grants, Status> {
        match subject {
            Subject::User(user) => self.select("", |uid| uid == *user).await,
            Subject::Hub(node) => self.select(node, |_| true).await,
            // Other hubs would refuse anything beyond this machine's own grants.
            Subject::Machine { address, .. } => {
                Ok(self.select(address, |_| false).await?.within(&self.select("", |_| true).await?))
            }
        }
    }

    /// Waits for a change, and returns the grants after it. `None` if the subject is no longer a member.
    pub(crate) async fn next_grants(
        &self,
        subject: &Subject,
        changes: &mut watch::Receiver<u64>,
    ) -> Option<Grants> {
        changes.changed().await.ok()?;
        loop {
            match self.grants(subject).await {
                Err(error) if error.code() != Code::NotFound => tokio::time::sleep(GRANTS_RETRY).await,
                grants => return grants.ok(),
            }
        }
    }

    /// The grants of a whole machine, and those of its users for which `includes` is true.
    async fn select(&self, machine: &str, includes: impl Fn(u32) -> bool) -> Result<Grants, Status> {
        let reply = self.cache.current(machine).await?;
        let grants = reply.grants.iter().filter(|grant| grant.uid.is_none_or(&includes));
        Ok(Grants(grants.filter_map(|grant| Some((action(&grant.action)?, grant.pattern.clone()))).collect()))
    }
}

fn action(name: &str) -> Option<Action> {
    match name {
        "publish" => Some(Action::Publish),
        "subscribe" => Some(Action::Subscribe),
        "channel" => Some(Action::Channel),
        _ => None,
    }
}
