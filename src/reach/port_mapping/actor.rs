//! The actor's task and its state machine.
//!
//! [`Actor::wait`] is the only place that waits for a deadline, a change of network or the end. A change of network
//! interrupts a request. When the actor is closed, it waits a limited time for the response, so that a new mapping can
//! be released.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::report::{MappingOutcome, Report, RouterResponse};
use super::router::{self, Given, Question, sleep_until};
use super::{Event, GatewayLink, Mapping, Params, Protocol};
use crate::reach::limits::{
    CLOSE_WAIT, RECHECK_AFTER_MIN, RENEW_AFTER_MAX, RENEW_AFTER_MIN, RENEW_FAILURES_MAX, RENEW_RETRY_DELAY,
    RETRY_FIRST, RETRY_MAX,
};
use platform::clock;

/// The state of the actor.
enum ActorState {
    /// There is no gateway.
    NoGateway,
    /// There is no mapping. Request one at `ask`. `retry` is the delay after the next failure.
    Idle { ask: Instant, retry: Duration },
    /// There is a mapping. Renew it at `renew`.
    Mapped { given: Box<Given>, mapping: Mapping, renew: Instant, failures: u32 },
}

/// Why [`Actor::wait`] returned.
enum WakeReason {
    Deadline,
    GatewayLink,
    End,
}

struct Actor {
    params: Params,
    networks: watch::Receiver<Option<GatewayLink>>,
    events: mpsc::Sender<Event>,
    closed: oneshot::Receiver<()>,
    network: Option<GatewayLink>,
    answers: Vec<(Protocol, RouterResponse)>,
    asked_at: Instant,
    state: ActorState,
}

/// Runs until the sender of `closed` is dropped, then releases the mapping.
pub(super) async fn run(
    params: Params,
    networks: watch::Receiver<Option<GatewayLink>>,
    events: mpsc::Sender<Event>,
    closed: oneshot::Receiver<()>,
) {
    let mut actor = Actor {
        params,
        networks,
        events,
        closed,
        network: None,
        answers: Vec::new(),
        asked_at: clock::now(),
        state: ActorState::NoGateway,
    };
    loop {
        match actor.wait().await {
            WakeReason::GatewayLink => actor.take_network().await,
            WakeReason::Deadline => {
                if actor.ask_or_renew().await.is_break() {
                    break;
                }
            }
            WakeReason::End => break,
        }
    }
    if let ActorState::Mapped { given, mapping, .. } = actor.state {
        match timeout(CLOSE_WAIT, router::release(given.lease)).await {
            Ok(Ok(())) => tracing::info!("the router removed the mapping of {}", mapping.external),
            Ok(Err(answer)) => {
                tracing::debug!("cannot remove the mapping of {}: {answer:?}", mapping.external)
            }
            Err(_) => tracing::debug!("removing the mapping of {} took too long", mapping.external),
        }
    }
}

impl Actor {
    async fn wait(&mut self) -> WakeReason {
        let deadline = match &self.state {
            ActorState::NoGateway => None,
            ActorState::Idle { ask, .. } => Some(*ask),
            ActorState::Mapped { renew, .. } => Some(*renew),
        };
        tokio::select! {
            biased;
            _ = &mut self.closed => WakeReason::End,
            changed = self.networks.changed() => if changed.is_ok() { WakeReason::GatewayLink } else { WakeReason::End },
            () = sleep_until(deadline) => WakeReason::Deadline,
        }
    }

    /// Handles a reported network. If it has changed, the mapping is lost. If not, checks soon whether the mapping
    /// still exists.
    async fn take_network(&mut self) {
        let network = *self.networks.borrow_and_update();
        if network == self.network {
            let at = (self.asked_at + RECHECK_AFTER_MIN).max(clock::now());
            match &mut self.state {
                ActorState::NoGateway => {}
                ActorState::Idle { ask, .. } => *ask = at.min(*ask),
                ActorState::Mapped { renew, .. } => *renew = at.min(*renew),
            }
            return;
        }
        self.network = network;
        self.answers.clear();
        self.lose("the network changed").await;
        match network {
            None => {
                self.state = ActorState::NoGateway;
                self.report(MappingOutcome::NoGateway).await;
            }
            Some(_) => self.state = ActorState::Idle { ask: clock::now(), retry: RETRY_FIRST },
        }
    }

    /// Forgets the mapping without releasing it: either its router is no longer reachable, or it does not renew the
    /// mapping.
    async fn lose(&mut self, why: &str) {
        let idle = ActorState::Idle { ask: clock::now(), retry: RETRY_FIRST };
        if let ActorState::Mapped { mapping, .. } = std::mem::replace(&mut self.state, idle) {
            tracing::info!("the mapping of {} was lost: {why}", mapping.external);
            self.answers.clear();
            self.emit(Event::Lost).await;
        }
    }

