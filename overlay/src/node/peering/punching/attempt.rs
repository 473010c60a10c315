//! One attempt: both sides send probes at the same time, until one arrives.

use super::sockets::PunchSockets;
use super::{PunchingState, Running, is_punching_hard};
use crate::limits::{PUNCH_CLOSE_DELAY, PUNCH_REQUEST_PAUSE};
use crate::node::Output;
use crate::node::peering::Context;
use crate::peers::Peers;
use nat::{
    Attempt, EscalationLevel, Punch, PunchOutput, PunchParams, PunchResult, Remote, Side, SocketId, Strategy,
};
use std::time::Instant;
use wire::NodeId;

/// The attempt that both sides have agreed on.
pub(super) struct Plan {
    pub(super) level: EscalationLevel,
    pub(super) ours: Side,
    pub(super) theirs: Side,
    /// When to send the first probe.
    pub(super) start: Instant,
}

pub(super) fn begin(
    node: NodeId,
    plan: Plan,
    sockets: &mut PunchSockets,
    context: &mut Context<'_>,
    now: Instant,
) {
    let Plan { level, ours, theirs, start } = plan;
    let strategy = nat::strategy_on(level, &ours, &theirs);
    if strategy.is_hard() && is_punching_hard(&node, &context.transport.peers) {
        // The attempt is harder than the peer's records suggested.
        if let Some(peer) = context.transport.peers.get_mut(&node) {
            peer.punching.state = PunchingState::Idle;
            peer.punching.next_request = Some(now + PUNCH_REQUEST_PAUSE);
        }
        return;
    }
    let Some(first_socket) = sockets.allocate(&context.transport.peers) else { return };
    let seed = context.random.u64();
    let token = context.random.u64();
    // Send openers, probes with a short TTL, in easy attempts too. They cost two datagrams. Some NATs need them and
    // cannot be told apart from the others, and such a NAT blocks the peer for half a minute if they were missing.
    let means = if strategy == Strategy::Plain { Strategy::LowTtl } else { strategy };
    let params = PunchParams { ours, theirs, strategy: means, first_socket, seed, start, is_double: false };
    if let Some(peer) = context.transport.peers.get_mut(&node) {
        let punch = Punch::new(&params);
        peer.punching.state = PunchingState::Running(Box::new(Running {
            punch,
            first_socket,
            token,
            level,
            strategy,
            begun: now,
            next: now,
        }));
    }
    advance(node, sockets, context, now);
}

/// Carries out the actions of an attempt.
pub(super) fn advance(node: NodeId, sockets: &mut PunchSockets, context: &mut Context<'_>, now: Instant) {
    loop {
        let Some(peer) = context.transport.peers.get_mut(&node) else { return };
        let PunchingState::Running(running) = &mut peer.punching.state else { return };
        let token = running.token;
        match running.punch.poll_output(now) {
            PunchOutput::OpenSockets { first, count } => {
                context.transport.emit(Output::OpenSockets { first, count });
            }
            PunchOutput::CloseSockets { first, count } => {
                sockets.close_at(now + PUNCH_CLOSE_DELAY, first, count);
            }
            PunchOutput::Probe { socket, address, ttl } => {
                // A probe with a short TTL never reaches the address, so it needs no permission.
                if ttl.is_some() || peer.paths.may_punch(address.ip(), now) {
                    let message = context.directory.ping_to(&node, token);
                    context.transport.send_with_ttl(&node, &message, Remote::Udp { socket, address }, ttl);
                }
            }
            PunchOutput::Wait(at) => {
                running.next = at;
                return;
            }
            PunchOutput::Over(result) => {
                return finish(node, result, sockets, &mut context.transport.peers, now);
            }
        }
    }
}

fn finish(node: NodeId, result: PunchResult, sockets: &mut PunchSockets, peers: &mut Peers, now: Instant) {
    let Some(peer) = peers.get_mut(&node) else { return };
    let PunchingState::Running(running) = std::mem::take(&mut peer.punching.state) else { return };
    let Running { punch, level, strategy, begun, .. } = *running;
    let lasted = now.saturating_duration_since(begun);
    peer.punching
        .escalation
        .handle_over(Attempt { level, strategy, begun, lasted, probes: punch.probes(), result }, now);
    if let PunchResult::Won { socket, .. } = result
        && socket != SocketId::MAIN
    {
        sockets.hold(peer, socket, now + PUNCH_CLOSE_DELAY);
    }
}

/// Handles an authenticated ping, which may be one of the peer's probes.
pub(crate) fn handle_ping(node: NodeId, remote: Remote, peers: &mut Peers, now: Instant) {
    let Some(peer) = peers.get_mut(&node) else { return };
    if let (PunchingState::Running(running), Remote::Udp { socket, address }) =
        (&mut peer.punching.state, remote)
    {
        running.punch.handle_probe(socket, address, now);
        running.next = now;
    }
}

/// Handles a pong. Returns whether it answers a probe of an attempt.
pub(crate) fn handle_pong(node: NodeId, token: u64, remote: Remote, peers: &mut Peers, now: Instant) -> bool {
    let Some(peer) = peers.get_mut(&node) else { return false };
    let (PunchingState::Running(running), Remote::Udp { socket, address }) =
        (&mut peer.punching.state, remote)
    else {
        return false;
    };
    if running.token != token {
        return false;
    }
    running.punch.handle_success(socket, address, now);
    running.next = now;
    peer.paths.handle_reached(remote);
    true
}
