//! One hole punching attempt: searches for a direct path to a peer behind NATs.
//!
//! ```text
//! OpenSockets ─▶ openers, TTL 2 ─▶ probes by the strategy ─▶ CloseSockets ─▶ Over
//!                  until the start   from the start on          all but the one that won
//! ```
//!
//! The module returns each probe with its socket and destination, and the caller reports which
//! probes arrived and which were answered. The caller also builds and authenticates the probes. The
//! module sends only to addresses that the peer named or sent from, and to other ports of the
//! address that the peer named as its own. It never sends more than its strategy allows.

mod plan;
mod side;
mod strategy;

pub use side::Side;
pub use strategy::{EscalationLevel, Reason, Role, Strategy, search_without_start, strategy_on};

use crate::limits::{ANSWERED_GAP, ANSWERED_MAX, ANSWERED_PROBES, LINGER};
use plan::{ProbeSequence, PunchPlan, later};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Instant;
use wire::SocketId;

/// Parameters of an attempt.
#[derive(Debug, Clone)]
pub struct PunchParams {
    /// Our side, as we described it to the peer.
    pub ours: Side,
    /// The peer's side, as it described itself.
    pub theirs: Side,
    /// Our half of the strategy that both sides derived.
    pub strategy: Strategy,
    /// The first number for additional sockets; this and the following 255 must be free.
    pub first_socket: SocketId,
    /// Determines the order of ports.
    pub seed: u64,
    /// When both sides start, or this side alone in a [repeated](Punch::repeated) attempt.
    pub start: Instant,
}

/// The next action of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PunchOutput {
    /// Open `count` sockets on any ports, and number them from `first`.
    OpenSockets {
        /// The first number.
        first: SocketId,
        /// Number of sockets.
        count: u16,
    },
    /// Send a probe.
    Probe {
        /// From this socket.
        socket: SocketId,
        /// To this address.
        address: SocketAddr,
        /// With this TTL or hop limit; `None` is the system default.
        ttl: Option<u8>,
    },
    /// Close `count` sockets, starting with `first`.
    CloseSockets {
        /// The first number.
        first: SocketId,
        /// Number of sockets.
        count: u16,
    },
    /// Nothing to do until then.
    Wait(Instant),
    /// The attempt has ended.
    Over(PunchResult),
}

/// The result of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PunchResult {
    /// The peer answers on this path; the socket stays open.
    Won {
        /// Our socket.
        socket: SocketId,
        /// The peer's address.
        address: SocketAddr,
    },
    /// The peer did not answer on any path.
    Failed,
}

/// A source of authenticated probes, to which we send probes in return.
#[derive(Debug)]
struct Answered {
    socket: SocketId,
    address: SocketAddr,
    sent: u32,
    due: Instant,
}

#[derive(Debug)]
enum PunchPhase {
    /// Sockets have not been opened yet.
    Begun,
    Probing,
    Over(PunchResult),
}

/// One attempt at a direct path.
#[derive(Debug)]
pub struct Punch {
    state: PunchPhase,
    sequences: Vec<ProbeSequence>,
    answered: Vec<Answered>,
    first_socket: SocketId,
    sockets: u16,
    closing: VecDeque<(SocketId, u16)>,
    end: Instant,
    probes: u32,
}

impl Punch {
    /// Prepares an attempt. [`Punch::poll_output`] may request sockets and openers before the
    /// start.
    #[must_use]
    pub fn new(params: &PunchParams) -> Self {
        Self::with_plan(PunchPlan::new(params), params)
    }

    /// Prepares an attempt for two sides that have no common start. It repeats its probes for half
    /// a minute. A search omits the plain probes, which need an attempt of their own.
    #[must_use]
    pub fn repeated(params: &PunchParams) -> Self {
        Self::with_plan(PunchPlan::repeated(params), params)
    }

    fn with_plan(plan: PunchPlan, params: &PunchParams) -> Self {
        let is_hopeless = matches!(params.strategy, Strategy::Hopeless(_));
        Self {
            state: if is_hopeless {
                PunchPhase::Over(PunchResult::Failed)
            } else {
                PunchPhase::Begun
            },
            end: params.start + plan.lasts + LINGER,
            sequences: plan.sequences,
            answered: Vec::new(),
            first_socket: params.first_socket,
            sockets: plan.sockets,
            closing: VecDeque::new(),
            probes: 0,
        }
    }

