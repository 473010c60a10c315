//! One attempt: both sides send probes at the same time, until one arrives. Each attempt has a
//! range of socket ids of its own.

use super::{PunchingState, Running, is_punching_hard};
use crate::io::Io;
use crate::limits::PUNCH_CLOSE_DELAY;
use crate::peer::Peer;
use crate::peers::Peers;
use crate::sent::kind_of;
use crate::{Context, Transport};
use call::PUNCH_FIRST;
use nat::{
    Attempt, EscalationLevel, Punch, PunchOutput, PunchParams, PunchResult, Remote, Side, SocketId,
    Strategy,
};
use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;
use wire::NodeId;

/// Socket ids that one attempt may use.
const PUNCH_SOCKETS: u16 = 256;

/// Number of ranges of [`PUNCH_SOCKETS`] ids. Higher ids belong to the sockets of uplinks and of
/// single addresses.
const PUNCH_RANGES: u16 = (SocketId::UPLINKS.start - PUNCH_FIRST) / PUNCH_SOCKETS;

/// Exchanges punch requests with peers, and runs the attempts.
#[derive(Default)]
pub(crate) struct Puncher {
    /// The range of the latest attempt.
    last_range: u16,
    /// Sockets of finished attempts, and when to close them.
    closing: VecDeque<(Instant, SocketId, u16)>,
    /// The range of a search without a session, which counts as a hard attempt.
    lent: Option<SocketId>,
}

/// The attempt that both sides have agreed on.
pub(super) struct Plan {
    pub(super) level: EscalationLevel,
    pub(super) ours: Side,
    pub(super) theirs: Side,
    /// When to send the first probe.
    pub(super) start: Instant,
}

impl Puncher {
    pub(super) fn begin(
        &mut self,
        node: NodeId,
        plan: Plan,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Plan {
            level,
            ours,
            theirs,
            start,
        } = plan;

        let strategy = nat::strategy_on(level, &ours, &theirs);
        let is_busy = self.lent.is_some() || is_punching_hard(&node, &context.transport.peers);
        if strategy.is_hard() && is_busy {
            // The attempt is harder than the peer's records suggested.
            if let Some(peer) = context.transport.peers.get_mut(&node) {
                peer.punching.pause(now);
            }
            return;
        }

        let Some(first_socket) = self.allocate(&context.transport.peers) else {
            return;
        };
        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return;
        };

        let seed = context.random.u64();
        let token = context.random.u64();
        // Send openers, probes with a short TTL, in easy attempts too. They cost two datagrams.
        // Some NATs need them and cannot be told apart from the others, and such a NAT blocks the
        // peer for half a minute if they were missing.
        let means = if strategy == Strategy::Plain {
            Strategy::LowTtl
        } else {
            strategy
        };
        let punch = Punch::new(&PunchParams {
            ours,
            theirs,
            strategy: means,
            first_socket,
            seed,
            start,
        });

