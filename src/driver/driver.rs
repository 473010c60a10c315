//! The driver: the control thread's loop around the Node.
//!
//! Events (slow-path input, commands, changes of addresses, signals, deadlines) become calls of the Node, and messages of
//! the workers are handled in batches. Then `drain_outputs` carries out the Node's outputs until it waits. State is written before the next output
//! is taken, so later outputs may rely on it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Context, Result};
use overlay::{DialStreams, Node, Params, RegoRequest};
use platform::notify::Notifier;
use platform::signal::{SignalRequest, Signals};
use policy::RegoResults;
use tokio::sync::{mpsc as channel, oneshot};
use tokio::task::JoinSet;
use tokio::time::Interval;
use wire::credential::Claims;

use super::Ready;
use super::control_thread::{Job, REQUESTS_MAX, ReplySender};
use super::discovery::Discovery;
use super::files::StateFiles;
use super::grpc;
use super::lifecycle::{Lifecycle, Shutdown};
use super::metrics::Telemetry;
use super::pending::Pending;
use super::reachability::Reachability;
use super::reload::Reload;
use super::services::Services;
use super::snapshots::Snapshots;
use super::start::{Started, quick_suites};
use super::state::Loaded;
use super::supervisor::beat;
use super::wires::Wires;
use crate::control;
use crate::dns::{LOOKUPS_MAX, LookupRequest};
use crate::guests::{GuestThread, Guests};
use crate::host::{HostManager, HostOutput, HostParams, NameSources, consent};
use crate::store::StateDirectory;
use crate::worker::{RELEASED_MAX, SLOW_MAX, Shared, ToNode, WorkerPool};
use platform::descriptor_store::Inherited;
use platform::device::Device;
use platform::timer::Timer;
use platform::underlay::{NetworkChanges, Underlay};
use platform::{clock, entropy};

/// How often the Node gets the wall-clock time, in addition to every command. Only credentials and invites depend on
/// it, and the Node should notice a corrected clock before the user wonders.
const WALL_CLOCK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of further worker messages that are handled before the Node's outputs are carried out.
const SLOW_BATCH: usize = 64;

/// The control thread's state. Each part belongs to the module that defines it.
pub(super) struct Driver {
    pub(super) node: Node,
    /// Commands that wait for a result of the Node.
    pub(super) pending: Pending,
    /// The state directory.
    pub(super) files: StateFiles,
    /// Data that the workers use too.
    pub(super) shared: Arc<Shared>,
    /// The machine's own network.
    pub(super) underlay: Arc<dyn Underlay>,
    /// The network's names and application records, for readers on other threads.
    pub(super) snapshots: Snapshots,
    /// The mesh interface, and this node's settings on the machine.
    pub(super) host: HostManager,
    /// How this machine is reached from outside.
    pub(super) reach: Reachability,
    /// LAN multicast, seed names and the DHT.
    pub(super) discovery: Discovery,
    /// Health checks, proxies and configured services.
    pub(super) services: Services,
    /// The ends of virtual wires.
    pub(super) wires: Wires,
    pub(super) telemetry: Telemetry,
    /// The configuration, and everything needed to reload it.
    pub(super) reload: Reload,
    pub(super) lifecycle: Lifecycle,
}

/// The parts of a new driver.
struct Parts<'a> {
    node: Node,
    shared: Shared,
    underlay: Arc<dyn Underlay>,
    reach: Reachability,
    directory: StateDirectory,
    host: HostManager,
    snapshots: Snapshots,
    settings: &'a config::Settings,
    reload: Reload,
    /// Name of the interface.
    interface: &'a str,
    lifecycle: Lifecycle,
}

/// Signals, messages of other threads, notices of the kernel, and intervals.
struct Inputs {
    signals: Signals,
    from_worker: channel::Receiver<ToNode>,
    jobs: channel::Receiver<Job>,
    lookups: channel::Receiver<LookupRequest>,
    /// Addresses, links and routes have changed.
    changes: Box<dyn NetworkChanges>,
    /// For the next deadline of the Node or of a command.
    timer: Timer,
    wall_clock: Interval,
    /// When to notify the service manager, if there is one.
    heartbeat: Option<Interval>,
    /// The running evaluation of Rego documents, if any.
    rego: JoinSet<(RegoResults, RegoRequest)>,
}

