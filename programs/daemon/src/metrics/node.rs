//! The metrics of a node.

use std::cmp::Reverse;

use crate::grpc::path_choice;
use api::Named;
use node::{
    Drops, Handshakes, PathView, PeerState, PeerView, Remote, ShapingFigures, ShapingState,
    TrafficStats, View,
};

use super::event_counters::EventCounters;
use super::exposition::Exposition;
use hopmesh::engine::{DnsCounters, ProxyCounters};

/// Maximum number of peers with individual samples; those with the most traffic are included. A
/// network can have thousands of nodes, and Prometheus stores seven series for each.
pub(crate) const PEERS_MAX: usize = 1000;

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
    pub(crate) dns: Option<DnsCounters>,
    /// Services that are proxied to other hosts.
    pub(crate) proxied_services: usize,
    /// Their open connections, including UDP clients.
    pub(crate) proxied_connections: usize,
    /// Their totals since the start.
    pub(crate) proxy: ProxyCounters,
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
    peers(
        &mut out,
        &observed.view.peers,
        observed.view.omitted_members,
    );
    busiest_peers(&mut out, &observed.view.peers);
    changes(&mut out, observed);
    control(&mut out, observed.sent);
    out.counter(
        "hopmesh_drops_total",
        "Packets, datagrams and messages that were dropped, by reason.",
    )
    .by("reason", observed.drops.all());
    registry(&mut out, observed);
    proxied_services(&mut out, observed);
    vwires(&mut out, observed.wires);
    if let Some(counters) = &observed.dns {
        dns(&mut out, counters);
    }
    out.finish()
}

fn node(out: &mut Exposition, observed: &Observed<'_>) {
    let view = observed.view;
    out.gauge(
        "hopmesh_build_info",
        "Always 1; the label is the version of the daemon.",
    )
    .sample(&[("version", env!("CARGO_PKG_VERSION"))], 1);
    out.gauge(
        "hopmesh_node_info",
        "Always 1; the labels are the names of the network and of this node.",
    )
    .sample(
        &[
            ("network", view.network_name.as_str()),
            ("node", view.own.name.as_str()),
        ],
        1,
    );

    out.gauge(
        "hopmesh_start_time_seconds",
        "Start time of the node, in seconds since 1970.",
    )
    .value(observed.started_unix_s);
    out.gauge(
        "hopmesh_problems",
        "Problems that `hopmesh status` reports.",
    )
    .value(observed.problems);

    out.gauge("hopmesh_interface_mtu_bytes", "MTU of the interface.")
        .value(observed.mtu);
    out.gauge(
        "hopmesh_epoch",
        "Number of the epoch whose network secret is in use.",
    )
    .value(view.epoch);
}

fn vwires(out: &mut Exposition, counts: VwireCounts) {
    out.gauge("hopmesh_wires", "Open ends of wires on this node.")
        .value(counts.ends);
    out.counter(
        "hopmesh_wire_bytes_total",
        "Bytes that left or entered wires on this node.",
    )
    .by(
        "direction",
        [("received", counts.rx_bytes), ("sent", counts.tx_bytes)],
    );
}

fn path_of(path: &PathView) -> &'static str {
    match path {
        PathView::None => "none",
        PathView::Direct {
            remote: Remote::Udp { .. },
        } => "direct",
        PathView::Direct {
            remote: Remote::Stream(_),
        } => "stream",
        PathView::Direct {
            remote: Remote::Circuit(_),
        }
        | PathView::Via { .. } => "hop",
    }
}

fn peers(out: &mut Exposition, peers: &[PeerView], omitted_members: usize) {
    let in_state = |state| peers.iter().filter(move |peer| peer.state == state);
    let omitted = |state| {
        if state == PeerState::Idle {
            omitted_members
        } else {
            0
        }
    };
    let count = |state| in_state(state).count() + omitted(state);
    let states = [
        ("connected", PeerState::Connected),
        ("connecting", PeerState::Connecting),
        ("idle", PeerState::Idle),
        ("offline", PeerState::Offline),
        ("revoked", PeerState::Revoked),
    ];
    out.gauge("hopmesh_peers", "Other nodes of the network, by state.")
        .by("state", states.map(|(label, state)| (label, count(state))));

    let on_path = |kind| {
        in_state(PeerState::Connected)
            .filter(|peer| path_of(&peer.path) == kind)
            .count()
    };
    out.gauge("hopmesh_paths", "Connected peers, by kind of path.")
        .by(
            "kind",
            ["direct", "stream", "hop", "none"].map(|kind| (kind, on_path(kind))),
        );
}

