//! Health checks for the services that this node publishes: one task per service with a health
//! check.
//!
//! Checks connect to the node's own mesh addresses, IPv4 first, because that is where peers reach
//! the service. If a service has a target, the check connects to the target, because our own proxy
//! would accept any connection. Checks always use TCP, even if the service uses UDP. `listeners`
//! first adapts a service to where its server listens. Results are sent as [`Verdict`]s through a
//! bounded channel, so the control thread never waits for a check.
//!
//! Must never: decide how to treat an unhealthy instance. The Node does that.

mod check;
mod judge;
mod limits;
mod listeners;
mod scans;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use node::{HealthCheck, PublishedService, Target};
use problem::Problem;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::proxy::{Identity, UpstreamDialer, identity};
use crate::sync::Task;
use check::{CheckFailure, check};
use judge::CheckHistory;
use limits::{CHECKS_AT_ONCE_MAX, VERDICTS_MAX};

pub(crate) use listeners::{Listener, Listeners};

/// The result of a health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// The service that was checked.
    pub identity: Identity,
    /// Whether the instance is healthy.
    pub is_healthy: bool,
}

/// All health checks of a node. Dropping it stops them.
#[derive(Debug)]
pub(crate) struct Checker {
    running: BTreeMap<Identity, (Arc<Check>, Task)>,
    shared: Arc<Shared>,
    verdicts: mpsc::Receiver<(u32, Verdict)>,
    /// The number of the next check.
    started: u32,
}

/// State that all checks share.
#[derive(Debug)]
struct Shared {
    dialer: UpstreamDialer,
    rounds: watch::Sender<()>,
    slots: Semaphore,
    verdicts: mpsc::Sender<(u32, Verdict)>,
}

/// The periodic check of one service.
#[derive(Debug)]
struct Check {
    identity: Identity,
    health: HealthCheck,
    at: CheckTarget,
    /// Whether the server expects a PROXY header.
    needs_header: bool,
    /// Whether the server is a guest, such as a replica. Its program starts, repairs and withdraws
    /// it.
    is_guest: bool,
    /// Keeps a late verdict from an aborted task from being attributed to its successor.
    number: u32,
    /// The latest result, once there is one. The error says why the service is unhealthy.
    result: watch::Sender<Option<Result<(), Problem>>>,
    shared: Arc<Shared>,
}

/// The address that a check connects to.
#[derive(Debug, Clone, PartialEq, Eq)]
enum CheckTarget {
    /// This machine, at the first of these addresses that accepts a connection.
    Own(Vec<SocketAddr>),
    /// Another host.
    Target(Target),
}

impl Checker {
    /// Creates a checker without checks. Later checks connect to targets through `dialer`.
    #[must_use]
    pub(crate) fn new(dialer: UpstreamDialer) -> Self {
        let (sender, verdicts) = mpsc::channel(VERDICTS_MAX);
        let shared = Shared {
            dialer,
            rounds: watch::Sender::new(()),
            slots: Semaphore::new(CHECKS_AT_ONCE_MAX),
            verdicts: sender,
        };
        Self {
            running: BTreeMap::new(),
            shared: Arc::new(shared),
            verdicts,
            started: 0,
        }
    }

    /// Starts the next check of each service. The driver calls it every 5 s. With two failures of
    /// 2 s each, a dead instance is removed from DNS answers after at most 12 s, which leaves 3 s
    /// for the change to reach other nodes.
    pub(crate) fn start_round(&self) {
        self.shared.rounds.send_replace(());
    }

