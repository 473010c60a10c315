//! The driver: connects the sans-IO Node with the parts that perform its I/O.
//!
//! ```text
//!              ┌─────────────────── control task ───────────────────┐
//!  commands ─▶ │  inputs ─▶ Driver ⇄ node::Node ─▶ files, host   │
//!              └─────▲───────────┬───────────────────────────┬──────┘
//!         slow input │           │ tables, packets           │ UDP
//!              ┌─────┴───────────▼──────────────┐            │
//!  device ───▶ │ worker threads: fast path      │ ─────UDP───┴────▶ peers
//!              └────────────────────────────────┘
//! ```
//!
//! A start takes three steps: [`Opened::open`], [`Opened::become_member`] and [`Driver::start`].
//! Each part owns its state in its own file; this file, `outputs`, `commands` and `views` only
//! route between them. [`crate::engine`] is its public interface.

mod commands;
mod components;
mod connectivity;
mod discovery;
pub(crate) mod enrol;
mod events;
mod files;
mod firewall;
mod guest_endpoints;
mod guest_leases;
mod http_proxy;
mod inputs;
mod lifecycle;
mod lookup;
mod offline;
mod outputs;
mod outside;
mod pace;
mod params;
mod ping;
mod progress;
mod prompter;
mod report;
mod requests;
mod reservations;
mod rotation;
mod services;
mod snapshots;
pub mod speedtest;
mod start;
pub(crate) mod state;
mod transaction;
mod upkeep;
mod views;
mod zone_watch;

pub use firewall::FirewallView;
pub use guest_endpoints::GuestEndpoints;
pub use http_proxy::save_proxy;
pub use inputs::Event;
pub use lifecycle::{Closed, Shutdown};
pub use lookup::Lookups;
pub(crate) use offline::{bound_audience, check_member_of, leave_offline};
pub use offline::{is_member, was_userspace};
pub use outside::OutsideView;
pub use ping::{Pings, Pong};
pub use progress::Progress;
pub use prompter::{Instruction, Prompter};
pub use report::{ConnectivityView, Report};
pub use rotation::Rotated;
pub use services::{Services, Withdrawn};
pub use snapshots::{Snapshots, ZONES_MAX};
pub(crate) use start::{Interface, Member, Opened};
pub use start::{Launch, StartParams};
pub use transaction::Effect;
pub use worker::guests::GuestState;
pub use worker::vwire_devices;
pub use zone_watch::ZoneWatch;

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};

use anyhow::Result;
use fastpath::Backlog;
use node::Node;
use platform::clock;
use platform::firewall::Needs;
use platform::host::Ending;
use platform::underlay::Underlay;
use tokio::sync::mpsc::channel;
use worker::guests::{GuestThread, Guests};
use worker::{RELEASED_MAX, Shared, ToNode, WorkerPool};

use self::discovery::Discovery;
use self::files::StateFiles;
use self::firewall::Firewall;
use self::inputs::{Input, InputKind, Inputs};
use self::lifecycle::Lifecycle;
use self::pace::Pace;
use self::rotation::KeyRotation;
use crate::dns::LOOKUPS_MAX;
use crate::host::{HostManager, HostOutput, HostParams, NameSources};
use crate::net::Network;
use crate::proxy::InternetGateway;
use crate::reach::nat64::Nat64Discovery;

/// A running node. [`run`](crate::engine::run) drives it, and commands act on its public parts in
/// between.
pub struct Driver {
    /// The state machine that makes every decision.
    pub(crate) node: Node,
    /// The services that this machine publishes.
    pub services: Services,
    /// Lookups of service names on other nodes.
    pub lookups: Lookups,
    /// Pings that wait for their answer.
    pub pings: Pings,
    requests: requests::Requests,
    /// The network's names, records and grants, for readers in other tasks.
    pub snapshots: Snapshots,
    rotation: KeyRotation,
    heartbeat: guest_leases::Heartbeat,
    files: StateFiles,
    /// The effect of the running command.
    effect: Option<Effect>,
    shared: Arc<Shared>,
    /// Started for the first guest with direct access to the internet.
    internet: Option<Arc<InternetGateway>>,
    underlay: Arc<dyn Underlay>,
    network: Network,
    host: HostManager,
    firewall: Firewall,
    connectivity: connectivity::Connectivity,
    discovery: Discovery,
    nat64: Nat64Discovery,
    settings: config::Settings,
    lifecycle: Lifecycle,
    pace: Pace,
    inputs: Inputs,
    events: VecDeque<Event>,
    /// Why the control loop must end.
    stop: Option<Shutdown>,
    /// `None` until the host is configured.
    threads: Option<(WorkerPool, GuestThread)>,
}