/// The samples of individual peers, sorted by name.
fn busiest_peers(out: &mut Exposition, peers: &[PeerView]) {
    let mut peers: Vec<&PeerView> = peers
        .iter()
        .filter(|peer| peer.state != PeerState::Revoked)
        .collect();
    // Each peer costs several series, so only those with the most traffic are included.
    peers.sort_by_key(|peer| Reverse(peer.rx_bytes.saturating_add(peer.tx_bytes)));
    peers.truncate(PEERS_MAX);
    peers.sort_by(|one, other| one.name.cmp(&other.name));

    let connected = || {
        peers
            .iter()
            .filter(|peer| peer.state == PeerState::Connected)
    };
    let round_trips =
        connected().filter_map(|peer| Some((peer.name.as_str(), peer.round_trip?.as_secs_f64())));
    out.gauge(
        "hopmesh_peer_round_trip_seconds",
        "Latest round trip of the path to a connected peer.",
    )
    .by("peer", round_trips);
    let losses = connected()
        .filter_map(|peer| Some((peer.name.as_str(), f64::from(peer.loss_per_mille?) / 1000.0)));
    let help = "Share of recent probes of the path to a connected peer that were not answered.";
    out.gauge("hopmesh_peer_loss_ratio", help)
        .by("peer", losses);
    shaping(out, &connected().copied().collect::<Vec<_>>());

    let ages = peers
        .iter()
        .filter_map(|peer| Some((peer.name.as_str(), peer.last_handshake?.as_secs_f64())));
    out.gauge(
        "hopmesh_peer_last_handshake_age_seconds",
        "Time since the last handshake with a peer.",
    )
    .by("peer", ages);

    for (name, help, counter) in TRAFFIC {
        out.counter(name, help).by(
            "peer",
            peers.iter().map(|peer| (peer.name.as_str(), counter(peer))),
        );
    }
}

/// The choice and the shaping of the paths to connected peers.
fn shaping(out: &mut Exposition, peers: &[&PeerView]) {
    let shaped = || {
        peers
            .iter()
            .filter(|peer| matches!(peer.shaping.state, ShapingState::On(_)))
    };
    let each = |figure: fn(&ShapingFigures) -> f64| {
        shaped().map(move |peer| (peer.name.as_str(), figure(&peer.shaping.figures)))
    };

    let help = "Bytes of shaped datagrams that arrived at a peer in the last second.";
    out.gauge("hopmesh_peer_shaped_bytes_per_second", help)
        .by("peer", each(|figures| figures.rate as f64));
    let help = "Share of the recent shaped datagrams to a peer that were lost, before repair.";
    out.gauge("hopmesh_peer_shaped_loss_ratio", help)
        .by("peer", each(|figures| f64::from(figures.loss_ppm) / 1e6));
    let help = "Time that the latest shaped datagram to a peer has waited in queues on the way.";
    out.gauge("hopmesh_peer_shaped_queue_seconds", help)
        .by("peer", each(|figures| f64::from(figures.queue_us) / 1e6));

    let help = "1 for the reason why packets to a peer take their path: usual, loss, delay, stall \
        or combined.";
    let mut choices = out.gauge("hopmesh_peer_path_choice", help);
    for peer in peers {
        choices.sample(
            &[
                ("peer", peer.name.as_str()),
                ("reason", path_choice(&peer.shaping).name()),
            ],
            1u64,
        );
    }
}

/// Reads one of a peer's counters.
type Counter = fn(&PeerView) -> u64;

/// There is no total over all peers: it would decrease when a peer is revoked, and a counter must
/// not decrease.
const TRAFFIC: [(&str, &str, Counter); 5] = [
    (
        "hopmesh_peer_received_bytes_total",
        "Bytes of packets received from a peer.",
        |peer| peer.rx_bytes,
    ),
    (
        "hopmesh_peer_sent_bytes_total",
        "Bytes of packets sent to a peer.",
        |peer| peer.tx_bytes,
    ),
    (
        "hopmesh_peer_received_packets_total",
        "Packets received from a peer.",
        |peer| peer.rx_packets,
    ),
    (
        "hopmesh_peer_sent_packets_total",
        "Packets sent to a peer.",
        |peer| peer.tx_packets,
    ),
    (
        "hopmesh_peer_repairs_total",
        "TCP segments to a peer that were retransmitted inside the tunnel.",
        |peer| peer.shaping.figures.repairs,
    ),
];