impl Inputs {
    fn new(
        from_worker: channel::Receiver<ToNode>,
        jobs: channel::Receiver<Job>,
        lookups: channel::Receiver<LookupRequest>,
        underlay: &dyn Underlay,
        notifier: &Notifier,
    ) -> Result<Self> {
        Ok(Self {
            signals: Signals::listen()?,
            from_worker,
            jobs,
            lookups,
            changes: underlay.changes()?,
            timer: Timer::new()?,
            wall_clock: tokio::time::interval(WALL_CLOCK_INTERVAL),
            heartbeat: notifier.interval().map(tokio::time::interval),
            rego: JoinSet::new(),
        })
    }
}

/// Runs a node until it shuts down.
pub(super) async fn run(
    started: Started,
    inherited: Inherited,
    on_ready: impl FnOnce(&Ready),
) -> Result<Shutdown> {
    let Started { paths, directory, loaded, is_new, udp, tun, underlay, socket, settings, source, host } =
        started;
    let guest_key = loaded.identity.guest_key();
    let offers = loaded.offers.clone();
    let network_name = loaded.network.name.to_string();
    let mut node = make_node(loaded, &settings, udp.test_port());
    let (guests, guest_datagrams) = Guests::new(guest_key, node.drops());
    let (to_node, from_worker) = channel::channel(SLOW_MAX);
    let (to_worker, from_node) = mpsc::sync_channel(RELEASED_MAX);
    let reach = Reachability::start(&settings, underlay.clone(), tun.name(), udp.port());
    let (lookup, lookups) = channel::channel(LOOKUPS_MAX);
    let (sender, jobs) = channel::channel(REQUESTS_MAX);
    let notifier = Notifier::from_environment();
    // From here on, signals end the node in an orderly way.
    let mut inputs = Inputs::new(from_worker, jobs, lookups, &*underlay, &notifier)?;
    let reload = Reload::new(settings.clone(), source, sender.clone());
    let interface_index = tun.index();
    let port = udp.port();
    let snapshots = Snapshots::new(&node);
    let names = NameSources { zone: snapshots.zone(), lookups: lookup };
    let params = HostParams { network_name, offers, settings: &settings, interface_index, port, names };
    let host = HostManager::new(host, node.claims(), params);
    let shared = Shared::new(&mut node, udp, reach.sender(), guests.clone(), to_worker, &settings)?;
    let mut driver = Driver::new(Parts {
        node,
        shared,
        underlay,
        reach,
        directory,
        host,
        snapshots,
        settings: &settings,
        reload,
        interface: tun.name(),
        lifecycle: Lifecycle::new(paths.socket, notifier, clock::now()),
    });
    driver.set_up(&settings, &sender).await?;
    let shared = driver.shared.clone();
    let places = driver.files.guest_places().to_vec();
    let guest_thread =
        GuestThread::start(guests, guest_datagrams, places, move |remote, bytes| shared.send(remote, bytes))?;
    let worker_pool = WorkerPool::start(tun, &driver.shared, &to_node, from_node)?;
    drop(to_node);
    driver.restore_wires(inherited);
    driver.publish_configured(settings.service);
    let (stop_server, stopped) = oneshot::channel::<()>();
    let server = tokio::spawn(control::serve(socket, grpc::access, grpc::services(sender), async move {
        let _closed = stopped.await;
    }));
    // Restore anything that changed before we subscribed to changes.
    driver.host.repair(&mut driver.node, driver.files.directory()).await;
    tracing::info!(interface = %driver.host.name(), "up");
    driver.run(&mut inputs).await;
    if driver.lifecycle.become_ready() {
        on_ready(&driver.ready(is_new));
        driver.notify_supervisor(Notifier::ready);
        driver.resume_rotation();
        driver.run(&mut inputs).await;
    }
    let shutdown = driver.lifecycle.announce_shutdown();
    driver.reach.close().await;
    driver.tear_down(shutdown).await;
    guest_thread.stop();
    let outcome = driver.finish(worker_pool);
    drop(stop_server);
    server.await.context("the control server failed")?;
    outcome.map(|()| shutdown)
}

fn make_node(loaded: Loaded, settings: &config::Settings, test_port: u16) -> Node {
    let params = Params {
        identity: loaded.identity,
        network: loaded.network,
        invites: loaded.invites,
        records: loaded.records,
        contacts: loaded.contacts,
        published_services: loaded.published_services,
        guests: loaded.guests,
        app_records: loaded.app_records,
        leases: loaded.leases,
        rekey_after: Duration::from_secs(settings.session.rekey_after_s),
        suites: quick_suites(),
        revisions: wire::Revisions::OURS,
        full_replication_max: settings.registry.full_replication_max,
        hop: hop_params(settings),
        exit: exit_params(settings),
        streams: match (settings.stream.enabled, loaded.by_tcp) {
            (false, _) => DialStreams::Never,
            (true, false) => DialStreams::WhenAlone,
            (true, true) => DialStreams::AtOnce,
        },
        mtu_max: settings.interface.mtu.unwrap_or(overlay::MTU_MAX),
        test_port,
        seed: entropy::seed(),
        unix_s: clock::unix_s(),
    };
    let mut node = Node::new(params, clock::now());
    if crate::rego::IS_SUPPORTED {
        node.handle_rego_support(clock::now());
    }
    node.handle_exposure(consent::exposure(&settings.inbound));
    node.handle_offers(loaded.offers, clock::now());
    node
}

