//! Packets that wait for a session.

use super::{PeeringOutput, Transport};
use crate::io::Io;
use crate::limits::STAGED_PACKETS_TOTAL_MAX;
use crate::peer::Peer;
use crate::secrecy;
use fastpath::DropReason;
use std::time::Instant;
use wire::NodeId;
use wire::icmp::Unreachable;

/// Limits the packets that wait in the queues of all peers.
#[derive(Default)]
pub(crate) struct Staging {
    count: usize,
}

impl Staging {
    /// Handles a packet that a worker could not send: the peer at this position of the tables had
    /// no session, or its budget was used up.
    pub(crate) fn handle_packet(
        &mut self,
        position: Option<usize>,
        packet: Vec<u8>,
        transport: &mut Transport,
        now: Instant,
    ) {
        let Some(peer) = position
            .and_then(|position| transport.peers.at(position))
            .and_then(|node| transport.peers.get(&node))
        else {
            return transport.refuse_packet(packet, Unreachable::NoRoute, DropReason::NoRoute);
        };

        let node = peer.node;
        // The worker's tables were outdated, or only the budget was used up. A retry renews both.
        if transport.can_send(peer) {
            return transport.push(PeeringOutput::Retry { node, packet });
        }

        let Some(peer) = transport.peers.get_mut(&node) else {
            return;
        };
        if peer.awaits_secret() {
            secrecy::handle_waiting_packet(peer, now);
        } else {
            peer.need_session(now);
        }

        let full = self.count >= STAGED_PACKETS_TOTAL_MAX;
        let refused = if full {
            Some(packet)
        } else {
            peer.stage(packet, now)
        };
        match refused {
            Some(packet) => transport.refuse_packet(
                packet,
                Unreachable::HostUnreachable,
                DropReason::StagedFull,
            ),
            None => self.count += 1,
        }
    }

    /// Releases the packets that waited for a session. The workers get the new tables first.
    pub(super) fn release(&mut self, node: NodeId, transport: &mut Transport) {
        transport.push(PeeringOutput::PublishTables);
        if transport.peers.get(&node).is_some_and(Peer::awaits_secret) {
            return;
        }

        let Some(peer) = transport.peers.get_mut(&node) else {
            return;
        };
        let packets: Vec<_> = peer.staged.drain(..).map(|staged| staged.packet).collect();
        self.count -= packets.len();
        if !packets.is_empty() {
            transport.emit(Io::Release(packets));
        }
    }

    /// Refuses the packets that have waited too long for a peer.
    pub(super) fn handle_timeout(&mut self, node: NodeId, transport: &mut Transport, now: Instant) {
        let Some(peer) = transport.peers.get_mut(&node) else {
            return;
        };
        let old = peer
            .staged
            .iter()
            .take_while(|staged| now >= staged.until)
            .count();
        for staged in peer.staged.drain(..old).collect::<Vec<_>>() {
            self.count -= 1;
            transport.refuse_packet(
                staged.packet,
                Unreachable::HostUnreachable,
                DropReason::PeerOffline,
            );
        }
    }

    /// Refuses the packets of a removed peer.
    pub(super) fn forget(&mut self, peer: Peer, transport: &mut Transport) {
        for staged in peer.staged {
            self.count -= 1;
            transport.refuse_packet(staged.packet, Unreachable::NoRoute, DropReason::NoRoute);
        }
    }
}
