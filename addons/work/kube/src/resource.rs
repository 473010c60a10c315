//! The kinds of Kubernetes objects, and how their names map to keys.

use std::fmt;

use anyhow::ensure;
use serde_json::Value;
use work_model::{Key, Kind};

use crate::http::{Result, Status};
use crate::json::Json;
use crate::limits::NAME_MAX;

pub(crate) const DEFAULT_NAMESPACE: &str = "default";
/// Separates the name from the namespace in a key.
const SEPARATOR: &str = "--";
const RBAC: &str = "rbac.authorization.k8s.io";

/// Each variant is named after its `kind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    ClusterRole,
    ClusterRoleBinding,
    ConfigMap,
    ControllerRevision,
    CronJob,
    DaemonSet,
    Deployment,
    Endpoints,
    EndpointSlice,
    Event,
    Ingress,
    Job,
    Namespace,
    NetworkPolicy,
    Node,
    PersistentVolumeClaim,
    Pod,
    PodDisruptionBudget,
    ReplicaSet,
    ReplicationController,
    Role,
    RoleBinding,
    Secret,
    Service,
    ServiceAccount,
    StatefulSet,
}

impl Resource {
    pub(crate) const ALL: [Self; 26] = [
        Self::ClusterRole,
        Self::ClusterRoleBinding,
        Self::ConfigMap,
        Self::ControllerRevision,
        Self::CronJob,
        Self::DaemonSet,
        Self::Deployment,
        Self::Endpoints,
        Self::EndpointSlice,
        Self::Event,
        Self::Ingress,
        Self::Job,
        Self::Namespace,
        Self::NetworkPolicy,
        Self::Node,
        Self::PersistentVolumeClaim,
        Self::Pod,
        Self::PodDisruptionBudget,
        Self::ReplicaSet,
        Self::ReplicationController,
        Self::Role,
        Self::RoleBinding,
        Self::Secret,
        Self::Service,
        Self::ServiceAccount,
        Self::StatefulSet,
    ];

    /// The API group, the short name, and the kind of object that stores it.
    pub(crate) fn definition(self) -> (&'static str, Option<&'static str>, Option<Kind>) {
        match self {
            Self::ClusterRole => (RBAC, None, Some(Kind::ClusterRole)),
            Self::ClusterRoleBinding => (RBAC, None, Some(Kind::ClusterRoleBinding)),
            Self::ConfigMap => ("", Some("cm"), Some(Kind::ConfigMap)),
            Self::ControllerRevision => ("apps", None, None),
            Self::CronJob => ("batch", Some("cj"), Some(Kind::Workload)),
            Self::DaemonSet => ("apps", Some("ds"), Some(Kind::Workload)),
            Self::Deployment => ("apps", Some("deploy"), Some(Kind::Workload)),
            Self::Endpoints => ("", Some("ep"), None),
            Self::EndpointSlice => ("discovery.k8s.io", None, None),
            Self::Event => ("", Some("ev"), None),
            Self::Ingress => ("networking.k8s.io", Some("ing"), Some(Kind::Ingress)),
            Self::Job => ("batch", None, Some(Kind::Workload)),
            Self::Namespace => ("", Some("ns"), Some(Kind::Namespace)),
            Self::NetworkPolicy => ("networking.k8s.io", Some("netpol"), Some(Kind::Policy)),
            Self::Node => ("", Some("no"), Some(Kind::Node)),
            Self::PersistentVolumeClaim => ("", Some("pvc"), Some(Kind::Claim)),
            Self::Pod => ("", Some("po"), Some(Kind::Workload)),
            Self::PodDisruptionBudget => ("policy", Some("pdb"), Some(Kind::Budget)),
            Self::ReplicaSet => ("apps", Some("rs"), Some(Kind::Workload)),
            Self::ReplicationController => ("", Some("rc"), Some(Kind::Workload)),
            Self::Role => (RBAC, None, Some(Kind::Role)),
            Self::RoleBinding => (RBAC, None, Some(Kind::RoleBinding)),
            Self::Secret => ("", None, Some(Kind::Secret)),
            Self::Service => ("", Some("svc"), Some(Kind::Service)),
            Self::ServiceAccount => ("", Some("sa"), Some(Kind::Account)),
            Self::StatefulSet => ("apps", Some("sts"), Some(Kind::Workload)),
        }
    }