        let running = Running {
            punch,
            first_socket,
            former_path: peer.paths.primary(),
            token,
            level,
            strategy,
            begun: now,
            next: now,
        };
        peer.punching.state = PunchingState::Running(Box::new(running));
        self.run(node, context, now);
    }

    /// Carries out the actions of an attempt.
    pub(super) fn run(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        loop {
            let Some(peer) = context.transport.peers.get_mut(&node) else {
                return;
            };
            let PunchingState::Running(running) = &mut peer.punching.state else {
                return;
            };

            let token = running.token;
            match running.punch.poll_output(now) {
                PunchOutput::OpenSockets { first, count } => {
                    context.transport.emit(Io::OpenSockets { first, count });
                }
                PunchOutput::CloseSockets { first, count } => {
                    self.closing
                        .push_back((now + PUNCH_CLOSE_DELAY, first, count));
                }
                PunchOutput::Probe {
                    socket,
                    address,
                    ttl,
                } => {
                    // A probe with a short TTL never reaches the address, so it needs no
                    // permission.
                    let may_send = ttl.is_some() || peer.paths.may_punch(address.ip(), now);
                    let ping = context.directory.ping_to(&node, token);
                    if may_send && let Some(bytes) = context.transport.seal_control(&node, &ping) {
                        context.transport.transmit_as(
                            kind_of(&ping),
                            Remote::Udp { socket, address },
                            bytes,
                            ttl,
                        );
                    }
                }
                PunchOutput::Wait(at) => {
                    running.next = at;
                    return;
                }
                PunchOutput::Over(result) => return self.finish(peer, result, now),
            }
        }
    }

    fn finish(&mut self, peer: &mut Peer, result: PunchResult, now: Instant) {
        let PunchingState::Running(running) = std::mem::take(&mut peer.punching.state) else {
            return;
        };
        let Running {
            punch,
            level,
            strategy,
            begun,
            ..
        } = *running;

        let lasted = now.saturating_duration_since(begun);
        let attempt = Attempt {
            level,
            strategy,
            begun,
            lasted,
            probes: punch.probes(),
            result,
        };
        peer.punching.escalation.handle_over(attempt, now);

        // The winning socket stays open if its path has become the primary one by then.
        if let PunchResult::Won { socket, .. } = result
            && (PUNCH_FIRST..SocketId::UPLINKS.start).contains(&socket.0)
        {
            self.closing.push_back((now + PUNCH_CLOSE_DELAY, socket, 1));
        }
    }

    /// Reserves a range for a search without a session, unless the sockets of another one are open.
    pub(crate) fn lend(&mut self, peers: &Peers) -> Option<SocketId> {
        let is_busy = self.lent.is_some()
            || self.closing.iter().any(|(.., count)| *count > 1)
            || peers.values().any(|peer| peer.punching.is_hard());
        if is_busy {
            return None;
        }
        self.lent = self.allocate(peers);
        self.lent
    }

    /// Ends that search. Its sockets are closed, except those that paths use.
    pub(crate) fn take_back(&mut self, first: SocketId, count: u16, now: Instant) {
        self.lent = None;
        self.closing
            .push_back((now + PUNCH_CLOSE_DELAY, first, count));
    }

    /// The first socket of a free range; `None` if all ranges are taken.
    fn allocate(&mut self, peers: &Peers) -> Option<SocketId> {
        let of_peers = peers.values().flat_map(|peer| peer.punching.sockets());
        let taken = of_peers
            .chain(self.closing.iter().map(|(_, first, _)| *first))
            .chain(self.lent)
            .map(range_of)
            .collect();
        self.last_range = free_range(self.last_range, &taken)?;
        Some(SocketId(PUNCH_FIRST + self.last_range * PUNCH_SOCKETS))
    }

    /// Keeps a socket open for a peer, and schedules the closing of the one that it held before.
    fn hold(&mut self, peer: &mut Peer, socket: SocketId, close_at: Instant) {
        let before = peer
            .punching
            .held
            .replace(socket)
            .filter(|before| *before != socket);
        self.closing
            .extend(before.map(|before| (close_at, before, 1)));
    }

    /// Closes sockets that finished attempts have left open.
    pub(crate) fn handle_timeout(&mut self, transport: &mut Transport, now: Instant) {
        while let Some((_, first, count)) = self.closing.pop_front_if(|(at, ..)| now >= *at) {
            self.close_unused(first, count, transport, now);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.closing.front().map(|(at, ..)| *at)
    }

    /// Closes sockets, except those that the primary path of a peer uses. A peer may have chosen
    /// another socket than the one that won here, and behind a shared NAT even one that was opened
    /// for another peer.
    fn close_unused(
        &mut self,
        first: SocketId,
        count: u16,
        transport: &mut Transport,
        now: Instant,
    ) {
        let mut next = first.0;
        let end = first.0.saturating_add(count);
        let used = |peer: &Peer| {
            let Remote::Udp { socket, .. } = peer.paths.primary()? else {
                return None;
            };
            (next..end)
                .contains(&socket.0)
                .then_some((socket, peer.node))
        };
        let used: BTreeSet<(SocketId, NodeId)> =
            transport.peers.values().filter_map(used).collect();

        let mut unused = vec![];
        for (socket, node) in used {
            unused.push((next, socket.0));
            next = socket.0 + 1;
            if let Some(peer) = transport.peers.get_mut(&node) {
                // The peer no longer uses the socket that it held, but another peer may.
                self.hold(peer, socket, now);
            }
        }
        unused.push((next, end));

        for (start, end) in unused.into_iter().filter(|(start, end)| start < end) {
            transport.emit(Io::CloseSockets {
                first: SocketId(start),
                count: end - start,
            });
        }
    }

    /// Closes the socket of a successful attempt when the peer's primary path no longer uses it.
    pub(super) fn release_held(
        &mut self,
        node: NodeId,
        primary: Option<Remote>,
        transport: &mut Transport,
        now: Instant,
    ) {
        let Some(peer) = transport.peers.get_mut(&node) else {
            return;
        };
        let in_use = |socket: &SocketId| matches!(primary, Some(Remote::Udp { socket: used, .. }) if used == *socket);
        let is_connected = peer.is_connected();
        if let Some(first) = peer
            .punching
            .held
            .take_if(|held| is_connected && !in_use(held))
        {
            self.close_unused(first, 1, transport, now);
        }
    }
}

