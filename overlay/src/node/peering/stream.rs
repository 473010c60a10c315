//! Streams: datagrams over TCP, for networks that block UDP.
//!
//! While no peer is reachable over UDP, a node also opens TCP connections to all known addresses. A stream is one more
//! path to the node at the other end. UDP is retried regularly and takes over as soon as it works.

use super::{Context, Peering, PeeringOutput};
use crate::limits::{
    STREAM_AFTER, STREAM_DIALS_MAX, STREAM_LOOK_INTERVAL, STREAM_PORT, STREAM_PROOF_TIME, STREAM_RETRY,
    UDP_RETRY,
};
use crate::node::Output;
use crate::peer::Peer;
use nat::Remote;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;
use wire::NodeId;

/// When a node opens streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DialStreams {
    /// Never, because it cannot.
    Never,
    /// After no peer has answered over UDP for a while.
    WhenAlone,
    /// From the start, because no peer answered over UDP a moment ago.
    AtOnce,
}

/// State of our streams.
#[derive(Debug)]
pub(super) struct Dialling {
    /// Whether this host can open streams.
    is_enabled: bool,
    /// Since when no peer has been connected.
    alone_since: Instant,
    next_dial: Instant,
    next_udp: Instant,
    /// Position in the list of addresses where the next round starts.
    turn: usize,
    /// Streams that other nodes opened, and when to check whether a peer uses them. The listener limits their number.
    accepted: BTreeMap<u32, Instant>,
}

impl Dialling {
    pub(super) fn new(when: DialStreams, now: Instant) -> Self {
        Self {
            is_enabled: when != DialStreams::Never,
            alone_since: now,
            next_dial: if when == DialStreams::AtOnce { now } else { now + STREAM_AFTER },
            next_udp: now + UDP_RETRY,
            turn: 0,
            accepted: BTreeMap::new(),
        }
    }
}

impl Peering {
    /// A stream was opened, and `remote` is its other end. If we opened it, starts handshakes with the peers that may
    /// be there.
    pub(in crate::node) fn handle_stream_opened(
        &mut self,
        number: u32,
        remote: SocketAddr,
        dialled: bool,
        now: Instant,
    ) {
        if !dialled {
            // The other end sends first.
            self.dialling.accepted.insert(number, now + STREAM_PROOF_TIME);
            return;
        }
        let stream = Remote::Stream(number);
        for peer in self.peers.values_mut().filter(|peer| peer.is_missing()) {
            let is_there =
                peer.paths.candidates.targets().iter().any(|c| c.socket_address().ip() == remote.ip());
            if is_there {
                peer.paths.handle_stream(stream);
                peer.reset_backoff(now);
            }
        }
    }

    /// A stream was closed.
    pub(in crate::node) fn handle_stream_closed(&mut self, number: u32, now: Instant) {
        self.dialling.accepted.remove(&number);
        let stream = Remote::Stream(number);
        let lost: Vec<_> = self
            .peers
            .values_mut()
            .filter_map(|peer| peer.paths.handle_gone(stream).then_some(peer.node))
            .collect();
        for node in lost {
            self.push(PeeringOutput::TablesChanged);
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.next_circuit = now;
                peer.reset_backoff(now);
            }
            self.close_circuits_by(node, now);
            self.links_changed(now);
        }
    }

    /// Keeps a stream open until a deadline, because a joiner has sent a message through it.
    pub(in crate::node) fn keep_stream(&mut self, remote: Remote, until: Instant) {
        if let Remote::Stream(number) = remote
            && let Some(look) = self.dialling.accepted.get_mut(&number)
        {
            *look = until.max(*look);
        }
    }

    /// Closes streams that no connected peer uses, including those that never authenticated.
    fn close_unused_streams(&mut self, now: Instant) {
        let peers = &self.peers;
        let serves = |stream| peers.connected().any(|peer| peer.paths.uses(stream));
        let due = self.dialling.accepted.iter_mut().filter(|(_, look)| now >= **look);
        let mut useless = vec![];
        for (number, look) in due {
            *look = now + STREAM_LOOK_INTERVAL;
            if !serves(Remote::Stream(*number)) {
                useless.push(*number);
            }
        }
        for number in useless {
            self.emit(Output::CloseStream(number));
            self.handle_stream_closed(number, now);
        }
    }

    pub(super) fn run_stream_timers(&mut self, context: &Context<'_>, now: Instant) {
        self.close_unused_streams(now);
        let is_reached = !self.peers.is_alone();
        if is_reached {
            self.dialling.alone_since = now;
            self.dialling.next_dial = now + STREAM_AFTER;
            return self.retry_udp(now);
        }
        if !self.dialling.is_enabled || context.membership.is_revoked() || now < self.dialling.next_dial {
            return;
        }
        self.dialling.next_dial = now + STREAM_RETRY;
        let mut addresses: Vec<SocketAddr> = vec![];
        for peer in self.peers.missing() {
            let advertised = self.stream_port_of(&peer.node);
            for candidate in peer.paths.candidates.targets() {
                let address = candidate.socket_address();
                for port in advertised.into_iter().chain([STREAM_PORT, address.port()]) {
                    let address = SocketAddr::new(address.ip(), port);
                    if !addresses.contains(&address) {
                        addresses.push(address);
                    }
                }
            }
        }
        let count = addresses.len();
        for i in 0..count.min(STREAM_DIALS_MAX) {
            let address = addresses[(self.dialling.turn + i) % count];
            self.emit(Output::Dial(address));
        }
        self.dialling.turn += STREAM_DIALS_MAX;
    }

    /// TCP port on which a node accepts streams, from its link state or an address record.
    fn stream_port_of(&self, node: &NodeId) -> Option<u16> {
        let advertised = self.links.topology.state(node).and_then(|state| state.stream_port);
        advertised.or_else(|| self.advertised_stream_port(node))
    }

    /// Tries UDP again with peers that are connected over TCP.
    fn retry_udp(&mut self, now: Instant) {
        if now < self.dialling.next_udp {
            return;
        }
        self.dialling.next_udp = now + UDP_RETRY;
        let by_stream = |peer: &&Peer| matches!(peer.paths.primary(), Some(Remote::Stream(_)));
        let nodes: Vec<NodeId> = self.peers.values().filter(by_stream).map(|peer| peer.node).collect();
        for node in nodes {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.paths.handle_upgrade(now);
            }
        }
    }

    pub(super) fn stream_deadline(&self, context: &Context<'_>) -> Option<Instant> {
        let accepted = self.dialling.accepted.values().min().copied();
        accepted.into_iter().chain(self.dialling_deadline(context)).min()
    }

    fn dialling_deadline(&self, context: &Context<'_>) -> Option<Instant> {
        if !self.peers.is_alone() {
            // Without streams there is nothing to replace.
            let may_have = self.dialling.is_enabled || !self.dialling.accepted.is_empty();
            return may_have.then_some(self.dialling.next_udp);
        }
        (self.dialling.is_enabled && !context.membership.is_revoked() && !self.peers.is_empty())
            .then_some(self.dialling.next_dial)
    }
}