fn changes(out: &mut Exposition, observed: &Observed<'_>) {
    let Observed {
        events, handshakes, ..
    } = observed;

    out.counter(
        "hopmesh_connects_total",
        "Peers that became connected, by kind of their first path.",
    )
    .by("kind", events.connected.each());
    let help = "Changes of the path to a connected peer, by kind of the new path.";
    out.counter("hopmesh_path_changes_total", help)
        .by("kind", events.moved.each());

    let help = "Peers that disconnected, by reason: no response (silent), or closed by the peer.";
    out.counter("hopmesh_disconnects_total", help).by(
        "reason",
        [("silent", events.lost), ("closed", events.closed)],
    );

    let help = "Handshakes including rekeys, by outcome: session initiated by this node, by the \
        peer, or refused by the peer.";
    let outcomes = [
        ("initiated", handshakes.initiated),
        ("answered", handshakes.answered),
        ("refused", events.refused),
    ];
    out.counter("hopmesh_handshakes_total", help)
        .by("outcome", outcomes);

    out.counter(
        "hopmesh_enrolments_total",
        "Nodes that joined with an invite of this node.",
    )
    .value(events.enrolled);
    out.counter("hopmesh_revocations_total", "Nodes that were revoked.")
        .value(events.revoked);
}

fn control(out: &mut Exposition, sent: &TrafficStats) {
    out.counter(
        "hopmesh_control_datagrams_total",
        "Control datagrams that the node has sent, by kind.",
    )
    .by(
        "kind",
        sent.iter().map(|(kind, sent)| (kind, sent.datagrams)),
    );
    out.counter(
        "hopmesh_control_bytes_total",
        "UDP payload of these control datagrams in bytes, by kind.",
    )
    .by("kind", sent.iter().map(|(kind, sent)| (kind, sent.bytes)));
}

fn registry(out: &mut Exposition, observed: &Observed<'_>) {
    let held = &observed.view.held;
    out.gauge(
        "hopmesh_registry_records",
        "Registry records that this node holds.",
    )
    .value(held.records);
    out.gauge(
        "hopmesh_registry_sharded",
        "Records of services and claims that this node holds.",
    )
    .value(held.sharded);

    let help =
        "Maximum number of records of services and claims before this node holds a smaller part.";
    out.gauge("hopmesh_registry_sharded_max", help)
        .value(held.full_replication_max);
    let help = "Number of shards into which services and claims are split. This node holds one.";
    out.gauge("hopmesh_registry_shards", help)
        .value(held.shards);

    out.gauge(
        "hopmesh_registry_complete",
        "1 if this node knows that its part is complete, otherwise 0.",
    )
    .value(u8::from(held.is_complete));
    out.gauge(
        "hopmesh_services",
        "Services with a name in the network that this node knows.",
    )
    .value(observed.services);
}

fn proxied_services(out: &mut Exposition, observed: &Observed<'_>) {
    out.gauge(
        "hopmesh_proxied_services",
        "Services that are proxied to other hosts.",
    )
    .value(observed.proxied_services);
    out.gauge(
        "hopmesh_proxied_connections",
        "Open connections of proxied services, including UDP clients.",
    )
    .value(observed.proxied_connections);

    let ProxyCounters {
        passed,
        refused,
        unreached,
    } = observed.proxy;
    let help = "Connections of proxied services, by outcome: passed, refused because of a limit, \
        or target unreachable.";
    out.counter("hopmesh_proxied_connections_total", help).by(
        "outcome",
        [
            ("passed", passed),
            ("refused", refused),
            ("unreached", unreached),
        ],
    );
}

fn dns(out: &mut Exposition, counters: &DnsCounters) {
    out.counter("hopmesh_dns_queries_total", "Queries that were received.")
        .value(counters.queries);

    let outcomes = [
        ("found", counters.found),
        ("no_data", counters.without_data),
        ("nxdomain", counters.not_found),
        ("refused", counters.refused),
        ("faulty", counters.faulty),
    ];
    out.counter(
        "hopmesh_dns_answers_total",
        "Answers to queries, by outcome.",
    )
    .by("outcome", outcomes);

    let help = "Queries for the host's resolvers, by outcome: answered, failed, or refused \
        because of a limit.";
    let outcomes = [
        ("answered", counters.forward_answered),
        ("failed", counters.forward_failed),
        ("refused", counters.forward_refused),
    ];
    out.counter("hopmesh_dns_forwarded_total", help)
        .by("outcome", outcomes);
    out.counter(
        "hopmesh_dns_upstream_invalid_total",
        "Invalid answers from the host's resolvers.",
    )
    .value(counters.upstream_invalid);

    out.counter(
        "hopmesh_dns_truncated_total",
        "Answers that did not fit into a datagram.",
    )
    .value(counters.truncated);
    out.counter(
        "hopmesh_dns_send_errors_total",
        "Answers that could not be sent.",
    )
    .value(counters.send_errors);

    out.counter(
        "hopmesh_dns_unauthorized_total",
        "Queries and connections from unauthorized sources.",
    )
    .value(counters.unauthorized);
    out.counter(
        "hopmesh_dns_connections_refused_total",
        "Connections that were refused because of a limit.",
    )
    .value(counters.connections_refused);
}
