//! The metrics endpoint, for the control thread.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};

use super::control_thread::{ControlThread, Job};
use super::driver::Driver;
use crate::metrics::{self, EventCounters, Listener, Observed};
use platform::clock;

/// The metrics endpoint, if it is enabled.
#[derive(Default)]
pub(super) struct Exporter {
    /// The address, and a sender that stops the endpoint when it is dropped.
    running: Option<(SocketAddr, oneshot::Sender<()>)>,
    problem: Option<String>,
}

impl Exporter {
    /// Listens on `wanted`, and stops listening anywhere else.
    pub(super) async fn update(&mut self, wanted: Option<SocketAddr>, jobs: &mpsc::Sender<Job>) {
        if wanted.is_some() && self.running.as_ref().map(|(address, _)| *address) == wanted {
            return;
        }
        *self = Self::default();
        let Some(wanted) = wanted else { return };
        match Listener::bind(wanted).await {
            Ok(listener) => {
                tracing::info!(address = %listener.address(), "metrics are available");
                let (running, end) = oneshot::channel::<()>();
                let end = async move {
                    let _dropped = end.await;
                };
                // Every local program can reach the endpoint.
                let thread = ControlThread::new(jobs.clone(), false);
                let scrape = move || {
                    let thread = thread.clone();
                    async move { thread.run(|driver| Ok(driver.metrics())).await.ok() }
                };
                tokio::spawn(metrics::serve(listener, scrape, end));
                self.running = Some((wanted, running));
            }
            Err(error) => {
                let problem = format!("{}.", super::capitalised(&error.to_string()));
                tracing::warn!("{problem}");
                self.problem = Some(problem);
            }
        }
    }

    /// Why the endpoint is not available, if it is enabled.
    pub(super) fn problem(&self) -> Option<String> {
        self.problem.clone()
    }
}

/// Event counters, and the endpoint that publishes them.
pub(super) struct Telemetry {
    /// Counts events for the metrics.
    events: EventCounters,
    /// The metrics endpoint.
    exporter: Exporter,
    /// When the node was started.
    started: Instant,
}

impl Telemetry {
    pub(super) fn new(now: Instant) -> Self {
        Self { events: EventCounters::default(), exporter: Exporter::default(), started: now }
    }

    pub(super) fn count(&mut self, event: &overlay::Event) {
        self.events.note(event);
    }

    pub(super) fn uptime(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.started)
    }

    /// Serves the metrics at `address`, or stops serving them.
    pub(super) async fn listen(&mut self, address: Option<SocketAddr>, jobs: &mpsc::Sender<Job>) {
        self.exporter.update(address, jobs).await;
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.exporter.problem()
    }
}

impl Driver {
    /// The node's metrics in the Prometheus text format.
    pub(super) fn metrics(&self) -> String {
        let now = clock::now();
        let view = self.node.view(now);
        let uptime = self.telemetry.uptime(now);
        metrics::render(&Observed {
            view: &view,
            drops: &self.shared.drops,
            sent: self.node.sent(),
            handshakes: self.node.handshakes(),
            events: &self.telemetry.events,
            dns: self.host.dns_counters(),
            proxied_services: self.services.proxy_counts(),
            wires: self.wires.counts(),
            services: self.node.zone().services.len(),
            problems: view.problems.len() + self.problems(&view).len(),
            mtu: self.host.mtu(),
            started_unix_s: clock::unix_s().saturating_sub(uptime.as_secs()),
        })
    }
}