    /// Number of probes sent so far, including openers.
    #[must_use]
    pub fn probes(&self) -> u32 {
        self.probes
    }

    /// An authenticated probe from the peer arrived on this socket. The caller answers it like any
    /// other. We also send probes in return, because the peer's NAT may let ours through now.
    pub fn handle_probe(&mut self, socket: SocketId, address: SocketAddr, now: Instant) {
        let is_known = |known: &Answered| known.socket == socket && known.address == address;
        let is_over = matches!(self.state, PunchPhase::Over(_));
        if !is_over && self.answered.len() < ANSWERED_MAX && !self.answered.iter().any(is_known) {
            self.answered.push(Answered {
                socket,
                address,
                sent: 0,
                due: now,
            });
        }
    }

    /// The peer answered a probe from this socket to this address. The attempt has succeeded, and
    /// the other sockets are closed.
    pub fn handle_success(&mut self, socket: SocketId, address: SocketAddr) {
        if !matches!(self.state, PunchPhase::Over(_)) {
            self.finish(PunchResult::Won { socket, address });
        }
    }

    /// Returns the next action.
    pub fn poll_output(&mut self, now: Instant) -> PunchOutput {
        if let Some((first, count)) = self.closing.pop_front() {
            return PunchOutput::CloseSockets { first, count };
        }

        match self.state {
            PunchPhase::Over(result) => return PunchOutput::Over(result),
            PunchPhase::Begun => {
                self.state = PunchPhase::Probing;
                if self.sockets > 0 {
                    return PunchOutput::OpenSockets {
                        first: self.first_socket,
                        count: self.sockets,
                    };
                }
            }
            PunchPhase::Probing => {}
        }

        if now >= self.end {
            self.finish(PunchResult::Failed);
            return self.poll_output(now);
        }
        self.probe_back(now)
            .or_else(|| self.probe(now))
            .unwrap_or_else(|| PunchOutput::Wait(self.next(now)))
    }

    fn probe_back(&mut self, now: Instant) -> Option<PunchOutput> {
        let is_due = |source: &&mut Answered| source.sent < ANSWERED_PROBES && source.due <= now;
        let source = self.answered.iter_mut().find(is_due)?;
        source.sent += 1;
        source.due = now + ANSWERED_GAP;
        self.probes += 1;
        Some(PunchOutput::Probe {
            socket: source.socket,
            address: source.address,
            ttl: None,
        })
    }

    /// The probe that has been due for the longest time.
    fn probe(&mut self, now: Instant) -> Option<PunchOutput> {
        let scheduled = self
            .sequences
            .iter_mut()
            .filter_map(|sequence| Some((sequence.due(now)?, sequence)));
        let (_, sequence) = scheduled
            .min_by_key(|(due, _)| *due)
            .filter(|(due, _)| *due <= now)?;
        let (socket, address, ttl) = sequence.next(now);
        self.probes += 1;
        Some(PunchOutput::Probe {
            socket,
            address,
            ttl,
        })
    }

    fn next(&self, now: Instant) -> Instant {
        let backs = self
            .answered
            .iter()
            .filter(|source| source.sent < ANSWERED_PROBES)
            .map(|source| source.due);
        let sequences = self
            .sequences
            .iter()
            .filter_map(|sequence| sequence.due(now));
        backs.chain(sequences).fold(self.end, Instant::min)
    }

    fn finish(&mut self, result: PunchResult) {
        let was_begun = matches!(self.state, PunchPhase::Begun);
        self.state = PunchPhase::Over(result);
        if was_begun || self.sockets == 0 {
            return;
        }
        let winner = match result {
            PunchResult::Won { socket, .. } => socket.0.checked_sub(self.first_socket.0),
            PunchResult::Failed => None,
        };
        let ranges = match winner.filter(|winner| *winner < self.sockets) {
            Some(winner) => [(0, winner), (winner + 1, self.sockets - winner - 1)],
            None => [(0, self.sockets), (0, 0)],
        };
        for (before, count) in ranges.into_iter().filter(|(_, count)| *count > 0) {
            self.closing
                .push_back((later(self.first_socket, before), count));
        }
    }
}

#[cfg(test)]
mod tests;
