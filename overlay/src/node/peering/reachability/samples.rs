//! Measures our NAT before a hard punch: how it maps different destinations, and which ports it assigns to fresh sockets.

use super::OPERATOR;
use crate::limits::{OTHER_PORT_PAUSE, SAMPLE_TIME, SAMPLES_MAX};
use crate::node::Output;
use crate::node::peering::{Context, Peering};
use nat::{Observer, Remote, SocketId};
use std::net::SocketAddr;
use std::time::Instant;
use wire::address::is_private;
use wire::control::Message;
use wire::{Candidate, Dependence, NodeId};

/// First socket id for samples.
const SAMPLE_FIRST: u16 = 2;

impl Peering {
    /// Measures our NAT before a punch, if necessary. Returns whether a measurement is in progress.
    pub(in crate::node::peering) fn sample(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        if self.reachability.sampling.is_some() {
            return true;
        }
        if self.reachability.profile.mapping == Dependence::Unknown {
            // First find out whether the mapping depends on the destination. Only then do the ports of fresh sockets
            // matter.
            let is_asking = self.ask_other_ports(context, now);
            self.reachability.sampling = is_asking.then(|| (0, now + SAMPLE_TIME));
            return is_asking;
        }
        let mut observers: Vec<(NodeId, Remote)> = vec![];
        for (node, _) in self.peers.links() {
            let Some(remote @ Remote::Udp { address, .. }) = self.peers.straight_remote(&node) else {
                continue;
            };
            let is_new = |(_, other): &(NodeId, Remote)| {
                other
                    .address()
                    .is_some_and(|other| OPERATOR.block_of(other.ip()) != OPERATOR.block_of(address.ip()))
            };
            if address.is_ipv4() && !is_private(address.ip()) && observers.iter().all(is_new) {
                observers.push((node, remote));
            }
        }
        observers.truncate(2);
        let Some(count) = self.reachability.seen.wants_samples(now).filter(|_| !observers.is_empty()) else {
            return false;
        };
        let count = count.min(SAMPLES_MAX);
        self.emit(Output::OpenSockets { first: SocketId(SAMPLE_FIRST), count });
        for socket in (SAMPLE_FIRST..SAMPLE_FIRST + count).map(SocketId) {
            for (node, remote) in &observers {
                let Some(address) = remote.address() else { continue };
                let token = context.random.u64();
                self.reachability.samples.insert(token, (socket, address));
                self.send(
                    node,
                    &context.directory.ping_to(node, token),
                    Some(Remote::Udp { socket, address }),
                );
            }
        }
        self.reachability.sampling = Some((count, now + SAMPLE_TIME));
        true
    }

    /// Handles a pong. Returns whether it belongs to a measurement.
    pub(in crate::node::peering) fn take_sample(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        observed: Option<Candidate>,
        context: &Context<'_>,
        now: Instant,
    ) -> bool {
        let Some((socket, address)) = self.reachability.samples.remove(&token) else { return false };
        if remote != (Remote::Udp { socket, address }) {
            return true;
        }
        if let (SocketId::MAIN, Some(observed)) = (socket, observed) {
            // This is how the node's other port sees us, so it does not replace the address in `told`.
            self.reachability.seen.insert(
                Observer::Member(node),
                address,
                socket,
                observed.socket_address(),
                now,
            );
            self.reach_changed(context, now);
        } else {
            self.take_observation(node, remote, observed, context, now);
        }
        if self.reachability.samples.is_empty() {
            self.end_sampling();
        }
        true
    }

    pub(super) fn end_sampling(&mut self) {
        self.reachability.samples.clear();
        if let Some((count @ 1.., _)) = self.reachability.sampling.take() {
            self.emit(Output::CloseSockets { first: SocketId(SAMPLE_FIRST), count });
        }
    }

    /// Stores the other port of a peer, which we can use for measurements.
    pub(in crate::node::peering) fn handle_other_port(&mut self, node: NodeId, port: u16, remote: Remote) {
        let Remote::Udp { socket: SocketId::MAIN, address } = remote else { return };
        if port != 0 && port != address.port() && !is_private(address.ip()) {
            let other = SocketAddr::new(address.ip(), port);
            self.reachability.other_ports.entry(node).or_insert((other, None)).0 = other;
        }
    }

    /// Sends requests to members at their other ports, to learn how our NAT maps different destinations when we have
    /// too few direct peers. Returns whether it sent any. Used only before a punch: it opens our NAT for these ports,
    /// so dial-backs from them say nothing about its filter for a while.
    fn ask_other_ports(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        let is_due = |asked: &Option<Instant>| asked.is_none_or(|at| now >= at + OTHER_PORT_PAUSE);
        let due = self.reachability.other_ports.iter().filter(|(_, (_, asked))| is_due(asked));
        let due: Vec<(NodeId, SocketAddr)> = due.map(|(node, (other, _))| (*node, *other)).collect();
        for (node, other) in &due {
            self.reachability.other_ports.insert(*node, (*other, Some(now)));
            let (token, port) = (context.random.u64(), other.port());
            self.reachability.samples.insert(token, (SocketId::MAIN, *other));
            let remote = Remote::Udp { socket: SocketId::MAIN, address: *other };
            self.send(node, &Message::DialBack { token, port, is_same_port: true }, Some(remote));
        }
        !due.is_empty()
    }
}
