//! Measures our NAT before a negotiated attempt. Each Cookie of a gateway is an observation.
//!
//! 1. The main socket asks the gateways, and then their other ports. That shows whether the mapping
//!    varies.
//! 2. If it does, fresh sockets ask. That shows how the NAT assigns ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use nat::{Observations, Observer, Side, SocketId};
use wire::{Candidate, Dependence};

use super::{Action, Actions, Progress, Route};
use crate::limits::{
    ADDRESSES_MAX, OPERATOR, SURVEY_FIRST_SOCKET, SURVEY_RESEND, SURVEY_ROUND_TIMEOUT,
    SURVEY_ROUNDS_MAX,
};
use crate::location::may_refer;
use crate::message::{Kind, Message};

/// The addresses of the main socket on this machine.
#[derive(Debug, Clone, Default)]
pub(crate) struct Local {
    pub(crate) port: u16,
    pub(crate) public: Vec<SocketAddr>,
}

/// A measurement in progress.
pub(crate) struct Survey {
    hello: Message,
    local: Local,
    seen: Observations,
    /// The gateway behind each address that we have asked.
    gateways: BTreeMap<SocketAddr, SocketAddr>,
    /// The addresses that have answered the main socket.
    answering: Vec<SocketAddr>,
    pending: BTreeSet<(SocketId, SocketAddr)>,
    /// The answers to fresh sockets in this round, by socket and by the position of the asked
    /// address in `answering`.
    samples: BTreeMap<(SocketId, usize), SocketAddr>,
    /// The number of open fresh sockets.
    sockets: u16,
    rounds: u8,
    /// The time at which the pending Hellos are repeated.
    resend_at: Instant,
    deadline: Instant,
}

impl Survey {
    /// Sends `hello` to the gateway of the relayed path, and to one of the `others` if it is an
    /// independent observer.
    pub(crate) fn start(
        hello: Message,
        gateway: SocketAddr,
        others: &[SocketAddr],
        local: Local,
        actions: &mut Actions,
        now: Instant,
    ) -> Self {
        let mut survey = Self {
            hello,
            local,
            seen: Observations::default(),
            gateways: BTreeMap::new(),
            answering: vec![],
            pending: BTreeSet::new(),
            samples: BTreeMap::new(),
            sockets: 0,
            rounds: 1,
            resend_at: now + SURVEY_RESEND,
            deadline: now + SURVEY_ROUND_TIMEOUT,
        };
        let is_independent = |other: &SocketAddr| {
            other.is_ipv4() == gateway.is_ipv4()
                && OPERATOR.block_of(other.ip()) != OPERATOR.block_of(gateway.ip())
        };
        for gateway in [gateway]
            .into_iter()
            .chain(others.iter().copied().find(is_independent))
        {
            survey.gateways.insert(gateway, gateway);
            survey.ask(SocketId::MAIN, gateway, actions);
        }
        survey
    }

    /// Whether a message answers this survey.
    pub(crate) fn expects(&self, message: &Message) -> bool {
        (message.kind, message.id, message.nonce) == (Kind::Cookie, self.hello.id, self.hello.nonce)
    }

    /// Handles a message that the survey [expects](Self::expects).
    pub(crate) fn handle_cookie(
        &mut self,
        route: Route,
        cookie: Message,
        payload: &[u8],
        actions: &mut Actions,
        now: Instant,
    ) {
        let Route::Direct { socket, address } = route else {
            return;
        };
        let Some(&gateway) = self.gateways.get(&address) else {
            return;
        };
        if !self.pending.remove(&(socket, address)) || !may_refer(gateway, cookie.address) {
            return;
        }
        if socket != SocketId::MAIN {
            let position = self.answering.iter().position(|asked| *asked == address);
            return self
                .samples
                .extend(position.map(|position| ((socket, position), cookie.address)));
        }
        self.seen.insert(
            Observer::Server(gateway),
            address,
            socket,
            cookie.address,
            now,
        );
        self.answering.push(address);
        let other_port = payload
            .first_chunk()
            .map_or(0, |port| u16::from_be_bytes(*port));
        if address == gateway && ![0, gateway.port()].contains(&other_port) {
            let other = SocketAddr::new(gateway.ip(), other_port);
            self.gateways.insert(other, gateway);
            self.ask(SocketId::MAIN, other, actions);
            self.deadline = now + SURVEY_ROUND_TIMEOUT;
        }
    }

