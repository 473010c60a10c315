//! The owner's half of a negotiated attempt, and the spare sockets that such attempts have won.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nat::{PunchParams, PunchResult, Side, SocketId, strategy_on};
use sdk::TokenBucket;
use wire::SplitMix64;

use super::{Owner, punch};
use crate::limits::{
    ATTEMPT_SOCKETS, HELD_SOCKET_TIMEOUT, HELD_SOCKETS_MAX, NEGOTIATION_RATE, PUNCH_DELAY, ROUND_TRIP_MAX,
    SURVEY_COST,
};
use crate::message::{Kind, Message};
use crate::traversal::{Action, Actions, Attempt, Offer, Progress, Route, Survey};

pub(super) struct Negotiator {
    run: u64,
    random: SplitMix64,
    stage: Stage,
    /// Counts datagrams, because each may cost our NAT a mapping.
    budget: TokenBucket,
    /// The spare sockets that carry paths, and the times at which they are closed without another ping.
    held: BTreeMap<SocketId, Instant>,
}

enum Stage {
    Idle,
    Surveying(Box<Request>, Box<Survey>),
    Punching { nonce: u64, attempt: Box<Attempt> },
}

/// An accepted offer.
struct Request {
    route: Route,
    header: Message,
    theirs: Offer,
    first_socket: SocketId,
}

impl Negotiator {
    pub(super) fn new(run: u64, random: SplitMix64) -> Self {
        Self { run, random, stage: Stage::Idle, budget: TokenBucket::default(), held: BTreeMap::new() }
    }

    /// Handles a message with the ID of an open share.
    pub(super) fn handle_message(
        &mut self,
        route: Route,
        message: Message,
        payload: &[u8],
        owner: &impl Owner,
        actions: &mut Actions,
        now: Instant,
    ) {
        if let (Kind::Ping, Route::Direct { socket, .. }) = (message.kind, route) {
            self.held.entry(socket).and_modify(|end| *end = now + HELD_SOCKET_TIMEOUT);
        }
        match (&mut self.stage, message.kind, route) {
            (Stage::Idle, Kind::Offer, _) => {
                self.stage = self.accept(route, message, payload, owner, actions, now).unwrap_or(Stage::Idle);
            }
            (Stage::Surveying(_, survey), ..)
                if survey.expects(&message) && !owner.is_secret(message.address.ip()) =>
            {
                survey.handle_cookie(route, message, payload, actions, now);
            }
            (Stage::Punching { nonce, attempt }, Kind::Ping, Route::Direct { socket, address })
                if message.nonce == *nonce =>
            {
                // Several paths may answer. The visitor chooses one, and repeats our token only there.
                if message.token == self.run {
                    attempt.punch.handle_success(socket, address);
                } else {
                    attempt.punch.handle_probe(socket, address, now);
                }
            }
            _ => {}
        }
    }

    /// Queues the actions that are due, and returns the next deadline.
    pub(super) fn advance(&mut self, actions: &mut Actions, now: Instant) -> Option<Instant> {
        let deadline = self.advance_stage(actions, now);
        let silent = self.held.extract_if(.., |_, end| *end <= now);
        actions.extend(silent.map(|(first, _)| Action::Close { first, count: 1 }));
        self.held.values().copied().chain(deadline).min()
    }

    fn accept(
        &mut self,
        route: Route,
        header: Message,
        payload: &[u8],
        owner: &impl Owner,
        actions: &mut Actions,
        now: Instant,
    ) -> Option<Stage> {
        let Route::Relayed { gateway, visitor, .. } = route else { return None };
        if !owner.has_visitor(header.id, visitor.ip()) || !self.budget.has(NEGOTIATION_RATE, SURVEY_COST, now)
        {
            return None;
        }
        // Most probes go to the visitor's public address, which therefore must be the one that has the cookie.
        let is_genuine = |offer: &Offer| offer.side.aim().is_some_and(|aim| aim.ip() == visitor.ip());
        let theirs = Offer::decode(payload, gateway).filter(|offer| !offer.is_answer && is_genuine(offer))?;
        let request = Request { route, header, theirs, first_socket: self.free_sockets()? };
        self.budget.charge(NEGOTIATION_RATE, SURVEY_COST, now);
        let hello = Message::new(Kind::Hello, header.id, self.random.draw());
        let survey = Survey::start(hello, gateway, &owner.gateways(header.id), owner.local(), actions, now);
        Some(Stage::Surveying(request.into(), survey.into()))
    }

    /// The first number of a range without a held socket.
    fn free_sockets(&self) -> Option<SocketId> {
        let is_free = |&first: &u16| {
            self.held.range(SocketId(first)..SocketId(first + ATTEMPT_SOCKETS)).next().is_none()
        };
        (1..=HELD_SOCKETS_MAX).map(|range| range * ATTEMPT_SOCKETS).find(is_free).map(SocketId)
    }

    fn advance_stage(&mut self, actions: &mut Actions, now: Instant) -> Option<Instant> {
        loop {
            self.stage = match &mut self.stage {
                Stage::Idle => return None,
                Stage::Surveying(request, survey) => match survey.advance(actions, now) {
                    Progress::Wait(deadline) => return Some(deadline),
                    Progress::Done(Some(ours)) => request.answer(ours, self.random.draw(), actions, now),
                    Progress::Done(None) => Stage::Idle,
                },
                Stage::Punching { attempt, .. } => match attempt.advance(actions, now) {
                    Progress::Wait(deadline) => return Some(deadline),
                    Progress::Done(result) => {
                        self.budget.charge(NEGOTIATION_RATE, attempt.punch.probes().into(), now);
                        if let PunchResult::Won { socket, .. } = result
                            && socket != SocketId::MAIN
                        {
                            self.held.insert(socket, now + HELD_SOCKET_TIMEOUT);
                        }
                        Stage::Idle
                    }
                },
            };
        }
    }
}

impl Request {
    /// Sends our offer, and starts the attempt at the same time as the visitor.
    fn answer(&self, ours: Side, seed: u64, actions: &mut Actions, now: Instant) -> Stage {
        let Offer { attempt, level, side: theirs, .. } = self.theirs.clone();
        let answer = Offer { attempt, is_answer: true, level, side: ours.clone() };
        actions.push_back(self.route.send(Message { token: 0, ..self.header }, &answer.encode()));
        let round_trip = Duration::from_millis(self.header.token).min(ROUND_TRIP_MAX);
        let strategy = strategy_on(level, &ours, &theirs);
        tracing::debug!("negotiated with {:?}: {strategy}", theirs.aim());
        let start = now + round_trip / 2 + PUNCH_DELAY;
        let params = PunchParams { ours, theirs, strategy, first_socket: self.first_socket, seed, start };
        Stage::Punching { nonce: self.header.nonce, attempt: Attempt::negotiated(params, punch()).into() }
    }
}
