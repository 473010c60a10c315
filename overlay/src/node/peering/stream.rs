//! Streams: datagrams over TCP, for networks that block UDP.
//!
//! While no peer is reachable over UDP, a node also opens TCP connections to all known addresses. A stream is one more
//! path to the node at the other end. UDP is retried regularly and takes over as soon as it works.

use super::Context;
use crate::limits::{
    STREAM_AFTER, STREAM_CHECK_INTERVAL, STREAM_DIALS_MAX, STREAM_PORT, STREAM_PROOF_TIME, STREAM_RETRY,
    UDP_RETRY,
};
use crate::node::Output;
use crate::peer::Peer;
use crate::peers::Peers;
use nat::{Remote, distinct};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;
use wire::{Candidate, NodeId};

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
pub(crate) struct Streams {
    /// Whether this host can open streams.
    is_enabled: bool,
    next_dial: Instant,
    next_udp: Instant,
    /// Position in the list of addresses where the next round starts.
    turn: usize,
    /// Streams that other nodes opened, and when to check whether a peer uses them. The listener limits their number.
    accepted: BTreeMap<u32, Instant>,
}

impl Streams {
    pub(super) fn new(when: DialStreams, now: Instant) -> Self {
        Self {
            is_enabled: when != DialStreams::Never,
            next_dial: if when == DialStreams::AtOnce { now } else { now + STREAM_AFTER },
            next_udp: now + UDP_RETRY,
            turn: 0,
            accepted: BTreeMap::new(),
        }
    }

    /// A stream was opened, and `remote` is its other end. If we opened it, starts handshakes with the peers that may
    /// be there.
    pub(crate) fn handle_opened(
        &mut self,
        number: u32,
        remote: SocketAddr,
        dialled: bool,
        peers: &mut Peers,
        now: Instant,
    ) {
        if !dialled {
            // The other end sends first.
            self.accepted.insert(number, now + STREAM_PROOF_TIME);
            return;
        }
        let stream = Remote::Stream(number);
        for peer in peers.values_mut().filter(|peer| peer.is_missing()) {
            let is_there =
                peer.paths.candidates.targets().iter().any(|c| c.socket_address().ip() == remote.ip());
            if is_there {
                peer.paths.handle_stream(stream);
                peer.reset_backoff(now);
            }
        }
    }

    /// A stream was closed. Returns the peers that have lost their path.
    pub(super) fn handle_closed(&mut self, number: u32, peers: &mut Peers) -> Vec<NodeId> {
        self.accepted.remove(&number);
        let stream = Remote::Stream(number);
        peers.values_mut().filter_map(|peer| peer.paths.handle_gone(stream).then_some(peer.node)).collect()
    }

    /// Keeps a stream open until a deadline, because a joiner has sent a message through it.
    pub(crate) fn keep(&mut self, remote: Remote, until: Instant) {
        if let Remote::Stream(number) = remote
            && let Some(check) = self.accepted.get_mut(&number)
        {
            *check = until.max(*check);
        }
    }

    /// Returns the streams to close: those that no connected peer uses, including those that never authenticated.
    pub(super) fn take_unused(&mut self, peers: &Peers, now: Instant) -> Vec<u32> {
        let mut due = vec![];
        for (number, check) in self.accepted.iter_mut().filter(|(_, check)| now >= **check) {
            *check = now + STREAM_CHECK_INTERVAL;
            due.push(*number);
        }
        due.retain(|number| !peers.connected().any(|peer| peer.paths.uses(Remote::Stream(*number))));
        due
    }

    /// Dials peers or retries UDP. `port_of` returns the TCP port that a node advertises.
    pub(super) fn handle_timeout(
        &mut self,
        port_of: impl Fn(&NodeId) -> Option<u16>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if !context.transport.peers.is_alone() {
            self.next_dial = now + STREAM_AFTER;
            return self.retry_udp(&mut context.transport.peers, now);
        }
        if !self.is_enabled || context.membership.is_revoked() || now < self.next_dial {
            return;
        }
        self.next_dial = now + STREAM_RETRY;
        let mut addresses = vec![];
        for peer in context.transport.peers.missing() {
            let advertised = port_of(&peer.node);
            for address in peer.paths.candidates.targets().iter().map(Candidate::socket_address) {
                let ports = advertised.into_iter().chain([STREAM_PORT, address.port()]);
                addresses.extend(ports.map(|port| SocketAddr::new(address.ip(), port)));
            }
        }
        let addresses = distinct(addresses, usize::MAX);
        for i in 0..addresses.len().min(STREAM_DIALS_MAX) {
            context.transport.emit(Output::Dial(addresses[(self.turn + i) % addresses.len()]));
        }
        self.turn += STREAM_DIALS_MAX;
    }

    /// Tries UDP again with peers that are connected over TCP.
    fn retry_udp(&mut self, peers: &mut Peers, now: Instant) {
        if now < self.next_udp {
            return;
        }
        self.next_udp = now + UDP_RETRY;
        let by_stream = |peer: &Peer| matches!(peer.paths.primary(), Some(Remote::Stream(_)));
        peers.matching_mut(by_stream).for_each(|peer| peer.paths.handle_upgrade(now));
    }

    pub(super) fn deadline(&self, context: &Context<'_>) -> Option<Instant> {
        let peers = &context.transport.peers;
        let dialling = if peers.is_alone() {
            (self.is_enabled && !context.membership.is_revoked() && !peers.is_empty())
                .then_some(self.next_dial)
        } else {
            // Without streams there is nothing to replace.
            (self.is_enabled || !self.accepted.is_empty()).then_some(self.next_udp)
        };
        self.accepted.values().copied().chain(dialling).min()
    }
}
