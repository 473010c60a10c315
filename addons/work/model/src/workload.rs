//! A workload: its replicas, and the rules for placing and replacing them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{Container, Key, Labels, Port, is_default};

/// The annotation that keeps the replicas of a template from the internet, whatever its value.
pub const NO_INTERNET: &str = "hopmesh/no-internet";

/// A program, its number of replicas, and the rules for placing them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Workload {
    /// The number of slots. For a job, it is the number of completions. Daemons and scheduled jobs
    /// ignore it.
    pub replicas: u32,
    /// Changing the template replaces the replicas.
    pub template: Template,
    /// Labels that a machine must have. Every machine has the label `node`, whose value is its
    /// name.
    pub selector: Labels,
    /// Time for which a silent machine keeps its slots.
    pub grace_s: u32,
    /// Whether a slot must never run twice. This needs `etcd_members`.
    pub is_exclusive: bool,
    /// The size of the workload's own etcd: 0, 3 or 5.
    pub etcd_members: u32,
    /// How many replicas there are, and whether they end.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mode: Mode,
    /// How a new template replaces the replicas. The default starts new replicas first if a machine
    /// has room for them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub strategy: Option<Strategy>,
    /// Time for which a new replica must be ready before a rollout continues.
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_ready_s: u32,
    /// Whether a replica starts only when all lower ordinals are ready.
    #[serde(default, skip_serializing_if = "is_default")]
    pub starts_in_order: bool,
    /// Whether a machine runs at most one replica.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_one_per_machine: bool,
    /// The conditions that other workloads must meet before a replica is placed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dependencies: Vec<Dependency>,
    /// The names of volume claims that it does not mount, but that share a machine with its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub companions: BTreeSet<String>,
    /// The images that `hopmesh work pull` has fetched for the next `up`, as `IMAGE@DIGEST`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pulled: Vec<String>,
}

/// The definition of one replica.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Template {
    /// At least one container. The first has [`crate::Role::Main`]. All containers share the
    /// replica's network namespace.
    pub containers: Vec<Container>,
    /// The first port is published under the workload's name.
    pub ports: Vec<Port>,
    /// `none`, `tcp` or `http:PATH`, for the first port. Empty means `tcp` if that is a TCP port.
    pub health: String,
    /// The labels that the selectors of services match.
    pub labels: Labels,
    /// Changing an annotation restarts the replicas. Only two have another effect:
    /// `networkservicemesh.io` asks for wires, and [`NO_INTERNET`] closes the internet.
    pub annotations: Labels,
    /// If set, the first container's command runs once for each message that matches this MQTT
    /// filter.
    pub topic: Option<String>,
    /// The ports that services can refer to by name.
    #[serde(skip_serializing_if = "is_default")]
    pub port_names: BTreeMap<String, u16>,
    /// The host name of every replica. The default is `NAME-ORDINAL`, without the namespace.
    #[serde(skip_serializing_if = "is_default")]
    pub hostname: Option<String>,
    /// The service under which each replica has the name `HOSTNAME.SUBDOMAIN`.
    #[serde(skip_serializing_if = "is_default")]
    pub subdomain: Option<String>,
    /// Additions to `/etc/resolv.conf` and `/etc/hosts`.
    #[serde(skip_serializing_if = "is_default")]
    pub resolver: Resolver,
    /// Secrets with logins for registries, in the key `.dockerconfigjson` or `.dockercfg`. They may
    /// be missing.
    #[serde(skip_serializing_if = "is_default")]
    pub pull_secrets: Vec<Key>,
    /// The [`Key::name`] of its Kubernetes service account.
    #[serde(skip_serializing_if = "is_default")]
    pub account: Option<String>,
    /// Whether the replicas can read the Kubernetes API, with the roles of that account.
    #[serde(skip_serializing_if = "is_default")]
    pub has_token: bool,
    /// Time between the request to stop and SIGKILL. The default is 10 s.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_grace_s: Option<u32>,
    /// Whether the containers get variables such as `REDIS_SERVICE_HOST` for the services of their
    /// namespace.
    #[serde(skip_serializing_if = "is_default")]
    pub has_service_links: bool,
}

/// How many replicas a workload has, and whether they end.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// [`Workload::replicas`] copies that run until they are stopped.
    #[default]
    Replicated,
    /// One replica on each machine that can run it.
    Daemon,
    /// Each slot runs until it has succeeded.
    Job(Job),
    /// A job with one replica for each time of a schedule. The ordinal is that time, in minutes
    /// since 1970.
    Scheduled(Job, Schedule),
}

/// The rules for replicas that end.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Job {
    /// Replicas that run at a time. With 0, the job is suspended.
    pub parallelism: u32,
    /// [`Restart::OnFailure`] restarts a failed container. With [`Restart::Never`], the whole
    /// replica starts again.
    pub restart: Restart,
    /// The job fails when its replicas have failed more often than this.
    pub failures_max: u32,
    /// The job, or a scheduled run, fails this long after its first start.
    pub deadline_s: Option<u32>,
    /// The job is deleted this long after its end.
    pub ttl_s: Option<u32>,
}

