//! The actor's task and its state machine.
//!
//! A change of network interrupts a request. When the actor is closed, it waits a limited time for
//! the response, so that a new mapping can be released.

use std::pin::pin;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::router::Lease;
use super::{Event, GatewayLink, MappingOutcome, Params, Protocol, Report, RouterResponse};
use crate::reach::limits::{
    CLOSE_WAIT, RECHECK_AFTER_MIN, RENEW_AFTER_MAX, RENEW_AFTER_MIN, RENEW_FAILURES_MAX,
    RENEW_RETRY_DELAY, RETRY_FIRST, RETRY_MAX,
};
use crate::sync::sleep_until;
use platform::clock;

/// The router's response to each protocol that was tried.
type Answers = Vec<(Protocol, RouterResponse)>;

enum State {
    /// There is no mapping. `retry` is the delay after the next failure.
    Unmapped { retry: Duration },
    /// There is a mapping, whose renewal has failed `failures` times in a row.
    Mapped { lease: Box<Lease>, failures: u32 },
}

struct Actor {
    params: Params,
    networks: watch::Receiver<Option<GatewayLink>>,
    events: mpsc::Sender<Event>,
    network: Option<GatewayLink>,
    answers: Answers,
    asked_at: Instant,
    /// When to request or renew the mapping, if there is a network.
    due: Instant,
    state: State,
}

/// Runs until the receiver of `events` is closed, then releases the mapping.
pub(super) async fn run(
    params: Params,
    networks: watch::Receiver<Option<GatewayLink>>,
    events: mpsc::Sender<Event>,
) {
    let now = clock::now();
    let state = State::Unmapped { retry: RETRY_FIRST };
    let mut actor = Actor {
        params,
        networks,
        events,
        network: None,
        answers: vec![],
        asked_at: now,
        due: now,
        state,
    };

    loop {
        tokio::select! {
            biased;
            () = actor.events.closed() => break,
            Ok(()) = actor.networks.changed() => actor.handle_network().await,
            () = sleep_until(actor.network.map(|_| actor.due)) => actor.request_or_renew().await,
        }
    }

    if let State::Mapped { lease, .. } = actor.state {
        let external = lease.mapping.external;
        match timeout(CLOSE_WAIT, lease.release()).await {
            Ok(Ok(())) => tracing::info!("the router removed the mapping of {external}"),
            Ok(Err(answer)) => {
                tracing::debug!("cannot remove the mapping of {external}: {answer:?}")
            }
            Err(_) => tracing::debug!("removing the mapping of {external} took too long"),
        }
    }
}

impl Actor {
    /// Handles a reported network. If it has changed, the mapping is lost. If not, checks soon
    /// whether the mapping still exists.
    async fn handle_network(&mut self) {
        let network = *self.networks.borrow_and_update();
        if network == self.network {
            self.due = self.due.min(self.asked_at + RECHECK_AFTER_MIN);
            return;
        }
        self.network = network;
        self.start_over("the network changed").await;
        if network.is_none() {
            self.report(MappingOutcome::NoGateway).await;
        }
    }

    /// Schedules a new request. Forgets the mapping without releasing it: either its router is no
    /// longer reachable, or it does not renew the mapping.
    async fn start_over(&mut self, why: &str) {
        self.answers.clear();
        self.due = clock::now();
        let before = std::mem::replace(&mut self.state, State::Unmapped { retry: RETRY_FIRST });
        if let State::Mapped { lease, .. } = before {
            tracing::info!("the mapping of {} was lost: {why}", lease.mapping.external);
            self.emit(Event::Lost).await;
        }
    }

    async fn request_or_renew(&mut self) {
        let Some(network) = self.network else { return };
        self.asked_at = clock::now();

        let before = match &self.state {
            State::Unmapped { .. } => None,
            State::Mapped { lease, .. } => Some(&**lease),
        };
        if before.is_none() && self.answers.is_empty() {
            self.report(MappingOutcome::Asking).await;
        }

        let (lease, answers) = {
            let mut attempt = pin!(attempt(&self.params, network, before));
            let has_changed = async {
                self.networks
                    .wait_for(|now| *now != Some(network))
                    .await
                    .is_ok()
            };
            tokio::select! {
                biased;
                completed = &mut attempt => completed,
                // The main loop handles the change. If the router has already created a mapping, it
                // expires.
                true = has_changed => return self.networks.mark_changed(),
                () = self.events.closed() => match timeout(CLOSE_WAIT, attempt).await {
                    Ok(granted @ (Some(_), _)) => granted,
                    Ok((None, _)) | Err(_) => return,
                },
            }
        };

        match lease {
            Some(lease) => self.handle_lease(lease, answers).await,
            None => self.handle_failure(answers).await,
        }
    }

    async fn handle_lease(&mut self, lease: Lease, answers: Answers) {
        let mapping = lease.mapping;
        if !matches!(&self.state, State::Mapped { lease: old, .. } if old.mapping.external == mapping.external)
        {
            tracing::info!(
                "the router forwards {} to this machine ({})",
                mapping.external,
                mapping.protocol.as_str()
            );
        }
        let half = lease.life.map_or(RENEW_AFTER_MAX, |life| life / 2);
        self.due = clock::now() + half.clamp(RENEW_AFTER_MIN, RENEW_AFTER_MAX);
        self.state = State::Mapped {
            lease: Box::new(lease),
            failures: 0,
        };
        self.answers = answers;
        self.emit(Event::Mapped(mapping)).await;
        self.report(MappingOutcome::Mapped(mapping)).await;
    }

    async fn handle_failure(&mut self, answers: Answers) {
        let now = clock::now();
        match &mut self.state {
            State::Mapped { lease, failures } => {
                *failures += 1;
                if *failures >= RENEW_FAILURES_MAX
                    || lease.mapping.expires.is_some_and(|end| end <= now)
                {
                    let (_, answer) = &answers[0];
                    self.start_over(&format!("the router did not renew it ({answer:?})"))
                        .await;
                } else {
                    let share = lease.life.unwrap_or(RENEW_AFTER_MAX) / 8;
                    self.due = now + share.clamp(RENEW_AFTER_MIN, RENEW_RETRY_DELAY);
                }
            }
            State::Unmapped { retry } => {
                self.due = now + *retry;
                *retry = (*retry * 2).min(RETRY_MAX);
                self.answers = answers;
                self.report(MappingOutcome::Failed { next_try: self.due })
                    .await;
            }
        }
    }

    async fn report(&self, outcome: MappingOutcome) {
        let report = Report {
            network: self.network,
            answers: self.answers.clone(),
            outcome,
        };
        tracing::debug!("port mapping: {report}");
        self.emit(Event::State(report)).await;
    }

    /// Sending only fails while the actor is being closed.
    async fn emit(&self, event: Event) {
        let _closing = self.events.send(event).await;
    }
}

/// Renews the mapping in `before` with its protocol, or tries the protocols in order until one
/// succeeds.
async fn attempt(
    params: &Params,
    network: GatewayLink,
    before: Option<&Lease>,
) -> (Option<Lease>, Answers) {
    let protocols = before.map_or(&params.protocols[..], |lease| {
        std::slice::from_ref(&lease.mapping.protocol)
    });
    let mut answers = Vec::new();
    for protocol in protocols {
        match Lease::request(params, network, *protocol, before).await {
            Ok(lease) => {
                answers.push((*protocol, RouterResponse::Granted));
                return (Some(lease), answers);
            }
            Err(answer) => answers.push((*protocol, answer)),
        }
    }
    (None, answers)
}
