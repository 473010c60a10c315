//! `[dns]`: resolves the network's names for programs on this machine.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::value;

/// `[dns]`: the DNS server, and how the host uses it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Dns {
    /// Whether the DNS server runs.
    pub enabled: bool,
    /// The parent domain of the network's domain.
    #[serde(deserialize_with = "value::suffix")]
    pub suffix: String,
    /// Addresses of the DNS server. `None`: port 53 at the mesh addresses and at a loopback address that is specific to
    /// the network.
    #[serde(deserialize_with = "value::dns_listen")]
    pub listen: Option<Vec<SocketAddr>>,
    /// Whether the host's resolver is configured to use our server.
    pub host: DnsHost,
}

/// Whether to configure the host's resolver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DnsHost {
    /// Configure any supported resolver to send us queries for the network's names.
    #[default]
    Auto,
    /// Do not change the host's resolver.
    Off,
}

impl Default for Dns {
    fn default() -> Self {
        // ICANN has reserved this domain for private networks.
        Self { enabled: true, suffix: "internal".to_owned(), listen: None, host: DnsHost::Auto }
    }
}
