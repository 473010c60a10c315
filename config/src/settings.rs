//! The settings: one struct per table. Values are validated as they are parsed. Defaults are
//! defined next to the structs and nowhere else.

use std::net::SocketAddr;
use std::num::NonZeroUsize;

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use wire::StreamUrl;

use crate::HostPort;
use crate::proxy::ProxyUrl;
use crate::service::Service;
use crate::value;

/// The validated configuration of the daemon.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    pub node: Node,
    pub listen: Listen,
    pub stream: Stream,
    pub hop: Hop,
    pub exit: Exit,
    pub shaping: Shaping,
    pub uplinks: Uplinks,
    /// `[speedtest]`: whether other members may measure the link to this machine
    pub speedtest: Switch,
    pub interface: Interface,
    pub network: NetworkSettings,
    pub addresses: Addresses,
    pub session: Session,
    pub log: Log,
    /// `[lan]`: discovery of members on the machine's local networks
    pub lan: Switch,
    pub dht: Dht,
    /// `[port_mapping]` on the router. Safe by default: it opens only our own port, on which all
    /// traffic is authenticated.
    pub port_mapping: Switch,
    pub stun: Stun,
    pub registry: Registry,
    pub routes: Routes,
    pub inbound: Inbound,
    pub broadcast: Broadcast,
    pub dns: Dns,
    pub https: Https,
    pub metrics: Metrics,
    pub proxy: Proxy,
    /// `[viewers]`: local users without root, who may look at the node
    pub viewers: Switch,
    pub desktop: Desktop,
    pub guests: Guests,
    pub ssh: Ssh,
    /// `[[service]]`, one element per table
    pub service: Vec<Service>,
}

/// `[registry]`: how many records this node stores.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Registry {
    /// Maximum number of records for services, their names and other programs. If the network has
    /// more, the node stores only a shard of them.
    #[serde(deserialize_with = "value::full_replication_max")]
    pub full_replication_max: usize,
}

impl Default for Registry {
    fn default() -> Self {
        // About 50 MB of memory.
        Self {
            full_replication_max: 100_000,
        }
    }
}

/// `[routes]`: subnets behind other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Routes {
    /// Prefixes within which this node accepts routes that an admin has approved. An entry that
    /// equals the network's range also lets members have public and local addresses. `None`:
    /// private prefixes, or none on a public member.
    #[serde(deserialize_with = "value::accept")]
    pub accept: Option<Vec<IpNet>>,
    /// Prefixes within which approved subnets are neither accepted nor blocked, but follow the
    /// machine's own routes.
    #[serde(deserialize_with = "value::prefixes")]
    pub direct: Vec<IpNet>,
}

/// `[broadcast]`: broadcast and multicast in the mesh, if an admin has switched them on.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Broadcast {
    /// Whether this machine sends and accepts them.
    pub enabled: bool,
    /// Whether programs that choose no interface use the mesh for them, instead of the local
    /// network.
    pub default_route: bool,
}

impl Default for Broadcast {
    fn default() -> Self {
        Self {
            enabled: true,
            default_route: false,
        }
    }
}

/// `[shaping]`: queueing, repair and the choice of paths on slow or lossy links.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Shaping {
    /// Whether packets to and from this machine are shaped, and their paths are chosen by
    /// measurement.
    pub enabled: bool,
    /// The network interfaces over which packets are spread: none, or at least two.
    #[serde(deserialize_with = "value::combine")]
    pub combine: Vec<String>,
}

impl Default for Shaping {
    fn default() -> Self {
        Self {
            enabled: true,
            combine: vec![],
        }
    }
}

/// `[uplinks]`: network interfaces that the mesh avoids.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Uplinks {
    /// The interfaces that the mesh never uses.
    #[serde(deserialize_with = "value::interfaces")]
    pub exclude: Vec<String>,
    /// The interfaces that are paid by volume. `None`: those that NetworkManager reports as
    /// metered.
    #[serde(deserialize_with = "value::some_interfaces")]
    pub metered: Option<Vec<String>>,
}

