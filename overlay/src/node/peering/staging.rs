//! Packets that wait for a session.

use super::{Peering, PeeringOutput};
use crate::drops::DropReason;
use crate::limits::STAGED_PACKETS_TOTAL_MAX;
use crate::node::Output;
use nat::Remote;
use std::time::Instant;
use wire::NodeId;
use wire::icmp::Unreachable;

impl Peering {
    /// Handles a packet that a worker could not send: the peer at this position of the tables had no session, or its
    /// budget was used up.
    pub(in crate::node) fn handle_packet(&mut self, position: usize, packet: Vec<u8>, now: Instant) {
        let node = self.peers.at(position);
        let Some((node, peer)) = node.and_then(|node| Some((node, self.peers.get(&node)?))) else {
            return self.refuse_packet(packet, Unreachable::NoRoute, DropReason::NoRoute);
        };
        let has_session = peer.is_connected();
        let primary = peer.paths.primary();
        let has_way = |label| self.first_hop(label).is_some();
        if has_session && !matches!(primary, Some(Remote::Circuit(label)) if !has_way(label)) {
            return self.push(PeeringOutput::Retry { node, packet });
        }
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.use_it(now);
        peer.retry_now(now);
        let full = self.staged >= STAGED_PACKETS_TOTAL_MAX;
        let refused = if full { Some(packet) } else { peer.stage(packet, now) };
        match refused {
            Some(packet) => self.refuse_packet(packet, Unreachable::HostUnreachable, DropReason::StagedFull),
            None => self.staged += 1,
        }
    }

    pub(super) fn refuse_packet(&mut self, packet: Vec<u8>, reason: Unreachable, drop: DropReason) {
        self.count_drop(drop);
        self.emit(Output::Unreachable { packet, reason });
    }

    /// Releases the packets that waited for a session. The workers get the new tables first.
    pub(super) fn publish_and_release(&mut self, node: NodeId) {
        self.push(PeeringOutput::PublishTables);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let packets: Vec<_> = peer.staged.drain(..).map(|staged| staged.packet).collect();
        self.staged -= packets.len();
        if !packets.is_empty() {
            self.emit(Output::Release(packets));
        }
    }
}