/// Limits for the traffic that this machine relays for other members.
pub(super) fn hop_params(settings: &config::Settings) -> overlay::HopParams {
    overlay::HopParams { enabled: settings.hop.enabled, rate_max: settings.hop.bytes_per_second() }
}

/// Limits for the internet traffic that this machine forwards for other members when it is an exit.
pub(super) fn exit_params(settings: &config::Settings) -> overlay::ExitParams {
    overlay::ExitParams { rate_max: settings.exit.bytes_per_second() }
}

impl Driver {
    fn new(parts: Parts<'_>) -> Self {
        let Parts {
            node,
            shared,
            underlay,
            reach,
            directory,
            host,
            snapshots,
            settings,
            reload,
            interface,
            lifecycle,
        } = parts;
        let discovery = Discovery::start(settings, underlay.clone(), &directory);
        Self {
            pending: Pending::default(),
            files: StateFiles::new(directory),
            wires: Wires::new(shared.devices.clone()),
            shared: Arc::new(shared),
            underlay,
            host,
            reach,
            discovery,
            services: Services::new(interface, snapshots.zone()),
            snapshots,
            telemetry: Telemetry::new(clock::now()),
            reload,
            lifecycle,
            node,
        }
    }

    /// Configures the machine, and tells the Node how it is connected.
    async fn set_up(&mut self, settings: &config::Settings, jobs: &channel::Sender<Job>) -> Result<()> {
        self.host.start(&*self.underlay, &mut self.node, self.files.directory()).await?;
        self.set_guests(&self.node.hosted_guests());
        self.telemetry.listen(settings.metrics.listen, jobs).await;
        self.discovery.refresh_links().await;
        self.reach.refresh_addresses(&self.shared.udp, &mut self.node).await;
        self.drain_outputs();
        self.apply_host().await;
        self.node.handle_carriers(self.discovery.carriers(), clock::now());
        self.reach.refresh_gateway().await;
        self.node.handle_stream_port(self.reach.stream_port(), clock::now());
        Ok(())
    }

    /// Undoes the changes to the machine, except for those that must outlast a restart.
    async fn tear_down(&mut self, shutdown: Shutdown) {
        let is_restart = matches!(shutdown, Shutdown::Restart | Shutdown::Again);
        self.host.stop(is_restart, self.files.directory()).await;
        if shutdown == Shutdown::Leave {
            self.host.leave(self.files.directory()).await;
        }
        self.keep_guest_places();
        self.wires.finish(shutdown).await;
    }

    /// Does what is due at regular intervals.
    async fn handle_wall_clock(&mut self) {
        self.node.handle_wall_clock(clock::unix_s(), clock::now());
        self.notice_suspension();
        self.files.catch_up();
        self.retry_configured();
        self.keep_guest_places();
        self.reopen_proxies();
        self.host.refresh_exit_servers(&self.node);
        self.shared.udp.retry_segmentation();
        if self.host.polls_networks(&self.node) {
            self.refresh_prefixes().await;
            self.drain_outputs();
        }
    }

