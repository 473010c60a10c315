//! The owner's half of a negotiated attempt, and the spare sockets that such attempts have won.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use nat::{PunchParams, PunchResult, Side, SocketId, strategy_on};
use sdk::BlockSize;
use wire::SplitMix64;

use super::budget::Budget;
use super::{Owner, punch};
use crate::limits::{
    ATTEMPT_SOCKETS, HELD_SOCKET_TIMEOUT, HELD_SOCKETS_MAX, PUNCH_DELAY, ROUND_TRIP_MAX,
};
use crate::message::{Kind, Message};
use crate::traversal::{Action, Actions, Attempt, Offer, Progress, Route, Survey};

pub(super) struct Negotiator {
    run: u64,
    random: SplitMix64,
    stage: Stage,
    budget: Budget,
    held: BTreeMap<SocketId, Held>,
}

/// A spare socket that carries a path.
struct Held {
    /// The other end of the path. Only its pings renew the socket.
    winner: SocketAddr,
    subscriber: IpAddr,
    /// The time at which the socket is closed without another ping.
    end: Instant,
}

enum Stage {
    Idle,
    Surveying(Box<Request>, Box<Survey>),
    Punching(Box<Request>, Box<Attempt>),
}

/// An accepted offer.
#[derive(Clone)]
struct Request {
    subscriber: IpAddr,
    accepted: Instant,
    route: Route,
    header: Message,
    theirs: Offer,
    first_socket: SocketId,
}

