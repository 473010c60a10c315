//! The objects that people submit. A record names each by its digest, and machines fetch the
//! content from each other.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::{Labels, Sites, Workload, is_default};

/// The name of an object in the whole network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    /// Each kind has its own names.
    pub kind: Kind,
    /// For a workload or service, its name in DNS. Outside the Kubernetes namespace `default`, it
    /// is `NAME--NAMESPACE`.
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
    /// [`Content::Empty`]: a volume that workloads share. It is created on the machine of the first replica that uses it.
    Claim,
    /// [`Content::Empty`]: a Kubernetes service account.
    Account,
    /// [`Content::Empty`]: a Kubernetes disruption budget.
    Budget,
    /// [`Content::Policy`], or [`Content::Empty`] if it restricts nothing.
    Policy,
    /// [`Content::Empty`]: a Kubernetes role. Its rules are in [`Manifest::kubernetes`].
    Role,
    /// [`Content::Empty`]: the binding of such a role.
    RoleBinding,
    /// The same as [`Kind::Role`], without a namespace.
    ClusterRole,
    /// The same as [`Kind::RoleBinding`], without a namespace.
    ClusterRoleBinding,
    /// [`Content::Backup`], named after the claim or the workload whose volumes it copies.
    Backup,
    /// [`Content::Ingress`].
    Ingress,
}

/// One version of an object. Its digest is the SHA-256 of its JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The part that Hopmesh acts on.
    pub content: Content,
    /// State of the Kubernetes API, such as the object as kubectl has sent it. Where they differ,
    /// `content` applies.
    pub kubernetes: Option<serde_json::Value>,
    /// The names that its author could deploy, or `None` for all. Labels connect an object only
    /// with these. The agent sets it for the kinds that [`Kind::has_reach`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reach: Option<BTreeSet<String>>,
    /// See [`Self::origin`]. An edit keeps it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// The command of `hopmesh work` that has defined an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// Any command that has recorded no location.
    Command,
    /// `up` with this Compose file.
    File(Location),
}

/// Where the first Compose file of a project is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Location {
    /// Its absolute path, or only that of its folder if it has one of the default names.
    pub path: String,
    /// The [`work_placement::Offer::disk`] of its machine, which outlasts a new name and new keys.
    pub disk: u64,
    /// The name of that machine, for display only.
    pub machine: String,
}

impl Kind {
    /// Whether such an object acts on others that it does not name, or is selected by its labels.
    pub fn has_reach(self) -> bool {
        matches!(
            self,
            Self::Workload | Self::Service | Self::Policy | Self::Backup
        )
    }
}

impl Manifest {
    /// Where its definition comes from, or `None` for the Kubernetes API.
    pub fn origin(&self) -> Option<&Origin> {
        let mut sent = self.kubernetes.iter().flat_map(|state| state.get("object"));
        let implied = sent.next().is_none().then_some(&Origin::Command);
        self.origin.as_ref().or(implied)
    }

    /// Whether its [`Self::reach`] includes this [`Key::name`].
    pub fn reaches(&self, name: &str) -> bool {
        self.reach.as_ref().is_none_or(|names| names.contains(name))
    }

    /// Its JSON. Each format of workloads has its own tag, because an older agent would ignore some
    /// of the later fields.
    pub fn encode(&self) -> String {
        let text = serde_json::to_string(self).expect("all our maps have text keys");
        match self.later_tag() {
            Some(tag) => text.replacen("workload", &tag, 1),
            None => text,
        }
    }

    /// The reverse of [`Self::encode`].
    ///
    /// # Errors
    /// Also if later fields have an earlier tag. An older agent stores those without checking the
    /// author's grants for them.
    pub fn decode(text: &str) -> serde_json::Result<Self> {
        let manifest: Self = serde_json::from_str(text)?;
        let has_tag = |tag| text.starts_with(&format!(r#"{{"content":{{"{tag}":"#));
        if !manifest.later_tag().is_none_or(has_tag) {
            return Err(serde::de::Error::custom(
                "the manifest has fields of a later format",
            ));
        }
        Ok(manifest)
    }

    /// The tag of a workload that the first agent cannot read.
    fn later_tag(&self) -> Option<String> {
        let Content::Workload(workload) = &self.content else {
            return None;
        };
        let version = workload.version();
        (version > 0).then(|| format!("workload{}", version + 1))
    }
}

/// The part of an object that Hopmesh acts on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Content {
    /// Replicas of a program.
    #[serde(alias = "workload2", alias = "workload3")]
    Workload(Box<Workload>),
    /// Another name for the replicas of the same namespace that have all these labels.
    Service {
        selector: Labels,
        /// The ports of the service, each with the replica's port that it forwards to.
        ports: Vec<(Port, u16)>,
        /// The settings that the first version of the agent ignores.
        #[serde(default, skip_serializing_if = "is_default")]
        options: ServiceOptions,
    },
    /// A Kubernetes network policy. A replica that any policy selects is open only at the ports of
    /// these policies.
    Policy {
        /// It selects the replicas of the same namespace that have all these labels.
        selector: Labels,
        /// `None` stands for all ports.
        ports: Option<Vec<Port>>,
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
    /// The copies of some volumes.
    Backup(Backup),
    /// Names with HTTPS for services of the same namespace.
    Ingress(Sites),
    /// Nothing.
    Empty,
}

/// Where and when volumes are copied. It also covers the volumes that share their machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Backup {
    /// The name of the machine that stores the copies.
    pub machine: String,
    /// The time since which that machine stores them. Earlier copies are elsewhere.
    pub since_unix: u64,
    /// The times of the copies, as in [`crate::Schedule::cron`]. `None` makes no new ones.
    pub cron: Option<String>,
    /// The IANA time zone of `cron`. The default is UTC.
    pub time_zone: Option<String>,
    /// Older copies are deleted, except for the latest one.
    pub keep_s: u64,
    /// restic's password, from which the key of the copies is derived.
    pub password: String,
}

/// How a service is reached. The default is a headless service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceOptions {
    /// Whether replicas reach the service at one address that never changes.
    pub has_cluster_address: bool,
    /// Whether that address exists, and passes all ports on unchanged, like a virtual IP address
    /// in Docker Swarm. An older agent treats such a service as headless.
    #[serde(skip_serializing_if = "is_default")]
    pub has_all_ports: bool,
    /// Whether replicas also count while they are not ready.
    pub includes_unready: bool,
    /// Whether the connections of one client go to the same replica.
    pub has_affinity: bool,
    /// If set, the service is only an alias of this DNS name.
    pub external_name: Option<String>,
    /// Either empty, or one entry for each port of the service.
    pub ports: Vec<PortOptions>,
    /// Further ports that a Compose file publishes unchanged, and that are too many to list.
    #[serde(skip_serializing_if = "is_default")]
    pub ranges: Vec<PortRange>,
}