/// `[node]`: this machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Node {
    /// The requested name of this node when it creates or joins a network: one DNS label. `None`:
    /// the host name.
    #[serde(deserialize_with = "value::label")]
    pub name: Option<String>,
}

/// `[listen]`: the UDP socket.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Listen {
    /// UDP port for IPv4 and IPv6. 0: pick a free one at the first start and keep it.
    pub port: u16,
}

/// `[stream]`: sends datagrams through a WebSocket over TCP if UDP is blocked.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Stream {
    /// Whether streams are used.
    pub enabled: bool,
    /// Whether this node reaches its peers only through streams, even if UDP works.
    pub force: bool,
    /// TCP port on which this node accepts streams. `None`: the port of `url`, or else the same
    /// number as the UDP port. 0: accept none.
    pub listen: Option<u16>,
    /// The URL at which other nodes open streams to this one, with TLS.
    #[serde(deserialize_with = "value::parsed", serialize_with = "value::printed")]
    pub url: Option<StreamUrl>,
    /// The HTTP proxy through which this node opens streams. `None`: the one that the environment
    /// names.
    #[serde(deserialize_with = "value::parsed")]
    pub proxy: Option<ProxyUrl>,
}

impl Stream {
    /// Whether this node uses streams, and no UDP.
    #[must_use]
    pub fn is_forced(&self) -> bool {
        self.enabled && self.force
    }

    /// The URL, unless this node accepts no streams.
    #[must_use]
    pub fn served_url(&self) -> Option<&StreamUrl> {
        if !self.enabled || self.listen == Some(0) {
            return None;
        }
        self.url.as_ref()
    }
}

impl Default for Stream {
    fn default() -> Self {
        Self {
            enabled: true,
            force: false,
            listen: None,
            url: None,
            proxy: None,
        }
    }
}

/// `[hop]`: relaying for other members of the network.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Hop {
    /// Whether this node relays.
    pub enabled: bool,
    /// Maximum total rate.
    pub max_rate: Rate,
}

impl Default for Hop {
    fn default() -> Self {
        Self {
            enabled: true,
            max_rate: Rate(0),
        }
    }
}

/// `[exit]`: forwarding other members' internet traffic, if this node is an exit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Exit {
    /// Maximum total rate, for each direction separately.
    pub max_rate: Rate,
}

/// A limit in Mbit/s. 0: no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(transparent)]
pub struct Rate(pub u32);

impl Rate {
    /// The limit in bytes per second, if there is one.
    #[must_use]
    pub fn bytes_per_second(self) -> Option<u64> {
        (self.0 > 0).then_some(u64::from(self.0) * 1_000_000 / 8)
    }
}

/// `[interface]`: the TUN device.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Interface {
    /// Whether there is a device. `None`: as at the last start, and a TUN device at the first.
    pub mode: Option<Mode>,
    /// Name of the device, at most 15 bytes. `None`: `hm-` and the name of the network.
    #[serde(deserialize_with = "value::interface_name")]
    pub name: Option<String>,
    /// MTU of the device, in bytes. `None`: derived from the paths to other nodes.
    #[serde(deserialize_with = "value::mtu")]
    pub mtu: Option<u16>,
    /// Number of worker threads. `None`: the number of cores, at most 4.
    #[serde(deserialize_with = "value::workers")]
    pub workers: Option<NonZeroUsize>,
    /// Whether workers have real-time priority while they need only a part of a core.
    pub realtime: bool,
}

impl Default for Interface {
    fn default() -> Self {
        Self {
            mode: None,
            name: None,
            mtu: None,
            workers: None,
            realtime: true,
        }
    }
}

/// How programs reach the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Through a TUN device, which needs privileges.
    Tun,
    /// Through the node's proxy and its published ports.
    Userspace,
    /// Through a TUN device if one can be created, and otherwise in userspace.
    Auto,
}

/// `[network]`: used only when this machine creates a network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkSettings {
    /// The range of mesh IPv4 addresses. `None`: a range that does not overlap any route of this
    /// machine.
    #[serde(deserialize_with = "value::ipv4_range")]
    pub ipv4_range: Option<Ipv4Net>,
}

