//! The metrics of a node.

use std::cmp::Reverse;
use std::time::Duration;

use overlay::{Drops, Handshakes, PathView, PeerState, PeerView, Remote, TrafficStats, View};

use super::event_counters::EventCounters;
use super::exposition::{Exposition, MetricType};
use hopmesh::dns::Counted;
use hopmesh::proxy;

/// Maximum number of peers with individual samples; those with the most traffic are included. A network can have
/// thousands of nodes, and Prometheus stores seven series for each.
pub(crate) const PEERS_MAX: usize = 1000;

/// Counters of the services that are proxied to other hosts.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ProxyCounts {
    /// Proxied services.
    pub(crate) proxied_services: usize,
    /// Open connections, including UDP clients.
    pub(crate) connections: usize,
    /// Totals since the start.
    pub(crate) counted: proxy::Counted,
}

/// Counters of wires.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct VwireCounts {
    /// Open ends.
    pub(crate) ends: usize,
    /// Bytes written to their devices since the start.
    pub(crate) rx_bytes: u64,
    /// Bytes read from their devices and sent since the start.
    pub(crate) tx_bytes: u64,
}

/// The state of a node at the time of a scrape.
#[derive(Debug)]
pub(crate) struct Observed<'a> {
    /// The node's view of itself and its peers.
    pub(crate) view: &'a View,
    /// Dropped packets, datagrams and messages, by reason.
    pub(crate) drops: &'a Drops,
    /// Control traffic that the node has sent.
    pub(crate) sent: &'a TrafficStats,
    /// Completed handshakes.
    pub(crate) handshakes: Handshakes,
    /// Counted events.
    pub(crate) events: &'a EventCounters,
    /// Counters of the DNS server; `None` if it is disabled.
    pub(crate) dns: Option<Counted>,
    /// Counters of proxied services.
    pub(crate) proxied_services: ProxyCounts,
    /// Counters of wires.
    pub(crate) wires: VwireCounts,
    /// Services with a name in the network.
    pub(crate) services: usize,
    /// Problems that `hopmesh status` reports.
    pub(crate) problems: usize,
    /// MTU of the interface, in bytes.
    pub(crate) mtu: u32,
    /// Start time of the node, in seconds since 1970.
    pub(crate) started_unix_s: u64,
}

/// Renders all metrics as text.
#[must_use]
pub(crate) fn render(observed: &Observed<'_>) -> String {
    let mut out = Exposition::default();
    node(&mut out, observed);
    peers(&mut out, &observed.view.peers);
    traffic(&mut out, &observed.view.peers);
    changes(&mut out, observed);
    control(&mut out, observed.sent);
    let mut drops = out.family(
        "hopmesh_drops_total",
        MetricType::Counter,
        "Packets, datagrams and messages that were dropped, by reason.",
    );
    observed.drops.all().for_each(|(reason, count)| drops.sample(&[("reason", reason)], count));
    registry(&mut out, observed);
    proxied_services(&mut out, observed);
    wires(&mut out, observed.wires);
    if let Some(counted) = &observed.dns {
        dns(&mut out, counted);
    }
    out.finish()
}

fn node(out: &mut Exposition, observed: &Observed<'_>) {
    let view = observed.view;
    let version = env!("CARGO_PKG_VERSION");
    out.family("hopmesh_build_info", MetricType::Gauge, "Always 1; the label is the version of the daemon.")
        .sample(&[("version", version)], 1);
    let labels = [("network", view.network_name.as_str()), ("node", view.own.name.as_str())];
    out.family(
        "hopmesh_node_info",
        MetricType::Gauge,
        "Always 1; the labels are the names of the network and of this node.",
    )
    .sample(&labels, 1);
    let start = observed.started_unix_s;
    out.single(
        "hopmesh_start_time_seconds",
        MetricType::Gauge,
        "Start time of the node, in seconds since 1970.",
        start,
    );
    let problems = observed.problems;
    out.single("hopmesh_problems", MetricType::Gauge, "Problems that `hopmesh status` reports.", problems);
    out.single("hopmesh_interface_mtu_bytes", MetricType::Gauge, "MTU of the interface.", observed.mtu);
    out.single(
        "hopmesh_epoch",
        MetricType::Gauge,
        "Number of the epoch whose network secret is in use.",
        view.epoch,
    );
}

fn wires(out: &mut Exposition, counts: VwireCounts) {
    out.single("hopmesh_wires", MetricType::Gauge, "Open ends of wires on this node.", counts.ends);
    let help = "Bytes that left or entered wires on this node.";
    let mut bytes = out.family("hopmesh_wire_bytes_total", MetricType::Counter, help);
    bytes.sample(&[("direction", "received")], counts.rx_bytes);
    bytes.sample(&[("direction", "sent")], counts.tx_bytes);
}

fn state_of(state: PeerState) -> &'static str {
    match state {
        PeerState::Connected => "connected",
        PeerState::Connecting => "connecting",
        PeerState::Idle => "idle",
        PeerState::Offline => "offline",
        PeerState::Revoked => "revoked",
    }
}