    /// Starts the next round when the last one has ended. The result is `None` if no gateway has
    /// answered.
    pub(crate) fn advance(
        &mut self,
        actions: &mut Actions,
        now: Instant,
    ) -> Progress<Option<Side>> {
        if !self.pending.is_empty() && now < self.deadline {
            // A missing answer would make the NAT look harder than it is.
            if now >= self.resend_at {
                self.pending
                    .clone()
                    .into_iter()
                    .for_each(|(socket, address)| self.ask(socket, address, actions));
                self.resend_at = now + SURVEY_RESEND;
            }
            return Progress::Wait(self.deadline.min(self.resend_at));
        }
        self.pending.clear();
        self.record_samples(now);
        let first = SocketId(SURVEY_FIRST_SOCKET);
        if self.sockets > 0 {
            actions.push_back(Action::Close {
                first,
                count: self.sockets,
            });
        }
        let Some(count) = self
            .seen
            .wants_samples(now)
            .filter(|_| self.rounds < SURVEY_ROUNDS_MAX)
        else {
            return Progress::Done(self.side(now));
        };
        actions.push_back(Action::Open { first, count });
        self.answering.truncate(2);
        for socket in (first.0..first.0 + count).map(SocketId) {
            self.answering
                .clone()
                .into_iter()
                .for_each(|address| self.ask(socket, address, actions));
        }
        self.sockets = count;
        self.rounds += 1;
        self.resend_at = now + SURVEY_RESEND;
        self.deadline = now + SURVEY_ROUND_TIMEOUT;
        Progress::Wait(self.resend_at)
    }

    /// `nat` finds a sequence of ports by their order, so it gets them as the Hellos were sent. The
    /// answers are read from many sockets, in any order.
    fn record_samples(&mut self, now: Instant) {
        for ((socket, position), observed) in std::mem::take(&mut self.samples) {
            let asked = self.answering[position];
            self.seen.insert(
                Observer::Server(self.gateways[&asked]),
                asked,
                socket,
                observed,
                now,
            );
        }
    }

    /// The padding makes room for the gateway's other port in the answer.
    fn ask(&mut self, socket: SocketId, address: SocketAddr, actions: &mut Actions) {
        self.pending.insert((socket, address));
        actions.push_back(Route::Direct { socket, address }.send(self.hello, &[0; 2]));
    }

    fn side(&self, now: Instant) -> Option<Side> {
        let public = self
            .seen
            .public(now)
            .or_else(|| self.seen.tentative(now).first().copied())?;
        let unspecified = SocketAddr::from((Ipv4Addr::UNSPECIFIED, self.local.port));
        let mut profile = self
            .seen
            .profile(&[&self.local.public[..], &[unspecified]].concat(), now);
        if profile.mapping == Dependence::Unknown {
            // The gateway is old, or a firewall blocks its other port. A NAT that keeps our port
            // keeps it for all.
            let is_stable = public.socket_address().port() == self.local.port
                || !self.seen.reflexive(now).is_empty();
            profile.mapping = if is_stable {
                Dependence::EndpointIndependent
            } else {
                Dependence::AddressAndPortDependent
            };
        }
        // The introduction failed, so assume the strictest filter that fits the mapping.
        profile.filtering = if profile.mapping == Dependence::AddressDependent {
            Dependence::AddressDependent
        } else {
            Dependence::AddressAndPortDependent
        };
        let candidates = self
            .local
            .public
            .iter()
            .copied()
            .filter_map(Candidate::new)
            .take(ADDRESSES_MAX);
        Some(Side {
            profile,
            candidates: candidates.collect(),
            public: Some(public),
            predicted: self.seen.predicted(now),
        })
    }
}

#[cfg(test)]
mod tests {
    use wire::Ports;

    use super::*;
    use crate::traversal::tests::{GATEWAYS, ID, public};

    #[test]
    fn sequential_ports_are_recognised_although_the_answers_are_read_in_reverse() {
        let now = Instant::now();
        let hello = Message::new(Kind::Hello, ID, 1);
        let mut actions = Actions::new();
        let mut survey =
            Survey::start(hello, GATEWAYS[0], &[], Local::default(), &mut actions, now);
        let mut last_port = 20_000;
        let side = loop {
            let mut answers = vec![];
            for action in actions.drain(..) {
                if let Action::Send { route, .. } = action {
                    last_port += 1;
                    answers.push((route, SocketAddr::new(public(20).ip(), last_port)));
                }
            }
            for (route, address) in answers.into_iter().rev() {
                let cookie = Message {
                    kind: Kind::Cookie,
                    address,
                    ..hello
                };
                survey.handle_cookie(route, cookie, &1_u16.to_be_bytes(), &mut actions, now);
            }
            if let Progress::Done(side) = survey.advance(&mut actions, now) {
                break side.unwrap();
            }
        };
        assert_eq!(side.profile.ports, Ports::Sequential { step: 1 });
        assert_eq!(side.predicted, Some(last_port));
    }
}
