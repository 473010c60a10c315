//! A view of the direct links in the network: our own links, and those that other nodes advertise
//! in their link state.

use crate::commands::PeeringQueries;
use crate::limits::MESH_SHOWN_MAX;
use nat::prefix_of;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::record::{LINKS_ADVERTISED_MAX, LinkState};
use wire::{Name, NatProfile, NodeId};

/// The direct links between members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshView {
    /// Ourselves and all members that advertise their links, ordered by name.
    pub nodes: Vec<MeshNode>,
    /// Number of nodes that are omitted.
    pub left_out: usize,
}

/// One node in the view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshNode {
    pub node: NodeId,
    pub name: Name,
    /// Whether it relays packets for others.
    pub is_hop: bool,
    /// Whether it is an anchor.
    pub is_anchor: bool,
    /// The NAT in front of it.
    pub profile: NatProfile,
    /// Nodes in the view that it has a direct path to, with the round trip. A link counts if either
    /// end advertises it.
    pub links: BTreeMap<NodeId, Duration>,
}

impl PeeringQueries<'_> {
    /// The current view of the mesh.
    #[must_use]
    pub fn mesh(self) -> MeshView {
        // Our current state is newer than our published record.
        let own = MeshNode {
            node: self.view.own(),
            name: self.view.membership.name_of(&self.view.own()),
            is_hop: self.parts.relay.is_enabled(),
            is_anchor: self.parts.reachability().is_anchor,
            profile: self.parts.reachability().profile,
            links: BTreeMap::new(),
        };

        let advertised = |(node, state): (&NodeId, &LinkState)| MeshNode {
            node: *node,
            name: self.view.membership.name_of(node),
            is_hop: state.is_hop,
            is_anchor: state.is_anchor,
            profile: state.profile,
            links: BTreeMap::new(),
        };
        let others = self
            .parts
            .link_states
            .topology()
            .states()
            .filter(|(node, _)| **node != own.node);
        let mut nodes: Vec<MeshNode> = others.map(advertised).collect();

        // Prefer anchors, because they connect the others.
        nodes.sort_by_cached_key(|node| (!node.is_anchor, node.name.clone(), node.node));
        let left_out = nodes.len().saturating_sub(MESH_SHOWN_MAX - 1);
        nodes.truncate(MESH_SHOWN_MAX - 1);
        nodes.push(own);

        self.add_links(&mut nodes);
        nodes.sort_by(|a, b| (&a.name, a.node).cmp(&(&b.name, b.node)));
        MeshView { nodes, left_out }
    }

    /// Adds the links between these nodes at both ends.
    fn add_links(self, nodes: &mut [MeshNode]) {
        let own = self.view.own();
        let shown: BTreeSet<NodeId> = nodes.iter().map(|node| node.node).collect();
        let mut links = self.links_of_others(&shown);

        // For our own links only our own measurements count.
        let own_links = self.transport.peers.links().into_iter();
        for (other, ms) in own_links.filter(|(other, _)| shown.contains(other)) {
            links.insert(
                (own.min(other), own.max(other)),
                Duration::from_millis(ms.into()),
            );
        }

        let mut ends: BTreeMap<NodeId, BTreeMap<NodeId, Duration>> = BTreeMap::new();
        for ((a, b), round_trip) in links {
            ends.entry(a).or_default().insert(b, round_trip);
            ends.entry(b).or_default().insert(a, round_trip);
        }
        for node in nodes {
            node.links = ends.remove(&node.node).unwrap_or_default();
        }
    }

    /// Links between other nodes, with the lower id first.
    fn links_of_others(self, shown: &BTreeSet<NodeId>) -> BTreeMap<(NodeId, NodeId), Duration> {
        let own = self.view.own();
        let by_prefix: BTreeMap<u64, NodeId> = shown
            .iter()
            .filter(|node| **node != own)
            .map(|node| (prefix_of(node), *node))
            .collect();
        let mut links = BTreeMap::new();
        let states = self.parts.link_states.topology().states();
        for (node, state) in states.filter(|(node, _)| shown.contains(*node)) {
            let advertised = state
                .links
                .iter()
                .filter_map(|link| Some((*by_prefix.get(&link.node)?, link)));
            for (other, link) in
                advertised.filter(|(other, _)| other != node && !self.denies(other, node))
            {
                let round_trip = Duration::from_millis(link.round_trip_ms.into());
                links.insert((*node.min(&other), *node.max(&other)), round_trip);
            }
        }
        links
    }

    /// Whether a node advertises all its links and none to the other one. The other one's link
    /// state is outdated then.
    fn denies(self, node: &NodeId, other: &NodeId) -> bool {
        let denies = |state: &LinkState| {
            state.links.len() < LINKS_ADVERTISED_MAX
                && state.links.iter().all(|link| link.node != prefix_of(other))
        };
        self.parts.connections.is_full_mesh(&self.transport.peers)
            && self
                .parts
                .link_states
                .topology()
                .state(node)
                .is_some_and(denies)
    }
}
