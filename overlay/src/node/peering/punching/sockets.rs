//! The sockets of attempts: each has a range of socket ids of its own.

use super::{Punching, PunchingState};
use crate::node::Output;
use crate::node::peering::Peering;
use crate::peer::Peer;
use nat::{Remote, SocketId};
use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;
use wire::NodeId;

/// First socket id for hard attempts.
pub(in crate::node::peering) const PUNCH_FIRST: u16 = 64;
/// Socket ids that one attempt may use.
pub(super) const PUNCH_SOCKETS: u16 = 256;
/// Number of ranges of [`PUNCH_SOCKETS`] ids.
const PUNCH_RANGES: u16 = (u16::MAX - PUNCH_FIRST) / PUNCH_SOCKETS;

/// Sockets of all attempts.
#[derive(Default)]
pub(in crate::node::peering) struct PunchSockets {
    /// The range of the latest attempt.
    pub(super) last_range: u16,
    /// Sockets of finished attempts, and when to close them.
    pub(super) closing: VecDeque<(Instant, SocketId, u16)>,
}

impl Punching {
    /// Ranges with open sockets: that of the attempt in progress, and that of the successful socket.
    pub(super) fn ranges(&self) -> impl Iterator<Item = u16> {
        let running = match &self.state {
            PunchingState::Running(running) => Some(running.first_socket),
            PunchingState::Idle | PunchingState::Called { .. } | PunchingState::Answering { .. } => None,
        };
        running.into_iter().chain(self.held).map(range_of)
    }
}

pub(super) fn range_of(socket: SocketId) -> u16 {
    socket.0.saturating_sub(PUNCH_FIRST) / PUNCH_SOCKETS
}

/// The next range without open sockets, so that one attempt never closes the sockets of another; `None` if all are
/// taken.
pub(super) fn free_range(last: u16, taken: &BTreeSet<u16>) -> Option<u16> {
    (1..=PUNCH_RANGES).map(|step| (last + step) % PUNCH_RANGES).find(|range| !taken.contains(range))
}

impl Peering {
    /// Closes sockets that finished attempts have left open.
    pub(in crate::node::peering) fn run_closing(&mut self, now: Instant) {
        while let Some((_, first, count)) = self.punch_sockets.closing.pop_front_if(|(at, ..)| now >= *at) {
            self.close_unused(first, count, now);
        }
    }

    pub(in crate::node::peering) fn closing_deadline(&self) -> Option<Instant> {
        self.punch_sockets.closing.front().map(|(at, ..)| *at)
    }

    /// Closes sockets, except those that the primary path of a peer uses. A peer may have chosen another socket than
    /// the one that won here, and behind a shared NAT even one that was opened for another peer.
    fn close_unused(&mut self, first: SocketId, count: u16, now: Instant) {
        let (mut next, end) = (first.0, first.0.saturating_add(count));
        let used = |peer: &Peer| match peer.paths.primary() {
            Some(Remote::Udp { socket, .. }) if (next..end).contains(&socket.0) => Some((socket, peer.node)),
            Some(Remote::Udp { .. } | Remote::Stream(_) | Remote::Circuit(_)) | None => None,
        };
        let used: BTreeSet<(SocketId, NodeId)> = self.peers.values().filter_map(used).collect();
        let mut unused = vec![];
        for (socket, node) in used {
            unused.push((next, socket.0));
            next = socket.0 + 1;
            if let Some(peer) = self.peers.get_mut(&node) {
                // The peer no longer uses the socket that it held, but another peer may.
                let before = peer.punching.held.replace(socket).filter(|before| *before != socket);
                self.punch_sockets.closing.extend(before.map(|before| (now, before, 1)));
            }
        }
        unused.push((next, end));
        for (start, end) in unused.into_iter().filter(|(start, end)| start < end) {
            self.emit(Output::CloseSockets { first: SocketId(start), count: end - start });
        }
    }

    /// Closes the socket of a successful attempt when the peer's primary path no longer uses it.
    pub(super) fn release_held_socket(&mut self, node: NodeId, primary: Option<Remote>, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let in_use =
            |socket: &SocketId| matches!(primary, Some(Remote::Udp { socket: used, .. }) if used == *socket);
        let is_connected = peer.is_connected();
        if let Some(first) = peer.punching.held.take_if(|held| is_connected && !in_use(held)) {
            self.close_unused(first, 1, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_that_are_in_use_are_not_used_again() {
        let mut taken = BTreeSet::new();
        let mut last = 0;
        for _ in 0..PUNCH_RANGES {
            last = free_range(last, &taken).expect("some are free");
            assert!(taken.insert(last), "{last} is taken");
        }
        assert_eq!(free_range(last, &taken), None);
        taken.remove(&7);
        assert_eq!(free_range(last, &taken), Some(7));
        assert!(PUNCH_FIRST.checked_add(PUNCH_RANGES * PUNCH_SOCKETS).is_some(), "all have a number");
    }
}
