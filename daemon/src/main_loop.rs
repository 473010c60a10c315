//! The main loop: runs the driver, the calls of the API, and the parts that only the daemon has.

use std::ops::ControlFlow;
use std::time::Instant;

use anyhow::{Context, Result};
use cmdline::configuration::ConfigFile;
use hopmesh::driver::{Driver, Event, Shutdown, speedtest};
use overlay::{InviteRequest, RegoRequest, View};
use platform::clock;
use platform::descriptor_store::Inherited;
use platform::paths::CALLER_FOLDERS;
use platform::signal::{SignalRequest, Signals};
use policy::RegoResults;
use problem::Problem;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use wire::invite::InviteRole;

use crate::control_thread::{ControlThread, Job, REQUESTS_MAX, ReplySender};
use crate::grpc::{self, NewGuests, Renaming, Viewers};
use crate::history::{self, History};
use crate::launch::{FIRST_INVITE_LIFETIME, Started};
use crate::local_proxy::LocalProxy;
use crate::reload::Reload;
use crate::supervisor::Supervisor;
use crate::telemetry::{AddOns, Telemetry};
use crate::vwires::Vwires;
use crate::{control, rego};

/// The state of the control thread. Calls of the API act on its parts.
pub(crate) struct Daemon {
    pub(crate) driver: Driver,
    pub(crate) vwires: Vwires,
    pub(crate) telemetry: Telemetry,
    pub(crate) history: History,
    pub(crate) local_proxy: LocalProxy,
    pub(crate) reload: Reload,
    pub(crate) renaming: Renaming,
    pub(crate) new_guests: NewGuests,
    speedtest: speedtest::Server,
    viewers: Viewers,
    supervisor: Supervisor,
    /// The running evaluation of Rego documents, if any.
    rego: JoinSet<(RegoResults, RegoRequest)>,
    /// Whether the node has become ready, and that is not announced yet.
    must_announce: bool,
    /// Set when the node shuts down, with the caller that waits for the end.
    ending: Option<(Shutdown, Option<ReplySender<()>>)>,
}

/// Runs a node until it shuts down.
pub(crate) async fn run(
    Started { member, socket, socket_path }: Started,
    file: ConfigFile,
    add_ons: AddOns,
    inherited: Inherited,
    mut on_ready: Option<impl FnOnce(api::StatusReply, Option<String>) -> ControlFlow<()>>,
) -> Result<Shutdown> {
    // From here on, signals end the node in an orderly way.
    let mut signals = Signals::listen()?;
    let (is_new, driver) = member.start().await?;
    let (sender, mut jobs) = mpsc::channel(REQUESTS_MAX);
    let mut daemon = Daemon::new(driver, file, add_ons, &sender);
    daemon.telemetry.listen(daemon.driver.settings().metrics.listen).await;
    daemon.local_proxy.configure(&daemon.driver);
    daemon.vwires.restore(inherited, &mut daemon.driver.node);
    let (stop_server, stopped) = oneshot::channel::<()>();
    daemon.viewers.set_enabled(daemon.driver.settings().viewers.enabled);
    let services = grpc::services(sender, daemon.viewers.clone());
    let server = tokio::spawn(control::serve(socket, grpc::access, services, async move {
        let _closed = stopped.await;
    }));
    let (shutdown, reply) = loop {
        daemon.apply_changes().await;
        daemon.speedtest.configure(&daemon.driver);
        if let Some(ending) = daemon.ending.take() {
            break ending;
        }
        if std::mem::take(&mut daemon.must_announce) {
            if let Some(report) = on_ready.take() {
                let invite = first_invite(&mut daemon.driver, is_new);
                if report(daemon.first_status(), invite).is_break() {
                    break (Shutdown::Down, None);
                }
            }
            daemon.supervisor.announce_ready(&daemon.driver.node);
            continue;
        }
        daemon.handle_next(&mut jobs, &mut signals).await;
    };
    let Daemon { mut driver, mut vwires, supervisor, local_proxy, speedtest, .. } = daemon;
    // While sessions exist, the other ends still learn that their connections are closed.
    drop((local_proxy, speedtest));
    if shutdown != Shutdown::Restart {
        // First, so that every neighbour gets the withdrawals of guests at once.
        driver.node.begin_close(clock::now());
        vwires.close_all(&mut driver.node);
    }
    if shutdown != Shutdown::NewKeys {
        supervisor.announce_stop();
    }
    let mut closed = driver.close(shutdown).await;
    vwires.finish(shutdown).await;
    if shutdown == Shutdown::Leave {
        // The socket may be in the state directory. The caller still gets its answer, because its connection stays open.
        let _absent = std::fs::remove_file(socket_path);
    }
    let worked = closed.stop_workers();
    let finished = closed.finish();
    if let Some(reply) = reply.filter(|_| finished.is_ok()) {
        let _gone = reply.send(Ok(()));
    }
    drop((stop_server, jobs));
    server.await.context("the control server failed")?;
    finished.and(worked).map(|()| shutdown)
}

