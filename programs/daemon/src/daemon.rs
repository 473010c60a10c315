//! Extends the library's control loop with the calls of the API, signals, and the parts that only
//! the daemon has.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use cmdline::configuration::ConfigFile;
use hopmesh::engine::{self, Driver, Event, Extension, Shutdown, speedtest};
use node::{InviteRequest, RegoRequest, View};
use platform::clock;
use platform::descriptor_store::Inherited;
use platform::paths::CALLER_FOLDERS;
use platform::signal::{SignalRequest, Signals};
use policy::RegoResults;
use problem::Problem;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::command::log;
use crate::control_thread::{ControlThread, Job, REQUESTS_MAX, ReplySender};
use crate::grpc::{self, NewGuests, Renaming, Viewers};
use crate::history::{self, History};
use crate::launch::{FIRST_INVITE_LIFETIME, Started};
use crate::local_proxy::LocalProxy;
use crate::reload::Reload;
use crate::ssh_client::SshClient;
use crate::sso::{self, Sso};
use crate::supervisor::Supervisor;
use crate::telemetry::{AddOns, Telemetry};
use crate::vwires::Vwires;
use crate::{control, rego};

/// Bytes of unused stack that are erased regularly: more than any command needs.
const ERASED_STACK_SIZE: usize = 256 << 10;

/// The daemon's state on the control thread. Calls of the API act on its parts, and on the driver.
pub(crate) struct Daemon {
    pub(crate) vwires: Vwires,
    pub(crate) telemetry: Telemetry,
    pub(crate) history: History,
    pub(crate) local_proxy: LocalProxy,
    pub(crate) reload: Reload,
    pub(crate) renaming: Renaming,
    pub(crate) new_guests: NewGuests,
    pub(crate) ssh: grpc::SshAuthority,
    pub(crate) sso: Sso,
    pub(crate) renewing: grpc::Renewing,
    /// `None` for a node with its own state directory, which other users' ssh would not find.
    ssh_client: Option<SshClient>,
    speedtest: speedtest::Server,
    viewers: Viewers,
    supervisor: Supervisor,
    jobs: mpsc::Receiver<Job>,
    signals: Signals,
    /// The running evaluation of Rego documents, if any.
    rego: JoinSet<(RegoResults, RegoRequest)>,
    /// The number of the wires' ends at the last review.
    reviewed_ends: usize,
    /// The caller that waits for the end of the node.
    waiting_for_end: Option<ReplySender<()>>,
}

/// Something that the daemon has waited for.
pub(crate) enum Input {
    Job(Job),
    Signal(SignalRequest),
    Rego(RegoResults, RegoRequest),
    Sso(sso::Outcome),
    /// A guest or a wire has reached its deadline.
    Deadline,
    /// The service manager expects a sign of life, which the review sends.
    Heartbeat,
}

/// Runs a node until it shuts down.
pub(crate) async fn run(
    Started {
        member,
        socket,
        socket_path,
    }: Started,
    file: ConfigFile,
    add_ons: AddOns,
    inherited: Inherited,
    on_ready: Option<impl FnOnce(api::StatusReply, Option<String>) -> ControlFlow<()>>,
) -> Result<Shutdown> {
    // From here on, signals end the node in an orderly way.
    let signals = Signals::listen()?;
    let is_new = member.is_new();
    let mut driver = member.start().await?;

    let (mut daemon, jobs) = Daemon::new(&mut driver, file, add_ons, signals);
    daemon
        .telemetry
        .listen(driver.settings().metrics.listen)
        .await;
    daemon.local_proxy.configure(&driver);
    daemon.viewers.configure(driver.settings());
    daemon.vwires.restore(inherited, &mut driver);

    let (stop_server, stopped) = oneshot::channel::<()>();
    let services = grpc::services(jobs, daemon.viewers.clone());
    let server = tokio::spawn(control::serve(socket, grpc::access, services, async move {
        let _closed = stopped.await;
    }));

    let mut announcing = Announcing {
        daemon: &mut daemon,
        is_new,
        on_ready,
    };
    let shutdown = engine::run(&mut driver, &mut announcing).await;

    let closed = daemon.close(driver, shutdown, &socket_path).await;
    drop(stop_server);
    server.await.context("the control server failed")?;
    closed.map(|()| shutdown)
}

/// The daemon, and the callback that prints the result of the start. Jobs get only the daemon,
/// because the callback borrows the caller's output.
struct Announcing<'a, F> {
    daemon: &'a mut Daemon,
    /// Whether this start has created the network.
    is_new: bool,
    on_ready: Option<F>,
}

