//! A container: its program, data, rights and probes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Key, Share, is_default};

/// The capabilities that a container with an image can have, in its user namespace. It has all of
/// them by default.
pub const CAPABILITIES: [&str; 11] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The resource limits that a container may set, as Docker names them.
pub const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

/// One process of a replica.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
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
    /// Private directories, by absolute path as the process sees them. They never expose a
    /// directory of the machine: only `folders` do.
    pub volumes: BTreeMap<String, Volume>,
    /// The memory limit. With 0, only the offer's limit applies.
    pub memory_bytes: u64,
    /// The CPU limit, in thousandths of a core. 0 works as for `memory_bytes`.
    pub millicpus: u32,
    /// The memory that placement reserves. The default is the limit, or else a small amount.
    #[serde(skip_serializing_if = "is_default")]
    pub memory_request_bytes: Option<u64>,
    /// The same for CPU time.
    #[serde(skip_serializing_if = "is_default")]
    pub millicpus_request: Option<u32>,
    /// When the container runs. Containers that are not [`Role::Main`] start in the order of the
    /// list.
    #[serde(skip_serializing_if = "is_default")]
    pub role: Role,
    /// When the image is pulled.
    #[serde(skip_serializing_if = "is_default")]
    pub pull: Pull,
    /// Facts about the replica, by the name of a variable or the absolute path of a file. The agent
    /// adds them to `environment` and `files`.
    #[serde(skip_serializing_if = "is_default")]
    pub facts: BTreeMap<String, Fact>,
    /// Variables whose values contain `$(NAME)` or `$$`. The agent expands them in this order,
    /// after imports and facts.
    #[serde(skip_serializing_if = "is_default")]
    pub expansions: Vec<(String, String)>,
    /// Whether the agent also expands `command` and `arguments`.
    #[serde(skip_serializing_if = "is_default")]
    pub expands_command: bool,
    /// Read-only directories that contain only their `files`, and so hide the content of the image.
    #[serde(skip_serializing_if = "is_default")]
    pub directories: BTreeSet<String>,
    /// Permission bits for `files`, by the path of a file or of its directory. The longest match
    /// applies.
    #[serde(skip_serializing_if = "is_default")]
    pub modes: BTreeMap<String, u32>,
    /// The user and the rights of the processes.
    #[serde(skip_serializing_if = "is_default")]
    pub security: Security,
    /// The other probes wait until this one has passed. If it fails, the container is restarted.
    #[serde(skip_serializing_if = "is_default")]
    pub startup: Option<Probe>,
    /// While this probe fails, the replica is not ready.
    #[serde(skip_serializing_if = "is_default")]
    pub readiness: Option<Probe>,
    /// If this probe fails, the container is restarted.
    #[serde(skip_serializing_if = "is_default")]
    pub liveness: Option<Probe>,
    /// Runs after the start. If it fails, the container is restarted.
    #[serde(skip_serializing_if = "is_default")]
    pub post_start: Option<Handler>,
    /// Runs before SIGTERM, within the grace period.
    #[serde(skip_serializing_if = "is_default")]
    pub pre_stop: Option<Handler>,
    /// The standard input of the main process.
    #[serde(skip_serializing_if = "is_default")]
    pub input: Input,
    /// Whether the main process has a terminal.
    #[serde(skip_serializing_if = "is_default")]
    pub has_terminal: bool,
    /// Whether a small init process is the parent of the main one. It passes signals on, and reaps
    /// orphans.
    #[serde(skip_serializing_if = "is_default")]
    pub has_init: bool,
    /// The number of the signal that asks the main process to end. The default is the image's.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_signal: Option<u8>,
    /// Soft and hard resource limits, by their names in Docker such as `nofile`. `u64::MAX` means
    /// unlimited. The machine lowers them to what its offer allows.
    #[serde(skip_serializing_if = "is_default")]
    pub ulimits: BTreeMap<String, (u64, u64)>,
    /// Whether the image's `HEALTHCHECK` is the readiness probe.
    #[serde(skip_serializing_if = "is_default")]
    pub has_image_probe: bool,
    /// Folders and files of the machine, by absolute path as the process sees them.
    #[serde(skip_serializing_if = "is_default")]
    pub folders: BTreeMap<String, Folder>,
    /// The paths of devices on the machine, by their paths in the container. Both lie in `/dev`.
    #[serde(skip_serializing_if = "is_default")]
    pub devices: BTreeMap<String, String>,
    /// Whether the container uses the machine's network instead of the replica's.
    #[serde(skip_serializing_if = "is_default")]
    pub has_host_network: bool,
}

/// A folder or file of the machine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Folder {
    /// Its absolute path on the machine.
    pub path: String,
    /// Whether the container cannot change it.
    pub is_read_only: bool,
}

impl Folder {
    /// What its machine must offer.
    pub fn share(&self) -> Share {
        if self.is_read_only {
            Share::ReadOnlyFolder(self.path.clone())
        } else {
            Share::Folder(self.path.clone())
        }
    }
}

impl Container {
    /// What its machine must offer explicitly.
    pub fn shares(&self) -> impl Iterator<Item = Share> {
        let folders = self.folders.values().map(Folder::share);
        let devices = self.devices.values().cloned().map(Share::Device);
        let network = self.has_host_network.then_some(Share::HostNetwork);
        folders.chain(devices).chain(network)
    }