impl Driver {
    /// Configures the host, and starts to move packets.
    ///
    /// # Errors
    /// If the interface cannot be configured, or a thread or a file descriptor cannot be created.
    pub(crate) async fn start(member: Member) -> Result<Self> {
        let Member {
            ignored_name,
            directory,
            loaded,
            udp,
            interface,
            underlay,
            settings,
            host,
            ..
        } = member;
        let Interface {
            device,
            index: interface_index,
            network,
        } = interface;

        let guest_key = loaded.identity.guest_key();
        let offers = loaded.offers.clone();
        let network_name = loaded.network.name.to_string();
        let port = udp.port();
        let mut node = params::make_node(loaded, &settings, &network, udp.test_port());
        if let Some(wanted) = &ignored_name {
            start::check_name(node.membership().name(), wanted);
        }

        let (guests, guest_datagrams) = Guests::new(guest_key, node.drops());
        let (to_node, from_worker) = channel(Backlog::CAPACITY);
        let (to_worker, from_node) = mpsc::sync_channel(RELEASED_MAX);
        let (lookup, lookups) = channel(LOOKUPS_MAX);

        let connectivity =
            connectivity::Connectivity::start(&settings, underlay.clone(), device.name(), port);
        let snapshots = Snapshots::new(&node, lookup.clone());
        let names = NameSources {
            zone: snapshots.zone(),
            lookups: lookup,
            network: network.clone(),
        };

        let params = HostParams {
            network_name,
            offers,
            settings: &settings,
            interface_index,
            port,
            names,
        };
        let shared = Shared::new(
            node.snapshot(),
            node.drops(),
            udp,
            connectivity.sender(),
            guests.clone(),
            to_worker,
            &settings,
        )?;

        let files = StateFiles::new(directory);
        let owners = files.port_owners();
        let mut driver = Self {
            inputs: Inputs::new(from_worker, lookups, &*underlay)?,
            host: HostManager::new(host, node.membership().claims(), params),
            firewall: Firewall::default(),
            shared: Arc::new(shared),
            internet: None,
            services: Services::new(device.name(), network.clone(), snapshots.zone(), owners),
            lookups: Lookups::default(),
            pings: Pings::default(),
            requests: requests::Requests::default(),
            heartbeat: guest_leases::Heartbeat::default(),
            rotation: KeyRotation::new(&settings, underlay.clone()),
            discovery: Discovery::start(&settings, underlay.clone(), files.directory()),
            nat64: Nat64Discovery::start(underlay.clone(), device.name()),
            files,
            effect: None,
            lifecycle: Lifecycle::new(clock::now()),
            pace: Pace::new(clock::now()),
            events: VecDeque::new(),
            stop: None,
            threads: None,
            snapshots,
            underlay,
            network,
            connectivity,
            settings,
            node,
        };
        driver.set_up().await?;

        let places = driver.files.guest_places().to_vec();
        let shared = driver.shared.clone();
        let guest_thread =
            GuestThread::start(guests, guest_datagrams, places, move |remote, bytes| {
                shared.send(remote, bytes)
            })?;
        driver.threads = Some((
            WorkerPool::start(device, &driver.shared, &to_node, from_node)?,
            guest_thread,
        ));

        driver.start_services();
        driver.protect_host().await;
        tracing::info!(interface = %driver.host.name(), "up");
        Ok(driver)
    }

    fn start_services(&mut self) {
        let addresses = self.host.own_ips();
        self.services
            .start(&mut self.node, addresses, &self.settings);
    }

    /// Restores anything that changed before we subscribed to changes, and starts the firewall.
    async fn protect_host(&mut self) {
        self.host
            .repair(&mut self.node, self.files.directory())
            .await;
        if self.host.index() != 0 {
            self.firewall.start(self.firewall_needs()).await;
        }
    }

