//! The conditions under which a pod may run: `admit`, start, `hold`, stop, `release`. Every call
//! can be cancelled.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use tokio::sync::watch;
use tokio::time::sleep;
use work_model::{Pod, Replica, State};
use work_placement::limits::{FENCE_MARGIN_MS, LOCK_INTERVAL_MS, LOCK_TTL_MS};
use work_placement::{Founder, Head};

use crate::client::{Client, Lock};
use crate::limits::{ENDPOINTS_MAX, RETRY};
use crate::member::{self, Repair};
use crate::template::{CLIENT_PORT, PEER_PORT, SUFFIX};
use crate::{now_ms, owner};

/// A slot on this machine.
#[derive(Debug, Clone)]
pub struct Assignment {
    /// The name of the workload, such as `db` or `db-etcd`.
    pub workload: String,
    /// The number of the slot.
    pub ordinal: u32,
    /// The head of the workload, or of its [`owner`].
    pub head: Head,
    /// Whether the replica needs a lock.
    pub is_exclusive: bool,
    /// This machine, as the head would list it.
    pub machine: Founder,
    /// The DNS domain of the network.
    pub domain: String,
    /// The state directory in which [`Founder::disk`] is stored.
    pub directory: PathBuf,
    /// Lists the members with their addresses. A member that needs a successor is in the phase
    /// `Stopping`.
    pub state: watch::Receiver<State>,
}

/// Decides when one pod may run.
pub struct Guard {
    assignment: Assignment,
    lock: Lock,
    /// The connection of the last successful renewal.
    client: Option<Client>,
}

impl Guard {
    /// Creates a guard without connecting to etcd.
    pub fn new(assignment: Assignment) -> Self {
        let lock = Lock::new(&format!("slots/{}", assignment.ordinal), &assignment);
        Self {
            assignment,
            lock,
            client: None,
        }
    }

    /// Waits until the pod may start, and completes its environment and its fence. `report` gets
    /// each new reason for waiting.
    pub async fn admit(&mut self, pod: &mut Pod, report: impl Fn(&str)) {
        let mut repair = Repair::new(&self.assignment);
        let mut logged = String::new();
        while let Err(error) = self.try_admit(pod, &mut repair).await {
            if logged != error.to_string() {
                logged = error.to_string();
                report(&logged);
                tracing::info!("{} waits: {error:#}", pod.name);
            }
            sleep(RETRY).await;
        }
    }

    /// Keeps the pod's right to run, and passes each new fence to `extend`. Returns the reason when
    /// the pod must be stopped and admitted again.
    pub async fn hold(&mut self, mut extend: impl AsyncFnMut(u64) -> Result<()>) -> String {
        if self.assignment.is_member() {
            return member::supervise(&self.assignment).await;
        } else if !self.assignment.is_exclusive {
            return std::future::pending().await;
        }
        // The runtime enforces the fence. This copy only ends the attempts.
        let mut fence_ms = now_ms() + LOCK_TTL_MS - FENCE_MARGIN_MS;
        loop {
            let renewal = match self.acquire().await {
                Ok(next_ms) => extend(next_ms).await.map(|()| fence_ms = next_ms),
                Err(error) => Err(error),
            };
            match renewal {
                Ok(()) => sleep(Duration::from_millis(LOCK_INTERVAL_MS)).await,
                Err(error) if now_ms() >= fence_ms => {
                    return format!("it has lost its lock: {error}");
                }
                Err(_) => sleep(RETRY).await,
            }
        }
    }

    /// Releases the lock, so that a successor can start at once. Call this only after the pod's
    /// processes have ended.
    pub async fn release(&mut self) {
        if let Some(mut client) = self.client.take() {
            self.lock.release(&mut client).await;
        }
    }

    async fn try_admit(&mut self, pod: &mut Pod, repair: &mut Repair) -> Result<()> {
        if self.assignment.is_exclusive {
            pod.fence_ms = Some(self.acquire().await?);
        }
        let variables = if self.assignment.is_member() {
            member::admit(&self.assignment, repair).await?
        } else {
            self.assignment
                .endpoints()
                .map(|urls| ("ETCD_ENDPOINTS".to_owned(), urls))
                .into_iter()
                .collect()
        };
        for container in &mut pod.containers {
            container.environment.extend(variables.clone());
        }
        Ok(())
    }

    async fn acquire(&mut self) -> Result<u64> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => self.assignment.connect(|_| true).await?,
        };
        let fence_ms = self.lock.acquire(&mut client).await?;
        self.client = Some(client);
        Ok(fence_ms)
    }
}

impl Assignment {
    fn is_member(&self) -> bool {
        self.workload.ends_with(SUFFIX)
    }

    /// The URLs for clients. They name slots, so they stay valid when a member is replaced.
    fn endpoints(&self) -> Option<String> {
        let urls: Vec<_> = (0..)
            .zip(&self.head.founders)
            .map(|(ordinal, _)| self.client_url(ordinal))
            .collect();
        (!urls.is_empty()).then(|| urls.join(","))
    }

    pub(crate) fn client_url(&self, ordinal: u32) -> String {
        format!(
            "http://{ordinal}.{}{SUFFIX}.{}:{CLIENT_PORT}",
            owner(&self.workload),
            self.domain
        )
    }

    /// The peer URL of a member. It names a pod on one machine, regardless of the pod's address and
    /// health.
    pub(crate) fn peer_url(&self, ordinal: u32, node_name: &str) -> String {
        format!(
            "http://{}-{ordinal}.{node_name}.{}:{PEER_PORT}",
            self.workload, self.domain
        )
    }

    pub(crate) fn own_url(&self) -> String {
        self.peer_url(self.ordinal, &self.machine.name)
    }

    /// Whether a pod of this etcd has this peer URL.
    pub(crate) fn is_at(&self, pod: &Replica, url: &str) -> bool {
        pod.workload == self.workload
            && pod
                .node
                .as_ref()
                .is_some_and(|node| self.peer_url(pod.ordinal, node) == url)
    }

    /// Connects to one of the wanted members.
    pub(crate) async fn connect(&self, is_wanted: impl Fn(&Replica) -> bool) -> Result<Client> {
        let name = format!("{}{SUFFIX}", owner(&self.workload));
        let address = |pod: &Replica| {
            pod.addresses
                .first()
                .copied()
                .filter(|_| pod.workload == name && is_wanted(pod))
        };
        let addresses: Vec<_> = self
            .state
            .borrow()
            .replicas
            .iter()
            .filter_map(address)
            .take(ENDPOINTS_MAX)
            .collect();
        Client::connect(&addresses, self.head.uid).await
    }
}