impl Daemon {
    fn new(mut driver: Driver, file: ConfigFile, add_ons: AddOns, jobs: &mpsc::Sender<Job>) -> Self {
        if rego::IS_SUPPORTED {
            driver.node.access_mut().handle_rego_support(clock::now());
        }
        Self {
            vwires: Vwires::new(driver.vwire_devices()),
            // Every local program can reach the metrics, so they get no reserved place in the queue.
            telemetry: Telemetry::new(ControlThread::new(jobs.clone(), false), add_ons, clock::now()),
            history: History::new(clock::now()),
            reload: Reload::new(driver.settings().clone(), file),
            local_proxy: LocalProxy::default(),
            renaming: Renaming::default(),
            new_guests: NewGuests::default(),
            speedtest: speedtest::Server::default(),
            viewers: Viewers::default(),
            supervisor: Supervisor::from_environment(),
            rego: JoinSet::new(),
            must_announce: false,
            ending: None,
            driver,
        }
    }

    /// The status to print at the start. It has both mesh addresses, even if one of them is not in use.
    fn first_status(&self) -> api::StatusReply {
        let mut status = grpc::status(self, false);
        let own = self.driver.node.claims();
        status.node.get_or_insert_default().addresses =
            vec![own.ipv4.addr().to_string(), own.ipv6().to_string()];
        status
    }

    /// Waits for one event, and handles it.
    async fn handle_next(&mut self, jobs: &mut mpsc::Receiver<Job>, signals: &mut Signals) {
        let deadline = self.new_guests.deadline().into_iter().chain(self.vwires.deadline()).min();
        tokio::select! {
            input = self.driver.wait() => self.driver.handle(input).await,
            Some(job) = jobs.recv() => {
                self.driver.read_wall_clock();
                job(self);
            }
            Some(Ok((results, request))) = self.rego.join_next() => self.driver.node.access_mut().handle_rego(&request, results),
            () = self.supervisor.next_heartbeat() => self.supervisor.send_heartbeat(&self.driver.node),
            () = sleep_until(deadline) => {}
            () = sleep_until(Some(self.history.deadline())) => {
                let now = clock::now();
                self.history.record(history::read(&self.driver, now), clock::unix_s(), now);
            }
            request = signals.next() => match request {
                SignalRequest::Stop => self.end(Shutdown::Down, None),
                SignalRequest::Restart => self.end(Shutdown::Restart, None),
                SignalRequest::Reload => self.reload.request(None),
            },
        }
    }

    /// Carries out everything that the last event has caused.
    async fn apply_changes(&mut self) {
        if self.ending.is_some() {
            return;
        }
        self.reload.run(&mut self.driver, &mut self.telemetry, &mut self.local_proxy).await;
        self.viewers.set_enabled(self.driver.settings().viewers.enabled);
        self.settle();
        self.new_guests.review(&mut self.driver);
        loop {
            self.driver.apply_changes().await;
            let ends = self.vwires.len();
            self.settle();
            // The end of a guest's wire changes the host again.
            if self.vwires.len() == ends {
                break;
            }
        }
        self.renaming.review(&self.driver.node);
        if let Some(request) = self.driver.node.access_mut().poll_rego() {
            self.rego.spawn(async { (rego::evaluate(&request).await, request) });
        }
    }

    /// Passes the driver's events to the other parts, until these cause no further ones.
    pub(crate) fn settle(&mut self) {
        loop {
            self.driver.drain_outputs();
            let ends = self.vwires.len();
            while let Some(event) = self.driver.poll_event() {
                match event {
                    Event::Ready => self.must_announce = true,
                    Event::Node(event) => self.telemetry.events.note(&event),
                    Event::Tables => self.vwires.invalidate(),
                    Event::DeviceGone(port) => self.vwires.handle_device_gone(port, &mut self.driver.node),
                    Event::Ended(shutdown) => return self.end(shutdown, None),
                }
            }
            if self.vwires.needs_guest_network() {
                self.vwires.review_guests(grpc::guest_network(&self.driver), &mut self.driver.node);
            }
            if let Some(guests) = self.vwires.internet_access() {
                self.driver.set_internet_access(&guests);
            }
            self.vwires.review(&mut self.driver.node, clock::now());
            if self.vwires.len() == ends {
                return;
            }
        }
    }

    /// Ends the main loop. `reply` is sent after the node has shut down.
    pub(crate) fn end(&mut self, shutdown: Shutdown, reply: Option<ReplySender<()>>) {
        self.ending = Some((shutdown, reply));
    }

    /// All problems, the worst first. `view` is the Node's.
    pub(crate) fn problems(&self, view: &View) -> Vec<Problem> {
        let mut problems = self.driver.problems(view);
        problems.extend(self.telemetry.problem());
        problems.extend(self.local_proxy.problem());
        problems.extend(self.reload.problem(self.driver.settings()));
        problems.extend(control::problems(CALLER_FOLDERS));
        problems
    }
}

/// The link of a network that admits anyone, or else a new invite if this node has just created its network.
fn first_invite(driver: &mut Driver, is_new: bool) -> Option<String> {
    let request = InviteRequest {
        name: None,
        address: None,
        role: InviteRole::Member,
        life: FIRST_INVITE_LIFETIME,
        services: vec![],
        replaces: None,
        tags: vec![],
        is_ephemeral: false,
        uses: Some(1),
    };
    let admits = driver.node.admission().is_ok_and(|admission| admission.is_open && admission.places > 0);
    let link = driver.node.link(clock::now()).ok().filter(|_| admits);
    link.or_else(|| is_new.then(|| driver.invite(&request).ok()).flatten()).map(|invite| invite.to_string())
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
