//! The MTU of the path to each peer (`nat::PathMtu`), and of the interface.
//!
//! The interface has the MTU of the widest path to a connected peer. For narrower paths, the fast
//! path splits or rejects packets that are too long. The interface's MTU grows at once, but shrinks
//! only after all paths have been narrower for a while, because programs read it and cope badly
//! with frequent changes.

use super::{PeeringOutput, Transport};
use crate::io::Io;
use crate::limits::INTERFACE_MTU_HOLD_TIME;
use crate::peer::Peer;
use nat::{MTU_ASSUMED, Measured, PathMtu, PathSnapshot, Remote};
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
        Self {
            max,
            current,
            longest: current,
            shrinks: None,
        }
    }

    /// Sets the longest packet that any connected peer can receive; `None` if no peer is connected.
    pub(super) fn handle_longest(&mut self, longest: Option<u16>) {
        self.longest = longest.unwrap_or(MTU_ASSUMED).min(self.max);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.shrinks
    }

    /// Changes the interface's MTU if that is due.
    pub(super) fn handle_timeout(&mut self, transport: &mut Transport, now: Instant) {
        if self.longest >= self.current {
            self.shrinks = None;
        } else if now < *self.shrinks.get_or_insert(now + INTERFACE_MTU_HOLD_TIME) {
            return;
        }
        self.shrinks = None;
        if std::mem::replace(&mut self.current, self.longest) != self.longest {
            transport.emit(Io::InterfaceMtu(self.current));
        }
    }
}

/// Sends a probe of the path MTU to a peer, if one is due.
pub(super) fn probe_if_due(node: NodeId, transport: &mut Transport, now: Instant) {
    let Some(peer) = transport.peers.get(&node) else {
        return;
    };

    // Probes that cannot be sent would count as lost, and lower the MTU.
    let is_measurable = peer.sessions.current().is_some() && !peer.awaits_eviction;
    let remote = if is_measurable {
        peer.paths.data_path()
    } else {
        None
    };
    let snapshot = PathSnapshot {
        path: remote.and_then(|remote| {
            Some(Measured {
                remote,
                overhead: overhead_of(remote, transport)?,
            })
        }),
        traffic: peer.shared.traffic(),
        round_trip: peer.paths.data_round_trip(),
        is_overdue: peer.paths.is_overdue(),
        longest_arrived: peer.shared.shaping.take_longest_arrived(),
    };

    let probe = change_mtu(&node, |path_mtu| path_mtu.poll(&snapshot, now), transport).flatten();
    // The previous probe was lost. Only a short one can tell an outage from a narrow path.
    if probe.is_some_and(|probe| probe.is_retry)
        && let Some(peer) = transport.peers.get_mut(&node)
    {
        peer.paths.probe_primary(now);
    }

    if let (Some(probe), Some(path)) = (probe, snapshot.path)
        && let Some(bytes) =
            transport.seal_control(&node, &Message::measure(probe.token, probe.length.into()))
        && let Some((remote, bytes)) = transport.addressed("measure", path.remote, bytes)
    {
        // A probe that the host has fragmented would prove nothing.
        transport.emit(Io::TransmitWhole {
            remote,
            bytes,
            node,
            token: probe.token,
        });
    }
}

/// Changes the state of a peer's measurement, and marks the tables as outdated if its MTU has
/// changed.
fn change_mtu<R>(
    node: &NodeId,
    change: impl FnOnce(&mut PathMtu) -> R,
    transport: &mut Transport,
) -> Option<R> {
    let path_mtu = &mut transport.peers.get_mut(node)?.path_mtu;
    let before = path_mtu.mtu();
    let result = change(path_mtu);
    if path_mtu.mtu() != before {
        transport.push(PeeringOutput::TablesChanged);
    }
    Some(result)
}

/// Bytes of headers around a packet on this path; `None` for TCP, where the length does not matter.
fn overhead_of(remote: Remote, transport: &Transport) -> Option<u16> {
    let around = |address: SocketAddr| {
        if address.is_ipv4() {
            IPV4_UDP
        } else {
            IPV6_UDP
        }
    };
    let overhead = match remote {
        Remote::Udp { address, .. } => OVERHEAD + around(address),
        Remote::Stream(_) => return None,
        // The address families of the further hops are unknown. The difference is small, and the
        // measurement accounts for it.
        Remote::Circuit(label) => {
            let (hop, _) = transport.first_hop(label)?;
            OVERHEAD + LABEL_LENGTH + hop.address().map_or(IPV4_UDP, around)
        }
    };
    u16::try_from(overhead).ok()
}

/// Handles a peer's answer to a probe.
pub(super) fn handle_measured(node: NodeId, token: u64, transport: &mut Transport, now: Instant) {
    change_mtu(
        &node,
        |path_mtu| path_mtu.handle_answer(token, now),
        transport,
    );
}

/// The host cannot send this probe unfragmented ([`Io::TransmitWhole`]).
pub(crate) fn handle_refused(node: NodeId, token: u64, transport: &mut Transport, now: Instant) {
    change_mtu(
        &node,
        |path_mtu| path_mtu.handle_refused(token, now),
        transport,
    );
}

/// The host had to fragment packets to this remote although it should not have.
pub(crate) fn handle_too_long(remote: Remote, transport: &mut Transport, now: Instant) {
    let uses_path = |peer: &Peer| match peer.paths.data_path() {
        Some(Remote::Circuit(label)) => transport
            .first_hop(label)
            .is_some_and(|(hop, _)| hop == remote),
        direct => direct == Some(remote),
    };
    let nodes: Vec<NodeId> = transport
        .peers
        .connected()
        .filter(|peer| uses_path(peer))
        .map(|peer| peer.node)
        .collect();
    for node in nodes {
        change_mtu(&node, |path_mtu| path_mtu.handle_too_long(now), transport);
    }
}