    /// The main loop: handles one event at a time until the node is ready, or later until it shuts down.
    async fn run(&mut self, inputs: &mut Inputs) {
        let Inputs { signals, from_worker, jobs, lookups, changes, timer, wall_clock, heartbeat, rego } =
            inputs;
        while self.lifecycle.must_continue(&self.node) {
            let deadlines =
                [Some(self.lifecycle.deadline()), self.pending.guests_deadline(), self.wires.deadline()];
            let deadline = deadlines.into_iter().flatten().min().unwrap_or_else(clock::now);
            tokio::select! {
                message = from_worker.recv() => match message {
                    Some(message) => self.take_slow(message, from_worker),
                    // The workers ended on their own, which means that the interface is gone.
                    None => self.end(Shutdown::Down, None),
                },
                Some(job) = jobs.recv() => self.run_job(job),
                Some(lookup) = lookups.recv() => self.handle_dns_lookup(lookup),
                event = self.discovery.next() => {
                    self.discovery.handle_event(event, &mut self.node, self.files.directory());
                    self.drain_outputs();
                }
                Ok(()) = changes.next() => {
                    self.discovery.refresh_links().await;
                    self.refresh_prefixes().await;
                    self.reach.refresh_addresses(&self.shared.udp, &mut self.node).await;
                    self.drain_outputs();
                    self.reach.refresh_gateway().await;
                }
                () = self.host.changed() => self.host.repair(&mut self.node, self.files.directory()).await,
                event = self.reach.next() => {
                    self.reach.handle_event(event, &self.shared, &mut self.node);
                    self.drain_outputs();
                }
                Some(Ok((results, request))) = rego.join_next() => {
                    self.run_job(Box::new(move |driver| driver.node.handle_rego(&request, results)));
                }
                outcome = self.pending.rotation_answer() => self.finish_rotation(outcome),
                verdict = self.services.next_verdict() => self.take_verdict(&verdict),
                _ = wall_clock.tick() => self.handle_wall_clock().await,
                () = beat(heartbeat) => self.notify_supervisor(Notifier::tick),
                () = timer.sleep_until(deadline) => self.drain_outputs(),
                request = signals.next() => match request {
                    SignalRequest::Stop => self.end(Shutdown::Down, None),
                    SignalRequest::Restart => self.end(Shutdown::Restart, None),
                    SignalRequest::Reload => self.reload.request(None),
                },
            }
            self.apply_changes().await;
            if let Some(request) = self.node.poll_rego() {
                rego.spawn(async { (crate::rego::evaluate(&request).await, request) });
            }
        }
    }

    /// Carries out the changes to the host that the last event has caused.
    async fn apply_changes(&mut self) {
        self.reach.drain_stun(&self.shared, &mut self.node);
        self.drain_outputs();
        self.run_reload().await;
        self.apply_host().await;
    }

    async fn apply_host(&mut self) {
        while let Some(output) = self.host.apply(&mut self.node, self.files.directory()).await {
            match output {
                HostOutput::ExitChanged => self.drain_outputs(),
                HostOutput::Readdressed => self.refresh_services(),
            }
        }
    }

    /// Reads the networks that this machine reaches without the mesh.
    pub(super) async fn refresh_prefixes(&mut self) {
        self.host.refresh_networks(&*self.underlay, &mut self.node, self.files.directory()).await;
    }

    /// Runs a call of the API.
    fn run_job(&mut self, job: Job) {
        self.node.handle_wall_clock(clock::unix_s(), clock::now());
        job(self);
        self.drain_outputs();
    }

    fn take_slow(&mut self, first: ToNode, more: &mut channel::Receiver<ToNode>) {
        let more = std::iter::from_fn(|| more.try_recv().ok()).take(SLOW_BATCH);
        for message in std::iter::once(first).chain(more) {
            match message {
                ToNode::Slow(input, remote) => self.node.handle_slow(input, remote, clock::now()),
                ToNode::Stun(from, bytes) => self.reach.handle_stun(from, &bytes, &self.shared),
                ToNode::TooLong(remote) => {
                    self.shared.too_long_reported.store(false, Relaxed);
                    self.node.handle_too_long(remote, clock::now());
                }
                ToNode::DeviceGone(port) => self.wires.handle_device_gone(port, &mut self.node),
                ToNode::Packet(position, packet) => self.node.handle_packet(position, packet, clock::now()),
            }
        }
        self.drain_outputs();
    }

    /// Lets the Node catch up if the machine was suspended.
    fn notice_suspension(&mut self) {
        if self.lifecycle.detect_suspension() {
            tracing::info!("the machine was suspended: replacing all sessions");
            self.node.handle_resume(clock::now());
            self.drain_outputs();
        }
    }

    /// Ends the main loop. `reply` is sent after the node has shut down.
    pub(super) fn end(&mut self, shutdown: Shutdown, reply: Option<ReplySender<()>>) {
        if shutdown != Shutdown::Restart {
            // While sessions exist, so that the names of guests disappear on other nodes.
            self.node.begin_close(clock::now());
            self.wires.close_all(&mut self.node);
        }
        self.drain_outputs();
        self.node.close(clock::now());
        self.drain_outputs();
        self.lifecycle.shut_down(shutdown, reply);
    }

    /// Stops the workers, which removes the interface. Then releases the state directory, or wipes it if the node
    /// leaves the network, and answers the caller.
    fn finish(self, worker_pool: WorkerPool) -> Result<()> {
        let worked = worker_pool.stop();
        self.lifecycle.finish(self.files)?;
        worked
    }

    pub(super) fn own(&self) -> Claims {
        self.node.claims().clone()
    }
}