    /// Configures the machine, and tells the Node how it is connected.
    async fn set_up(&mut self) -> Result<()> {
        if let Some(name) = state::load_common_name(self.files.directory()) {
            self.node.membership_mut().set_common_name(name);
        }
        self.services.expect(&self.node, &self.settings.service);
        self.host
            .start(&*self.underlay, &mut self.node, self.files.directory())
            .await?;
        self.set_guests(&self.node.naming().hosted_guests());
        self.connectivity.refresh_uplinks(&mut self.node).await;
        self.discovery
            .refresh_links(self.connectivity.uplinks())
            .await;
        self.connectivity
            .refresh_addresses(&self.shared.udp, &mut self.node)
            .await;
        self.apply_host().await;
        self.node
            .peering_mut()
            .handle_carriers(self.discovery.carriers(), clock::now());
        self.connectivity.refresh_gateway().await;
        self.configure_streams().await;
        Ok(())
    }

    async fn configure_streams(&mut self) {
        let settings = &self.settings.stream;
        let proxy = http_proxy::select(settings, self.files.directory());
        self.connectivity
            .configure_streams(settings, proxy, self.shared.udp.port())
            .await;
        self.node
            .peering_mut()
            .handle_stream_port(self.connectivity.stream_port(), clock::now());
    }