    /// Replaces the set of checked services. New and changed ones are checked immediately; checks
    /// of services that are no longer listed stop. A service without a target is checked at its
    /// `addresses`. Must run on a tokio runtime with I/O and time enabled.
    pub(crate) fn keep<'a>(
        &mut self,
        published_services: impl Iterator<Item = &'a PublishedService>,
        addresses: impl Fn(&PublishedService) -> Vec<IpAddr>,
    ) {
        let mut before = std::mem::take(&mut self.running);
        for published in
            published_services.filter(|published| published.health != HealthCheck::None)
        {
            let identity = identity(published);
            let own = |address: &IpAddr| SocketAddr::new(*address, published.port);
            let at = match &published.target {
                Some(target) => CheckTarget::Target(target.clone()),
                None => CheckTarget::Own(addresses(published).iter().map(own).collect()),
            };
            let unchanged = before.remove(&identity).filter(|(old, _)| {
                old.health == published.health
                    && old.at == at
                    && old.needs_header == published.sends_proxy_header
            });
            let running = unchanged.unwrap_or_else(|| self.start(published, at));
            self.running.insert(identity, running);
        }
    }

    /// Discards the state of a service. The next [`Checker::keep`] checks it again immediately.
    pub(crate) fn forget(&mut self, identity: &Identity) {
        self.running.remove(identity);
    }

    /// One problem for each service that fails its check, except those of guests.
    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let checks = self
            .running
            .values()
            .map(|(check, _)| check)
            .filter(|check| !check.is_guest);
        checks.filter_map(|check| check.result.borrow().clone()?.err())
    }

    /// Waits until a service has been checked, and returns the problem if that has failed.
    pub(crate) fn failure_of(
        &self,
        identity: &Identity,
    ) -> impl Future<Output = Option<Problem>> + use<> {
        let check = self.running.get(identity);
        let results = check.map(|(check, _)| check.result.subscribe());
        async move {
            results?
                .wait_for(Option::is_some)
                .await
                .ok()?
                .clone()?
                .err()
        }
    }

    /// Returns the next verdict. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Verdict {
        loop {
            let (number, verdict) = self
                .verdicts
                .recv()
                .await
                .expect("`self` also holds a sender");
            if self
                .running
                .get(&verdict.identity)
                .is_some_and(|(check, _)| check.number == number)
            {
                return verdict;
            }
        }
    }

    fn start(&mut self, published: &PublishedService, at: CheckTarget) -> (Arc<Check>, Task) {
        let check = Arc::new(Check {
            identity: identity(published),
            health: published.health.clone(),
            at,
            needs_header: published.sends_proxy_header,
            is_guest: published.guest().is_some(),
            number: self.started,
            result: watch::Sender::new(None),
            shared: self.shared.clone(),
        });
        self.started = self.started.wrapping_add(1);
        (check.clone(), Task(tokio::spawn(check.run())))
    }
}

impl Check {
    async fn run(self: Arc<Self>) {
        let mut judge = CheckHistory::default();
        let mut reported = None;
        let mut rounds = self.shared.rounds.subscribe();
        self.once(&mut judge, &mut reported).await;
        while rounds.changed().await.is_ok() {
            self.once(&mut judge, &mut reported).await;
        }
    }

    /// Runs one check. Always sends the verdict, even if it has not changed, so that a lost verdict
    /// is corrected by the next one.
    async fn once(&self, judge: &mut CheckHistory, reported: &mut Option<bool>) {
        let slot = self
            .shared
            .slots
            .acquire()
            .await
            .expect("the semaphore is never closed");
        let result = check(
            &self.health,
            &self.at,
            self.needs_header,
            &self.shared.dialer,
        )
        .await;
        drop(slot);

        let is_healthy = judge.judge(result.is_ok());
        let failure = if is_healthy { None } else { result.err() };
        let problem = failure.as_ref().map(|failure| self.describe(failure));

        let check = &self.health;
        if reported.replace(is_healthy) != Some(is_healthy) {
            let service = &self.identity.0;
            match failure.zip(problem.as_ref()) {
                // Nobody at this machine can repair the server of a guest.
                Some((failure, _)) if self.is_guest => {
                    tracing::warn!(%check, "Service {service} is unhealthy ({}).", failure.explain())
                }
                Some((_, problem)) => tracing::warn!(%check, "{problem}"),
                None => tracing::info!(%service, %check, "the service is healthy"),
            }
        }

        self.result.send_replace(Some(problem.map_or(Ok(()), Err)));
        let verdict = Verdict {
            identity: self.identity.clone(),
            is_healthy,
        };
        // Sending fails only while the daemon shuts down, which also ends this task.
        let _gone = self.shared.verdicts.send((self.number, verdict)).await;
    }

    fn describe(&self, failure: &CheckFailure) -> Problem {
        let (name, version) = &self.identity;
        let server = match &self.at {
            // No server can listen at the addresses of the node's own stack.
            CheckTarget::Own(addresses) if self.shared.dialer.network().is_userspace() => addresses
                .first()
                .map(|own| format!("localhost:{}", own.port()))
                .unwrap_or_default(),
            CheckTarget::Own(addresses) => addresses
                .first()
                .map(ToString::to_string)
                .unwrap_or_default(),
            CheckTarget::Target(target) => target.to_string(),
        };
        Problem::ServiceUnhealthy {
            service: name.to_string(),
            version: version.as_ref().map(ToString::to_string),
            server,
            reason: failure.explain(),
        }
    }
}
