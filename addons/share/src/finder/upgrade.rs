//! The visitor's half of a negotiated attempt, which replaces a relayed path. [`Escalation`] decides when to try
//! again, and how hard.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use nat::{Escalation, EscalationLevel, PunchParams, PunchResult, Side, SocketId, Step};
use wire::SplitMix64;

use crate::limits::{ATTEMPT_SOCKETS, OFFER_DELAY, OFFER_PAUSE_MAX, OFFER_TIMEOUT, PUNCH_DELAY};
use crate::message::{Kind, Message};
use crate::traversal::{Action, Actions, Attempt, Local, Offer, Progress, Route, Survey};

pub(super) struct Upgrade {
    pub(super) local: Local,
    /// The latest round-trip time on the relayed path.
    pub(super) round_trip: Duration,
    ping: Message,
    random: SplitMix64,
    escalation: Escalation,
    stage: Stage,
    /// The pause after the next offer without an answer. The owner may be busy, or too old to know offers.
    pause: Duration,
}

enum Stage {
    /// The next survey starts at this time.
    Idle(Instant),
    Surveying(Box<Survey>),
    Offered {
        ours: Offer,
        deadline: Instant,
    },
    Punching(Box<Running>),
    /// These two NATs allow no direct path.
    Hopeless,
}

struct Running {
    attempt: Attempt,
    theirs: Side,
    step: Step,
    begun: Instant,
}

impl Upgrade {
    pub(super) fn new(ping: Message, random: SplitMix64, now: Instant) -> Self {
        Self {
            local: Local::default(),
            round_trip: Duration::ZERO,
            ping,
            random,
            escalation: Escalation::default(),
            stage: Stage::Idle(now),
            pause: OFFER_DELAY,
        }
    }

    /// Ends the current stage, because the path has changed. Only the spare socket of the new path stays open.
    pub(super) fn handle_route(&mut self, route: Option<Route>, actions: &mut Actions, now: Instant) {
        if let (Stage::Punching(running), Some(Route::Direct { socket, address })) = (&mut self.stage, route)
        {
            running.attempt.punch.handle_success(socket, address);
            running.attempt.advance(actions, now);
            return self.finish(PunchResult::Won { socket, address }, now);
        }
        actions.push_back(Action::Close { first: SocketId(1), count: 2 * ATTEMPT_SOCKETS });
        self.finish(PunchResult::Failed, now);
    }

    pub(super) fn handle_message(
        &mut self,
        route: Route,
        message: Message,
        payload: &[u8],
        actions: &mut Actions,
        now: Instant,
    ) {
        match (&mut self.stage, message.kind, route) {
            (Stage::Surveying(survey), ..) if survey.expects(&message) => {
                survey.handle_cookie(route, message, payload, actions, now);
            }
            (Stage::Offered { ours, .. }, Kind::Offer, Route::Relayed { gateway, .. }) => {
                let is_answer = |theirs: &Offer| theirs.is_answer && theirs.attempt == ours.attempt;
                if let Some(theirs) = Offer::decode(payload, gateway).filter(is_answer) {
                    let ours = ours.clone();
                    self.begin(ours, theirs.side, now);
                }
            }
            (Stage::Punching(running), Kind::Punch, Route::Direct { socket, address }) => {
                let mut named = running.theirs.public.iter().chain(&running.theirs.candidates);
                if named.any(|owner| owner.socket_address().ip() == address.ip()) {
                    running.attempt.punch.handle_probe(socket, address, now);
                }
            }
            _ => {}
        }
    }

    /// Queues the actions that are due while `route` is the path, and returns the next deadline.
    pub(super) fn advance(
        &mut self,
        route: Route,
        gateways: &[SocketAddr],
        actions: &mut Actions,
        now: Instant,
    ) -> Option<Instant> {
        let Route::Relayed { gateway, id, .. } = route else { return None };
        loop {
            match &mut self.stage {
                Stage::Hopeless => return None,
                Stage::Idle(deadline) | Stage::Offered { deadline, .. } if now < *deadline => {
                    return Some(*deadline);
                }
                Stage::Idle(_) => {
                    let hello = Message::new(Kind::Hello, id, self.random.draw());
                    let survey = Survey::start(hello, gateway, gateways, self.local.clone(), actions, now);
                    self.stage = Stage::Surveying(survey.into());
                }
                Stage::Surveying(survey) => match survey.advance(actions, now) {
                    Progress::Wait(deadline) => return Some(deadline),
                    Progress::Done(Some(side)) => self.offer(route, side, actions, now),
                    Progress::Done(None) => self.back_off(now),
                },
                Stage::Offered { .. } => self.back_off(now),
                Stage::Punching(running) => match running.attempt.advance(actions, now) {
                    Progress::Wait(deadline) => return Some(deadline),
                    Progress::Done(result) => self.finish(result, now),
                },
            }
        }
    }

    fn offer(&mut self, route: Route, side: Side, actions: &mut Actions, now: Instant) {
        let level = self.escalation.step().map_or(EscalationLevel::Likely, |step| step.level);
        let ours = Offer { attempt: self.random.draw(), is_answer: false, level, side };
        let token = u64::try_from(self.round_trip.as_millis()).unwrap_or(u64::MAX);
        actions.push_back(route.send(Message { kind: Kind::Offer, token, ..self.ping }, &ours.encode()));
        self.stage = Stage::Offered { ours, deadline: now + OFFER_TIMEOUT };
    }

    fn back_off(&mut self, now: Instant) {
        // The jitter spreads a crowd, because the owner negotiates with one visitor at a time.
        self.stage = Stage::Idle(now + self.random.jitter(self.pause));
        self.pause = OFFER_PAUSE_MAX.min(2 * self.pause);
    }

    fn begin(&mut self, ours: Offer, theirs: Side, now: Instant) {
        self.pause = OFFER_DELAY;
        self.escalation.handle_sides(&ours.side, &theirs, now);
        // The owner's side may be harder than the last one, and a hard attempt may not be due yet.
        let Some(strategy) = self.escalation.answer(ours.level, now) else {
            let next = self.escalation.next_try();
            self.stage = next.map_or(Stage::Hopeless, |time| Stage::Idle(time.max(now + OFFER_DELAY)));
            return;
        };
        let step = Step { level: ours.level, strategy };
        let params = PunchParams {
            ours: ours.side,
            theirs: theirs.clone(),
            strategy,
            first_socket: SocketId(ATTEMPT_SOCKETS),
            seed: self.random.draw(),
            start: now + PUNCH_DELAY,
        };
        let attempt = Attempt::negotiated(params, self.ping);
        self.stage = Stage::Punching(Running { attempt, theirs, step, begun: now }.into());
    }

    /// Records the result if an attempt was running, and schedules the next one.
    fn finish(&mut self, result: PunchResult, now: Instant) {
        if let Stage::Punching(running) = &self.stage {
            let Running { attempt, step: Step { level, strategy }, begun, .. } = running.as_ref();
            let attempt = nat::Attempt {
                level: *level,
                strategy: *strategy,
                begun: *begun,
                lasted: now.saturating_duration_since(*begun),
                probes: attempt.punch.probes(),
                result,
            };
            tracing::debug!("{strategy}: {result:?} after {} probes", attempt.probes);
            self.escalation.handle_over(attempt, now);
        }
        self.stage = Stage::Idle(self.escalation.next_try().unwrap_or(now).max(now + OFFER_DELAY));
    }
}
