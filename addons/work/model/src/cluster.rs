//! The whole network, as the agent of any machine shows it to the command line and to kubectl.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{Attach, Key, Labels, Manifest, NodeId, Stream};

/// Reads and changes objects.
#[expect(async_fn_in_trait, reason = "everything runs on one thread")]
pub trait Cluster {
    /// The current state and its changes.
    fn state(&self) -> watch::Receiver<State>;

    /// Replaces an object, or deletes it with `None`. [`Cluster::state`] shows the change when this returns.
    async fn put(&self, key: &Key, manifest: Option<Manifest>) -> Result<(), Error>;

    /// Makes the holder of a slot replace its replica.
    async fn restart(&self, replica: &Replica) -> Result<(), Error>;

    /// Reads the log of a replica on any machine, or runs a command in it.
    async fn attach(&self, replica: &Replica, request: Attach) -> Result<Stream, Error>;
}

/// A failure, with a sentence that says what to do.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
pub enum Error {
    /// The request would fail at any time.
    #[error("{0}")]
    Invalid(String),
    /// The access policy forbids it.
    #[error("{0}")]
    Forbidden(String),
    /// It may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

/// Everything that this machine knows.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    /// The objects that are not deleted, and whose manifests have arrived.
    pub objects: BTreeMap<Key, Object>,
    /// By workload and ordinal. A slot without a holder has one without a node. A slot may briefly have two.
    pub replicas: Vec<Replica>,
    /// The machines that run an agent, by name.
    pub machines: Vec<Machine>,
}

/// The current version of an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Object {
    /// Its content.
    pub manifest: Manifest,
    /// Grows with each change.
    pub generation: u64,
    /// Random. It changes only if the object is deleted and created again.
    pub uid: u64,
    /// When it was created.
    pub created_unix: u64,
    /// The name of the node that has signed this version.
    pub author: String,
}

/// One copy of a workload.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Replica {
    /// The name of the workload.
    pub workload: String,
    /// The slot, from 0.
    pub ordinal: u32,
    /// The name of its machine.
    pub node: Option<String>,
    /// Its state.
    pub phase: Phase,
    /// Whether it runs the current template.
    pub is_current: bool,
    /// Its mesh addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// When it was created.
    pub started_unix: u64,
    /// How often its processes have ended.
    pub restarts: u32,
    /// Why it is not ready, as a sentence.
    pub problem: Option<String>,
}

/// The state of a [`Replica`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// It has no machine yet.
    #[default]
    Pending,
    /// It is not healthy yet.
    Starting,
    /// It runs and is healthy.
    Ready,
    /// It cannot start, or keeps ending.
    Failing,
    /// It is no longer wanted.
    Stopping,
    /// Its machine is silent, and still has the slot.
    Lost,
}

/// A machine with an agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The name of its node.
    pub name: String,
    /// The ID of its node.
    pub id: NodeId,
    /// Its mesh addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// Absent if it runs no workloads.
    pub offer: Option<Offer>,
    /// Whether it renews its lease.
    pub is_alive: bool,
}

/// The share of a machine that its owner contributes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// For all replicas together.
    pub memory_bytes: u64,
    /// The same, in thousandths of a core.
    pub millicpus: u32,
    /// The same, for volumes, temporary files and pulled images. Older offers have 0, which stands for all but the last
    /// GiB of the disk. It is not published, so it is also 0 for other machines.
    #[serde(default)]
    pub disk_bytes: u64,
    /// For the selectors of workloads.
    pub labels: Labels,
}