/// `[addresses]`: addresses that nodes cannot discover themselves.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Addresses {
    /// Addresses or DNS names, with UDP ports, at which this machine is reachable, in addition to
    /// those that it detects.
    #[serde(deserialize_with = "value::advertise")]
    pub advertise: Vec<HostPort>,
    /// Hosts at which members may be reachable. Used while one of them is missing.
    #[serde(deserialize_with = "value::seeds")]
    pub seeds: Vec<HostPort>,
}

impl Addresses {
    /// The entries of `advertise` that are DNS names.
    pub fn advertised_names(&self) -> impl Iterator<Item = &HostPort> {
        self.advertise
            .iter()
            .filter(|host| host.address().is_none())
    }
}

/// `[session]`: the keys between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Session {
    /// Age at which a session's keys are replaced, in seconds.
    #[serde(deserialize_with = "value::rekey_after_s")]
    pub rekey_after_s: u64,
    /// Has no effect: all packets wait for the post-quantum key exchange.
    pub require_post_quantum: bool,
}

impl Default for Session {
    fn default() -> Self {
        Self {
            rekey_after_s: value::REKEY_AFTER_S_MAX,
            require_post_quantum: true,
        }
    }
}

/// `[log]`: messages on stderr or in the journal.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// The least severe level that is logged.
    pub level: LogLevel,
}

/// Severity of a log message, the most severe first. Its text is also the name of the level in the
/// `tracing` crate.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Default,
    Deserialize,
    Serialize,
    derive_more::Display,
)]
#[display(rename_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// An operation failed and the daemon cannot continue it.
    Error,
    /// A problem for the operator. The message contains the solution.
    Warn,
    /// A state change.
    #[default]
    Info,
    /// The reason for a state change.
    Debug,
    /// A single packet.
    Trace,
}

/// A table for a feature that can only be switched off.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Switch {
    /// Whether the feature is used.
    pub enabled: bool,
}

impl Default for Switch {
    fn default() -> Self {
        Self { enabled: true }
    }
}

/// `[dht]`: discovery of members without a known address, through BitTorrent's DHT.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Dht {
    /// Whether the DHT is used.
    pub enabled: bool,
    /// DHT nodes for the bootstrap. `None`: BitTorrent's well-known ones.
    #[serde(deserialize_with = "value::bootstrap")]
    pub bootstrap: Option<Vec<HostPort>>,
}

impl Default for Dht {
    fn default() -> Self {
        Self {
            enabled: true,
            bootstrap: None,
        }
    }
}

/// `[stun]`: third-party servers that report this machine's public address.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Stun {
    /// Servers as `host:port`. The host is a DNS name, an IPv4 address, or an IPv6 address in
    /// brackets. Empty: STUN is not used.
    #[serde(deserialize_with = "value::stun_servers")]
    pub servers: Vec<String>,
}

/// `[inbound]`: what other members may reach on this machine, whatever the access policy allows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Inbound {
    /// Each entry is [`Self::PUBLISHED`], [`Self::EVERYTHING`], or one protocol with ports as in
    /// the access policy. `None`: what is published on a public member, and everything on other
    /// members.
    #[serde(deserialize_with = "value::inbound")]
    pub allow: Option<Vec<String>>,
}

impl Inbound {
    /// The entry for the services that this machine publishes.
    pub const PUBLISHED: &str = "published";
    /// The entry for all traffic.
    pub const EVERYTHING: &str = "everything";
}

/// `[dns]`: the DNS server, and how the host uses it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Dns {
    /// Whether the DNS server runs.
    pub enabled: bool,
    /// The parent domain of the network's domain.
    #[serde(deserialize_with = "value::suffix")]
    pub suffix: String,
    /// Addresses of the DNS server. `None`: port 53 at the mesh addresses and at a loopback address
    /// that is specific to the network.
    #[serde(deserialize_with = "value::dns_listen")]
    pub listen: Option<Vec<SocketAddr>>,
    /// Whether the host's resolver is configured to use our server.
    pub host: DnsHost,
    /// Whether the host resolves short names of a private network, such as `nas`.
    pub short_names: bool,
    /// Which of the entries of `hopmesh dns` apply. `None`: all in a private network, and none in
    /// an open one.
    pub accept: Option<DnsAccept>,
}

