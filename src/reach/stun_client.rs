//! Queries the configured STUN servers for our public address.
//!
//! This is a sans-IO component, because the requests must leave from the data socket, to which it
//! has no access. It queries each server over IPv4 and IPv6 every [`STUN_INTERVAL`], with up to two
//! retransmissions. A response must come from the server's address and have the request's
//! transaction id. Servers may still lie: the addresses are evaluated together with all other
//! observations.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Instant;

use super::limits::{
    STUN_ADDRESSES_MAX, STUN_INTERVAL, STUN_NAME_TTL, STUN_RETRANSMISSIONS_MAX, STUN_RETRANSMIT,
};
use platform::entropy;
use worker::stun;

/// An action for the driver, returned by [`StunClient::poll_output`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Output {
    /// Resolve this `host:port` and pass the result to [`StunClient::handle_resolved`], even if it
    /// is empty.
    Resolve(String),
    /// Send this from the data socket of the address family.
    Send {
        /// Address of the server.
        to: SocketAddr,
        /// A Binding request.
        bytes: Vec<u8>,
    },
    /// A server sees the data socket at this address.
    Observed {
        /// Address of the server.
        server: SocketAddr,
        /// Our address as the server sees it.
        observed: SocketAddr,
    },
    /// A server did not respond in this interval, at any of its addresses.
    Silent {
        /// The server, as configured.
        server: String,
        /// Whether its name could not be resolved.
        unresolved: bool,
    },
    /// Nothing to do until this time, or until the next input if it is `None`.
    Wait(Option<Instant>),
}

/// The state of the queries to all configured servers.
#[derive(Debug)]
pub(crate) struct StunClient {
    servers: Vec<Server>,
    outputs: VecDeque<Output>,
}

#[derive(Debug)]
struct Server {
    name: String,
    addresses: Vec<SocketAddr>,
    /// How long `addresses` may be used before the name is resolved again.
    fresh_until: Instant,
    state: ServerState,
}

#[derive(Debug)]
enum ServerState {
    /// Waits for the next interval, which starts at this time.
    Idle(Instant),
    /// The name is being looked up.
    Resolving,
    /// Requests have been sent. `answered` is set after the first response.
    Asking {
        questions: Vec<Question>,
        answered: bool,
        next_round: Instant,
    },
}

#[derive(Debug)]
struct Question {
    to: SocketAddr,
    transaction: [u8; 12],
    repeated: u8,
    deadline: Instant,
}

impl StunClient {
    /// Creates a client for the configured servers, each `host:port`. It queries them immediately.
    /// Without servers, it has nothing to do.
    #[must_use]
    pub(crate) fn new(servers: &[String], now: Instant) -> Self {
        let server = |name: &String| Server {
            name: name.clone(),
            addresses: Vec::new(),
            fresh_until: now,
            state: ServerState::Idle(now),
        };
        Self {
            servers: servers.iter().map(server).collect(),
            outputs: VecDeque::new(),
        }
    }

    /// Takes the addresses of a server's name.
    pub(crate) fn handle_resolved(&mut self, name: &str, addresses: &[SocketAddr], now: Instant) {
        let resolving = |server: &&mut Server| {
            server.name == name && matches!(server.state, ServerState::Resolving)
        };
        for server in self.servers.iter_mut().filter(resolving) {
            if !addresses.is_empty() {
                server.addresses = one_of_each_family(addresses);
            }
            if server.addresses.is_empty() {
                self.outputs.push_back(Output::Silent {
                    server: server.name.clone(),
                    unresolved: true,
                });
                server.state = ServerState::Idle(now + STUN_INTERVAL);
            } else {
                // If the resolver failed, keep using the old addresses.
                server.fresh_until = now + STUN_NAME_TTL;
                server.ask(&mut self.outputs, now);
            }
        }
    }

    /// Takes a STUN datagram from the data socket. Returns `false` if it is not a response to one
    /// of our requests.
    pub(crate) fn handle_datagram(&mut self, from: SocketAddr, datagram: &[u8]) -> bool {
        let Some(transaction) = stun::response_transaction(datagram) else {
            return false;
        };
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());

