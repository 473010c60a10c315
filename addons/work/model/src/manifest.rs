//! The objects that people submit. A record names each by its digest, and machines fetch the content from each other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Labels;

/// The name of an object in the whole network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    /// Each kind has its own names.
    pub kind: Kind,
    /// For a workload or service, its name in DNS. Outside the Kubernetes namespace `default`, it is `NAME--NAMESPACE`.
    pub name: String,
}

/// The kind of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// [`Content::Workload`].
    Workload,
    /// [`Content::Service`].
    Service,
    /// [`Content::Data`].
    ConfigMap,
    /// [`Content::Data`] that is sent only to its readers and to the machines that may need it.
    Secret,
    /// [`Content::Empty`]: a Kubernetes namespace.
    Namespace,
    /// [`Content::Node`], named after the node.
    Node,
}

/// One version of an object. Its digest is the SHA-256 of its JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The part that Hopmesh acts on.
    pub content: Content,
    /// State of the Kubernetes API, such as the object as kubectl has sent it. Where they differ, `content` applies.
    pub kubernetes: Option<serde_json::Value>,
}

/// The part of an object that Hopmesh acts on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Content {
    /// Replicas of a program.
    Workload(Box<Workload>),
    /// Another name for the replicas of the same namespace that have all these labels.
    Service {
        /// The labels.
        selector: Labels,
        /// The ports of the service, each with the replica's port that it forwards to.
        ports: Vec<(Port, u16)>,
    },
    /// Values in base64, by key.
    Data(BTreeMap<String, String>),
    /// Settings of a machine that other machines may change.
    Node {
        /// Whether the machine takes no new replicas.
        is_cordoned: bool,
        /// Whether the machine also hands over its current replicas.
        is_drained: bool,
        /// Labels that are added to those of the machine's offer.
        labels: Labels,
    },
    /// Nothing.
    Empty,
}

/// A program, its number of replicas, and the rules for placing them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Workload {
    /// The number of slots.
    pub replicas: u32,
    /// Changing the template replaces the replicas, one at a time.
    pub template: Template,
    /// Labels that a machine must have. Every machine has the label `node`, whose value is its name.
    pub selector: Labels,
    /// Time for which a silent machine keeps its slots.
    pub grace_s: u32,
    /// Whether a slot must never run twice. This needs `etcd_members`.
    pub is_exclusive: bool,
    /// The size of the workload's own etcd: 0, 3 or 5.
    pub etcd_members: u32,
}

/// The definition of one replica.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Template {
    /// At least one container. All containers share the replica's network namespace.
    pub containers: Vec<Container>,
    /// The first port is published under the workload's name.
    pub ports: Vec<Port>,
    /// `none`, `tcp` or `http:PATH`, for the first port. Empty means `tcp` if that is a TCP port.
    pub health: String,
    /// The labels that the selectors of services match.
    pub labels: Labels,
    /// Annotations have no effect, except that changing them restarts the replicas.
    pub annotations: Labels,
    /// If set, the first container's command runs once for each message that matches this MQTT filter.
    pub topic: Option<String>,
}

/// One process of a replica, which is restarted when it ends.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Container {
    /// One DNS label.
    pub name: String,
    /// With an image, podman runs the replica. Otherwise systemd runs a program of the machine.
    pub image: Option<String>,
    /// The program and its first arguments; empty for the entry point of the image.
    pub command: Vec<String>,
    /// Further arguments.
    pub arguments: Vec<String>,
    /// The working directory.
    pub directory: Option<String>,
    /// Environment variables.
    pub environment: BTreeMap<String, String>,
    /// Read-only files by absolute path, in base64.
    pub files: BTreeMap<String, String>,
    /// The agent adds these to `environment` and `files` before a start.
    pub imports: Vec<Import>,
    /// Private directories, by absolute path as the process sees them. They never expose a directory of the machine.
    pub volumes: BTreeMap<String, Volume>,
    /// The memory reservation and limit. With 0, a small default is reserved and only the offer's limit
    /// applies.
    pub memory_bytes: u64,
    /// The CPU reservation and limit, in thousandths of a core. 0 works as for `memory_bytes`.
    pub millicpus: u32,
}

/// Values from a config map or secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Import {
    /// The config map or secret.
    pub from: Key,
    /// The key to import. If absent, all keys are imported, each appended to `to`.
    pub key: Option<String>,
    /// An absolute path for a file, or else the name of a variable.
    pub to: String,
    /// Whether the replica may start if the value is missing.
    pub is_optional: bool,
}

/// A directory of a replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Volume {
    /// One DNS label. Containers that use the same name share the directory.
    pub name: String,
    /// Whether the volume outlives the replica. If so, the slot stays on that machine.
    pub is_persistent: bool,
}

/// A port at the mesh addresses of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// The port number, at least 1.
    pub number: u16,
    /// Whether the protocol is UDP instead of TCP.
    pub is_udp: bool,
}
