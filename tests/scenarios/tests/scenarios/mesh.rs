//! The view of the links in the network.

use crate::lab::{LATENCY, Lab};
use overlay::MeshView;
use overlay::limits::MESH_SHOWN_MAX;
use std::time::Duration;
use wire::record::LinkState;
use wire::{NatProfile, NodeId};

const MINUTE: Duration = Duration::from_secs(60);

fn ends(view: &MeshView, node: NodeId) -> Vec<NodeId> {
    let found = view.nodes.iter().find(|shown| shown.node == node);
    found
        .map(|shown| shown.links.keys().copied().collect())
        .unwrap_or_default()
}

#[test]
fn links_between_other_nodes_are_shown_at_both_ends() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(MINUTE);
    let [a, b, c] = [0, 1, 2].map(|at| lab.id(at));
    let view = lab.node(0).peering().mesh();
    assert_eq!(
        view.nodes
            .iter()
            .map(|node| node.name.as_str())
            .collect::<Vec<_>>(),
        ["a", "b", "c"]
    );
    for (node, mut others) in [(a, [b, c]), (b, [a, c]), (c, [a, b])] {
        others.sort();
        assert_eq!(ends(&view, node), others);
    }
    let link = view.nodes[1].links[&c];
    assert_eq!((link, view.left_out), (2 * LATENCY, 0));
}

#[test]
fn silent_peers_have_no_link_to_us_and_revoked_ones_are_hidden() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(MINUTE);
    let [a, b, c] = [0, 1, 2].map(|at| lab.id(at));
    lab.pause(1);
    lab.run(5 * MINUTE);
    let view = lab.node(0).peering().mesh();
    assert_eq!(ends(&view, a), [c]);
    assert_eq!(
        ends(&view, b),
        [],
        "the links of a silent peer must be hidden"
    );
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(MINUTE);
    let view = lab.node(0).peering().mesh();
    assert_eq!(
        view.nodes
            .iter()
            .map(|node| node.name.as_str())
            .collect::<Vec<_>>(),
        ["a", "c"]
    );
}

#[test]
fn a_truncated_mesh_view_keeps_anchors_and_counts_omitted_nodes() {
    let mut lab = Lab::new();
    let now = lab.now();
    let node = lab.node_mut(0);
    for n in 0..=299_u16 {
        let mut id = [7; NodeId::LENGTH];
        id[..2].copy_from_slice(&n.to_be_bytes());
        let state = LinkState {
            is_hop: true,
            is_anchor: n == 299,
            profile: NatProfile::default(),
            stream_port: None,
            links: vec![],
            is_ipv4_only: false,
        };
        node.peering_mut().handle_link_state(NodeId(id), state, now);
    }
    let view = node.peering().mesh();
    assert_eq!(
        (view.nodes.len(), view.left_out),
        (MESH_SHOWN_MAX, 301 - MESH_SHOWN_MAX)
    );
    assert!(view.nodes.iter().any(|shown| shown.is_anchor));
}
