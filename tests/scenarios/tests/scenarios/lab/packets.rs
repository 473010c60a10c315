//! The packets of local programs.

use super::Lab;
use fastpath::Outbound;
use fastpath::session::Session;
use overlay::fixture;
use std::net::IpAddr;
use std::sync::Arc;

/// An inner packet without a transport header: the fast path looks no further than the addresses.
pub(crate) fn packet(source: IpAddr, destination: IpAddr, payload: &[u8]) -> Vec<u8> {
    assert_eq!(source.is_ipv4(), destination.is_ipv4());
    sim::packet(source, destination, 253, payload)
}

impl Lab {
    /// Handles a packet like a worker, which does not always wake the Node.
    pub(crate) fn outbound(&mut self, at: usize, packet: &[u8]) -> Outbound {
        let outcome = self.world.outbound(at, packet.to_vec());
        if self.tables(at).take_traffic_alarm() {
            self.poll(at);
        }
        outcome.expect("the machine must have a node")
    }

    /// The session with which `at` encrypts packets for `other`.
    pub(crate) fn session(&self, at: usize, other: usize) -> Option<Arc<Session>> {
        let tables = self.tables(at);
        let position = tables.routes.table.lookup(self.mesh(other)[1])?;
        tables.peer(position)?.session.clone()
    }

    /// The session for control messages, which needs no post-quantum secret.
    pub(crate) fn control_session(&self, at: usize, other: usize) -> Arc<Session> {
        let peer = self
            .node(at)
            .components()
            .peering
            .peers()
            .get(&self.id(other));
        fixture::session(peer.unwrap()).unwrap()
    }

    /// Sends an IPv4 packet from a local program of one machine to another machine.
    pub(crate) fn send(&mut self, from: usize, to: usize, payload: &[u8]) -> Outbound {
        let packet = packet(self.mesh(from)[0], self.mesh(to)[0], payload);
        let outcome = self.outbound(from, &packet);
        self.poll(from);
        outcome
    }

    /// Payloads of the packets that have come out of a machine's TUN, which is empty afterwards.
    pub(crate) fn received(&mut self, at: usize) -> Vec<Vec<u8>> {
        let header = |packet: &Vec<u8>| if packet[0] >> 4 == 4 { 20 } else { 40 };
        self[at]
            .outputs
            .tun
            .drain(..)
            .map(|packet| packet[header(&packet)..].to_vec())
            .collect()
    }
}