/// The DNS domain of services, as in Kubernetes.
pub const CLUSTER_DOMAIN: &str = "cluster.local";
/// The [`Key::name`] under which replicas reach the Kubernetes API.
pub const API_SERVICE: &str = "kubernetes";
/// The prefix of all cluster addresses, and its length. It is reserved (RFC 1112), so no mesh or
/// subnet uses it.
pub const CLUSTER_RANGE: (Ipv4Addr, u32) = (Ipv4Addr::new(240, 0, 0, 0), 5);
/// The values of [`PortOptions::node_port`], as in Kubernetes. A deployer cannot take the ports of
/// a machine's own servers.
pub const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;

/// The cluster address of the service with this [`Key::name`]. All versions of the agent must get
/// the same result.
///
/// Two names have the same address with a chance of 1 in 134 million. The agent refuses the second
/// one.
pub fn cluster_address(name: &str) -> Ipv4Addr {
    let (prefix, length) = CLUSTER_RANGE;
    let hash = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    let bits = u32::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"));
    Ipv4Addr::from_bits(prefix.to_bits() | bits >> length)
}

/// Identifies a volume claim by its [`Key::name`] and [`crate::Object::uid`]. An author could copy
/// another claim's `uid`.
pub fn claim_id(name: &str, uid: u64) -> u64 {
    let hash = ring::digest::digest(&ring::digest::SHA256, format!("{name} {uid}").as_bytes());
    u64::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// The details of one port of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortOptions {
    /// Its name in SRV records. It may be empty.
    pub name: String,
    /// If set, the replica's port is the one with this name in [`crate::Template::port_names`].
    pub target_name: Option<String>,
    /// A port at which machines with an offer also accept connections for the service.
    pub node_port: Option<u16>,
}

impl Key {
    /// The name without the namespace, and the namespace.
    pub fn split(name: &str) -> (&str, &str) {
        name.rsplit_once("--").unwrap_or((name, "default"))
    }
}

/// A port at the mesh addresses of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// The port number, at least 1.
    pub number: u16,
    /// Whether the protocol is UDP instead of TCP.
    pub is_udp: bool,
}

/// Consecutive ports of one protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRange {
    /// The port numbers, at least 1.
    pub numbers: RangeInclusive<u16>,
    /// Whether the protocol is UDP instead of TCP.
    pub is_udp: bool,
}

impl PortRange {
    /// Whether a port has its protocol and one of its numbers.
    pub fn contains(&self, port: Port) -> bool {
        self.is_udp == port.is_udp && self.numbers.contains(&port.number)
    }
}

impl From<Port> for PortRange {
    fn from(Port { number, is_udp }: Port) -> Self {
        let numbers = number..=number;
        Self { numbers, is_udp }
    }
}

/// `80`, or `80-89` for several ports, without the protocol.
impl fmt::Display for PortRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.numbers.clone().into_inner() {
            (first, last) if first == last => write!(formatter, "{first}"),
            (first, last) => write!(formatter, "{first}-{last}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_fields_are_refused_under_the_first_tag() {
        let mut workload = Workload::default();
        workload.template.account = Some("admin".into());
        let manifest = Manifest {
            content: Content::Workload(workload.into()),
            kubernetes: None,
            reach: None,
            origin: None,
        };
        assert_eq!(Manifest::decode(&manifest.encode()).unwrap(), manifest);
        Manifest::decode(&manifest.encode().replace("workload2", "workload")).unwrap_err();
    }

    #[test]
    fn a_claim_with_a_copied_uid_has_another_id() {
        assert_ne!(claim_id("data", 7), claim_id("thief", 7));
    }
}