        for server in &mut self.servers {
            let ServerState::Asking {
                questions,
                answered,
                ..
            } = &mut server.state
            else {
                continue;
            };

            let ours =
                |question: &Question| question.to == from && question.transaction == transaction;
            let Some(at) = questions.iter().position(ours) else {
                continue;
            };

            // Ignore error responses. The request stays open, and the server finally counts as
            // silent.
            let Some(observed) = stun::parse_response(datagram, transaction) else {
                return true;
            };

            questions.remove(at);
            *answered = true;
            self.outputs.push_back(Output::Observed {
                server: from,
                observed,
            });
            return true;
        }
        false
    }

    /// Queries all servers immediately, after the machine's addresses or routes have changed.
    pub(crate) fn handle_network_change(&mut self, now: Instant) {
        for server in self
            .servers
            .iter_mut()
            .filter(|server| !matches!(server.state, ServerState::Resolving))
        {
            server.state = ServerState::Idle(now);
        }
    }

    /// The next action.
    pub(crate) fn poll_output(&mut self, now: Instant) -> Output {
        if self.outputs.is_empty() {
            for server in &mut self.servers {
                server.advance(&mut self.outputs, now);
            }
        }
        let deadline = || self.servers.iter().filter_map(Server::deadline).min();
        self.outputs
            .pop_front()
            .unwrap_or_else(|| Output::Wait(deadline()))
    }
}

impl Server {
    fn advance(&mut self, outputs: &mut VecDeque<Output>, now: Instant) {
        match &mut self.state {
            ServerState::Idle(until) if *until > now => {}
            ServerState::Idle(_) if self.fresh_until > now => self.ask(outputs, now),
            ServerState::Idle(_) => {
                outputs.push_back(Output::Resolve(self.name.clone()));
                self.state = ServerState::Resolving;
            }
            ServerState::Resolving => {}
            ServerState::Asking {
                questions,
                answered,
                next_round,
            } => {
                questions.retain_mut(|question| question.advance(outputs, now));
                if questions.is_empty() {
                    let answered = *answered;
                    let next_round = *next_round;
                    if !answered {
                        outputs.push_back(Output::Silent {
                            server: self.name.clone(),
                            unresolved: false,
                        });
                        // Its address may have changed.
                        self.fresh_until = now;
                    }
                    self.state = ServerState::Idle(next_round);
                }
            }
        }
    }

    fn ask(&mut self, outputs: &mut VecDeque<Output>, now: Instant) {
        let ask = |to: &SocketAddr| {
            let mut transaction = [0; 12];
            entropy::fill(&mut transaction);
            outputs.push_back(Output::Send {
                to: *to,
                bytes: stun::request(transaction),
            });
            Question {
                to: *to,
                transaction,
                repeated: 0,
                deadline: now + STUN_RETRANSMIT,
            }
        };
        let questions = self.addresses.iter().map(ask).collect();
        self.state = ServerState::Asking {
            questions,
            answered: false,
            next_round: now + STUN_INTERVAL,
        };
    }

    fn deadline(&self) -> Option<Instant> {
        match &self.state {
            ServerState::Idle(until) => Some(*until),
            ServerState::Resolving => None,
            ServerState::Asking {
                questions,
                next_round,
                ..
            } => questions
                .iter()
                .map(|question| question.deadline)
                .min()
                .or(Some(*next_round)),
        }
    }
}

impl Question {
    /// Retransmits the request if it is due. Returns `false` after the last retransmission has
    /// timed out.
    fn advance(&mut self, outputs: &mut VecDeque<Output>, now: Instant) -> bool {
        if self.deadline > now {
            return true;
        }
        if self.repeated == STUN_RETRANSMISSIONS_MAX {
            return false;
        }
        self.repeated += 1;
        self.deadline = now + STUN_RETRANSMIT;
        outputs.push_back(Output::Send {
            to: self.to,
            bytes: stun::request(self.transaction),
        });
        true
    }
}

fn one_of_each_family(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut chosen: Vec<SocketAddr> = Vec::with_capacity(STUN_ADDRESSES_MAX);
    for address in addresses {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        if chosen
            .iter()
            .all(|other| other.is_ipv4() != address.is_ipv4())
        {
            chosen.push(address);
        }
    }
    chosen
}

#[cfg(test)]
mod tests;
