//! The public functions for virtual wires. Paths and permissions change only with an
//! [`crate::Output::Publish`].

use crate::PeeringOutput;
use crate::commands::{PeeringCommands, PeeringQueries};
use fastpath::{VwireEnd, VwirePath};
use std::time::Instant;
use wire::NodeId;

impl PeeringCommands<'_> {
    /// Opens an end, whose packets leave through [`fastpath::Port::Vwire`] with this number, and
    /// keeps a session with its peer. Returns false if its address is in use with that peer.
    pub fn open_vwire(&mut self, end: &VwireEnd, port: u32, now: Instant) -> bool {
        self.transport.push(PeeringOutput::TablesChanged);
        if self.parts.vwires.ends_with(&end.peer).is_none() {
            self.parts.connections.handle_change(now);
        }
        self.add_peer(end.peer, now);
        self.transport.peers.need_connection(&end.peer, now);
        self.parts.vwires.open(end, port)
    }

    pub fn close_vwire(&mut self, end: &VwireEnd) {
        self.transport.push(PeeringOutput::TablesChanged);
        self.parts.vwires.close(end);
    }
}

impl PeeringQueries<'_> {
    /// The path of wires to a node. `None` unless both nodes are members.
    #[must_use]
    pub fn vwire_path(self, peer: &NodeId) -> Option<VwirePath> {
        if self.view.membership.is_revoked() {
            return None;
        }
        let claims = self.view.members().credentials(peer)?;

        let name = claims.name.clone();
        if *peer == self.view.own() {
            return Some(VwirePath {
                name,
                is_ready: true,
                mtu: None,
            });
        }

        let peer = self.transport.peers.get(peer);
        let is_ready = peer.is_some_and(|peer| self.transport.can_send(peer));
        let assumed = || self.parts.roster.assumed_mtu();
        let mtu = peer.map_or_else(assumed, |peer| peer.path_mtu.mtu());
        Some(VwirePath {
            name,
            is_ready,
            mtu: Some(mtu.length),
        })
    }
}
