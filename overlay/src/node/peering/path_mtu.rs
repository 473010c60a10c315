//! The MTU of the path to each peer (`nat::PathMtu`), and of the interface.
//!
//! The interface has the MTU of the widest path to a connected peer. For narrower paths, the fast path splits or
//! rejects packets that are too long. The interface's MTU grows at once, but shrinks only after all paths have been
//! narrower for a while, because programs read it and cope badly with frequent changes.

use super::{Peering, PeeringOutput};
use crate::limits::INTERFACE_MTU_KEPT;
use crate::node::Output;
use crate::peer::Peer;
use nat::{Look, MTU_ASSUMED, Measured, PathMtu, Remote};
use std::net::SocketAddr;
use std::time::Instant;
use wire::NodeId;
use wire::control::Message;
use wire::datagram::{LABEL_LENGTH, OVERHEAD};

/// IPv4 and UDP headers around a datagram, in bytes.
const IPV4_UDP: usize = 28;
const IPV6_UDP: usize = 48;

/// State of the interface's MTU.
pub(super) struct InterfaceMtu {
    max: u16,
    current: u16,
    longest: u16,
    /// When it shrinks to `longest`.
    shrinks: Option<Instant>,
}

impl InterfaceMtu {
    pub(super) fn new(max: u16) -> Self {
        let current = MTU_ASSUMED.min(max);
        Self { max, current, longest: current, shrinks: None }
    }

    pub(super) fn max(&self) -> u16 {
        self.max
    }

    /// Sets the longest packet that any connected peer can receive; `None` if no peer is connected.
    pub(super) fn handle_longest(&mut self, longest: Option<u16>) {
        self.longest = longest.unwrap_or(MTU_ASSUMED).min(self.max);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.shrinks
    }

    /// The new MTU, if it has changed.
    fn poll(&mut self, now: Instant) -> Option<u16> {
        if self.longest >= self.current {
            self.shrinks = None;
        } else if now < *self.shrinks.get_or_insert(now + INTERFACE_MTU_KEPT) {
            return None;
        }
        self.shrinks = None;
        let before = std::mem::replace(&mut self.current, self.longest);
        (before != self.current).then_some(self.current)
    }
}

impl Peering {
    /// Sends a probe of the path MTU to a peer, if one is due.
    pub(super) fn run_path_mtu(&mut self, node: NodeId, now: Instant) {
        let Some(look) = self.peers.get(&node).map(|peer| self.look_of(peer)) else { return };
        let probe = self.change_mtu(&node, |path_mtu| path_mtu.poll(&look, now)).flatten();
        if let (Some(probe), Some(path)) = (probe, look.path)
            && let Some(bytes) = self.seal_control(&node, &Message::measure(probe.token, probe.length.into()))
            && let Some((remote, bytes)) = self.addressed("measure", path.remote, bytes)
        {
            self.emit(Output::TransmitWhole { remote, bytes, node, token: probe.token });
        }
    }

    /// Changes the state of a peer's measurement, and marks the tables as outdated if its MTU has changed.
    fn change_mtu<R>(&mut self, node: &NodeId, change: impl FnOnce(&mut PathMtu) -> R) -> Option<R> {
        let path_mtu = &mut self.peers.get_mut(node)?.path_mtu;
        let before = path_mtu.mtu();
        let result = change(path_mtu);
        if path_mtu.mtu() != before {
            self.push(PeeringOutput::TablesChanged);
        }
        Some(result)
    }

    fn look_of(&self, peer: &Peer) -> Look {
        let path = peer.sessions.current().and_then(|_| peer.paths.primary());
        Look {
            path: path.and_then(|remote| Some(Measured { remote, overhead: self.overhead_of(remote)? })),
            traffic: peer.shared.traffic(),
            round_trip: peer.paths.round_trip(),
            is_overdue: peer.paths.is_overdue(),
        }
    }

    /// Bytes of headers around a packet on this path; `None` for TCP, where the length does not matter.
    fn overhead_of(&self, remote: Remote) -> Option<u16> {
        let around = |address: SocketAddr| if address.is_ipv4() { IPV4_UDP } else { IPV6_UDP };
        let overhead = match remote {
            Remote::Udp { address, .. } => OVERHEAD + around(address),
            Remote::Stream(_) => return None,
            // The address families of the further hops are unknown. The difference is small, and the measurement
            // accounts for it.
            Remote::Circuit(label) => {
                let (hop, _) = self.first_hop(label)?;
                OVERHEAD + LABEL_LENGTH + hop.address().map_or(IPV4_UDP, around)
            }
        };
        u16::try_from(overhead).ok()
    }

    /// Handles a peer's answer to a probe.
    pub(super) fn handle_measured(&mut self, node: NodeId, token: u64, now: Instant) {
        self.change_mtu(&node, |path_mtu| path_mtu.handle_answer(token, now));
    }

    /// The host cannot send this probe unfragmented ([`Output::TransmitWhole`]).
    pub(in crate::node) fn handle_refused(&mut self, node: NodeId, token: u64, now: Instant) {
        self.change_mtu(&node, |path_mtu| path_mtu.handle_refused(token, now));
    }

    /// The host had to fragment packets to this remote although it should not have.
    pub(in crate::node) fn handle_too_long(&mut self, remote: Remote, now: Instant) {
        let goes_by = |peer: &Peer| match peer.paths.primary() {
            Some(Remote::Circuit(label)) => self.first_hop(label).is_some_and(|(hop, _)| hop == remote),
            primary => primary == Some(remote),
        };
        let nodes: Vec<NodeId> =
            self.peers.connected().filter(|peer| goes_by(peer)).map(|peer| peer.node).collect();
        for node in nodes {
            self.change_mtu(&node, |path_mtu| path_mtu.handle_too_long(now));
        }
    }

    pub(super) fn run_interface_mtu(&mut self, now: Instant) {
        if let Some(mtu) = self.mtu.poll(now) {
            self.emit(Output::InterfaceMtu(mtu));
        }
    }
}