    pub(crate) fn group(self) -> &'static str {
        self.definition().0
    }

    pub(crate) fn kind(self) -> String {
        format!("{self:?}")
    }

    pub(crate) fn plural(self) -> String {
        plural(&self.kind())
    }

    pub(crate) fn api_version(self) -> String {
        format!("{}/v1", self.group())
            .trim_start_matches('/')
            .to_owned()
    }

    /// The URL path of the resource's API group.
    pub(crate) fn root(self) -> String {
        format!(
            "{}/{}",
            if self.group().is_empty() {
                "api"
            } else {
                "apis"
            },
            self.api_version()
        )
    }

    pub(crate) fn is_namespaced(self) -> bool {
        !matches!(
            self,
            Self::ClusterRole | Self::ClusterRoleBinding | Self::Namespace | Self::Node
        )
    }

    pub(crate) fn is_scalable(self) -> bool {
        matches!(
            self,
            Self::Deployment | Self::ReplicaSet | Self::ReplicationController | Self::StatefulSet
        )
    }

    pub(crate) fn is_workload(self) -> bool {
        self.definition().2 == Some(Kind::Workload)
    }

    /// The path of a field of the pod's template.
    pub(crate) fn in_template(self, field: &str) -> String {
        let prefix = if self == Self::CronJob {
            "spec.jobTemplate."
        } else {
            ""
        };
        if self == Self::Pod {
            field.to_owned()
        } else {
            format!("{prefix}spec.template.{field}")
        }
    }
}

/// The address of an object. With an empty name or namespace, it addresses all of them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub(crate) resource: Resource,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Id {
    pub(crate) fn new(resource: Resource, namespace: &str, name: &str) -> Self {
        let namespace = if resource.is_namespaced() {
            namespace
        } else {
            ""
        };
        Self {
            resource,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    pub(crate) fn from_key(resource: Resource, key: &str) -> Self {
        match key.rsplit_once(SEPARATOR) {
            Some((name, namespace))
                if resource.is_namespaced() && namespace != DEFAULT_NAMESPACE =>
            {
                Self::new(resource, namespace, name)
            }
            _ => Self::new(resource, DEFAULT_NAMESPACE, key),
        }
    }

    pub(crate) fn key(&self) -> Result<Key> {
        let (.., stored_as) = self.resource.definition();
        let is_endpoints = matches!(self.resource, Resource::Endpoints | Resource::EndpointSlice);
        let advice = if is_endpoints {
            ": use a Service with a selector, or of the type ExternalName"
        } else {
            ""
        };
        let kind =
            stored_as.ok_or_else(|| Status::unsupported(format!("{self} is read-only{advice}")))?;
        let name = match self.namespace.as_str() {
            "" | DEFAULT_NAMESPACE => self.name.clone(),
            namespace => format!("{}{SEPARATOR}{namespace}", self.name),
        };
        Ok(Key { kind, name })
    }

    /// The key of another object in the same namespace.
    pub(crate) fn sibling(&self, resource: Resource, name: &str) -> anyhow::Result<Key> {
        let id = Self::new(resource, &self.namespace, name);
        id.check_name()?;
        id.key().map_err(|_| anyhow::anyhow!("{id} is not stored"))
    }

    /// Writes this address into an object.
    pub(crate) fn identify(&self, object: &mut Value) {
        object.set("apiVersion", self.resource.api_version());
        object.set("kind", self.resource.kind());
        object.set("metadata.name", self.name.as_str());
        object.set(
            "metadata.namespace",
            self.resource
                .is_namespaced()
                .then_some(self.namespace.as_str()),
        );
    }

    /// Checks that the name cannot be mistaken for one in another namespace.
    pub(crate) fn check_name(&self) -> anyhow::Result<()> {
        let is_word = |word: &str| {
            !word.is_empty()
                && word
                    .bytes()
                    .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'))
        };
        let is_valid = self.name.len() <= NAME_MAX && self.name.split(['-', '.']).all(is_word);
        ensure!(
            is_valid,
            "{self}: use up to {NAME_MAX} lower-case letters, digits and single hyphens"
        );
        Ok(())
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource = format!("{}.{}", self.resource.plural(), self.resource.group());
        write!(
            formatter,
            "{} {:?}",
            resource.trim_end_matches('.'),
            self.name
        )
    }
}

/// The name of a kind in a URL.
pub(crate) fn plural(kind: &str) -> String {
    let name = kind.to_lowercase();
    match name.strip_suffix('y') {
        None if name.ends_with("ss") => name + "es",
        None if name.ends_with('s') => name,
        Some(stem) => format!("{stem}ies"),
        None => name + "s",
    }
}
