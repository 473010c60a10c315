//! A Kubernetes Ingress: names on the mesh that lead to services, with HTTPS.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::is_default;

/// The annotation with which an Ingress sends `Hopmesh-User` and the other identity headers,
/// whatever its value. A client that may reach a pod directly can forge them.
pub const IDENTITY_HEADERS: &str = "hopmesh/identity-headers";

/// The sites of an Ingress, by the host in its rules. A rule without a host has the empty one.
pub type Sites = BTreeMap<String, Site>;

/// One host of an Ingress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Site {
    /// Its name on the mesh, one DNS label. Hosts with the same backend may share it.
    pub name: String,
    /// Where all its requests go.
    pub backend: Backend,
    /// See [`IDENTITY_HEADERS`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub names_callers: bool,
}

/// A TCP port of a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backend {
    /// The [`crate::Key::name`] of the service.
    pub service: String,
    /// One of the service's own ports.
    pub port: BackendPort,
}

/// How an Ingress refers to the port of a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum BackendPort {
    /// By its [`crate::Port::number`].
    Number(u16),
    /// By its [`crate::PortOptions::name`].
    Name(String),
}

impl fmt::Display for BackendPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(formatter),
            Self::Name(name) => name.fmt(formatter),
        }
    }
}
