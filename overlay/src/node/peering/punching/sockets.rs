//! The sockets of attempts: each has a range of socket ids of its own.

use crate::node::Output;
use crate::node::peering::transport::Transport;
use crate::peer::Peer;
use crate::peers::Peers;
use nat::{Remote, SocketId};
use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;
use wire::NodeId;

/// First socket id for hard attempts.
pub(crate) const PUNCH_FIRST: u16 = 64;

/// Socket ids that one attempt may use.
const PUNCH_SOCKETS: u16 = 256;

/// Number of ranges of [`PUNCH_SOCKETS`] ids.
const PUNCH_RANGES: u16 = (u16::MAX - PUNCH_FIRST) / PUNCH_SOCKETS;

/// Sockets of all attempts.
#[derive(Default)]
pub(super) struct PunchSockets {
    /// The range of the latest attempt.
    last_range: u16,
    /// Sockets of finished attempts, and when to close them.
    closing: VecDeque<(Instant, SocketId, u16)>,
}

impl PunchSockets {
    /// The first socket of a free range; `None` if all ranges are taken.
    pub(super) fn allocate(&mut self, peers: &Peers) -> Option<SocketId> {
        let of_peers = peers.values().flat_map(|peer| peer.punching.sockets());
        let taken = of_peers.chain(self.closing.iter().map(|(_, first, _)| *first)).map(range_of).collect();
        self.last_range = free_range(self.last_range, &taken)?;
        Some(SocketId(PUNCH_FIRST + self.last_range * PUNCH_SOCKETS))
    }

    pub(super) fn close_at(&mut self, at: Instant, first: SocketId, count: u16) {
        self.closing.push_back((at, first, count));
    }

    /// Keeps a socket open for a peer, and schedules the closing of the one that it held before.
    pub(super) fn hold(&mut self, peer: &mut Peer, socket: SocketId, close_at: Instant) {
        let before = peer.punching.held.replace(socket).filter(|before| *before != socket);
        self.closing.extend(before.map(|before| (close_at, before, 1)));
    }

    /// Closes sockets that finished attempts have left open.
    pub(super) fn close_due(&mut self, transport: &mut Transport, now: Instant) {
        while let Some((_, first, count)) = self.closing.pop_front_if(|(at, ..)| now >= *at) {
            self.close_unused(first, count, transport, now);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.closing.front().map(|(at, ..)| *at)
    }

    /// Closes sockets, except those that the primary path of a peer uses. A peer may have chosen another socket than
    /// the one that won here, and behind a shared NAT even one that was opened for another peer.
    fn close_unused(&mut self, first: SocketId, count: u16, transport: &mut Transport, now: Instant) {
        let mut next = first.0;
        let end = first.0.saturating_add(count);
        let used = |peer: &Peer| match peer.paths.primary() {
            Some(Remote::Udp { socket, .. }) if (next..end).contains(&socket.0) => Some((socket, peer.node)),
            Some(Remote::Udp { .. } | Remote::Stream(_) | Remote::Circuit(_)) | None => None,
        };
        let used: BTreeSet<(SocketId, NodeId)> = transport.peers.values().filter_map(used).collect();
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
            transport.emit(Output::CloseSockets { first: SocketId(start), count: end - start });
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
        let Some(peer) = transport.peers.get_mut(&node) else { return };
        let in_use =
            |socket: &SocketId| matches!(primary, Some(Remote::Udp { socket: used, .. }) if used == *socket);
        let is_connected = peer.is_connected();
        if let Some(first) = peer.punching.held.take_if(|held| is_connected && !in_use(held)) {
            self.close_unused(first, 1, transport, now);
        }
    }
}

fn range_of(socket: SocketId) -> u16 {
    socket.0.saturating_sub(PUNCH_FIRST) / PUNCH_SOCKETS
}

/// The next range without open sockets, so that one attempt never closes the sockets of another; `None` if all are
/// taken.
fn free_range(last: u16, taken: &BTreeSet<u16>) -> Option<u16> {
    (1..=PUNCH_RANGES).map(|step| (last + step) % PUNCH_RANGES).find(|range| !taken.contains(range))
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
            PUNCH_FIRST.checked_add(PUNCH_RANGES * PUNCH_SOCKETS).is_some(),
            "all socket IDs must fit their type"
        );
    }
}
