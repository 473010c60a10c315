//! The state of the network for the page, as JSON: the output of `status` and `services`, and the connections between
//! all nodes, with the reasons why they are not direct.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use api::{ListServicesReply, MeshNode, MeshReply, Named, PathKind, Peer, PeerState, StatusReply, WhyReply};
use serde::Serialize;
use wire::control::ROUTE_MAX;
use wire::record::LINKS_ADVERTISED_MAX;

use crate::client::Reconnecting;
use crate::observe::path;

/// Maximum number of nodes on the map, so that it remains readable. This node comes first, followed by connected peers
/// and anchors.
pub(super) const NODES_MAX: usize = 40;
/// Maximum number of pairs of other nodes in the table.
pub(super) const PAIRS_MAX: usize = 300;
/// In networks of up to this many nodes, all nodes keep sessions with each other and advertise all their links. A link
/// that is not advertised does not exist there.
const FULL_MESH_NODES_MAX: usize = LINKS_ADVERTISED_MAX + 1;
/// Maximum number of peers for which the daemon explains the path. A longer list is hard to read, and each explanation
/// examines all peers.
const WHY_MAX: usize = 16;

/// All data for the page.
#[derive(Debug, Serialize)]
pub(super) struct Picture<'a> {
    status: &'a StatusReply,
    routes: &'a [api::Route],
    nodes: Vec<MapNode<'a>>,
    /// Number of members that are not on the map.
    left_out: usize,
    reach: Vec<PairPath<'a>>,
    /// Number of pairs that are not in the table.
    pairs_left_out: usize,
    services: &'a [api::Service],
    /// The field `shards` of `services --json`: 1 if all services are known.
    service_shards: u32,
}

/// A node on the map.
#[derive(Debug, Serialize)]
struct MapNode<'a> {
    name: &'a str,
    id: &'a str,
    is_own: bool,
    state: &'static str,
    is_anchor: bool,
    /// Describes the NAT of the node. `None` until the node has advertised it.
    nat: Option<&'a str>,
}

/// The path between two nodes.
#[derive(Debug, Serialize)]
struct PairPath<'a> {
    from: &'a str,
    to: &'a str,
    from_id: &'a str,
    to_id: &'a str,
    /// One of `direct`, `stream`, `via`, `none` and `unknown`.
    kind: &'static str,
    /// Describes the path in words.
    way: String,
    /// The names of the hops.
    hops: Vec<&'a str>,
    rtt_ms: Option<f64>,
    /// Why the path is not direct. Empty for a direct path.
    why: String,
}

/// Queries the daemon, and returns the picture as JSON. The error is a message for the user.
pub(super) async fn gather(daemon: &mut Reconnecting) -> Result<Vec<u8>, String> {
    let status = daemon.status().await?;
    let mesh = daemon.call(async |client| client.diagnosis().mesh(api::MeshRequest {}).await).await?;
    let services =
        daemon.call(async |client| client.services().list(api::ListServicesRequest {}).await).await?;
    let routes = daemon.call(async |client| client.routes().list(api::ListRoutesRequest {}).await).await?;
    let mut whys: Vec<WhyReply> = vec![];
    for node in indirect_peers(&status) {
        let request = api::WhyRequest { node };
        // The peer may have been removed in the meantime, so ignore errors.
        whys.extend(daemon.call(async move |client| client.diagnosis().why(request).await).await);
    }
    let picture = Picture::new(&status, &mesh, &services, &routes.routes, &whys);
    serde_json::to_vec(&picture).map_err(|error| format!("cannot encode the state as JSON: {error}"))
}

/// The IDs of peers that are needed but have no direct path.
fn indirect_peers(status: &StatusReply) -> Vec<String> {
    let is_direct = |peer: &Peer| peer.path.as_ref().is_some_and(|path| path.kind() == PathKind::Direct);
    let is_wanted = |peer: &&Peer| !matches!(peer.state(), PeerState::Revoked | PeerState::Idle);
    let peers = status.peers.iter().filter(is_wanted).filter(|peer| !is_direct(peer));
    peers.take(WHY_MAX).map(|peer| peer.id.clone()).collect()
}

impl<'a> Picture<'a> {
    pub(super) fn new(
        status: &'a StatusReply,
        mesh: &'a MeshReply,
        services: &'a ListServicesReply,
        routes: &'a [api::Route],
        whys: &'a [WhyReply],
    ) -> Self {
        let known = status.peers.iter().filter(|peer| peer.state() != PeerState::Revoked).count() + 1;
        let advertised = mesh.nodes.iter().map(|node| (node.id.as_str(), node)).collect();
        let links = Links { nodes: advertised, is_large: known > FULL_MESH_NODES_MAX };
        let nodes = map_nodes(status, &links);
        let shown: BTreeSet<&str> = nodes.iter().map(|node| node.id).collect();
        let own = status.node.as_ref();
        let mut reach: Vec<PairPath<'a>> = own.map_or_else(Vec::new, |own| {
            let peers = status.peers.iter().filter(|peer| shown.contains(peer.id.as_str()));
            peers.map(|peer| own_reach(own, peer, whys)).collect()
        });
        let others: Vec<&MapNode<'a>> = nodes.iter().filter(|node| !node.is_own).collect();
        let pairs = others
            .iter()
            .enumerate()
            .flat_map(|(at, from)| others[at + 1..].iter().map(move |to| (from, to)));
        let pairs_left_out = pairs.clone().count().saturating_sub(PAIRS_MAX);
        reach.extend(pairs.take(PAIRS_MAX).map(|(from, to)| links.reach(from, to)));
        Self {
            status,
            routes,
            left_out: known.saturating_sub(nodes.len()),
            nodes,
            reach,
            pairs_left_out,
            services: &services.services,
            service_shards: services.shards,
        }
    }
}