impl<F: FnOnce(api::StatusReply, Option<String>) -> ControlFlow<()>> Extension
    for Announcing<'_, F>
{
    type Input = Input;

    async fn wait(&mut self) -> Input {
        self.daemon.wait().await
    }

    fn is_routine(input: &Input) -> bool {
        Daemon::is_routine(input)
    }

    async fn handle(&mut self, input: Input, driver: &mut Driver) {
        self.daemon.handle(input, driver).await;
    }

    fn handle_event(&mut self, event: Event, driver: &mut Driver) {
        if matches!(event, Event::Ready)
            && let Some(report) = self.on_ready.take()
        {
            let invite = first_invite(driver, self.is_new);
            if report(first_status(self.daemon, driver), invite).is_break() {
                return driver.stop(Shutdown::Down);
            }
        }
        self.daemon.handle_event(event, driver);
    }

    fn review(&mut self, driver: &mut Driver) -> bool {
        self.daemon.review(driver)
    }
}

impl Daemon {
    /// Also returns the sender of jobs.
    fn new(
        driver: &mut Driver,
        file: ConfigFile,
        add_ons: AddOns,
        signals: Signals,
    ) -> (Self, mpsc::Sender<Job>) {
        if rego::IS_SUPPORTED {
            driver.access_mut().handle_rego_support(clock::now());
        }

        let (sender, jobs) = mpsc::channel(REQUESTS_MAX);
        let is_usual = add_ons.state_dir.is_none();
        let daemon = Self {
            ssh_client: is_usual.then(|| SshClient::start(add_ons.network.clone())),
            vwires: Vwires::new(driver.vwire_devices()),
            // Every local program can reach the metrics, so they get no reserved place in the
            // queue.
            telemetry: Telemetry::new(
                ControlThread::for_program(sender.clone()),
                add_ons,
                clock::now(),
            ),
            history: History::new(clock::now()),
            reload: Reload::new(driver.settings().clone(), file),
            local_proxy: LocalProxy::default(),
            renaming: Renaming::default(),
            new_guests: NewGuests::default(),
            ssh: grpc::SshAuthority::default(),
            sso: Sso::new(driver),
            renewing: grpc::Renewing::default(),
            speedtest: speedtest::Server::default(),
            viewers: Viewers::default(),
            supervisor: Supervisor::from_environment(),
            jobs,
            signals,
            rego: JoinSet::new(),
            reviewed_ends: 0,
            waiting_for_end: None,
        };
        (daemon, sender)
    }

    /// Ends the control loop. `reply` is sent after the node has shut down.
    pub(crate) fn end(
        &mut self,
        shutdown: Shutdown,
        reply: Option<ReplySender<()>>,
        driver: &mut Driver,
    ) {
        self.waiting_for_end = reply;
        driver.stop(shutdown);
    }

    /// All problems, the worst first. `view` is the Node's.
    pub(crate) fn problems(&self, driver: &Driver, view: &View) -> Vec<Problem> {
        let mut problems = driver.problems(view);
        problems.extend(self.telemetry.problem());
        problems.extend(self.local_proxy.problem());
        problems.extend(self.reload.problem(driver.settings()));
        problems.extend(log::problem());
        problems.extend(control::problems(CALLER_FOLDERS));
        problems
    }

    /// Shuts the node down, and answers the caller that has asked for that.
    async fn close(self, mut driver: Driver, shutdown: Shutdown, socket_path: &Path) -> Result<()> {
        let Self {
            mut vwires,
            supervisor,
            local_proxy,
            speedtest,
            sso,
            ssh_client,
            waiting_for_end,
            ..
        } = self;
        sso.finish_checks(&mut driver).await;

        // While sessions exist, the other ends still learn that their connections are closed.
        drop((local_proxy, speedtest));
        if shutdown != Shutdown::Restart {
            // First, so that every neighbour gets the withdrawals of guests at once.
            driver.begin_close(clock::now());
            vwires.close_all(&mut driver);
        }
        if shutdown != Shutdown::NewKeys {
            supervisor.announce_stop();
        }

        let mut closed = driver.close(shutdown).await;
        vwires.finish(shutdown).await;
        if shutdown == Shutdown::Leave {
            // The socket may be in the state directory. The caller still gets its answer, because
            // its connection stays open.
            let _absent = std::fs::remove_file(socket_path);
            if let Some(ssh_client) = ssh_client {
                ssh_client.leave().await;
            }
        }

        let worked = closed.stop_workers();
        closed.finish()?;
        if let Some(reply) = waiting_for_end {
            let _gone = reply.send(Ok(()));
        }
        Ok(worked?)
    }

    fn review_ssh_client(&mut self, driver: &Driver) {
        if let Some(ssh_client) = &mut self.ssh_client {
            ssh_client.review(driver);
        }
    }

