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
    /// [`Content::Data`] that only its readers and the machines that may need it receive.
    Secret,
    /// [`Content::Empty`]: a Kubernetes namespace.
    Namespace,
    /// [`Content::Node`], named after the node.
    Node,
}

/// One version of an object. Its digest is the SHA-256 of its JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The part that has an effect.
    pub content: Content,
    /// State of the Kubernetes API, such as the object as kubectl has sent it. Where they differ, `content` applies.
    pub kubernetes: Option<serde_json::Value>,
}

/// The effect of an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Content {
    /// Replicas of a program.
    Workload(Box<Workload>),
    /// Another name for the replicas of the same namespace that have all these labels.
    Service {
        /// The labels.
        selector: Labels,
        /// The ports of the name, each with the replica's port that it leads to.
        ports: Vec<(Port, u16)>,
    },
    /// Values in base64, by key.
    Data(BTreeMap<String, String>),
    /// Settings for a machine that others may make.
    Node {
        /// Whether it takes no new replicas.
        is_cordoned: bool,
        /// Whether it also hands over those that it has.
        is_drained: bool,
        /// Added to the labels of its offer.
        labels: Labels,
    },
    /// Nothing.
    Empty,
}

/// A program, and how many copies of it run where.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Workload {
    /// The number of slots.
    pub replicas: u32,
    /// A change of it replaces the replicas, one at a time.
    pub template: Template,
    /// Labels that a machine must have. Each has the label `node` with its name.
    pub selector: Labels,
    /// Time for which a silent machine keeps its slots.
    pub grace_s: u32,
    /// Whether a slot must never run twice. This needs `etcd_members`.
    pub is_exclusive: bool,
    /// The size of its own etcd: 0, 3 or 5.
    pub etcd_members: u32,
}

/// One replica.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Template {
    /// At least one. They share the replica's network namespace.
    pub containers: Vec<Container>,
    /// The first one is published under the workload's name.
    pub ports: Vec<Port>,
    /// `none`, `tcp` or `http:PATH`, for the first port. Empty means `tcp` if that is a TCP port.
    pub health: String,
    /// For the selectors of services.
    pub labels: Labels,
    /// Without any effect, except that a change restarts the replicas.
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
    /// Reserved, and the limit. 0 reserves a small default, and leaves only the limit of the offer.
    pub memory_bytes: u64,
    /// The same, in thousandths of a core.
    pub millicpus: u32,
}

/// Values from a config map or secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Import {
    /// The object.
    pub from: Key,
    /// One of its keys. If absent, all keys are imported, each appended to `to`.
    pub key: Option<String>,
    /// An absolute path for a file, or else the name of a variable.
    pub to: String,
    /// Whether the replica starts without it.
    pub is_optional: bool,
}

/// A directory of a replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Volume {
    /// One DNS label. Containers that use the same name share the directory.
    pub name: String,
    /// Whether it outlives the replica. Then its slot stays on that machine.
    pub is_persistent: bool,
}

/// A port at the mesh addresses of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// From 1.
    pub number: u16,
    /// UDP instead of TCP.
    pub is_udp: bool,
}
