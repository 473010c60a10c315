//! The JSON output for programs. Later versions may add fields, but must not rename them.

mod diagnosis;
mod exit;
mod route;
mod service;

use std::collections::BTreeMap;

use api::{PathKind, PeerState};
use serde::Serialize;

use super::shares::Share;
pub(super) use diagnosis::{Netcheck, Why, dependence_word, ports_word, reach_word};
pub(super) use exit::exit_json;
pub(super) use route::route_json;
pub(super) use service::{Change, Instance, Service, protocol_word};

/// The output of `status`.
#[derive(Debug, Serialize)]
pub(super) struct Status<'a> {
    version: &'a str,
    network: NetworkJson<'a>,
    node: Node<'a>,
    interface: Interface<'a>,
    listen: &'a [String],
    uptime_s: u64,
    peers: Vec<Peer<'a>>,
    drops: &'a BTreeMap<String, u64>,
    /// Null if the DNS server is disabled.
    names: Option<Names<'a>>,
    /// Omitted if the daemon is too old to provide it.
    #[serde(skip_serializing_if = "Option::is_none")]
    held: Option<Held>,
    /// WireGuard clients of all nodes. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    guests: Vec<Guest<'a>>,
    /// The ends of wires on this node, by service, role and peer. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    wires: Vec<WireGroup<'a>>,
    /// Omitted if this machine does not proxy services of other hosts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    proxied_services: Vec<ProxiedService<'a>>,
    /// Omitted if nothing is shared with people outside the network.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    shares: &'a [Share],
    /// Omitted if this machine does not use an exit.
    #[serde(skip_serializing_if = "Option::is_none")]
    exit: Option<serde_json::Value>,
    /// Whether local networks remain reachable while an exit is used.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    allow_lan: bool,
    /// Whether this machine is an exit for other nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_exit: bool,
    /// Whether the network's root key exists only on this machine, because it was never copied.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_root_key_only_here: bool,
    problems: &'a [String],
}

/// The ends of wires that have the same service, role and peer.
#[derive(Debug, Serialize)]
struct WireGroup<'a> {
    service: &'a str,
    role: &'a str,
    peer: &'a str,
    count: u32,
    rx_bytes: u64,
    tx_bytes: u64,
}

/// A WireGuard client.
#[derive(Debug, Serialize)]
pub(super) struct Guest<'a> {
    name: &'a str,
    host: &'a str,
    addresses: &'a [String],
    public_key: String,
    /// Present only for guests of this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    tunnel: Option<GuestTunnel<'a>>,
}

/// The state of a guest's tunnel.
#[derive(Debug, Serialize)]
pub(super) struct GuestTunnel<'a> {
    remote: Option<&'a str>,
    last_handshake_s: Option<f64>,
    rx_bytes: u64,
    tx_bytes: u64,
}

#[derive(Debug, Serialize)]
struct ProxiedService<'a> {
    name: &'a str,
    version: Option<&'a str>,
    protocol: &'static str,
    port: u32,
    to: &'a str,
    connections: u32,
    passed: u64,
    refused: u64,
    unreached: u64,
}

#[derive(Debug, Serialize)]
struct Held {
    records: u64,
    sharded: u64,
    full_replication_max: u64,
    shards: u32,
    is_complete: bool,
}

#[derive(Debug, Default, Serialize)]
struct NetworkJson<'a> {
    name: &'a str,
    id: &'a str,
    ipv4_range: &'a str,
    ipv6_prefix: &'a str,
    epoch: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    admission: Option<serde_json::Value>,
}

#[derive(Debug, Default, Serialize)]
struct Node<'a> {
    name: &'a str,
    id: &'a str,
    addresses: &'a [String],
    roles: &'a [String],
}

#[derive(Debug, Serialize)]
struct Names<'a> {
    domain: &'a str,
    listen: &'a [String],
    host: &'a str,
}

#[derive(Debug, Default, Serialize)]
struct Interface<'a> {
    name: &'a str,
    mtu: u32,
}

/// A peer in the output of `peers` and `status`.
#[derive(Debug, Serialize)]
pub(super) struct Peer<'a> {
    name: &'a str,
    id: &'a str,
    addresses: &'a [String],
    state: &'static str,
    path: Path<'a>,
    rx_bytes: u64,
    tx_bytes: u64,
    rx_packets: u64,
    tx_packets: u64,
    last_handshake_s: Option<f64>,
    /// Present only if the peer has reported its time.
    #[serde(skip_serializing_if = "Option::is_none")]
    clock_ahead_s: Option<i64>,
    /// Present only with a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u32>,
    /// Present only if the peer has reported its revisions.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision_lowest: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision_highest: Option<u32>,
    /// Present only with a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    post_quantum: Option<bool>,
}

/// The path to a node.
#[derive(Debug, Serialize)]
pub(super) struct Path<'a> {
    kind: &'static str,
    remote: Option<&'a str>,
    rtt_ms: Option<f64>,
    loss_per_mille: Option<u32>,
    /// Present only if it was measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    mtu: Option<u32>,
    /// Present only if the path is relayed.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    hops: &'a [String],
    /// Present only while the circuit is being set up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pending: bool,
}

impl<'a> Status<'a> {
    /// Adds the shares, which the node does not know.
    pub(super) fn with_shares(self, shares: &'a [Share]) -> Self {
        Self { shares, ..self }
    }
}