    async fn ask_or_renew(&mut self) -> ControlFlow<()> {
        let Some(network) = self.network else { return ControlFlow::Continue(()) };
        let question = Question { network, port: self.params.port, lease: self.params.lease };
        self.asked_at = clock::now();
        if matches!(self.state, ActorState::Idle { .. }) && self.answers.is_empty() {
            self.report(MappingOutcome::Asking).await;
        }
        let end = {
            let asking = attempt(&self.params.protocols, question, &self.state);
            tokio::pin!(asking);
            tokio::select! {
                biased;
                completed = &mut asking => RequestEnd::Completed(completed),
                // The next wait handles the change. If the router has already created a mapping, it expires.
                () = another(&mut self.networks, network) => RequestEnd::GatewayLink,
                _ = &mut self.closed => RequestEnd::Closed(timeout(CLOSE_WAIT, &mut asking).await.ok()),
            }
        };
        match end {
            RequestEnd::Completed(completed) => self.take_result(completed).await,
            RequestEnd::GatewayLink => {}
            RequestEnd::Closed(completed) => {
                if let Some(given) = completed.and_then(|completed| completed.result.ok()) {
                    let mapping = given.mapping();
                    self.state = ActorState::Mapped {
                        given: Box::new(given),
                        mapping,
                        renew: clock::now(),
                        failures: 0,
                    };
                }
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    async fn take_result(&mut self, completed: RequestResult) {
        match (completed.result, &mut self.state) {
            (Ok(given), _) => {
                self.answers = completed.answers;
                self.take_mapping(given).await;
            }
            (Err(answer), ActorState::Mapped { given, mapping, renew, failures }) => {
                *failures += 1;
                let now = clock::now();
                let over = mapping.expires.is_some_and(|expires| expires <= now);
                if over || *failures >= RENEW_FAILURES_MAX {
                    self.lose(&format!("the router did not renew it ({answer:?})")).await;
                } else {
                    let share = given.life.unwrap_or(RENEW_AFTER_MAX) / 8;
                    *renew = now + share.clamp(RENEW_AFTER_MIN, RENEW_RETRY_DELAY);
                }
            }
            (Err(_), ActorState::Idle { ask, retry }) => {
                *ask = clock::now() + *retry;
                *retry = (*retry * 2).min(RETRY_MAX);
                let next_try = *ask;
                self.answers = completed.answers;
                self.report(MappingOutcome::Failed { next_try }).await;
            }
            (Err(_), ActorState::NoGateway) => {}
        }
    }

    async fn take_mapping(&mut self, given: Given) {
        let mapping = given.mapping();
        let known = matches!(&self.state, ActorState::Mapped { mapping: old, .. } if old.external == mapping.external);
        let half = given.life.map_or(RENEW_AFTER_MAX, |life| life / 2);
        let renew = clock::now() + half.clamp(RENEW_AFTER_MIN, RENEW_AFTER_MAX);
        self.state = ActorState::Mapped { given: Box::new(given), mapping, renew, failures: 0 };
        if !known {
            tracing::info!(
                "the router forwards {} to this machine ({})",
                mapping.external,
                mapping.protocol.as_str()
            );
        }
        self.emit(Event::Mapped(mapping)).await;
        self.report(MappingOutcome::Mapped(mapping)).await;
    }

    async fn report(&self, outcome: MappingOutcome) {
        let report = Report { network: self.network, answers: self.answers.clone(), outcome };
        tracing::debug!("port mapping: {report}");
        self.emit(Event::State(report)).await;
    }

    /// Sending only fails while the actor is being closed.
    async fn emit(&self, event: Event) {
        let _closing = self.events.send(event).await;
    }
}

/// How a request ended.
enum RequestEnd {
    Completed(RequestResult),
    GatewayLink,
    /// The actor was closed. Contains the result if it arrived in time.
    Closed(Option<RequestResult>),
}

/// The result of a request.
struct RequestResult {
    result: Result<Given, RouterResponse>,
    answers: Vec<(Protocol, RouterResponse)>,
}

/// Renews the mapping, or tries the protocols in order until one succeeds.
async fn attempt(protocols: &[Protocol], question: Question, state: &ActorState) -> RequestResult {
    if let ActorState::Mapped { given, mapping, .. } = state {
        let result = router::renew(question, &given.lease).await;
        return RequestResult { result, answers: vec![(mapping.protocol, RouterResponse::Given)] };
    }
    let mut answers = Vec::new();
    for protocol in protocols {
        match router::ask(question, *protocol).await {
            Ok(given) => {
                answers.push((*protocol, RouterResponse::Given));
                return RequestResult { result: Ok(given), answers };
            }
            Err(answer) => answers.push((*protocol, answer)),
        }
    }
    RequestResult { result: Err(RouterResponse::Silent), answers }
}

/// Waits until the network changes, and leaves the change marked as unseen in `networks`.
async fn another(networks: &mut watch::Receiver<Option<GatewayLink>>, network: GatewayLink) {
    let has_changed = networks.wait_for(|now| *now != Some(network)).await.is_ok();
    if !has_changed {
        // The sender was dropped, so the actor is about to be closed.
        return std::future::pending().await;
    }
    networks.mark_changed();
}
