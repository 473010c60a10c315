//! The work of peering that has a deadline.
//!
//! Some of the work depends on the effects of earlier work. For example, the loss of a peer can
//! change what the next ping reports about our shard. The work is therefore divided into steps, and
//! the Node carries out the outputs of each step before the next.

use super::{SessionTable, Transport};
use crate::circuit::search;
use crate::peer::Peer;
use component::{WaitReason, due};
use nat::Topology;
use std::time::Instant;
use wire::NodeId;

/// A part of the work.
pub(super) enum Step {
    /// Renew the budgets for handshakes.
    Limiter,
    /// Look for members.
    Discovery,
    /// Listen, call and punch.
    Calls,
    /// Find out how other nodes reach us.
    Reachability,
    /// Measure how long our NAT keeps mappings.
    Keepalive,
    /// Open and close TCP streams.
    Streams,
    /// Expire circuits.
    Circuits,
    /// Send the user's pings.
    Pings,
    /// Choose the sessions to keep.
    Connections,
    /// Do what is due for each peer: the next three steps.
    Peers,
    /// Replace and end the sessions with a peer.
    Sessions(NodeId),
    /// Probe the paths to a peer, until nothing is due.
    Paths(NodeId),
    /// Send initiations to a peer, and look for better paths.
    Connect(NodeId),
    /// Close sockets that hole punching no longer needs.
    PunchSockets,
    /// Change the MTU of the interface.
    InterfaceMtu,
    /// Advertise our links.
    LinkState,
}

/// The steps of a round, in order.
pub(super) const ROUND: [Step; 13] = [
    Step::Limiter,
    Step::Discovery,
    Step::Calls,
    Step::Reachability,
    Step::Keepalive,
    Step::Streams,
    Step::Circuits,
    Step::Pings,
    Step::Connections,
    Step::Peers,
    Step::PunchSockets,
    Step::InterfaceMtu,
    Step::LinkState,
];

/// Makes the connected peers that match due, although their deadlines have not come.
pub(crate) fn wake_connected(transport: &mut Transport, matches: impl Fn(&Peer) -> bool) {
    let matching = transport.peers.connected().filter(|peer| matches(peer));
    for node in matching.map(|peer| peer.node).collect::<Vec<_>>() {
        transport.peers.mark_due(&node);
    }
}

/// Makes the peers due whose idle path carries packets again.
pub(super) fn wake_used(transport: &mut Transport) {
    if transport.traffic_alarm.take() {
        let is_used = |peer: &Peer| peer.paths.is_unused() && !peer.shared.watch.is_armed();
        wake_connected(transport, is_used);
    }
}

/// The next deadline of all peers and its reason.
pub(super) fn next_of_peers(
    sessions: &SessionTable,
    topology: &Topology,
    transport: &mut Transport,
    now: Instant,
) -> Option<(Instant, WaitReason)> {
    for node in transport.peers.take_touched() {
        let Some(peer) = transport.peers.get(&node) else {
            continue;
        };

        let deadlines = [
            sessions.next_handshake(peer, now),
            due(peer.sessions.expiry(), WaitReason::Session),
            due(
                peer.staged.front().map(|staged| staged.until),
                WaitReason::StagedPacket,
            ),
            peer.paths
                .deadline(now)
                .map(|(at, reason)| (at, WaitReason::Path(reason))),
            due(peer.path_mtu.deadline(), WaitReason::Mtu),
            due(peer.punching.deadline(now), WaitReason::Punch),
            due(
                search::deadline(peer, topology, transport),
                WaitReason::Circuit,
            ),
        ];

        transport.peers.plan(
            &node,
            deadlines.into_iter().flatten().min_by_key(|(at, _)| *at),
        );
    }

    transport.peers.next()
}