impl<'a> From<&'a api::StatusReply> for Status<'a> {
    fn from(reply: &'a api::StatusReply) -> Self {
        let network = reply.network.as_ref().map(|network| NetworkJson {
            name: &network.name,
            id: &network.id,
            ipv4_range: &network.ipv4_range,
            ipv6_prefix: &network.ipv6_prefix,
            epoch: network.epoch,
            admission: network.admission.as_ref().map(super::network::json),
        });
        let node = reply.node.as_ref().map(|node| Node {
            name: &node.name,
            id: &node.id,
            addresses: &node.addresses,
            roles: &node.roles,
        });
        let interface = reply.interface.as_ref();
        let interface = interface.map(|interface| Interface { name: &interface.name, mtu: interface.mtu });
        Self {
            version: &reply.version,
            network: network.unwrap_or_default(),
            node: node.unwrap_or_default(),
            interface: interface.unwrap_or_default(),
            listen: &reply.listen,
            uptime_s: reply.uptime_s,
            peers: reply.peers.iter().map(Peer::from).collect(),
            drops: &reply.drops,
            names: reply.dns.as_ref().map(|names| Names {
                domain: &names.domain,
                listen: &names.listen,
                host: &names.host_resolver,
            }),
            held: reply.registry.as_ref().map(|held| Held {
                records: held.records,
                sharded: held.sharded,
                full_replication_max: held.full_replication_max,
                shards: held.shards,
                is_complete: held.is_complete,
            }),
            guests: reply.guests.iter().map(Guest::from).collect(),
            wires: reply.wires.iter().map(WireGroup::from).collect(),
            proxied_services: reply.proxied_services.iter().map(ProxiedService::from).collect(),
            exit: reply.exit.as_ref().map(exit_json),
            allow_lan: reply.allow_lan,
            shares: &[],
            is_exit: reply.is_exit,
            is_root_key_only_here: reply.is_root_key_only_here,
            problems: &reply.problems,
        }
    }
}

impl<'a> From<&'a api::WireGroup> for WireGroup<'a> {
    fn from(group: &'a api::WireGroup) -> Self {
        let api::WireGroup { ref service, ref role, ref peer, count, rx_bytes, tx_bytes } = *group;
        Self { service, role, peer, count, rx_bytes, tx_bytes }
    }
}

impl<'a> From<&'a api::Guest> for Guest<'a> {
    fn from(guest: &'a api::Guest) -> Self {
        Self {
            name: &guest.name,
            host: &guest.host,
            addresses: &guest.addresses,
            public_key: data_encoding::BASE64.encode(&guest.public_key),
            tunnel: guest.is_local.then(|| GuestTunnel {
                remote: guest.remote.as_deref(),
                last_handshake_s: guest.last_handshake_s.map(thousandths),
                rx_bytes: guest.rx_bytes,
                tx_bytes: guest.tx_bytes,
            }),
        }
    }
}

impl<'a> From<&'a api::ProxiedService> for ProxiedService<'a> {
    fn from(service: &'a api::ProxiedService) -> Self {
        Self {
            name: &service.name,
            version: service.version.as_deref(),
            protocol: protocol_word(service.protocol()),
            port: service.port,
            to: &service.to,
            connections: service.connections,
            passed: service.proxied,
            refused: service.refused,
            unreached: service.unreachable,
        }
    }
}

impl<'a> From<&'a api::Peer> for Peer<'a> {
    fn from(peer: &'a api::Peer) -> Self {
        Self {
            name: &peer.name,
            id: &peer.id,
            addresses: &peer.addresses,
            state: state_word(peer.state()),
            path: Path::from(peer.path.as_ref()),
            rx_bytes: peer.rx_bytes,
            tx_bytes: peer.tx_bytes,
            rx_packets: peer.rx_packets,
            tx_packets: peer.tx_packets,
            last_handshake_s: peer.last_handshake_s.map(thousandths),
            clock_ahead_s: peer.clock_ahead_s,
            revision: peer.revision,
            revision_lowest: peer.revision_lowest,
            revision_highest: peer.revision_highest,
            post_quantum: peer.post_quantum,
        }
    }
}

impl<'a> From<Option<&'a api::Path>> for Path<'a> {
    fn from(path: Option<&'a api::Path>) -> Self {
        Self {
            kind: kind_word(path.map_or(PathKind::None, api::Path::kind)),
            remote: path.and_then(|path| path.remote.as_deref()),
            rtt_ms: path.and_then(|path| path.rtt_ms).map(thousandths),
            loss_per_mille: path.and_then(|path| path.loss_per_mille),
            mtu: path.and_then(|path| path.mtu),
            hops: path.map_or(&[], |path| &path.hops),
            pending: path.is_some_and(|path| path.pending),
        }
    }
}

/// The name of a state in JSON and tables.
pub(super) fn state_word(state: PeerState) -> &'static str {
    match state {
        PeerState::Connected => "connected",
        PeerState::Connecting => "connecting",
        PeerState::Idle => "idle",
        PeerState::Offline | PeerState::Unspecified => "offline",
        PeerState::Revoked => "revoked",
    }
}

/// The name of a kind of path in JSON and tables.
pub(super) fn kind_word(kind: PathKind) -> &'static str {
    match kind {
        PathKind::Direct => "direct",
        PathKind::Via => "via",
        PathKind::Stream => "stream",
        PathKind::None | PathKind::Unspecified => "none",
    }
}

/// Rounds to three decimals: microseconds for values in milliseconds, milliseconds for values in seconds. More digits
/// are noise.
pub(super) fn thousandths(figure: f64) -> f64 {
    (figure * 1000.0).round() / 1000.0
}
