//! Runs one [`Punch`] with our messages as its probes.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use nat::{Punch, PunchOutput, PunchParams, PunchResult, Side, SocketId, Strategy};
use sdk::TokenBucket;
use wire::Candidate;

use super::{Action, Actions, Progress, Route};
use crate::limits::{INTRODUCTION_RATE, INTRODUCTION_TTL};
use crate::message::Message;

/// One attempt at a direct path.
pub(crate) struct Attempt {
    pub(crate) punch: Punch,
    pub(crate) start: Instant,
    probe: Message,
    basis: Basis,
    /// A stranger may have named the addresses, so each unverified one has a small budget.
    budgets: BTreeMap<SocketAddr, TokenBucket>,
}

enum Basis {
    Introduction,
    /// Both sides have exchanged offers. Only the public IP address of the other side is exempt
    /// from the budgets.
    Negotiation(Option<IpAddr>),
}

impl Attempt {
    /// An attempt that knows only the addresses of the other side. It sends openers at once, and
    /// probes from `start`.
    pub(crate) fn introduction(addresses: &[SocketAddr], probe: Message, start: Instant) -> Self {
        let candidates = addresses
            .iter()
            .copied()
            .filter_map(Candidate::new)
            .collect();
        let punch = Punch::new(&PunchParams {
            ours: Side::default(),
            theirs: Side {
                candidates,
                ..Side::default()
            },
            strategy: Strategy::LowTtl,
            first_socket: SocketId::MAIN,
            seed: 0,
            start,
        });
        Self {
            punch,
            start,
            probe,
            basis: Basis::Introduction,
            budgets: BTreeMap::new(),
        }
    }

    /// An attempt with the strategy that follows from both offers.
    pub(crate) fn negotiated(mut params: PunchParams, probe: Message) -> Self {
        // Some NATs need openers, and no survey can tell them from the others.
        if params.strategy == Strategy::Plain {
            params.strategy = Strategy::LowTtl;
        }
        let basis = Basis::Negotiation(params.theirs.aim().map(|aim| aim.ip()));
        Self {
            punch: Punch::new(&params),
            start: params.start,
            probe,
            basis,
            budgets: BTreeMap::new(),
        }
    }

    /// Queues the actions that are due.
    pub(crate) fn advance(&mut self, actions: &mut Actions, now: Instant) -> Progress<PunchResult> {
        loop {
            match self.punch.poll_output(now) {
                PunchOutput::OpenSockets { first, count } => {
                    actions.push_back(Action::Open { first, count })
                }
                PunchOutput::CloseSockets { first, count } => {
                    actions.push_back(Action::Close { first, count })
                }
                PunchOutput::Probe {
                    socket,
                    address,
                    ttl,
                } => {
                    actions.extend(self.probe(socket, address, ttl, now));
                }
                PunchOutput::Wait(deadline) => return Progress::Wait(deadline),
                PunchOutput::Over(result) => return Progress::Done(result),
            }
        }
    }

    fn probe(
        &mut self,
        socket: SocketId,
        address: SocketAddr,
        ttl: Option<u8>,
        now: Instant,
    ) -> Option<Action> {
        let ttl = match (&self.basis, ttl) {
            (Basis::Introduction, Some(_)) => Some(INTRODUCTION_TTL),
            (Basis::Negotiation(_), Some(_)) => ttl,
            (Basis::Negotiation(public), None) if *public == Some(address.ip()) => None,
            (_, None) => self
                .budgets
                .entry(address)
                .or_default()
                .take(INTRODUCTION_RATE, 1, now)
                .then_some(None)?,
        };
        Some(Action::Send {
            route: Route::Direct { socket, address },
            datagram: self.probe.encode(&[]),
            ttl,
        })
    }
}