    /// Adapts the wires to the node. Returns whether an end has closed, which changes the host
    /// again.
    fn review_wires(&mut self, driver: &mut Driver) -> bool {
        if self.vwires.needs_guest_network() {
            self.vwires
                .review_guests(grpc::guest_network(driver), driver);
        }
        if let Some(guests) = self.vwires.internet_access() {
            driver.set_internet_access(&guests);
        }
        self.vwires.review(driver, clock::now());

        std::mem::replace(&mut self.reviewed_ends, self.vwires.len()) != self.vwires.len()
    }
}

impl Extension for Daemon {
    type Input = Input;

    async fn wait(&mut self) -> Input {
        let deadline = self
            .new_guests
            .deadline()
            .into_iter()
            .chain(self.vwires.deadline())
            .min();
        tokio::select! {
            Some(job) = self.jobs.recv() => Input::Job(job),
            request = self.signals.next() => Input::Signal(request),
            Some(Ok((results, request))) = self.rego.join_next() => Input::Rego(results, request),
            outcome = self.sso.next_outcome() => Input::Sso(outcome),
            () = sleep_until(deadline) => Input::Deadline,
            () = sleep_until(self.supervisor.deadline()) => Input::Heartbeat,
        }
    }

    fn is_routine(input: &Input) -> bool {
        matches!(input, Input::Heartbeat)
    }

    async fn handle(&mut self, input: Input, driver: &mut Driver) {
        match input {
            Input::Job(job) => job(self, driver),
            Input::Signal(SignalRequest::Stop) => self.end(Shutdown::Down, None, driver),
            Input::Signal(SignalRequest::Restart) => self.end(Shutdown::Restart, None, driver),
            Input::Signal(SignalRequest::Reload) => self.reload.request(None),
            Input::Rego(results, request) => driver.access_mut().handle_rego(&request, results),
            Input::Sso(outcome) => self.sso.handle_outcome(outcome, driver),
            Input::Deadline | Input::Heartbeat => {}
        }

        // A job cannot wait, so it only requests a reload.
        self.reload
            .run(driver, &mut self.telemetry, &mut self.local_proxy)
            .await;
        self.viewers.configure(driver.settings());
        self.review_ssh_client(driver);
    }

    fn handle_event(&mut self, event: Event, driver: &mut Driver) {
        match event {
            Event::Ready => self.supervisor.announce_ready(driver),
            Event::Node(event) => self.telemetry.events.note(&event),
            Event::Tables => {
                self.vwires.invalidate();
                self.review_ssh_client(driver);
            }
            Event::DeviceGone(port) => self.vwires.handle_device_gone(port, driver),
        }
    }

    fn review(&mut self, driver: &mut Driver) -> bool {
        // Each waiting guest has its own deadline, so this one changes when a guest is given up and
        // removed.
        let guest_deadline = self.new_guests.deadline();
        self.new_guests.review(driver);
        let have_guests_changed = self.new_guests.deadline() != guest_deadline;
        let has_answered = grpc::host_for_users(driver) | self.ssh.review(driver);
        let has_ended_renewal = self.renewing.review(driver);
        self.sso.review(driver);

        let have_wires_changed = self.review_wires(driver);

        // These need no timer: the loop wakes often enough for the Node's review.
        let now = clock::now();
        self.supervisor.review(driver, now);
        if now >= self.history.deadline() {
            self.history
                .record(history::read(driver, now), clock::unix_s(), now);
            // In a large network, the start and some replies need tens of megabytes for a moment.
            platform::process::release_free_memory();
            // Signing leaves copies of keys on the stack, also of a root key that was only lent.
            zeroize::zeroize_stack::<ERASED_STACK_SIZE>();
        }

        self.renaming.review(driver);
        self.speedtest.configure(driver);
        if let Some(request) = driver.access_mut().poll_rego() {
            self.rego
                .spawn(async { (rego::evaluate(&request).await, request) });
        }

        have_guests_changed || has_answered || has_ended_renewal || have_wires_changed
    }
}

/// The status to print at the start. It has both mesh addresses, even if one of them is not in use.
fn first_status(daemon: &Daemon, driver: &Driver) -> api::StatusReply {
    let mut status = grpc::status(daemon, driver, false);
    let own = driver.membership().claims();
    status.node.get_or_insert_default().addresses =
        vec![own.ipv4.addr().to_string(), own.ipv6().to_string()];
    status
}

/// The link of a network that admits anyone, or else a new invite if this node has just created its
/// network.
fn first_invite(driver: &mut Driver, is_new: bool) -> Option<String> {
    let admits = driver
        .membership()
        .admission()
        .is_ok_and(|admission| admission.is_open && admission.places > 0);
    if let Ok(link) = driver.membership_mut().link(clock::now())
        && admits
    {
        return Some(link.to_string());
    }

    if !is_new {
        return None;
    }
    let request = InviteRequest::for_one_machine(FIRST_INVITE_LIFETIME);
    let invite = driver.invite(&request).ok()?;
    Some(invite.to_string())
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