fn path_of(path: &PathView) -> &'static str {
    match path {
        PathView::None => "none",
        PathView::Direct { remote: Remote::Udp { .. } } => "direct",
        PathView::Direct { remote: Remote::Stream(_) } => "stream",
        PathView::Direct { remote: Remote::Circuit(_) } | PathView::Via { .. } => "hop",
    }
}

fn peers(out: &mut Exposition, peers: &[PeerView]) {
    let mut states = out.family("hopmesh_peers", MetricType::Gauge, "Other nodes of the network, by state.");
    let all = [
        PeerState::Connected,
        PeerState::Connecting,
        PeerState::Idle,
        PeerState::Offline,
        PeerState::Revoked,
    ];
    for state in all {
        let count = peers.iter().filter(|peer| peer.state == state).count();
        states.sample(&[("state", state_of(state))], count);
    }
    let connected = || peers.iter().filter(|peer| peer.state == PeerState::Connected);
    let mut paths = out.family("hopmesh_paths", MetricType::Gauge, "Connected peers, by kind of path.");
    for kind in ["direct", "stream", "hop", "none"] {
        paths.sample(&[("kind", kind)], connected().filter(|peer| path_of(&peer.path) == kind).count());
    }
    let chosen = chosen(peers);
    let mut trips = out.family(
        "hopmesh_peer_round_trip_seconds",
        MetricType::Gauge,
        "Latest round trip of the path to a connected peer.",
    );
    for peer in chosen.iter().filter(|peer| peer.state == PeerState::Connected) {
        if let Some(round_trip) = peer.round_trip {
            trips.sample(&[("peer", peer.name.as_str())], round_trip.as_secs_f64());
        }
    }
    let mut losses = out.family(
        "hopmesh_peer_loss_ratio",
        MetricType::Gauge,
        "Share of recent probes of the path to a connected peer that were not answered.",
    );
    for peer in chosen.iter().filter(|peer| peer.state == PeerState::Connected) {
        if let Some(loss) = peer.loss_per_mille {
            losses.sample(&[("peer", peer.name.as_str())], f64::from(loss) / 1000.0);
        }
    }
    let mut ages = out.family(
        "hopmesh_peer_last_handshake_age_seconds",
        MetricType::Gauge,
        "Time since the last handshake with a peer.",
    );
    for peer in &chosen {
        if let Some(age) = peer.last_handshake {
            ages.sample(&[("peer", peer.name.as_str())], Duration::as_secs_f64(&age));
        }
    }
}

/// The peers with individual samples, sorted by name.
fn chosen(peers: &[PeerView]) -> Vec<&PeerView> {
    let mut chosen: Vec<&PeerView> = peers.iter().filter(|peer| peer.state != PeerState::Revoked).collect();
    chosen.sort_by_key(|peer| Reverse(peer.rx_bytes.saturating_add(peer.tx_bytes)));
    chosen.truncate(PEERS_MAX);
    chosen.sort_by(|one, other| one.name.cmp(&other.name));
    chosen
}

/// Reads one of a peer's counters.
type Counter = fn(&PeerView) -> u64;

/// There is no total over all peers: it would decrease when a peer is revoked, and a counter must not decrease.
const TRAFFIC: [(&str, &str, Counter); 4] = [
    ("hopmesh_peer_received_bytes_total", "Bytes of packets received from a peer.", |peer| peer.rx_bytes),
    ("hopmesh_peer_sent_bytes_total", "Bytes of packets sent to a peer.", |peer| peer.tx_bytes),
    ("hopmesh_peer_received_packets_total", "Packets received from a peer.", |peer| peer.rx_packets),
    ("hopmesh_peer_sent_packets_total", "Packets sent to a peer.", |peer| peer.tx_packets),
];

fn traffic(out: &mut Exposition, peers: &[PeerView]) {
    let chosen = chosen(peers);
    for (name, help, counter) in TRAFFIC {
        let mut family = out.family(name, MetricType::Counter, help);
        chosen.iter().for_each(|peer| family.sample(&[("peer", peer.name.as_str())], counter(peer)));
    }
}

fn changes(out: &mut Exposition, observed: &Observed<'_>) {
    let events = observed.events;
    let mut family = out.family(
        "hopmesh_connects_total",
        MetricType::Counter,
        "Peers that became connected, by kind of their first path.",
    );
    events.connected.each().into_iter().for_each(|(kind, count)| family.sample(&[("kind", kind)], count));
    let mut family = out.family(
        "hopmesh_path_changes_total",
        MetricType::Counter,
        "Changes of the path to a connected peer, by kind of the new path.",
    );
    events.moved.each().into_iter().for_each(|(kind, count)| family.sample(&[("kind", kind)], count));
    let mut family = out.family(
        "hopmesh_disconnects_total",
        MetricType::Counter,
        "Peers that disconnected, by reason: no response (silent), or closed by the peer.",
    );
    family.sample(&[("reason", "silent")], events.lost);
    family.sample(&[("reason", "closed")], events.closed);
    let mut family = out.family(
        "hopmesh_handshakes_total",
        MetricType::Counter,
        "Handshakes including rekeys, by outcome: session initiated by this node, by the peer, or refused by the peer.",
    );
    family.sample(&[("outcome", "initiated")], observed.handshakes.initiated);
    family.sample(&[("outcome", "answered")], observed.handshakes.answered);
    family.sample(&[("outcome", "refused")], events.refused);
    out.single(
        "hopmesh_enrolments_total",
        MetricType::Counter,
        "Nodes that joined with an invite of this node.",
        events.enrolled,
    );
    out.single("hopmesh_revocations_total", MetricType::Counter, "Nodes that were revoked.", events.revoked);
}