impl Dns {
    /// The domain of a network's names, in lower case and without a final dot: `home.internal`.
    #[must_use]
    pub fn zone(&self, network: &str) -> String {
        format!(
            "{network}.{}",
            self.suffix.trim_end_matches('.').to_ascii_lowercase()
        )
    }
}

/// Which of the admins' DNS entries a machine accepts. Each value includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DnsAccept {
    /// None.
    Nothing,
    /// Records in the network's own zone.
    Zone,
    /// Records and name servers for other domains.
    Domains,
    /// Name servers for all names.
    Everything,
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
        Self {
            enabled: true,
            suffix: "internal".to_owned(),
            listen: None,
            host: DnsHost::Auto,
            short_names: true,
            accept: None,
        }
    }
}

/// `[https]`: certificates for the owner's own domains.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Https {
    /// Absolute paths of PEM files, each with a certificate chain.
    #[serde(deserialize_with = "value::certificates")]
    pub certificates: Vec<String>,
}

/// `[metrics]`: counters for Prometheus.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Metrics {
    /// Loopback address and TCP port of the HTTP endpoint. `None`: metrics are only available
    /// through the control socket.
    #[serde(deserialize_with = "value::loopback_listen")]
    pub listen: Option<SocketAddr>,
}

/// `[proxy]`: SOCKS5 and HTTP on one port, for the programs of this machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Proxy {
    /// Loopback address and TCP port. `None`: port 1080 or another free one in userspace, and no
    /// proxy with a TUN device.
    #[serde(deserialize_with = "value::loopback_listen")]
    pub listen: Option<SocketAddr>,
    /// Names or IDs of the users who may use it beside root and the node's own, or
    /// [`Self::EVERYONE`].
    #[serde(deserialize_with = "value::users")]
    pub allow: Vec<String>,
}

impl Proxy {
    /// The entry for all users.
    pub const EVERYONE: &str = "everyone";
}

/// `[desktop]`: the people who sit at this machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Desktop {
    /// Names or IDs of the users who may choose an exit and open the console.
    #[serde(deserialize_with = "value::users")]
    pub users: Vec<String>,
}

/// `[guests]`: the WireGuard clients that this machine hosts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Guests {
    /// Whether the network's users may add their guests here, from their own machines.
    pub for_users: bool,
}

/// `[ssh]`: logins from this machine on others.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Ssh {
    /// Entries such as `ana=ada`: the local account `ada` counts as the user `ana`.
    #[serde(deserialize_with = "value::accounts")]
    pub accounts: Vec<String>,
}

impl Ssh {
    /// The names or IDs of a user's local accounts. They pass to no later owner of the machine.
    #[must_use]
    pub fn accounts_of(&self, user: &str) -> Vec<String> {
        let pairs = self.accounts.iter().filter_map(|it| it.split_once('='));
        let theirs = pairs.filter(|(name, _)| *name == user);
        theirs.map(|(_, account)| account.to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Settings;

    #[test]
    fn every_field_is_a_known_key_and_every_known_key_a_field() {
        let mut json = serde_json::to_value(Settings::default()).unwrap();
        let service = crate::parse("[[service]]\nname = 'web'\nport = 80\n")
            .unwrap()
            .service
            .remove(0);
        json["service"] = serde_json::to_value(service).unwrap();
        let mut fields = BTreeSet::new();
        for (table, keys) in json.as_object().unwrap() {
            for key in keys.as_object().unwrap().keys() {
                fields.insert((table.clone(), key.clone()));
            }
        }
        let known: BTreeSet<_> = crate::KEYS
            .iter()
            .map(|key| (key.table.to_owned(), key.name.to_owned()))
            .collect();
        assert_eq!(fields, known);
        assert_eq!(
            known.len(),
            crate::KEYS.len(),
            "each key must be listed once"
        );
    }
}
