//! The visitor's half of a negotiated attempt, which replaces a relayed path. [`Escalation`]
//! decides when to try again, and how hard.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use nat::{Escalation, EscalationLevel, PunchParams, PunchResult, Side, SocketId, Step};
use sdk::TokenBucket;
use wire::SplitMix64;

use crate::limits::{
    ATTEMPT_SOCKETS, OFFER_DELAY, OFFER_PAUSE_MAX, OFFER_TIMEOUT, PUNCH_DELAY, UPGRADE_RATE,
};
use crate::message::{Kind, Message};
use crate::traversal::{Action, Actions, Attempt, Local, Offer, Progress, Route, Survey};

pub(super) struct Upgrade {
    pub(super) local: Local,
    /// The latest round-trip time on the relayed path.
    pub(super) round_trip: Duration,
    /// Whether an offer on this path has had no answer since the last lookup in the DHT.
    pub(super) needs_lookup: bool,
    ping: Message,
    random: SplitMix64,
    escalation: Escalation,
    stage: Stage,
    /// The pause after the next offer without an answer. The owner may be busy, or too old to know
    /// offers.
    pause: Duration,
    /// Counts probes. The escalation alone is no limit, because it restarts whenever the owner's
    /// offer changes.
    budget: TokenBucket,
    /// The socket of the last direct path.
    kept: SocketId,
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
            needs_lookup: false,
            ping,
            random,
            escalation: Escalation::default(),
            stage: Stage::Idle(now),
            pause: OFFER_DELAY,
            budget: TokenBucket::default(),
            kept: SocketId::MAIN,
        }
    }

    /// Ends the current stage, because the path has changed. Only the socket of the last direct
    /// path stays open.
    pub(super) fn handle_route(
        &mut self,
        route: Option<Route>,
        actions: &mut Actions,
        now: Instant,
    ) {
        self.needs_lookup = false;
        let mut result = PunchResult::Failed;
        if let Some(Route::Direct { socket, address }) = route {
            self.kept = socket;
            result = PunchResult::Won { socket, address };
        }
        for unused in [1..self.kept.0, self.kept.0 + 1..3 * ATTEMPT_SOCKETS] {
            let count = unused.end.saturating_sub(unused.start);
            actions.push_back(Action::Close {
                first: SocketId(unused.start),
                count,
            });
        }
        self.finish(result, now);
    }

    /// Closes the socket of the last direct path, if that is a spare one.
    pub(super) fn release_socket(&mut self, actions: &mut Actions) {
        let first = std::mem::replace(&mut self.kept, SocketId::MAIN);
        if first != SocketId::MAIN {
            actions.push_back(Action::Close { first, count: 1 });
        }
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
                let mut named = running
                    .theirs
                    .public
                    .iter()
                    .chain(&running.theirs.candidates);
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
        let Route::Relayed { gateway, id, .. } = route else {
            return None;
        };
        loop {
            match &mut self.stage {
                Stage::Idle(deadline) | Stage::Offered { deadline, .. } if now < *deadline => {
                    return Some(*deadline);
                }
                Stage::Idle(_) if !self.budget.has(UPGRADE_RATE, 0, now) => {
                    self.stage = Stage::Idle(now + OFFER_DELAY)
                }
                Stage::Idle(_) => {
                    let hello = Message::new(Kind::Hello, id, self.random.draw());
                    let survey =
                        Survey::start(hello, gateway, gateways, self.local.clone(), actions, now);
                    self.stage = Stage::Surveying(survey.into());
                }
                Stage::Surveying(survey) => match survey.advance(actions, now) {
                    Progress::Wait(deadline) => return Some(deadline),
                    Progress::Done(Some(side)) => self.offer(route, side, actions, now),
                    Progress::Done(None) => self.back_off(now),
                },
                Stage::Offered { .. } => {
                    self.needs_lookup = true;
                    self.back_off(now);
                }
                Stage::Punching(running) => match running.attempt.advance(actions, now) {
                    Progress::Wait(deadline) => return Some(deadline),
                    Progress::Done(result) => self.finish(result, now),
                },
            }
        }
    }

    fn offer(&mut self, route: Route, side: Side, actions: &mut Actions, now: Instant) {
        let level = self
            .escalation
            .step()
            .map_or(EscalationLevel::Likely, |step| step.level);
        let ours = Offer {
            attempt: self.random.draw(),
            is_answer: false,
            level,
            side,
        };
        let token = u64::try_from(self.round_trip.as_millis()).unwrap_or(u64::MAX);
        actions.push_back(route.send(
            Message {
                kind: Kind::Offer,
                token,
                ..self.ping
            },
            &ours.encode(),
        ));
        self.stage = Stage::Offered {
            ours,
            deadline: now + OFFER_TIMEOUT,
        };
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
            // If the NATs seem to allow no direct path, a survey may have been wrong, or a NAT may
            // change.
            let next = self.escalation.next_try().unwrap_or(now + OFFER_PAUSE_MAX);
            self.stage = Stage::Idle(next.max(now + OFFER_DELAY));
            return;
        };
        let step = Step {
            level: ours.level,
            strategy,
        };
        // Attempts alternate between two ranges of sockets, so that the last direct path can still
        // recover.
        let range = if self.kept.0 / ATTEMPT_SOCKETS == 1 {
            2
        } else {
            1
        };
        let params = PunchParams {
            ours: ours.side,
            theirs: theirs.clone(),
            strategy,
            first_socket: SocketId(range * ATTEMPT_SOCKETS),
            seed: self.random.draw(),
            start: now + PUNCH_DELAY,
        };
        let attempt = Attempt::negotiated(params, self.ping);
        self.stage = Stage::Punching(
            Running {
                attempt,
                theirs,
                step,
                begun: now,
            }
            .into(),
        );
    }

    /// Records the result if an attempt was running, and schedules the next one.
    fn finish(&mut self, result: PunchResult, now: Instant) {
        if let Stage::Punching(running) = &self.stage {
            let Running {
                attempt,
                step: Step { level, strategy },
                begun,
                ..
            } = running.as_ref();
            let attempt = nat::Attempt {
                level: *level,
                strategy: *strategy,
                begun: *begun,
                lasted: now.saturating_duration_since(*begun),
                probes: attempt.punch.probes(),
                result,
            };
            tracing::debug!("{strategy}: {result:?} after {} probes", attempt.probes);
            self.budget.charge(UPGRADE_RATE, attempt.probes.into(), now);
            self.escalation.handle_over(attempt, now);
        }
        self.stage = Stage::Idle(
            self.escalation
                .next_try()
                .unwrap_or(now)
                .max(now + OFFER_DELAY),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::traversal::tests::{GATEWAYS, ID, public};

    #[test]
    fn a_visitor_waits_no_longer_than_its_budget_needs() {
        let start = Instant::now();
        let route = Route::Relayed {
            gateway: GATEWAYS[0],
            id: ID,
            visitor: public(20),
        };
        let mut upgrade = Upgrade::new(Message::new(Kind::Ping, ID, 1), SplitMix64::new(1), start);
        upgrade.budget.charge(UPGRADE_RATE, 5700, start);
        let mut actions = Actions::new();
        let mut now = start;
        while !upgrade.budget.has(UPGRADE_RATE, 0, now) {
            now = upgrade
                .advance(route, &GATEWAYS, &mut actions, now)
                .unwrap();
        }
        assert!(actions.is_empty() && !upgrade.budget.has(UPGRADE_RATE, 0, now - 2 * OFFER_DELAY));
        assert_eq!(upgrade.pause, OFFER_DELAY);
    }
}