fn control(out: &mut Exposition, sent: &TrafficStats) {
    let mut family = out.family(
        "hopmesh_control_datagrams_total",
        MetricType::Counter,
        "Control datagrams that the node has sent, by kind.",
    );
    sent.iter().for_each(|(kind, events)| family.sample(&[("kind", kind)], events.datagrams));
    let mut family = out.family(
        "hopmesh_control_bytes_total",
        MetricType::Counter,
        "UDP payload of these control datagrams in bytes, by kind.",
    );
    sent.iter().for_each(|(kind, events)| family.sample(&[("kind", kind)], events.bytes));
}

fn registry(out: &mut Exposition, observed: &Observed<'_>) {
    let held = &observed.view.held;
    out.single(
        "hopmesh_registry_records",
        MetricType::Gauge,
        "Registry records that this node holds.",
        held.records,
    );
    out.single(
        "hopmesh_registry_sharded",
        MetricType::Gauge,
        "Records of services and claims that this node holds.",
        held.sharded,
    );
    out.single(
        "hopmesh_registry_sharded_max",
        MetricType::Gauge,
        "Maximum number of records of services and claims before this node holds a smaller part.",
        held.full_replication_max,
    );
    out.single(
        "hopmesh_registry_shards",
        MetricType::Gauge,
        "Number of shards into which services and claims are split. This node holds one.",
        held.shards,
    );
    out.single(
        "hopmesh_registry_complete",
        MetricType::Gauge,
        "1 if this node knows that its part is complete, otherwise 0.",
        u8::from(held.is_complete),
    );
    out.single(
        "hopmesh_services",
        MetricType::Gauge,
        "Services with a name in the network that this node knows.",
        observed.services,
    );
}

fn proxied_services(out: &mut Exposition, observed: &Observed<'_>) {
    let ProxyCounts { proxied_services, connections, counted } = observed.proxied_services;
    out.single(
        "hopmesh_proxied_services",
        MetricType::Gauge,
        "Services that are proxied to other hosts.",
        proxied_services,
    );
    out.single(
        "hopmesh_proxied_connections",
        MetricType::Gauge,
        "Open connections of proxied services, including UDP clients.",
        connections,
    );
    let mut family = out.family(
        "hopmesh_proxied_connections_total",
        MetricType::Counter,
        "Connections of proxied services, by outcome: passed, refused because of a limit, or target unreachable.",
    );
    let outcomes =
        [("passed", counted.passed), ("refused", counted.refused), ("unreached", counted.unreached)];
    outcomes.into_iter().for_each(|(outcome, count)| family.sample(&[("outcome", outcome)], count));
}

fn dns(out: &mut Exposition, counted: &Counted) {
    out.single(
        "hopmesh_dns_queries_total",
        MetricType::Counter,
        "Queries that were received.",
        counted.questions,
    );
    let mut family =
        out.family("hopmesh_dns_answers_total", MetricType::Counter, "Answers to queries, by outcome.");
    let outcomes = [
        ("found", counted.found),
        ("no_data", counted.without_data),
        ("nxdomain", counted.not_found),
        ("refused", counted.refused),
        ("faulty", counted.faulty),
    ];
    outcomes.into_iter().for_each(|(outcome, count)| family.sample(&[("outcome", outcome)], count));
    let mut family = out.family(
        "hopmesh_dns_forwarded_total",
        MetricType::Counter,
        "Queries for the host's resolvers, by outcome: answered, failed, or refused because of a limit.",
    );
    let outcomes = [
        ("answered", counted.forward_answered),
        ("failed", counted.forward_failed),
        ("refused", counted.forward_refused),
    ];
    outcomes.into_iter().for_each(|(outcome, count)| family.sample(&[("outcome", outcome)], count));
    out.single(
        "hopmesh_dns_upstream_invalid_total",
        MetricType::Counter,
        "Invalid answers from the host's resolvers.",
        counted.upstream_invalid,
    );
    out.single(
        "hopmesh_dns_truncated_total",
        MetricType::Counter,
        "Answers that did not fit into a datagram.",
        counted.truncated,
    );
    out.single(
        "hopmesh_dns_send_errors_total",
        MetricType::Counter,
        "Answers that could not be sent.",
        counted.send_errors,
    );
    out.single(
        "hopmesh_dns_unauthorized_total",
        MetricType::Counter,
        "Queries and connections from unauthorized sources.",
        counted.unauthorized,
    );
    out.single(
        "hopmesh_dns_connections_refused_total",
        MetricType::Counter,
        "Connections that were refused because of a limit.",
        counted.connections_refused,
    );
}
