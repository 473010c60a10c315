//! The part of the workers' tables that peering owns.

use super::{Peering, circuit};
use crate::node::membership::Membership;
use crate::tables::{PeerRow, Routes, Tables};
use nat::Remote;
use std::sync::Arc;
use wire::NodeId;

impl Peering {
    /// The current tables, with these routes and without the access policy.
    pub(in crate::node) fn tables(&mut self, routes: Arc<Routes>, membership: &Membership) -> Tables {
        self.circuits.table.bring_up_to_date(&mut self.circuits.labels, circuit::label_of);
        let mut longest = None;
        let row = |node: &Option<NodeId>| {
            let peer = self.peers.get(node.as_ref()?)?;
            let session = peer.sessions.current().map(|held| held.session.clone());
            let remote = peer.paths.primary();
            let first_hop = match remote {
                Some(Remote::Circuit(label)) => self.first_hop(label),
                Some(Remote::Udp { .. } | Remote::Stream(_)) | None => None,
            };
            let mtu = peer.path_mtu.mtu();
            if session.is_some() && remote.is_some() {
                longest = longest.max(Some(mtu.length));
            }
            let wires = self.connections.wires.get(&peer.node).cloned();
            Some(PeerRow {
                session,
                remote,
                first_hop,
                mtu,
                shared: peer.shared.clone(),
                filter: None,
                wires,
            })
        };
        let peers = self.peers.positions().iter().map(row).collect();
        self.mtu.handle_longest(longest);
        Tables {
            routes,
            local_filter: None,
            inbound_filter: None,
            wires: self.wire_routes(),
            peers,
            sessions: self.indices.sessions(),
            labels: self.circuits.labels.clone(),
            mac1_keys: self.handshakes.mac1_keys.clone(),
            handshake_limiter: self.handshakes.limiter.clone(),
            response_is_long: self.handshakes.response_is_long(membership.members().own()),
            address_records: self.discovery.limiter.clone(),
            invites: Arc::new(membership.invite_keys().collect()),
        }
    }
}