/// Handles an authenticated ping, which may be one of the peer's probes.
pub(crate) fn handle_ping(node: NodeId, remote: Remote, peers: &mut Peers, now: Instant) {
    let Some(peer) = peers.get_mut(&node) else {
        return;
    };
    if let PunchingState::Running(running) = &mut peer.punching.state
        && let Remote::Udp { socket, address } = remote
        && running.seeks(remote)
    {
        running.punch.handle_probe(socket, address, now);
        running.next = now;
    }
}

/// Handles a pong. Returns whether it answers a probe of an attempt.
pub(crate) fn handle_pong(
    node: NodeId,
    token: u64,
    remote: Remote,
    peers: &mut Peers,
    now: Instant,
) -> bool {
    let Some(peer) = peers.get_mut(&node) else {
        return false;
    };
    let PunchingState::Running(running) = &mut peer.punching.state else {
        return false;
    };
    let Remote::Udp { socket, address } = remote else {
        return false;
    };
    if running.token != token || !running.seeks(remote) {
        return false;
    }
    running.punch.handle_success(socket, address);
    running.next = now;
    peer.paths.handle_reached(remote);
    true
}

fn range_of(socket: SocketId) -> u16 {
    socket.0.saturating_sub(PUNCH_FIRST) / PUNCH_SOCKETS
}

/// The next range without open sockets, so that one attempt never closes the sockets of another;
/// `None` if all are taken.
fn free_range(last: u16, taken: &BTreeSet<u16>) -> Option<u16> {
    (1..=PUNCH_RANGES)
        .map(|step| (last + step) % PUNCH_RANGES)
        .find(|range| !taken.contains(range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_that_are_in_use_are_not_used_again() {
        let mut taken = BTreeSet::new();
        let mut last = 0;
        for _ in 0..PUNCH_RANGES {
            last = free_range(last, &taken).expect("a range must be free");
            assert!(taken.insert(last), "{last} is taken");
        }
        assert_eq!(free_range(last, &taken), None);
        taken.remove(&7);
        assert_eq!(free_range(last, &taken), Some(7));
        assert!(
            PUNCH_FIRST
                .checked_add(PUNCH_RANGES * PUNCH_SOCKETS)
                .is_some(),
            "all socket IDs must fit their type"
        );
    }
}
