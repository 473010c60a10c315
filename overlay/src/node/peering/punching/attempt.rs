//! One attempt: both sides send probes at the same time, until one arrives.

use super::sockets::{PUNCH_FIRST, PUNCH_SOCKETS, free_range, range_of};
use super::{PunchingState, Running};
use crate::limits::{CALL_PAUSE, PUNCH_CLOSE_DELAY};
use crate::node::Output;
use crate::node::peering::{Context, Peering};
use nat::{
    Attempt, EscalationLevel, Punch, PunchOutput, PunchParams, PunchResult, Remote, Side, SocketId, Strategy,
};
use std::time::Instant;
use wire::NodeId;

impl Peering {
    pub(super) fn begin_punch(
        &mut self,
        node: NodeId,
        level: EscalationLevel,
        theirs: Side,
        start: Instant,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let ours = self.own_side(context, now);
        let strategy = nat::strategy_on(level, &ours, &theirs);
        if strategy.is_hard() && self.is_punching_hard(&node) {
            // The attempt is harder than the peer's records suggested.
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.punching.state = PunchingState::Idle;
                peer.punching.next_call = Some(now + CALL_PAUSE);
            }
            return;
        }
        let of_peers = self.peers.values().flat_map(|peer| peer.punching.ranges());
        let taken =
            of_peers.chain(self.punch_sockets.closing.iter().map(|(_, first, _)| range_of(*first))).collect();
        let Some(range) = free_range(self.punch_sockets.last_range, &taken) else { return };
        self.punch_sockets.last_range = range;
        let first_socket = SocketId(PUNCH_FIRST + range * PUNCH_SOCKETS);
        let (seed, token) = (context.random.u64(), context.random.u64());
        // Send openers, probes with a short TTL, in easy attempts too. They cost two datagrams. Some NATs need them and
        // cannot be told apart from the others, and such a NAT blocks the peer for half a minute if they were missing.
        let means = if strategy == Strategy::Plain { Strategy::LowTtl } else { strategy };
        let params =
            PunchParams { ours, theirs, strategy: means, first_socket, seed, start, is_double: false };
        if let Some(peer) = self.peers.get_mut(&node) {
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
        self.run_punch(node, context, now);
    }

    /// Carries out the actions of an attempt.
    pub(super) fn run_punch(&mut self, node: NodeId, context: &Context<'_>, now: Instant) {
        loop {
            let Some(peer) = self.peers.get_mut(&node) else { return };
            let PunchingState::Running(running) = &mut peer.punching.state else { return };
            let token = running.token;
            match running.punch.poll_output(now) {
                PunchOutput::OpenSockets { first, count } => {
                    self.emit(Output::OpenSockets { first, count });
                }
                PunchOutput::CloseSockets { first, count } => {
                    self.punch_sockets.closing.push_back((now + PUNCH_CLOSE_DELAY, first, count));
                }
                PunchOutput::Probe { socket, address, ttl } => {
                    // A probe with a short TTL never reaches the address, so it needs no permission.
                    if ttl.is_some() || peer.paths.may_punch(address.ip(), now) {
                        let message = context.directory.ping_to(&node, token);
                        self.send_with_ttl(&node, &message, Remote::Udp { socket, address }, ttl);
                    }
                }
                PunchOutput::Wait(at) => {
                    running.next = at;
                    return;
                }
                PunchOutput::Over(result) => return self.end_punch(node, result, now),
            }
        }
    }

    fn end_punch(&mut self, node: NodeId, result: PunchResult, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let PunchingState::Running(running) = std::mem::take(&mut peer.punching.state) else { return };
        let Running { punch, level, strategy, begun, .. } = *running;
        let lasted = now.saturating_duration_since(begun);
        peer.punching
            .escalation
            .handle_over(Attempt { level, strategy, begun, lasted, probes: punch.probes(), result }, now);
        if let PunchResult::Won { socket, .. } = result
            && socket != SocketId::MAIN
        {
            let before = peer.punching.held.replace(socket).filter(|before| *before != socket);
            self.punch_sockets.closing.extend(before.map(|before| (now + PUNCH_CLOSE_DELAY, before, 1)));
        }
    }

    /// Handles an authenticated ping, which may be one of the peer's probes.
    pub(in crate::node::peering) fn note_probe(&mut self, node: NodeId, remote: Remote, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if let (PunchingState::Running(running), Remote::Udp { socket, address }) =
            (&mut peer.punching.state, remote)
        {
            running.punch.handle_probe(socket, address, now);
            running.next = now;
        }
    }

    /// Handles a pong. Returns whether it answers a probe of an attempt.
    pub(in crate::node::peering) fn take_punched(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        now: Instant,
    ) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else { return false };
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
}
