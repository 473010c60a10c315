//! Keeps sessions for wires, and reports their paths.

use super::Peering;
use crate::wires::{WireEnd, WireEnds, WirePath, WireRoute};
use nat::Remote;
use std::collections::BTreeMap;
use std::time::Instant;
use wire::{Name, NodeId, Revision};

impl Peering {
    pub(in crate::node) fn open_wire(&mut self, end: &WireEnd, port: u32, now: Instant) -> bool {
        if !self.connections.wires.contains_key(&end.peer) {
            self.connections_changed(now);
        }
        if let Some(peer) = self.peers.get_mut(&end.peer).filter(|peer| !peer.is_connected()) {
            peer.use_it(now);
            peer.retry_now(now);
        }
        self.connections.wires.entry(end.peer).or_default().insert(end, port)
    }

    pub(in crate::node) fn close_wire(&mut self, end: &WireEnd) {
        let Some(ends) = self.connections.wires.get_mut(&end.peer) else { return };
        ends.remove(end.address);
        if ends.is_empty() {
            self.connections.wires.remove(&end.peer);
        }
    }

    pub(in crate::node) fn wire_path(&self, node: &NodeId, name: Name) -> Option<WirePath> {
        if *node == self.own {
            return Some(WirePath { name, is_ready: true, is_outdated: false, mtu: None });
        }
        let peer = self.peers.get(node)?;
        let has_path = peer.paths.primary().is_some_and(|remote| match remote {
            Remote::Circuit(label) => self.first_hop(label).is_some(),
            Remote::Udp { .. } | Remote::Stream(_) => true,
        });
        let has_wires = peer.revision().map(|revision| revision >= Revision::FOURTH);
        let (is_ready, is_outdated) = (has_path && has_wires == Some(true), has_wires == Some(false));
        Some(WirePath { name, is_ready, is_outdated, mtu: Some(peer.path_mtu.mtu().length) })
    }

    pub(super) fn wire_routes(&self) -> BTreeMap<NodeId, WireRoute> {
        let route = |(node, ends): (&NodeId, &WireEnds)| match *node == self.own {
            true => Some((*node, WireRoute::Local(ends.clone()))),
            false => Some((*node, WireRoute::Peer(self.peers.get(node)?.position))),
        };
        self.connections.wires.iter().filter_map(route).collect()
    }
}
