//! Event counters, and the HTTP endpoint that publishes the metrics.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use hopmesh::engine::Driver;
use platform::clock;
use problem::Problem;
use tokio::sync::oneshot;
use tonic::Status;

use crate::control_thread::ControlThread;
use crate::daemon::Daemon;
use crate::metrics::{self, EventCounters, Listener, Observed};

/// The state of the metrics.
pub(crate) struct Telemetry {
    pub(crate) events: EventCounters,
    /// When the node was started.
    started: Instant,
    /// Renders the metrics for the endpoint.
    thread: ControlThread,
    endpoint: Endpoint,
    add_ons: AddOns,
}

/// The options with which the services of this node's add-ons were started.
#[derive(Clone)]
pub(crate) struct AddOns {
    pub(crate) network: String,
    pub(crate) state_dir: Option<PathBuf>,
}

enum Endpoint {
    Off,
    /// Dropping the sender stops the endpoint.
    Listening {
        address: SocketAddr,
        _stop: oneshot::Sender<()>,
    },
    /// The endpoint could not be opened, for this reason.
    Failed(Problem),
}

impl Telemetry {
    pub(crate) fn new(thread: ControlThread, add_ons: AddOns, now: Instant) -> Self {
        Self {
            events: EventCounters::default(),
            started: now,
            thread,
            endpoint: Endpoint::Off,
            add_ons,
        }
    }

    pub(crate) fn uptime(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.started)
    }

    /// Serves the metrics at `wanted`, and stops serving them anywhere else.
    pub(crate) async fn listen(&mut self, wanted: Option<SocketAddr>) {
        if matches!(self.endpoint, Endpoint::Listening { address, .. } if Some(address) == wanted) {
            return;
        }

        // Dropping the previous endpoint stops its server.
        self.endpoint = Endpoint::Off;
        let Some(address) = wanted else { return };
        self.endpoint = match Listener::bind(address).await {
            Ok(listener) => {
                tracing::info!(address = %listener.address, "metrics are available");

                let (stop, stopped) = oneshot::channel::<()>();
                let thread = self.thread.clone();
                let text = move || {
                    let thread = thread.clone();
                    async move { scrape(&thread).await.ok() }
                };
                tokio::spawn(metrics::serve(listener, text, async {
                    drop(stopped.await)
                }));

                Endpoint::Listening {
                    address,
                    _stop: stop,
                }
            }
            Err(problem) => {
                tracing::warn!("{problem}");
                Endpoint::Failed(problem)
            }
        };
    }

    /// Why the endpoint is not available, if it is enabled.
    pub(crate) fn problem(&self) -> Option<Problem> {
        match &self.endpoint {
            Endpoint::Off | Endpoint::Listening { .. } => None,
            Endpoint::Failed(problem) => Some(problem.clone()),
        }
    }
}

/// The metrics of the node and its add-ons, in the Prometheus text format. The control thread never
/// waits for an add-on.
pub(crate) async fn scrape(thread: &ControlThread) -> Result<String, Status> {
    let (own, add_ons) = thread
        .with_daemon(|daemon, driver| {
            Ok((render(daemon, driver), daemon.telemetry.add_ons.clone()))
        })
        .await?;
    let services = sdk::report::gather(&add_ons.network, add_ons.state_dir.as_deref()).await;
    Ok(own + &metrics::render_add_ons(&services))
}

fn render(daemon: &Daemon, driver: &Driver) -> String {
    let Daemon {
        telemetry, vwires, ..
    } = daemon;
    let now = clock::now();
    let view = driver.status(now);
    let report = driver.report();
    let proxy = driver.services.proxy();
    let (connections, clients) = proxy.taken();

    metrics::render(&Observed {
        view: &view,
        drops: &driver.drops(),
        sent: driver.peering().sent(),
        handshakes: driver.peering().handshakes(),
        events: &telemetry.events,
        dns: report.dns_counters,
        proxied_services: proxy.views().count(),
        proxied_connections: connections + clients,
        proxy: proxy.counters(),
        wires: vwires.counts(),
        services: driver.naming().zone().services.len(),
        problems: daemon.problems(driver, &view).len(),
        mtu: report.mtu,
        started_unix_s: clock::unix_s().saturating_sub(telemetry.uptime(now).as_secs()),
    })
}
