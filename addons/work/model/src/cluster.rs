//! The whole network, as the agent of any machine shows it to the command line and to kubectl.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{Attach, Content, Key, Labels, Manifest, NodeId, Share, Stream};

/// Reads and changes objects.
#[expect(async_fn_in_trait, reason = "everything runs on one thread")]
pub trait Cluster {
    /// The current state and its changes.
    fn state(&self) -> watch::Receiver<State>;

    /// Checks that this machine may change an object, and that the content is valid. An empty name
    /// stands for any name.
    async fn check(&self, key: &Key, content: Option<&Content>) -> Result<(), Error>;

    /// Replaces an object, or deletes it with `None`. [`Cluster::state`] shows the change when this
    /// returns.
    async fn put(&self, key: &Key, manifest: Option<Manifest>) -> Result<(), Error>;

    /// Makes the holder of a slot replace its replica.
    async fn restart(&self, replica: &Replica) -> Result<(), Error>;

    /// Reads the log of a replica on any machine, or runs a command in it.
    async fn attach(&self, replica: &Replica, request: Attach) -> Result<Stream, Error>;
}

/// A failure, with a sentence that says what to do.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
pub enum Error {
    /// The request is invalid, so a retry cannot succeed.
    #[error("{0}")]
    Invalid(String),
    /// The access policy forbids the request.
    #[error("{0}")]
    Forbidden(String),
    /// The request may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

/// Everything that this machine knows.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    /// The objects that are not deleted, and whose manifests have arrived.
    pub objects: BTreeMap<Key, Object>,
    /// Sorted by workload and ordinal. A vacant slot has one replica without a node. A slot may
    /// briefly have two replicas.
    pub replicas: Vec<Replica>,
    /// The machines that run an agent, by name.
    pub machines: Vec<Machine>,
    /// The domain of the names on the mesh, such as `home.internal`.
    pub domain: String,
}

/// The current version of an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Object {
    /// Its content.
    pub manifest: Manifest,
    /// Grows with each change.
    pub generation: u64,
    /// A random ID. It changes only if the object is deleted and created again.
    pub uid: u64,
    /// The object's creation time.
    pub created_unix: u64,
    /// The name of the node that has signed this version.
    pub author: String,
}

/// One copy of a workload.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Replica {
    /// The name of the workload.
    pub workload: String,
    /// The slot, from 0. During a rollout, there may be more slots than the workload has replicas.
    pub ordinal: u32,
    /// The name of its machine.
    pub node: Option<String>,
    /// Its state.
    pub phase: Phase,
    /// Whether the replica runs the current template.
    pub is_current: bool,
    /// Whether all its processes run, even if it is not ready.
    pub is_running: bool,
    /// Its mesh addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The replica's creation time.
    pub started_unix: u64,
    /// How often the replica's processes have ended.
    pub restarts: u32,
    /// Why the replica is not ready, as a sentence.
    pub problem: Option<String>,
    /// The [`crate::Workload::revision`] that it runs.
    pub revision: u64,
    /// The digest of each container's image, as `sha256:…`, or an empty text if it has none. It may
    /// be shorter than the list of containers.
    pub digests: Vec<String>,
    /// The exit code of a job's replica that has ended.
    pub exit_code: Option<u8>,
    /// The time at which a job's replica has ended, or 0.
    pub finished_unix: u64,
}

/// The UID of a replica in the Kubernetes API. A replacement has the same name, so clients
/// recognise it by its UID.
pub fn pod_uid(workload_uid: u64, ordinal: u32, started_unix: u64) -> String {
    let mut uid = format!(
        "{workload_uid:016x}{:016x}",
        started_unix << 32 | (u64::from(ordinal) + 1)
    );
    [20, 16, 12, 8]
        .into_iter()
        .for_each(|index| uid.insert(index, '-'));
    uid
}

/// The state of a [`Replica`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The replica has no machine yet.
    #[default]
    Pending,
    /// The replica is not healthy yet.
    Starting,
    /// The replica runs and is healthy.
    Ready,
    /// The replica cannot start, or keeps exiting.
    Failing,
    /// The replica is no longer wanted.
    Stopping,
    /// The replica's machine is silent, but still holds the slot.
    Lost,
    /// The replica of a job has succeeded.
    Succeeded,
    /// The job has failed, and is not tried again.
    Failed,
}

/// A machine with an agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The name of its node.
    pub name: String,
    pub id: NodeId,
    /// Its mesh addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// Absent if the machine runs no workloads.
    pub offer: Option<Offer>,
    /// Whether the machine renews its lease.
    pub is_alive: bool,
    /// Its processor as Kubernetes names it, such as `amd64`. It is empty without an offer, or with
    /// an older agent.
    pub architecture: String,
    /// The [`crate::claim_id`] of each [`crate::Kind::Claim`] whose volume is on this machine.
    pub claims: Vec<u64>,
}

/// The share of a machine that its owner contributes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Memory for all replicas together.
    pub memory_bytes: u64,
    /// CPU time for all replicas together, in thousandths of a core.
    pub millicpus: u32,
    /// Disk space for all volumes, temporary files and pulled images. Older offers have 0, which
    /// means all but the last GiB of the disk. The value is not published, so it is also 0 for
    /// other machines.
    #[serde(default)]
    pub disk_bytes: u64,
    /// Whether that space is a file system of its own, so that the kernel caps it. The value is not
    /// published either.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_disk_reserved: bool,
    /// Whether the owner wants no such file system. Otherwise, each new offer tries to get one.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_reservation_declined: bool,
    /// The labels that the selectors of workloads match.
    pub labels: Labels,
    /// How replicas reach the internet. The value is not published, so other machines have the
    /// default.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub internet: Internet,
    /// The parts of the machine that root has offered. The runner keeps them, and ignores this
    /// copy.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub shares: BTreeSet<Share>,
}

/// How the replicas of a machine reach the internet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Internet {
    /// Only if the machine uses an exit or is one. Older offers have this value.
    #[default]
    ThroughExit,
    /// Through the machine's exit if it uses one, or else through its own network.
    Direct,
    /// Not at all.
    Denied,
}