impl Negotiator {
    pub(super) fn new(run: u64, random: SplitMix64) -> Self {
        Self {
            run,
            random,
            stage: Stage::Idle,
            budget: Budget::default(),
            held: BTreeMap::new(),
        }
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
        if let (Kind::Ping, Route::Direct { socket, address }) = (message.kind, route)
            && let Some(held) = self
                .held
                .get_mut(&socket)
                .filter(|held| held.winner == address)
        {
            held.end = now + HELD_SOCKET_TIMEOUT;
        }
        match (&mut self.stage, message.kind, route) {
            (Stage::Idle, Kind::Offer, _) => {
                self.stage = self
                    .accept(route, message, payload, owner, actions, now)
                    .unwrap_or(Stage::Idle);
            }
            (Stage::Surveying(_, survey), ..)
                if survey.expects(&message) && !owner.is_secret(message.address.ip()) =>
            {
                survey.handle_cookie(route, message, payload, actions, now);
            }
            (Stage::Punching(request, attempt), Kind::Ping, Route::Direct { socket, address })
                if message.nonce == request.header.nonce =>
            {
                // Several paths may answer. The visitor chooses one, and repeats our token only
                // there.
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
        let silent = self.held.extract_if(.., |_, held| held.end <= now);
        actions.extend(silent.map(|(first, _)| Action::Close { first, count: 1 }));
        self.held
            .values()
            .map(|held| held.end)
            .chain(deadline)
            .min()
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
        let Route::Relayed {
            gateway, visitor, ..
        } = route
        else {
            return None;
        };
        // A gateway can invent the visitor's address, so only the share's own gateways may cause a
        // search.
        let gateways = owner.gateways(header.id);
        if !gateways.contains(&gateway) || !owner.has_visitor(header.id, route) {
            return None;
        }
        // Most probes go to the visitor's public address, which therefore must be the one that has
        // the cookie.
        let is_genuine =
            |offer: &Offer| offer.side.aim().is_some_and(|aim| aim.ip() == visitor.ip());
        let theirs = Offer::decode(payload, gateway)
            .filter(|offer| !offer.is_answer && is_genuine(offer))?;
        let subscriber = BlockSize::SUBSCRIBER.block_of(visitor.ip());
        let has_room = !self.is_full() || self.displaceable(subscriber).is_some();
        if !has_room || !self.budget.take_survey(subscriber, now) {
            return None;
        }
        let first_socket = self.free_sockets()?;
        let request = Request {
            subscriber,
            accepted: now,
            route,
            header,
            theirs,
            first_socket,
        };
        let hello = Message::new(Kind::Hello, header.id, self.random.draw());
        let survey = Survey::start(hello, gateway, &gateways, owner.local(), actions, now);
        Some(Stage::Surveying(request.into(), survey.into()))
    }

    /// Whether a new subscriber could start an attempt.
    #[cfg(test)]
    pub(super) fn has_budget(&self, now: Instant) -> bool {
        self.budget.clone().take_survey([192, 0, 2, 1].into(), now)
    }

    fn is_full(&self) -> bool {
        self.held.len() >= HELD_SOCKETS_MAX.into()
    }

    /// Keeps the socket that an attempt has won. Only now does another visitor lose its path.
    fn hold(&mut self, socket: SocketId, held: Held, actions: &mut Actions) {
        if self.is_full()
            && let Some(first) = self.displaceable(held.subscriber)
        {
            self.held.remove(&first);
            actions.push_back(Action::Close { first, count: 1 });
        }
        self.held.insert(socket, held);
    }

    /// A socket of the subscriber that holds the most, if that has at least two more than this one.
    fn displaceable(&self, subscriber: IpAddr) -> Option<SocketId> {
        let mut holders = BTreeMap::<_, Vec<_>>::new();
        for (socket, held) in &self.held {
            holders.entry(held.subscriber).or_default().push(*socket);
        }
        let own = holders.get(&subscriber).map_or(0, Vec::len);
        let largest = holders.into_values().max_by_key(Vec::len);
        largest.filter(|sockets| sockets.len() > own + 1)?.pop()
    }

    /// The first number of a range without a held socket.
    fn free_sockets(&self) -> Option<SocketId> {
        let is_free = |&first: &u16| {
            self.held
                .range(SocketId(first)..SocketId(first + ATTEMPT_SOCKETS))
                .next()
                .is_none()
        };
        (1..=HELD_SOCKETS_MAX + 1)
            .map(|range| range * ATTEMPT_SOCKETS)
            .find(is_free)
            .map(SocketId)
    }

    fn advance_stage(&mut self, actions: &mut Actions, now: Instant) -> Option<Instant> {
        loop {
            self.stage = match &mut self.stage {
                Stage::Idle => return None,
                Stage::Surveying(request, survey) => match survey.advance(actions, now) {
                    Progress::Wait(deadline) => return Some(deadline),
                    Progress::Done(Some(ours)) => {
                        request.answer(ours, self.random.draw(), actions, now)
                    }
                    Progress::Done(None) => Stage::Idle,
                },
                Stage::Punching(request, attempt) => match attempt.advance(actions, now) {
                    Progress::Wait(deadline) => return Some(deadline),
                    Progress::Done(result) => {
                        let subscriber = request.subscriber;
                        let lasted = now.saturating_duration_since(request.accepted);
                        self.budget.charge_attempt(
                            subscriber,
                            attempt.punch.probes().into(),
                            lasted,
                            now,
                        );
                        if let PunchResult::Won {
                            socket,
                            address: winner,
                        } = result
                            && socket != SocketId::MAIN
                        {
                            let held = Held {
                                winner,
                                subscriber,
                                end: now + HELD_SOCKET_TIMEOUT,
                            };
                            self.hold(socket, held, actions);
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
        let Offer {
            attempt,
            level,
            side: theirs,
            ..
        } = self.theirs.clone();
        let answer = Offer {
            attempt,
            is_answer: true,
            level,
            side: ours.clone(),
        };
        actions.push_back(self.route.send(
            Message {
                token: 0,
                ..self.header
            },
            &answer.encode(),
        ));
        let round_trip = Duration::from_millis(self.header.token).min(ROUND_TRIP_MAX);
        let strategy = strategy_on(level, &ours, &theirs);
        tracing::debug!("negotiated {strategy} between {ours:?} and {theirs:?}");
        let start = now + round_trip / 2 + PUNCH_DELAY;
        let params = PunchParams {
            ours,
            theirs,
            strategy,
            first_socket: self.first_socket,
            seed,
            start,
        };
        Stage::Punching(
            self.clone().into(),
            Attempt::negotiated(params, punch()).into(),
        )
    }
}