    /// Waits for the next input. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> Input {
        let deadline = self.deadline();
        Input(tokio::select! {
            input = self.inputs.next(deadline) => input,
            event = self.discovery.next() => InputKind::Discovery(event),
            event = self.connectivity.next() => event.into(),
            () = self.nat64.changed() => InputKind::Network,
            () = self.host.changed() => InputKind::Host,
            () = self.firewall.changed() => InputKind::Firewall,
            answer = self.rotation.next_answer() => InputKind::Rotation(Box::new(answer)),
            event = self.services.next() => InputKind::Service(event),
            () = self.heartbeat.due() => InputKind::Heartbeat,
        })
    }

    /// Passes an input to the part that it belongs to.
    pub(crate) async fn handle(&mut self, Input(input): Input) {
        if !input.is_routine() {
            self.pace.note_input(clock::now());
        }
        let node = &mut self.node;
        match input {
            InputKind::Worker(Some(message)) => self.handle_worker_messages(message),
            // The workers have ended, so the interface is gone.
            InputKind::Worker(None) => self.stop(Shutdown::Down),
            InputKind::DnsLookup(request) => self.lookups.handle_query(node, request),
            InputKind::Discovery(event) => self.discovery.handle_event(event, node),
            InputKind::Connectivity(event) => {
                self.connectivity.handle_event(event, &self.shared, node)
            }
            InputKind::Network => {
                // Packets may be leaving through an excluded interface, so this comes first.
                self.connectivity.refresh_uplinks(node).await;
                self.drain_outputs();

                let node = &mut self.node;
                self.nat64.handle_network_change();
                self.discovery
                    .resolve_names(node, &self.host, &self.settings, true);
                self.discovery
                    .refresh_links(self.connectivity.uplinks())
                    .await;

                self.host
                    .refresh_networks(&*self.underlay, node, self.files.directory())
                    .await;

                self.connectivity
                    .refresh_addresses(&self.shared.udp, node)
                    .await;
                self.drain_outputs();
                self.connectivity.refresh_gateway().await;
            }
            InputKind::Host => self.host.repair(node, self.files.directory()).await,
            InputKind::Rotation(answer) => {
                self.rotation
                    .handle_answer(node, self.files.directory(), *answer)
            }
            InputKind::Service(event) => self.services.handle_event(node, event),
            InputKind::Heartbeat => self.heartbeat.beat(node),
            // These only wake the control loop, which does their work after every input.
            InputKind::Firewall | InputKind::Deadline => {}
        }
    }

    fn handle_worker_messages(&mut self, first: ToNode) {
        for message in self.inputs.worker_batch(first) {
            match message {
                ToNode::Slow(input, remote) => {
                    self.shared.backlog.leave(&input);
                    let now = clock::now();
                    self.connectivity
                        .first_contacts
                        .handle_received(remote, now);
                    self.node.handle_slow(input, remote, now);
                }
                ToNode::Stun(from, bytes) => {
                    self.connectivity.handle_stun(from, &bytes, &self.shared)
                }
                ToNode::Dht(from, bytes) => self.discovery.handle_dht_response(from, &bytes),
                ToNode::TooLong(remote) => {
                    self.shared.too_long_reported.store(false, Relaxed);
                    self.node
                        .peering_mut()
                        .handle_too_long(remote, clock::now());
                }
                // This only wakes the control loop, which polls the Node.
                ToNode::Traffic => {}
                ToNode::DeviceGone(port) => self.events.push_back(Event::DeviceGone(port)),
                ToNode::Broadcast(packet) => self.node.handle_broadcast(packet, clock::now()),
                ToNode::Packet(position, packet) => {
                    self.pace.note_input(clock::now());
                    self.node.handle_packet(position, packet, clock::now())
                }
            }
        }
    }

    /// Prepares for a command, which may sign something and then call [`Self::save`].
    pub(crate) fn begin_command(&mut self) {
        self.pace.note_input(clock::now());
        self.read_wall_clock();
    }

    /// Gives the Node the wall-clock time.
    fn read_wall_clock(&mut self) {
        self.node.handle_wall_clock(clock::unix_s(), clock::now());
    }

    /// Carries out everything that the last input or command has caused, including changes to the
    /// host.
    pub(crate) async fn apply_changes(&mut self) {
        self.keep_up().await;
        self.connectivity.drain_stun(&self.shared, &mut self.node);
        self.apply_host().await;
        if self
            .firewall
            .refresh(self.firewall_needs(), &self.host, &mut self.node)
        {
            self.apply_host().await;
        }
        if self.lifecycle.becomes_ready(&self.node) {
            self.events.push_back(Event::Ready);
            self.rotation.resume(&self.node, self.files.directory());
        }
    }

    async fn apply_host(&mut self) {
        loop {
            self.services
                .handle_bridges(&mut self.node, self.host.bridges());
            self.drain_outputs();
            self.host
                .handle_service_redirects(self.services.proxy().redirects());
            self.host
                .handle_closed_bridges(self.firewall.closed_bridges());
            self.host
                .handle_servers(self.services.server_ports(), self.services.closed_ports());
            self.files.save_port_owners(self.services.owners());
            match self
                .host
                .apply(&mut self.node, self.files.directory())
                .await
            {
                Some(HostOutput::Readdressed) => self
                    .services
                    .handle_addresses(&mut self.node, self.host.own_ips()),
                Some(HostOutput::ExitChanged) => {}
                None => break,
            }
        }
        self.snapshots.serve_new_zone();
        self.services.set_can_redirect(self.host.redirects_ports());
        self.services
            .handle_closed_ports(&mut self.node, self.host.closed_ports());
    }

    fn firewall_needs(&self) -> Needs {
        let url_port = self
            .settings
            .stream
            .served_url()
            .map(|url| url.server().port);
        // Behind a web server, our own port may stay closed.
        let stream_port = self
            .connectivity
            .stream_port()
            .filter(|port| url_port.is_none_or(|public| public == *port));
        self.host
            .firewall_needs(self.shared.udp.port(), stream_port)
    }

    /// The next event. Take all of them after [`Driver::apply_changes`].
    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Ends the control loop after the current input.
    pub fn stop(&mut self, shutdown: Shutdown) {
        self.stop = Some(shutdown);
    }

    /// Whether the loop must end at once. With new keys, it first carries out the last outputs,
    /// which revoke the old ones.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.is_some()
    }

    /// Why the node cannot continue: it was stopped, or it has new keys.
    pub(crate) fn ending(&self) -> Option<Shutdown> {
        self.stop
            .or(self.rotation.is_agreed().then_some(Shutdown::NewKeys))
    }

    /// Notifies the peers, and undoes the changes to the machine, except for those that must
    /// outlast a restart.
    pub async fn close(mut self, shutdown: Shutdown) -> Closed {
        if let Network::Stack(stack) = &self.network {
            stack.close().await;
        }

        if shutdown != Shutdown::Restart {
            // Do this while sessions still exist, so that the names of guests disappear on other
            // nodes.
            self.node.begin_close(clock::now());
        }
        self.drain_outputs();
        self.node.close(clock::now());
        self.apply_host().await;

        self.connectivity.close().await;
        let ending = match shutdown {
            Shutdown::Restart | Shutdown::NewKeys => Ending::Restart,
            Shutdown::Down => Ending::Stop,
            Shutdown::Leave => Ending::Release,
        };
        self.host.stop(ending, self.files.directory()).await;
        if shutdown == Shutdown::Leave {
            self.host.leave(self.files.directory()).await;
        }

        self.files.save_guest_places(
            self.shared.guests.places(),
            &self.node.naming().hosted_guests(),
        );
        Closed {
            shutdown,
            files: self.files,
            threads: self.threads,
        }
    }
}
