//! `[[service]]`: the services that this machine publishes.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};
use toml::de::DeTable;

use crate::HostPort;
use crate::error::{self, ConfigError};
use crate::key::{self, KEYS};
use crate::value;

/// `[[service]]`: a service that this machine publishes while it is in the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Service {
    /// Name of the service: one DNS label.
    #[serde(deserialize_with = "value::name")]
    pub name: String,
    /// The port at which members reach the service.
    #[serde(deserialize_with = "value::port")]
    pub port: u16,
    /// The host and port to which this machine proxies the service. `None` if it runs on this
    /// machine.
    #[serde(default)]
    pub to: Option<HostPort>,
    /// Whether this machine proxies connections to the server while that listens only at 127.0.0.1
    /// or ::1.
    #[serde(default)]
    pub proxy_loopback: bool,
    /// Whether this machine starts each connection to the server with a header of the PROXY
    /// protocol.
    #[serde(default)]
    pub proxy_protocol: bool,
    /// Whether the port of a server behind HTTPS or the PROXY protocol stays open.
    #[serde(default)]
    pub keep_port_open: bool,
    /// Whether requests through HTTPS name their caller even if that port is not closed.
    #[serde(default)]
    pub identity_headers: bool,
    /// The ID of the local user who may serve the port, besides root. `None` stands for the user of
    /// the first server there.
    #[serde(default)]
    pub server_uid: Option<u32>,
    /// Whether this machine serves it with HTTPS, and forwards requests to `to`, or else to `port`
    /// on this machine.
    #[serde(default)]
    pub https: bool,
    /// The port for HTTPS, if it is not 443. It implies `https`.
    #[serde(default)]
    pub https_port: Option<NonZeroU16>,
    /// The transport protocol.
    #[serde(default)]
    pub protocol: Protocol,
    /// Version of the service, to distinguish several.
    #[serde(default, deserialize_with = "value::version")]
    pub version: Option<String>,
    /// Additional attributes that are published with the service.
    #[serde(default, deserialize_with = "value::labels")]
    pub labels: BTreeMap<String, String>,
    /// The health check: `none`, `listening`, `tcp`, or `http:` and a path. `None` selects the
    /// default check.
    #[serde(default, deserialize_with = "value::health")]
    pub health: Option<String>,
    /// How long other nodes keep the service without a renewal from this machine, in seconds.
    #[serde(default = "ttl_s", deserialize_with = "value::ttl_s")]
    pub ttl_s: u32,
    /// Names or ids of other nodes that may publish under the same name. `any` allows all members.
    #[serde(default, deserialize_with = "value::with")]
    pub with: Vec<String>,
}

/// The transport protocol of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
}

/// A crashed service disappears within a minute, and renewals cost almost nothing.
fn ttl_s() -> u32 {
    60
}

/// Checks that no two services have the same name and version.
pub(crate) fn check(
    text: &str,
    document: &DeTable<'_>,
    services: &[Service],
) -> Result<(), ConfigError> {
    let mut seen = BTreeSet::new();
    let again = services
        .iter()
        .position(|service| !seen.insert(service.identity()));
    let Some(position) = again else { return Ok(()) };
    let (name, version) = services[position].identity();
    let version = version.map_or_else(String::new, |version| format!(" version {version}"));
    let key = KEYS
        .iter()
        .find(|key| key.table == "service" && key.name == "name");
    let span = key.and_then(|key| key::spans(document, key).into_iter().nth(position));
    let message = format!(
        "service {name}{version} is defined twice: give one of them a different name or version"
    );
    Err(error::at_offset(
        text,
        span.map_or(0, |span| span.start),
        message,
    ))
}

impl Service {
    /// Names and versions are case-insensitive.
    fn identity(&self) -> (String, Option<String>) {
        (
            self.name.to_ascii_lowercase(),
            self.version
                .as_ref()
                .map(|version| version.to_ascii_lowercase()),
        )
    }
}
