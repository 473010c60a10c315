//! Our ends of virtual wires, and their paths.

use super::transport::Transport;
use crate::peers::Peers;
use crate::vwire::{VwireEnd, VwireEnds, VwirePath, VwireRoute};
use nat::Remote;
use std::collections::BTreeMap;
use wire::{Name, NodeId, Revision};

/// Our ends of virtual wires, by the node of the other end.
#[derive(Default)]
pub(crate) struct Vwires(BTreeMap<NodeId, VwireEnds>);

impl Vwires {
    /// Opens an end. Returns false if its address is in use with that peer.
    pub(crate) fn open(&mut self, end: &VwireEnd, port: u32) -> bool {
        self.0.entry(end.peer).or_default().insert(end, port)
    }

    pub(crate) fn close(&mut self, end: &VwireEnd) {
        let Some(ends) = self.0.get_mut(&end.peer) else { return };
        ends.remove(end.address);
        if ends.is_empty() {
            self.0.remove(&end.peer);
        }
    }

    /// The nodes at the other ends.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    pub(crate) fn ends_with(&self, node: &NodeId) -> Option<&VwireEnds> {
        self.0.get(node)
    }

    pub(super) fn routes(&self, own: NodeId, peers: &Peers) -> BTreeMap<NodeId, VwireRoute> {
        let route = |(node, ends): (&NodeId, &VwireEnds)| match *node == own {
            true => Some((*node, VwireRoute::Local(ends.clone()))),
            false => Some((*node, VwireRoute::Peer(peers.get(node)?.position))),
        };
        self.0.iter().filter_map(route).collect()
    }
}

/// The path of virtual wires to a node, which may be our `own`.
pub(crate) fn path(node: &NodeId, name: Name, own: NodeId, transport: &Transport) -> Option<VwirePath> {
    if *node == own {
        return Some(VwirePath { name, is_ready: true, is_outdated: false, mtu: None });
    }
    let peer = transport.peers.get(node)?;
    let has_path = peer.paths.primary().is_some_and(|remote| match remote {
        Remote::Circuit(label) => transport.first_hop(label).is_some(),
        Remote::Udp { .. } | Remote::Stream(_) => true,
    });
    let has_vwires = peer.revision().map(|revision| revision >= Revision::FOURTH);
    let is_ready = has_path && has_vwires == Some(true);
    let is_outdated = has_vwires == Some(false);
    Some(VwirePath { name, is_ready, is_outdated, mtu: Some(peer.path_mtu.mtu().length) })
}
