//! Sets how often an idle path is probed: as rarely as our NAT keeps mappings alive.
//!
//! The interval is measured on a spare socket, with a neighbour that dials back (`nat::Lifetime`).

use super::{Context, Reachability};
use crate::io::Io;
use crate::peers::Peers;
use nat::{Lifetime, LifetimeOutput, Remote, SocketId, Topology};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::{Candidate, NodeId};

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

    next: Instant,
}

impl Keepalive {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            lifetime: Lifetime::new(now),
            helper: None,
            token: 0,
            port: None,
            next: now,
        }
    }

    /// Advances the measurement. Returns the interval for idle paths; `None` unless we are behind a
    /// NAT.
    pub(super) fn handle_timeout(
        &mut self,
        reachability: &Reachability,
        topology: &Topology,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<Duration> {
        if !reachability.profile.translates {
            return None;
        }

        loop {
            match self.lifetime.poll_output(now) {
                LifetimeOutput::OpenSocket => {
                    self.helper = find_helper(reachability, topology, &context.transport.peers);
                    self.port = None;
                    context.transport.emit(Io::OpenSockets {
                        first: SOCKET,
                        count: 1,
                    });
                }

                LifetimeOutput::Prime => {
                    self.token = context.random.u64();
                    if let Some((node, address)) = self.helper {
                        context.ping(
                            &node,
                            self.token,
                            Some(Remote::Udp {
                                socket: SOCKET,
                                address,
                            }),
                        );
                    }
                }

                LifetimeOutput::AskDialBack => {
                    if let (Some((node, _)), Some(port)) = (self.helper, self.port) {
                        // The ping must come from the port that the spare socket has sent to. Our
                        // NAT might filter any other, and its loss would prove nothing.
                        let ask = Message::DialBack {
                            token: self.token,
                            port,
                            is_same_port: true,
                        };
                        context.transport.send(&node, &ask, None);
                    }
                }

                LifetimeOutput::CloseSocket => {
                    context.transport.emit(Io::CloseSockets {
                        first: SOCKET,
                        count: 1,
                    });
                }

                LifetimeOutput::Wait(at) => {
                    self.next = at;
                    return Some(self.lifetime.interval());
                }
            }
        }
    }

    /// Handles a pong. Returns whether it answers a ping from the spare socket.
    pub(super) fn handle_pong(
        &mut self,
        token: u64,
        remote: Remote,
        observed: Option<Candidate>,
        now: Instant,
    ) -> bool {
        let is_ours = matches!(remote, Remote::Udp { socket: SOCKET, .. }) && token == self.token;
        if is_ours {
            self.port = observed.map(|observed| observed.socket_address().port());
            self.lifetime.handle_primed(now);
            self.next = now;
        }
        is_ours
    }

    /// Handles a ping. If it is the dial-back to the spare socket, the NAT mapping is still alive.
    pub(super) fn handle_ping(&mut self, token: u64, remote: Remote, now: Instant) {
        if matches!(remote, Remote::Udp { socket: SOCKET, .. }) && token == self.token {
            self.lifetime.handle_dial_back(now);
            self.next = now;
        }
    }

    /// Starts the measurement again after a change of network.
    pub(super) fn restart(&mut self, now: Instant) {
        self.lifetime.handle_local_change(now);
    }

    pub(super) fn deadline(&self, reachability: &Reachability) -> Option<Instant> {
        reachability.profile.translates.then_some(self.next)
    }
}

/// Finds a neighbour outside our NAT that accepts datagrams from unknown addresses. A neighbour
/// behind its own NAT would not receive pings from the spare socket, and a failed measurement is
/// only repeated after a while.
fn find_helper(
    reachability: &Reachability,
    topology: &Topology,
    peers: &Peers,
) -> Option<(NodeId, SocketAddr)> {
    peers
        .links()
        .into_iter()
        .filter(|(node, _)| topology.may_be_dialled(node))
        .find_map(|(node, _)| {
            let address = peers.direct_remote(&node)?.address()?;
            let is_outside = reachability.observed_by.get(&node).is_some_and(|seen| {
                !reachability
                    .local
                    .iter()
                    .any(|local| local.socket_address().ip() == seen.ip())
            });
            (address.is_ipv4() && is_outside).then_some((node, address))
        })
}