/// When a container that has ended starts again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Restart {
    /// After every end.
    #[default]
    Always,
    /// After an exit code other than 0.
    OnFailure,
    /// It does not.
    Never,
}

/// The times at which a job runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Schedule {
    /// Five fields as in crontab(5), or a macro such as `@daily`.
    pub cron: String,
    /// An IANA time zone such as `Europe/Berlin`. The default is UTC.
    pub time_zone: Option<String>,
    /// What happens if the previous run has not ended.
    pub concurrency: Concurrency,
    /// A run that could not start for this long is skipped.
    pub start_deadline_s: Option<u32>,
    /// Whether no new runs start.
    pub is_suspended: bool,
    /// The number of successful runs that are kept.
    pub successes_kept: u32,
    /// The number of failed runs that are kept.
    pub failures_kept: u32,
}

/// What happens if a run is due while the previous one has not ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Concurrency {
    /// Both run.
    #[default]
    Allow,
    /// The new run waits.
    Forbid,
    /// The previous run is stopped.
    Replace,
}

/// How a new template replaces the replicas. A ready replica stops only when its machine has the
/// new images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// Several at a time. Daemons, exclusive work and replicas with persistent volumes have no
    /// surge.
    Rolling {
        /// Additional replicas during the rollout, with the next ordinals. A percentage is rounded
        /// up.
        surge: Amount,
        /// Replicas that may be missing. A percentage is rounded down.
        unavailable: Amount,
    },
    /// All old replicas stop before a new one starts.
    Recreate,
    /// One at a time from the highest ordinal, as in a StatefulSet.
    Descending,
    /// Only when somebody deletes a replica.
    OnDelete,
}

/// A number of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Amount {
    /// This many.
    Count(u32),
    /// This percentage of all.
    Percent(u32),
}

/// A condition that another workload must meet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    /// The name of that workload.
    pub workload: String,
    /// The state that one of its replicas must have reached.
    pub condition: Condition,
}

/// The state that a [`Dependency`] waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// The replica has started.
    Started,
    /// The replica is ready.
    Ready,
    /// The replica of a job has succeeded.
    Succeeded,
}

/// Additions to a replica's `/etc/resolv.conf` and `/etc/hosts`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resolver {
    /// Further search domains.
    pub searches: Vec<String>,
    /// Options such as `ndots:2`.
    pub options: Vec<String>,
    /// Addresses with their names.
    pub hosts: Vec<(IpAddr, Vec<String>)>,
    /// Names for the mesh address of the replica's machine, like Docker's `host-gateway`.
    #[serde(skip_serializing_if = "is_default")]
    pub machine_names: Vec<String>,
}

impl Template {
    /// The names of the claims that its volumes use.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        self.containers
            .iter()
            .flat_map(|one| one.volumes.values())
            .filter_map(|volume| volume.claim.as_deref())
    }
}

impl Workload {
    /// The latest result of [`Self::version`].
    pub const VERSION: u32 = 2;

    /// The first format of manifests that can express this workload. Format 0 is that of the first
    /// agent.
    pub fn version(&self) -> u32 {
        // Later fields are left out while they have their defaults, so counting the fields is
        // enough.
        fn has_fields(value: &impl Serialize, count: usize) -> bool {
            serde_json::json!(value)
                .as_object()
                .is_some_and(|fields| fields.len() == count)
        }
        let is_first = |one: &Container| {
            has_fields(one, 11) && one.volumes.values().all(|one| has_fields(one, 2))
        };
        let template = &self.template;
        let containers = || template.containers.iter();
        if !self.companions.is_empty()
            || !template.resolver.machine_names.is_empty()
            || containers().any(Container::has_fields_of_format_2)
        {
            2
        } else if has_fields(self, 6) && has_fields(template, 6) && containers().all(is_first) {
            0
        } else {
            1
        }
    }

    /// The names of the claims that decide on its machine: those that it mounts, and its companions.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        let companions = self.companions.iter().map(String::as_str);
        self.template.claims().chain(companions)
    }

    /// A hash of everything whose change replaces the replicas. All versions of the agent must get
    /// the same result.
    pub fn revision(&self) -> u64 {
        let content = serde_json::to_vec(&(&self.template, self.is_exclusive, self.etcd_members));
        let content = content.expect("all our maps have text keys");
        let hash = ring::digest::digest(&ring::digest::SHA256, &content);
        u64::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    }

    /// The rules of its job, if its replicas end.
    pub fn job(&self) -> Option<&Job> {
        match &self.mode {
            Mode::Job(job) | Mode::Scheduled(job, _) => Some(job),
            Mode::Replicated | Mode::Daemon => None,
        }
    }
}
