//! The daemon of this machine, as a program sees it. The daemon may restart at any time.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail};
use api::{Client, ConnectError, Record, RecordChangeKind};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::sleep;
use tonic::Status;

use crate::Options;
use crate::limits::RETRY;

/// Application records by their whole name and the node ID of their owner.
pub type Records = BTreeMap<(String, String), Record>;

/// A connection to the daemon that reopens by itself. It needs the permissions `status` and
/// `allowed`.
#[derive(Debug, Clone)]
pub struct Node {
    /// The node ID in base32.
    pub id: String,
    /// `None` while the daemon does not run.
    client: watch::Receiver<Option<Client>>,
    changes: watch::Receiver<u64>,
}

impl Node {
    /// Waits until the daemon runs.
    ///
    /// # Errors
    /// If this user may not use the daemon.
    pub async fn connect(options: &Options) -> Result<Self> {
        let path = options.daemon_socket();
        let client = match api::connect(&path).await {
            Err(ConnectError::NoDaemon) => reconnect(&path).await,
            client => client?,
        };
        let id = identify(&client).await?;

        let clients = watch::Sender::new(Some(client.clone()));
        let changes = watch::Sender::new(0);
        let node = Self {
            id: id.clone(),
            client: clients.subscribe(),
            changes: changes.subscribe(),
        };

        spawn_local(async move {
            let mut client = client;
            loop {
                let _ended = count_changes(&client, &changes).await;
                clients.send_replace(None);

                let new = loop {
                    client = reconnect(&path).await;
                    if let Ok(new) = identify(&client).await {
                        break new;
                    }
                };

                // The handle is only valid for one node ID.
                if new != id {
                    return;
                }
                clients.send_replace(Some(client.clone()));
            }
        });
        Ok(node)
    }

    /// The current connection.
    ///
    /// # Errors
    /// `UNAVAILABLE` while the daemon does not run.
    pub fn client(&self) -> Result<Client, Status> {
        self.client
            .borrow()
            .clone()
            .ok_or_else(|| Status::unavailable("the node is not running: run `hopmesh up`"))
    }

    /// Whether the daemon runs.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.client.borrow().is_some()
    }

    /// Waits until the daemon is running (`true`) or has stopped (`false`).
    pub async fn await_running(&self, is_running: bool) {
        let is_replaced = self
            .client
            .clone()
            .wait_for(|client| client.is_some() == is_running)
            .await
            .is_err();
        if is_replaced {
            std::future::pending::<()>().await;
        }
    }

    /// A number that grows when grants, members or addresses may have changed, and when the daemon
    /// is back.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        let mut changes = self.changes.clone();
        changes.mark_unchanged();
        changes
    }

    /// The grants and mesh addresses of a machine, by name, address or ID. Empty means this node.
    ///
    /// # Errors
    /// `NOT_FOUND` if it is not a member.
    pub async fn grants(&self, machine: &str) -> Result<api::GrantsReply, Status> {
        Ok(self
            .client()?
            .policy()
            .grants(api::GrantsRequest {
                machine: machine.into(),
            })
            .await?
            .into_inner())
    }

    /// The identity of a member, by name or node ID.
    ///
    /// # Errors
    /// `NOT_FOUND` if it is not a member.
    pub async fn member(&self, machine: &str) -> Result<api::WhoIsReply, Status> {
        let address = self.grants(machine).await?.addresses.into_iter().next();
        let request = api::WhoIsRequest {
            address: address.ok_or_else(|| Status::not_found("the node has no address"))?,
            ..Default::default()
        };
        Ok(self
            .client()?
            .identity()
            .who_is(request)
            .await?
            .into_inner())
    }

    /// Follows the records whose names start with `prefix`. Waits for the first complete list, and
    /// keeps the last one while the daemon does not run.
    ///
    /// # Errors
    /// If this user may not read records.
    pub async fn records(&self, prefix: &str) -> Result<watch::Receiver<Records>> {
        let (sender, mut records) = watch::channel(Records::new());
        let node = self.clone();
        let prefix = prefix.to_owned();
        spawn_local(async move {
            while !node
                .copy_records(&prefix, &sender)
                .await
                .is_err_and(|error| error.code() == tonic::Code::PermissionDenied)
            {
                sleep(RETRY).await;
            }
        });
        records
            .changed()
            .await
            .context("this user needs the permission `records`; see docs/reference/api.md")?;
        Ok(records)
    }

    /// Returns when the daemon has come back as another node. The program must then start again.
    ///
    /// # Errors
    /// Always.
    pub async fn replaced(&self) -> Result<()> {
        drop(self.changes().wait_for(|_| false).await);
        bail!("this machine has joined the network as a new node: start this program again")
    }

    async fn copy_records(
        &self,
        prefix: &str,
        records: &watch::Sender<Records>,
    ) -> Result<(), Status> {
        let request = api::WatchRecordsRequest {
            prefix: prefix.into(),
            name: None,
        };
        let mut stream = self.client()?.records().watch(request).await?.into_inner();
        let mut initial = Some(Records::new());
        while let Some(change) = stream.message().await? {
            match &mut initial {
                Some(_) if change.change() == RecordChangeKind::Present => {
                    drop(records.send_replace(initial.take().unwrap_or_default()))
                }
                Some(initial) => apply(initial, change),
                None => records.send_modify(|records| apply(records, change)),
            }
        }
        Ok(())
    }
}

fn apply(records: &mut Records, change: api::WatchRecordsReply) {
    let kind = change.change();
    let Some(record) = change.record else { return };
    let key = (record.name.clone(), record.owner_id.clone());
    if kind == RecordChangeKind::Removed {
        records.remove(&key);
    } else {
        records.insert(key, record);
    }
}

async fn reconnect(path: &Path) -> Client {
    tracing::warn!(
        "waiting for the node at {}: start it with `hopmesh up`",
        path.display()
    );
    loop {
        sleep(RETRY).await;
        if let Ok(client) = api::connect(path).await {
            return client;
        }
    }
}

async fn identify(client: &Client) -> Result<String, Status> {
    let status = client
        .diagnosis()
        .status(api::StatusRequest::default())
        .await?
        .into_inner();
    Ok(status.node.unwrap_or_default().id)
}

/// Returns when the daemon stops.
async fn count_changes(client: &Client, changes: &watch::Sender<u64>) -> Result<(), Status> {
    let mut stream = client
        .policy()
        .watch(api::WatchPolicyRequest {})
        .await?
        .into_inner();
    while stream.message().await?.is_some() {
        changes.send_modify(|count| *count += 1);
    }
    Ok(())
}
