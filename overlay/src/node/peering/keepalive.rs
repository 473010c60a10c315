//! Sets how often an idle path is probed: as rarely as our NAT keeps mappings alive.
//!
//! The interval is measured on a spare socket, with a neighbour that dials back (`nat::Lifetime`).

use super::{Context, Peering};
use crate::node::Output;
use nat::{Lifetime, LifetimeOutput, Remote, SocketId};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use wire::NodeId;
use wire::control::Message;
use wire::record::LinkState;

/// The spare socket for the measurement.
const SOCKET: SocketId = SocketId(60);

/// State of the measurement.
pub(super) struct Keepalive {
    lifetime: Lifetime,
    /// The neighbour that dials back, and its address.
    helper: Option<(NodeId, SocketAddr)>,
    /// Token in the pings that we send and in the dial-back ping that we expect.
    token: u64,
    /// The spare socket's port as the neighbour sees it.
    port: Option<u16>,
    /// The interval that the paths use now.
    reported: Option<Duration>,
    next: Instant,
}

impl Keepalive {
    pub(super) fn new(now: Instant) -> Self {
        Self { lifetime: Lifetime::new(now), helper: None, token: 0, port: None, reported: None, next: now }
    }

    /// The measured interval; `None` until we know that we are behind a NAT.
    pub(super) fn interval(&self) -> Option<Duration> {
        self.reported
    }
}

impl Peering {
    pub(super) fn run_keepalive(&mut self, context: &mut Context<'_>, now: Instant) {
        if !self.reachability.profile.translates {
            return;
        }
        loop {
            match self.keepalive.lifetime.poll_output(now) {
                LifetimeOutput::OpenSocket => {
                    self.keepalive.helper = self.find_helper();
                    self.keepalive.port = None;
                    self.emit(Output::OpenSockets { first: SOCKET, count: 1 });
                }
                LifetimeOutput::Prime => {
                    self.keepalive.token = context.random.u64();
                    if let Some((node, address)) = self.keepalive.helper {
                        let ping = context.directory.ping_to(&node, self.keepalive.token);
                        self.send(&node, &ping, Some(Remote::Udp { socket: SOCKET, address }));
                    }
                }
                LifetimeOutput::AskDialBack => {
                    if let (Some((node, _)), Some(port)) = (self.keepalive.helper, self.keepalive.port) {
                        let ask = Message::DialBack { token: self.keepalive.token, port, is_same_port: true };
                        self.send(&node, &ask, None);
                    }
                }
                LifetimeOutput::CloseSocket => {
                    self.emit(Output::CloseSockets { first: SOCKET, count: 1 });
                }
                LifetimeOutput::Wait(at) => {
                    self.keepalive.next = at;
                    break;
                }
            }
        }
        let interval = self.keepalive.lifetime.interval();
        if self.keepalive.reported != Some(interval) {
            self.keepalive.reported = Some(interval);
            for peer in self.peers.values_mut() {
                peer.paths.handle_idle_interval(interval);
            }
        }
    }

    /// Finds a neighbour outside our NAT that accepts datagrams from unknown addresses. A neighbour behind its own NAT
    /// would not receive pings from the spare socket, and a failed measurement is only repeated after a while.
    fn find_helper(&self) -> Option<(NodeId, SocketAddr)> {
        let may_be_dialled =
            |node: &NodeId| self.links.topology.state(node).is_some_and(LinkState::may_be_dialled);
        self.peers.links().into_iter().filter(|(node, _)| may_be_dialled(node)).find_map(|(node, _)| {
            let address = self.peers.straight_remote(&node)?.address()?;
            let is_outside = self.reachability.observed_by.get(&node).is_some_and(|seen| {
                !self.reachability.local.iter().any(|local| local.socket_address().ip() == seen.ip())
            });
            (address.is_ipv4() && is_outside).then_some((node, address))
        })
    }

    /// Handles a pong. Returns whether it answers a ping from the spare socket.
    pub(super) fn take_primed(
        &mut self,
        token: u64,
        remote: Remote,
        observed: Option<wire::Candidate>,
        now: Instant,
    ) -> bool {
        let is_ours = matches!(remote, Remote::Udp { socket: SOCKET, .. }) && token == self.keepalive.token;
        if is_ours {
            self.keepalive.port = observed.map(|observed| observed.socket_address().port());
            self.keepalive.lifetime.handle_primed(now);
            self.keepalive.next = now;
        }
        is_ours
    }

    /// Handles a ping. If it is the dial-back to the spare socket, the NAT mapping is still alive.
    pub(super) fn note_alive(&mut self, token: u64, remote: Remote, now: Instant) {
        if matches!(remote, Remote::Udp { socket: SOCKET, .. }) && token == self.keepalive.token {
            self.keepalive.lifetime.handle_dial_back(true, now);
            self.keepalive.next = now;
        }
    }

    /// Starts the measurement again after a change of network.
    pub(super) fn restart_keepalive(&mut self, now: Instant) {
        self.keepalive.lifetime.handle_local_change(now);
    }

    pub(super) fn keepalive_deadline(&self) -> Option<Instant> {
        self.reachability.profile.translates.then_some(self.keepalive.next)
    }
}
