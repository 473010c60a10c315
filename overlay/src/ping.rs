//! Overlay pings that the user has requested.

use super::{Context, Transport};
use crate::io::Io;
use component::limits::PINGS_MAX;
use nat::Remote;
use std::time::{Duration, Instant};
use wire::NodeId;

/// The pings that have no result yet.
#[derive(Default)]
pub(crate) struct Pings {
    pending: Vec<PendingPing>,
    /// Ticket of the latest ping.
    latest: u64,
}

struct PendingPing {
    ticket: u64,
    token: u64,
    peer: NodeId,
    /// `None` while it waits for a session.
    sent: Option<Instant>,
    until: Instant,
}

impl Pings {
    /// Sends an overlay ping to a node. [`Io::PingDone`] reports the result under the returned
    /// ticket, after `timeout` at the latest. `None` if too many pings are under way.
    pub(crate) fn start(
        &mut self,
        node: NodeId,
        timeout: Duration,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<u64> {
        if self.pending.len() >= PINGS_MAX {
            return None;
        }
        self.latest += 1;
        let ticket = self.latest;
        let token = context.random.u64();
        let until = now + timeout;
        self.pending.push(PendingPing {
            ticket,
            token,
            peer: node,
            sent: None,
            until,
        });
        context.transport.peers.need_connection(&node, now);
        Some(ticket)
    }

    pub(super) fn handle_timeout(&mut self, context: &mut Context<'_>, now: Instant) {
        for ping in self.pending.iter_mut().filter(|ping| ping.sent.is_none()) {
            if let Some(peer) = context
                .transport
                .peers
                .get(&ping.peer)
                .filter(|peer| peer.is_connected())
            {
                ping.sent = Some(now);
                context.ping(&ping.peer, ping.token, peer.paths.data_path());
            }
        }
        while let Some(at) = self.pending.iter().position(|ping| now >= ping.until) {
            let ticket = self.pending.swap_remove(at).ticket;
            context.transport.emit(Io::PingDone {
                ticket,
                outcome: None,
            });
        }
    }

    /// Handles a pong. Returns whether it answers one of these pings.
    pub(super) fn handle_pong(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        transport: &mut Transport,
        now: Instant,
    ) -> bool {
        let Some(at) = self
            .pending
            .iter()
            .position(|ping| ping.peer == node && ping.token == token)
        else {
            return false;
        };
        let ping = self.pending.swap_remove(at);
        let outcome = ping
            .sent
            .map(|sent| (now.saturating_duration_since(sent), remote));
        transport.emit(Io::PingDone {
            ticket: ping.ticket,
            outcome,
        });
        true
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pending.iter().map(|ping| ping.until).min()
    }
}
