//! Overlay pings that the user has requested.

use super::{Context, Peering};
use crate::limits::PINGS_MAX;
use crate::node::Output;
use crate::peer::Peer;
use nat::Remote;
use std::time::{Duration, Instant};
use wire::NodeId;

/// The pings that have no result yet.
#[derive(Default)]
pub(super) struct Pings {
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
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pending.iter().map(|ping| ping.until).min()
    }
}

impl Peering {
    /// Sends an overlay ping to a node. [`Output::PingDone`] reports the result under the returned ticket, after
    /// `timeout` at the latest. `None` if too many pings are under way.
    pub(in crate::node) fn ping(
        &mut self,
        node: NodeId,
        timeout: Duration,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<u64> {
        if self.pings.pending.len() >= PINGS_MAX {
            return None;
        }
        self.pings.latest += 1;
        let ticket = self.pings.latest;
        let (token, until) = (context.random.u64(), now + timeout);
        self.pings.pending.push(PendingPing { ticket, token, peer: node, sent: None, until });
        self.need_connection(&node, now);
        Some(ticket)
    }

    pub(super) fn run_ping_timers(&mut self, context: &Context<'_>, now: Instant) {
        let mut due = vec![];
        for ping in &mut self.pings.pending {
            let connected = self.peers.get(&ping.peer).is_some_and(Peer::is_connected);
            if ping.sent.is_none() && connected {
                ping.sent = Some(now);
                due.push((ping.peer, ping.token));
            }
        }
        for (node, token) in due {
            self.send(&node, &context.directory.ping_to(&node, token), None);
        }
        while let Some(at) = self.pings.pending.iter().position(|ping| now >= ping.until) {
            let ticket = self.pings.pending.swap_remove(at).ticket;
            self.emit(Output::PingDone { ticket, outcome: None });
        }
    }

    /// Handles a pong. Returns whether it answers one of these pings.
    pub(super) fn take_pinged(&mut self, node: NodeId, token: u64, remote: Remote, now: Instant) -> bool {
        let pending = &mut self.pings.pending;
        let Some(at) = pending.iter().position(|ping| ping.peer == node && ping.token == token) else {
            return false;
        };
        let ping = pending.swap_remove(at);
        let outcome = ping.sent.map(|sent| (now.saturating_duration_since(sent), remote));
        self.emit(Output::PingDone { ticket: ping.ticket, outcome });
        true
    }
}