    /// Whether it needs format 2 of manifests. These fields all need an image.
    pub fn has_fields_of_format_2(&self) -> bool {
        self.has_init
            || self.stop_signal.is_some()
            || !self.ulimits.is_empty()
            || self.has_image_probe
            || self.shares().next().is_some()
    }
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
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Volume {
    /// One DNS label. Containers that use the same name share the directory.
    pub name: String,
    /// Whether the volume outlives the replica. If so, the slot stays on that machine.
    pub is_persistent: bool,
    /// In a manifest, the name of a [`crate::Kind::Claim`] whose directory is used. `name` and
    /// `is_persistent` are then ignored. For the runtime, the agent replaces it with the DNS label
    /// under which that directory is stored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub claim: Option<String>,
    /// A relative path in the volume. Only that directory is mounted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sub_path: Option<String>,
    /// Whether the container cannot change the volume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_read_only: bool,
    /// Whether a volume that is not persistent is kept in memory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_memory: bool,
    /// Whether an empty volume gets the files that the image has at its path, as in Docker.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_seeded: bool,
}

impl Volume {
    /// A persistent volume that is named after its path, so it keeps its data when others are
    /// added. The name may be empty or too long.
    pub fn at(path: &str) -> Self {
        let name = path
            .to_lowercase()
            .replace(|character: char| !character.is_ascii_alphanumeric(), "-");
        Self {
            name: name.trim_matches('-').into(),
            is_persistent: true,
            ..Self::default()
        }
    }
}

/// When a container runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// After all others have succeeded or started.
    #[default]
    Main,
    /// It must succeed before the next one starts.
    Init,
    /// It must have started before the next one starts, and runs until the main containers have
    /// ended.
    Sidecar,
}

/// When an image is pulled. A tag is resolved once for each rollout.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pull {
    /// The image must be in the machine's store.
    Never,
    /// Only if the machine's store lacks it.
    Missing,
    /// The registry is asked. If that fails, the image in the machine's store is used.
    #[default]
    Newer,
    /// The registry must answer.
    Always,
}

/// A value that is known only when a replica starts (Kubernetes' downward API).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fact {
    /// `NAME-ORDINAL`, without the namespace.
    PodName,
    /// The result of [`crate::pod_uid`].
    PodUid,
    /// The number of the slot.
    Ordinal,
    /// The replica's IPv4 address.
    PodAddress,
    /// All its addresses, separated by commas.
    PodAddresses,
    /// The name of the machine.
    NodeName,
    /// The machine's IPv4 address on the mesh.
    NodeAddress,
    /// The machine's offered memory in units of this many bytes, rounded up.
    OfferedMemory(u64),
    /// The machine's offered CPU time in units of this many thousandths of a core, rounded up.
    OfferedCpu(u32),
}

/// The user and the rights of a container. IDs are those inside its user namespace.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Security {
    /// The user ID. The default is the image's.
    pub user: Option<u32>,
    /// The group ID. The default is the image's.
    pub group: Option<u32>,
    /// `USER[:GROUP]`, as numbers or as names of the image. It replaces the image's default.
    #[serde(skip_serializing_if = "is_default")]
    pub account: Option<String>,
    /// Supplementary groups.
    pub groups: Vec<u32>,
    /// A supplementary group that also owns the volumes and files.
    pub volume_group: Option<u32>,
    /// Whether the container fails instead of running as root.
    pub refuses_root: bool,
    /// Whether the container cannot change its copy of the image.
    pub is_read_only: bool,
    /// Capabilities without `CAP_`, or `ALL`, that the container loses.
    pub dropped: BTreeSet<String>,
    /// Capabilities that it keeps although they are dropped. The runtime refuses those that no
    /// container may have.
    pub added: BTreeSet<String>,
}

/// A periodic check of a container, as in Kubernetes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Probe {
    pub handler: Handler,
    /// Time from the container's start to the first check.
    pub delay_s: u32,
    /// Time between two checks.
    pub period_s: u32,
    /// A check fails after this time.
    pub timeout_s: u32,
    /// The probe passes after this many successes in a row.
    pub successes: u32,
    /// The probe fails after this many failures in a row.
    pub failures: u32,
}

/// The action of a probe or hook. Ports are those of the replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Handler {
    /// A command in the container, which must exit with 0.
    Exec(Vec<String>),
    /// A TCP port, which must accept a connection.
    Tcp(u16),
    /// A GET request, which must get a status from 200 to 399.
    Http {
        /// The TCP port.
        port: u16,
        /// The path and the query, starting with `/`.
        path: String,
        /// Further headers.
        headers: Vec<(String, String)>,
        /// Whether to use TLS. The certificate is not verified.
        is_tls: bool,
    },
    /// A call of `grpc.health.v1.Health/Check`, which must answer `SERVING`.
    Grpc {
        /// The TCP port.
        port: u16,
        /// The name of the service, which may be empty.
        service: String,
    },
    /// A pause of this many seconds.
    Sleep(u32),
}

/// The standard input of a container's main process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Input {
    /// It is empty.
    #[default]
    Closed,
    /// It stays open for [`crate::Attach::Main`].
    Open,
    /// It closes when the first client's input ends.
    Once,
}