/// This node, followed by the peers on the map, sorted by name.
fn map_nodes<'a>(status: &'a StatusReply, links: &Links<'a>) -> Vec<MapNode<'a>> {
    let map_node = |name: &'a str, id: &'a str, is_own: bool, state: &'static str| {
        let advertised = links.nodes.get(id);
        MapNode {
            name,
            id,
            is_own,
            state,
            is_anchor: advertised.is_some_and(|node| node.is_anchor),
            nat: advertised.and_then(|node| node.nat.as_ref()).map(|nat| nat.summary.as_str()),
        }
    };
    let peers = status.peers.iter().filter(|peer| peer.state() != PeerState::Revoked);
    let mut peers: Vec<_> =
        peers.map(|peer| map_node(&peer.name, &peer.id, false, peer.state().name())).collect();
    peers
        .sort_by_key(|peer| (peer.state != PeerState::Connected.name(), !peer.is_anchor, peer.name, peer.id));
    peers.truncate(NODES_MAX - 1);
    peers.sort_by_key(|map_node| (map_node.name, map_node.id));
    let own = status.node.iter().map(|node| map_node(&node.name, &node.id, true, "this node"));
    own.chain(peers).collect()
}

/// The path from this node to a peer, from our own status.
fn own_reach<'a>(own: &'a api::Node, peer: &'a Peer, whys: &'a [WhyReply]) -> PairPath<'a> {
    let kind = peer.path.as_ref().map_or(PathKind::None, api::Path::kind);
    let why = whys.iter().find(|why| why.id == peer.id);
    let why = match (kind, peer.state(), why) {
        (PathKind::Direct, _, _) => String::new(),
        (_, PeerState::Idle, _) => "no session is needed now: the next packet starts one".to_owned(),
        (_, _, Some(why)) => {
            let advice = why.advice.first().map_or_else(String::new, |advice| format!("; to do: {advice}"));
            format!("{}{advice}", why.reason)
        }
        (_, _, None) => format!("see `hopmesh why {}`", peer.name),
    };
    PairPath {
        from: &own.name,
        to: &peer.name,
        from_id: &own.id,
        to_id: &peer.id,
        kind: kind.name(),
        way: path(peer.path.as_ref()),
        hops: peer.path.as_ref().map_or_else(Vec::new, |path| path.hops.iter().map(String::as_str).collect()),
        rtt_ms: peer.path.as_ref().and_then(|path| path.rtt_ms),
        why,
    }
}

/// The links that nodes advertise.
struct Links<'a> {
    nodes: BTreeMap<&'a str, &'a MeshNode>,
    /// Whether the network is so large that two nodes may have no link although they can reach each other.
    is_large: bool,
}

impl<'a> Links<'a> {
    /// The path between two other nodes, according to the links that they advertise.
    fn reach(&self, from: &MapNode<'a>, to: &MapNode<'a>) -> PairPath<'a> {
        let [a, b] = [from, to].map(|map_node| self.nodes.get(map_node.id).copied());
        let link = a.and_then(|a| a.links.iter().find(|link| link.id == to.id));
        let plain = |kind, way: &str, why: String| PairPath {
            from: from.name,
            to: to.name,
            from_id: from.id,
            to_id: to.id,
            kind,
            way: way.to_owned(),
            hops: vec![],
            rtt_ms: None,
            why,
        };
        if let Some(link) = link {
            return PairPath { rtt_ms: Some(link.rtt_ms), ..plain("direct", "direct", String::new()) };
        }
        let (Some(a), Some(b)) = (a, b) else {
            let silent = if a.is_none() { from.name } else { to.name };
            return plain("unknown", "not known", format!("{silent} has not advertised its links yet"));
        };
        if self.is_large {
            let why = "they advertise no link; in large networks, nodes connect only when packets need it";
            return plain("unknown", "not known", why.to_owned());
        }
        let before = |node: &MeshNode| node.nat.as_ref().map_or("not known", |nat| &nat.summary).to_owned();
        let between = format!("NAT of {}: {}; NAT of {}: {}", a.name, before(a), b.name, before(b));
        match self.route(a, b) {
            Some(hops) => {
                let way = format!("via {}, according to their links", hops.join(", "));
                PairPath { hops, ..plain("via", &way, between) }
            }
            None => plain("none", "none", format!("no links connect them; {between}")),
        }
    }

    /// The names of the hops on a shortest path.
    fn route(&self, from: &'a MeshNode, to: &'a MeshNode) -> Option<Vec<&'a str>> {
        let mut next = VecDeque::from([(from, vec![])]);
        let mut seen = BTreeSet::from([from.id.as_str()]);
        while let Some((node, hops)) = next.pop_front() {
            for link in &node.links {
                if link.id == to.id {
                    return Some(hops);
                }
                let hop = self.nodes.get(link.id.as_str()).filter(|hop| hop.is_hop && hops.len() < ROUTE_MAX);
                if let Some(hop) = hop.filter(|hop| seen.insert(&hop.id)) {
                    let hops = hops.iter().copied().chain([hop.name.as_str()]).collect();
                    next.push_back((hop, hops));
                }
            }
        }
        None
    }
}
