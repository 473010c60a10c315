//! The driver: connects the sans-IO Node with the parts that perform its I/O.
//!
//! ```text
//!              ┌─────────────────── control task ───────────────────┐
//!  commands ─▶ │  inputs ─▶ Driver ⇄ overlay::Node ─▶ files, host   │
//!              └─────▲───────────┬───────────────────────────┬──────┘
//!         slow input │           │ tables, packets           │ UDP
//!              ┌─────┴───────────▼──────────────┐            │
//!  device ───▶ │ worker threads: fast path      │ ─────UDP───┴────▶ peers
//!              └────────────────────────────────┘
//! ```
//!
//! A start takes three steps: [`Opened::open`], [`Opened::become_member`] and [`Driver::start`]. Each part owns its
//! state in its own file; this file only routes between them. [`crate::engine`] is its public interface.

mod discovery;
pub(crate) mod enrol;
mod events;
mod files;
mod firewall;
mod guest_leases;
mod http_proxy;
mod inputs;
mod lifecycle;
mod lookup;
mod offline;
mod params;
mod ping;
mod progress;
mod reachability;
mod report;
mod reservations;
mod rotation;
mod services;
mod snapshots;
pub mod speedtest;
mod start;
pub(crate) mod state;
mod zone_watch;

pub use crate::guests::GuestState;
pub use crate::worker::vwire_devices;
pub use firewall::FirewallView;
pub use http_proxy::save_proxy;
pub use inputs::Event;
pub use lifecycle::{Closed, Shutdown};
pub use lookup::Lookups;
pub use offline::{check_member_of, is_member, leave_offline, was_userspace};
pub use ping::{Pings, Pong};
pub use progress::Progress;
pub use report::{Reachability, Report};
pub use reservations::is_read_by_node;
pub use rotation::Rotated;
pub use services::{Services, Withdrawn};
pub use snapshots::{Snapshots, ZONES_MAX};
pub(crate) use start::ExpiredInvite;
pub use start::{Interface, Launch, Member, Opened, StartParams};
pub use zone_watch::ZoneWatch;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};

use anyhow::Result;
use overlay::state::StateFile;
use overlay::{HostedGuests, InviteRequest, Node, Output, SocketId, View};
use platform::clock;
use platform::device::Device;
use platform::firewall::Needs;
use platform::underlay::Underlay;
use problem::Problem;
use tokio::sync::mpsc::channel;
use wire::Invite;

use self::discovery::Discovery;
use self::files::StateFiles;
use self::firewall::Firewall;
use self::inputs::{Input, InputKind, Inputs};
use self::lifecycle::Lifecycle;
use self::rotation::KeyRotation;
use crate::dial::Dialer;
use crate::dns::{DnsView, LOOKUPS_MAX};
use crate::error::{CallError, CallErrorKind, Pending};
use crate::guests::{GuestThread, Guests};
use crate::host::{HostManager, HostOutput, HostParams, NameSources, consent};
use crate::net::Network;
use crate::reach::nat64::Nat64Discovery;
use crate::store::StateDirectory;
use crate::worker::vwire_devices::InternetAccess;
use crate::worker::{RELEASED_MAX, SLOW_MAX, Shared, ToNode, ToWorker, WorkerPool};

/// A running node. [`run`](crate::engine::run) drives it, and commands act on its public parts in between.
pub struct Driver {
    /// The state machine that makes every decision.
    pub node: Node,
    /// The services that this machine publishes.
    pub services: Services,
    /// Lookups of service names on other nodes.
    pub lookups: Lookups,
    /// Pings that wait for their answer.
    pub pings: Pings,
    /// The network's names, records and grants, for readers in other tasks.
    pub snapshots: Snapshots,
    rotation: KeyRotation,
    heartbeat: guest_leases::Heartbeat,
    files: StateFiles,
    shared: Arc<Shared>,
    underlay: Arc<dyn Underlay>,
    network: Network,
    host: HostManager,
    firewall: Firewall,
    reach: reachability::Reachability,
    discovery: Discovery,
    nat64: Nat64Discovery,
    settings: config::Settings,
    lifecycle: Lifecycle,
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
    pub(crate) async fn start<D: Device>(member: Member<D>) -> Result<Self> {
        let Member { directory, loaded, udp, interface, underlay, settings, host, .. } = member;
        let Interface { device, index: interface_index, network } = interface;
        let guest_key = loaded.identity.guest_key();
        let offers = loaded.offers.clone();
        let network_name = loaded.network.name.to_string();
        let port = udp.port();
        let mut node = params::make_node(loaded, &settings, &network, udp.test_port());
        let (guests, guest_datagrams) = Guests::new(guest_key, node.drops());
        let (to_node, from_worker) = channel(SLOW_MAX);
        let (to_worker, from_node) = mpsc::sync_channel(RELEASED_MAX);
        let (lookup, lookups) = channel(LOOKUPS_MAX);
        let reach = reachability::Reachability::start(&settings, underlay.clone(), device.name(), port);
        let snapshots = Snapshots::new(&node, lookup.clone());
        let names = NameSources { zone: snapshots.zone(), lookups: lookup, network: network.clone() };
        let params = HostParams { network_name, offers, settings: &settings, interface_index, port, names };
        let shared = Shared::new(&mut node, udp, reach.sender(), guests.clone(), to_worker, &settings)?;
        let mut driver = Self {
            inputs: Inputs::new(from_worker, lookups, &*underlay)?,
            host: HostManager::new(host, node.claims(), params),
            firewall: Firewall::default(),
            shared: Arc::new(shared),
            services: Services::new(device.name(), network.clone(), snapshots.zone()),
            lookups: Lookups::default(),
            pings: Pings::default(),
            heartbeat: guest_leases::Heartbeat::default(),
            rotation: KeyRotation::new(&settings, underlay.clone()),
            discovery: Discovery::start(&settings, underlay.clone(), &directory),
            nat64: Nat64Discovery::start(underlay.clone(), device.name()),
            files: StateFiles::new(directory),
            lifecycle: Lifecycle::new(clock::now()),
            events: VecDeque::new(),
            stop: None,
            threads: None,
            snapshots,
            underlay,
            network,
            reach,
            settings,
            node,
        };
        driver.set_up().await?;
        let places = driver.files.guest_places().to_vec();
        let shared = driver.shared.clone();
        let guest_thread = GuestThread::start(guests, guest_datagrams, places, move |remote, bytes| {
            shared.send(remote, bytes)
        })?;
        driver.threads =
            Some((WorkerPool::start(device, &driver.shared, &to_node, from_node)?, guest_thread));
        driver.services.start(&mut driver.node, driver.host.own_ips(), driver.settings.service.clone());
        // Restore anything that changed before we subscribed to changes.
        driver.host.repair(&mut driver.node, driver.files.directory()).await;
        if interface_index != 0 {
            driver.firewall.start(driver.firewall_needs()).await;
        }
        tracing::info!(interface = %driver.host.name(), "up");
        Ok(driver)
    }

    /// Configures the machine, and tells the Node how it is connected.
    async fn set_up(&mut self) -> Result<()> {
        self.host.start(&*self.underlay, &mut self.node, self.files.directory()).await?;
        self.set_guests(&self.node.naming().hosted_guests());
        self.discovery.refresh_links().await;
        self.reach.refresh_addresses(&self.shared.udp, &mut self.node).await;
        self.apply_host().await;
        self.node.peering_mut().handle_carriers(self.discovery.carriers(), clock::now());
        self.reach.refresh_gateway().await;
        self.configure_streams().await;
        Ok(())
    }

    async fn configure_streams(&mut self) {
        let settings = &self.settings.stream;
        let proxy = http_proxy::select(settings, self.files.directory());
        self.reach.configure_streams(settings, proxy, self.shared.udp.port()).await;
        self.node.peering_mut().handle_stream_port(self.reach.stream_port(), clock::now());
    }

    /// Waits for the next input. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> Input {
        Input(tokio::select! {
            input = self.inputs.next(self.lifecycle.deadline()) => input,
            event = self.discovery.next() => InputKind::Discovery(event),
            event = self.reach.next() => InputKind::Reachability(event),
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
        let node = &mut self.node;
        match input {
            InputKind::Worker(Some(message)) => self.handle_worker_messages(message),
            InputKind::Worker(None) => self.stop(Shutdown::Down),
            InputKind::DnsLookup(request) => self.lookups.handle_query(node, request),
            InputKind::Discovery(event) => self.discovery.handle_event(event, node, self.files.directory()),
            InputKind::Reachability(event) => self.reach.handle_event(event, &self.shared, node),
            InputKind::Network => {
                self.nat64.handle_network_change();
                self.discovery.resolve_names(node, &self.host, &self.settings, true);
                self.discovery.refresh_links().await;
                self.host.refresh_networks(&*self.underlay, node, self.files.directory()).await;
                self.reach.refresh_addresses(&self.shared.udp, node).await;
                self.drain_outputs();
                self.reach.refresh_gateway().await;
            }
            InputKind::Host => self.host.repair(node, self.files.directory()).await,
            InputKind::Rotation(answer) => self.rotation.handle_answer(node, self.files.directory(), *answer),
            InputKind::Service(event) => self.services.handle_event(node, event),
            InputKind::Heartbeat => self.heartbeat.beat(node),
            InputKind::WallClock => self.handle_wall_clock().await,
            InputKind::Firewall | InputKind::Deadline => {}
        }
    }

    fn handle_worker_messages(&mut self, first: ToNode) {
        for message in self.inputs.worker_batch(first) {
            match message {
                ToNode::Slow(input, remote) => self.node.handle_slow(input, remote, clock::now()),
                ToNode::Stun(from, bytes) => self.reach.handle_stun(from, &bytes, &self.shared),
                ToNode::TooLong(remote) => {
                    self.shared.too_long_reported.store(false, Relaxed);
                    self.node.peering_mut().handle_too_long(remote, clock::now());
                }
                ToNode::DeviceGone(port) => self.events.push_back(Event::DeviceGone(port)),
                ToNode::Broadcast(packet) => self.node.broadcast_mut().handle_broadcast(packet, clock::now()),
                ToNode::Packet(position, packet) => {
                    self.node.peering_mut().handle_packet(position, packet, clock::now())
                }
            }
        }
    }

    /// Runs the periodic tasks.
    async fn handle_wall_clock(&mut self) {
        self.read_wall_clock();
        if self.lifecycle.detect_suspension() {
            tracing::info!("the machine was suspended: replacing all sessions");
            self.node.peering_mut().handle_resume(clock::now());
            self.drain_outputs();
        }
        self.files.catch_up();
        self.discovery.resolve_names(&self.node, &self.host, &self.settings, false);
        self.services.retry(&mut self.node);
        self.files.save_guest_places(self.shared.guests.places(), &self.node.naming().hosted_guests());
        self.report_guest_sessions();
        self.host.refresh_exit_servers(&self.node);
        self.shared.udp.retry_segmentation();
        self.shared.set_public_addresses(self.node.peering().public_addresses(clock::now()));
        if self.host.polls_networks(&self.node) {
            self.host.refresh_networks(&*self.underlay, &mut self.node, self.files.directory()).await;
        }
    }

    /// Tells the Node which of its guests are connected.
    pub fn report_guest_sessions(&mut self) {
        let guests = &self.shared.guests;
        self.node
            .presence_mut()
            .handle_guest_sessions(|position| guests.state(position).last_handshake, clock::now());
    }

    /// Gives the Node the wall-clock time. Call it before a command, which may sign something.
    pub(crate) fn read_wall_clock(&mut self) {
        self.node.clock_mut().handle_wall_clock(clock::unix_s(), clock::now());
    }

    /// Carries out everything that the last input or command has caused, including changes to the host.
    pub(crate) async fn apply_changes(&mut self) {
        self.reach.drain_stun(&self.shared, &mut self.node);
        self.apply_host().await;
        if self.firewall.refresh(self.firewall_needs(), &self.host, &mut self.node) {
            self.apply_host().await;
        }
        if self.lifecycle.becomes_ready(&self.node) {
            self.events.push_back(Event::Ready);
            self.rotation.resume(&self.node, self.files.directory());
        }
    }

    async fn apply_host(&mut self) {
        loop {
            self.drain_outputs();
            self.host.handle_service_redirects(self.services.proxy().redirects());
            match self.host.apply(&mut self.node, self.files.directory()).await {
                Some(HostOutput::Readdressed) => {
                    self.services.handle_addresses(&mut self.node, self.host.own_ips())
                }
                Some(HostOutput::ExitChanged) => {}
                None => break,
            }
        }
        self.services.set_can_redirect(self.host.redirects_ports());
    }

    fn dial(&self, to: overlay::StreamAddress) {
        let needs_mesh = |name: &str| {
            self.host.resolves_through_mesh(name, &self.node)
                && !discovery::is_mesh_name(name, &self.settings, &self.node)
        };
        self.reach.dial(to, &self.node, needs_mesh);
    }

    fn firewall_needs(&self) -> Needs {
        let url_port = self.settings.stream.served_url().map(|url| url.server().port);
        // Behind a web server, our own port may stay closed.
        let stream_port =
            self.reach.stream_port().filter(|port| url_port.is_none_or(|public| public == *port));
        self.host.firewall_needs(self.shared.udp.port(), stream_port)
    }

    /// The next event. Take all of them after [`Driver::apply_changes`].
    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Ends the control loop after the current input.
    pub fn stop(&mut self, shutdown: Shutdown) {
        self.stop = Some(shutdown);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.is_some()
    }

    /// Why the node cannot continue.
    pub(crate) fn ending(&self) -> Option<Shutdown> {
        self.stop.or(self.rotation.is_agreed().then_some(Shutdown::NewKeys))
    }

    /// The configuration that was applied last.
    #[must_use]
    pub fn settings(&self) -> &config::Settings {
        &self.settings
    }

    /// How programs on this machine reach the mesh.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Whether the node has its own TCP/IP stack instead of an interface on the machine.
    #[must_use]
    pub fn is_userspace(&self) -> bool {
        self.network.is_userspace()
    }

    /// Resolves the network's names, and connects to them.
    #[must_use]
    pub fn dialer(&self) -> Dialer {
        self.host.dialer()
    }

    /// Status information that the Node does not track.
    #[must_use]
    pub fn report(&self) -> Report {
        Report::new(&self.host, &self.reach, self.discovery.dht_view(&self.node), &self.shared)
    }

    /// The state of the machine's firewall; `None` if the node has no interface on the machine.
    #[must_use]
    pub fn firewall(&self) -> Option<FirewallView> {
        let has_url = self.settings.stream.served_url().is_some();
        self.firewall.view(&self.node, has_url || !self.settings.addresses.advertise.is_empty())
    }

    /// All problems, the worst first. `view` is the Node's.
    #[must_use]
    pub fn problems(&self, view: &View) -> Vec<Problem> {
        let mut problems = self.firewall().map(|firewall| firewall.problems).unwrap_or_default();
        problems.extend(view.problems.iter().cloned());

        problems.extend(self.files.problem());
        problems.extend(self.discovery.dht_problem(view));
        problems.extend(self.reach.stream_problems(&self.node));
        problems.extend(self.reach.uplink_problems());
        problems.extend(self.host.problems());
        problems.extend(self.node.certificates().certificate_problems(clock::now()));

        // Only the first few are shown, and many services may fail at once.
        problems.extend(self.services.problems());
        problems
    }

    /// The tunnel of the guest at this position.
    #[must_use]
    pub fn guest_state(&self, position: u32) -> GuestState {
        self.shared.guests.state(position)
    }

    /// The devices of virtual wires, which the workers read and write beside the mesh interface.
    #[must_use]
    pub fn vwire_devices(&self) -> Arc<vwire_devices::Devices> {
        self.shared.devices.clone()
    }

    /// Prepares for the guests of wires, each given by an address. The workers get the access from their devices.
    pub fn set_internet_access(&mut self, guests: &[(IpAddr, InternetAccess)]) {
        if guests.iter().any(|(_, access)| *access == InternetAccess::Direct) {
            self.shared.open_internet(self.host.index(), self.snapshots.zone());
            self.shared.set_public_addresses(self.node.peering().public_addresses(clock::now()));
        }
        let denied = guests.iter().filter(|(_, access)| *access == InternetAccess::Denied);
        self.host.keep_dns_from_internet(denied.map(|(address, _)| *address).collect());
    }

    /// Notifies the peers, and undoes the changes to the machine, except for those that must outlast a restart.
    pub async fn close(mut self, shutdown: Shutdown) -> Closed {
        if let Network::Stack(stack) = &self.network {
            stack.close().await;
        }
        if shutdown != Shutdown::Restart {
            // Do this while sessions still exist, so that the names of guests disappear on other nodes.
            self.node.begin_close(clock::now());
        }
        self.drain_outputs();
        self.node.close(clock::now());
        self.apply_host().await;
        self.reach.close().await;
        self.host
            .stop(matches!(shutdown, Shutdown::Restart | Shutdown::NewKeys), self.files.directory())
            .await;
        if shutdown == Shutdown::Leave {
            self.host.leave(self.files.directory()).await;
        }
        self.files.save_guest_places(self.shared.guests.places(), &self.node.naming().hosted_guests());
        Closed { shutdown, files: self.files, threads: self.threads }
    }

    /// Carries out the Node's outputs until it waits. State is written before the next output is taken, so later outputs
    /// may rely on it.
    pub(crate) fn drain_outputs(&mut self) {
        let mut has_packets = false;
        loop {
            match self.node.poll_output(clock::now()) {
                Output::Transmit { remote, bytes, ttl } => self.shared.send_with_ttl(remote, &bytes, ttl),
                Output::TransmitWhole { remote, bytes, node, token } => {
                    if !self.shared.send_whole(remote, &bytes) {
                        self.node.peering_mut().handle_refused(node, token, clock::now());
                    }
                }
                Output::InterfaceMtu(mtu) => self.host.handle_path_mtu(mtu),
                Output::Beacon(bytes) => self.discovery.beacon(&bytes),
                Output::Dht(request) => self.discovery.ask_dht(request),
                Output::Dial(to) => self.dial(to),
                Output::CloseStream(number) => self.reach.close_stream(number),
                Output::OpenSockets { first, count } => {
                    sockets(first, count).for_each(|id| self.shared.open_spare(id))
                }
                Output::CloseSockets { first, count } => {
                    sockets(first, count).for_each(|id| self.shared.udp.close_spare(id))
                }
                Output::Publish(tables) => {
                    self.shared.tables.store(tables);
                    self.events.push_back(Event::Tables);
                    self.host.handle_new_names();
                    self.snapshots.publish_grants(&self.node);
                }
                Output::Release(packets) => {
                    packets.into_iter().for_each(|packet| self.shared.queue(ToWorker::Released(packet)));
                    has_packets = true;
                }
                Output::Broadcast { packet, peers } => {
                    self.shared.queue(ToWorker::Broadcast(packet, peers));
                    has_packets = true;
                }
                Output::Unreachable { packet, reason } => {
                    self.shared.queue(ToWorker::Unreachable(packet, reason));
                    has_packets = true;
                }
                Output::Persist { file, bytes, ticket } => {
                    let is_written = self.files.write(file, &bytes);
                    self.node.handle_persisted(ticket, is_written, clock::now());
                    if file == StateFile::Certificates {
                        self.snapshots.certificates.send_replace(());
                    }
                }
                Output::PingDone { ticket, outcome } => self.pings.handle_done(&self.node, ticket, outcome),
                Output::Addresses(addresses) => {
                    tracing::info!(?addresses, "an admin has changed this machine's mesh addresses");
                    self.host.handle_new_addresses();
                }
                Output::Guests(hosted) => self.set_guests(&hosted),
                Output::Routes(routes) => self.set_routes(routes),
                Output::Zone(zone) => {
                    self.snapshots.publish_zone(zone);
                    self.host.handle_new_names();
                    self.snapshots.publish_grants(&self.node);
                }
                Output::AppRecords(records) => self.set_app_records(records),
                Output::Found { name, zone } => self.lookups.handle_found(&name, zone.as_ref()),
                Output::Event(event) => self.handle_node_event(event),
                Output::Wait(deadline, _) => break self.lifecycle.set_deadline(deadline),
            }
        }
        if has_packets {
            self.shared.wake_first();
        }
    }

    fn handle_node_event(&mut self, event: overlay::Event) {
        // New keys always revoke the old ones, so the user need not act. A failed rotation logs its own error.
        if self.rotation.is_idle() || !matches!(event, overlay::Event::SelfRevoked) {
            events::log(&event);
        }
        if let overlay::Event::Certified(name) = &event {
            self.services.handle_certificate(&mut self.node, name);
        }
        // After a hole punch, one of many small sockets may carry all packets of a peer.
        if let overlay::Event::Moved(_, _, overlay::Remote::Udp { socket, .. }) = &event {
            self.shared.udp.enlarge_spare(*socket);
        }
        self.events.push_back(Event::Node(event));
    }

    fn set_routes(&mut self, routes: overlay::HostRoutes) {
        self.services.handle_served_routes(&routes.served);
        self.host.handle_routes(routes);
    }

    /// The first uplink that cannot be combined, if there is one.
    #[must_use]
    pub fn uplink_problem(&self) -> Option<Problem> {
        self.reach.uplink_problems().next()
    }

    /// Opens and closes the tunnels of guests, and permits their DNS queries for names outside the mesh.
    pub(super) fn set_guests(&mut self, hosted: &HostedGuests) {
        let mut tunnels = hosted.clone();
        tunnels.retain(|_, guest| !guest.is_transient);
        self.shared.guests.set(&tunnels);
        self.services.handle_guests(&mut self.node, hosted);
        self.host.refresh_dns_clients(&self.node);
    }

    fn set_app_records(&mut self, records: Arc<overlay::AppRecords>) {
        let own = self.node.claims().node;
        self.node.naming_mut().handle_reserved_names(reservations::requests(&records));
        self.node.naming_mut().handle_silent_hosts(guest_leases::silent_hosts(&records, own));
        self.heartbeat.handle_records(&records, own);
        self.snapshots.publish_app_records(records);
    }

    /// Replaces the names that only this machine's replicas see.
    pub fn set_dns_view(&self, names: DnsView) {
        self.host.set_dns_view(names);
    }

    /// Carries out the outputs of a command, and reports whether its changes are on the disk.
    ///
    /// # Errors
    /// If a state file cannot be written. The command has taken effect anyway, and the node retries the write.
    pub fn save(&mut self) -> Result<(), CallError> {
        self.write_outputs().map_err(|failure| {
            let message =
                format!("done, but not saved yet, so a reboot may undo it: {failure}; the node retries every few seconds");
            CallError::new(CallErrorKind::Internal, message)
        })
    }

    fn write_outputs(&mut self) -> Result<(), String> {
        self.files.clear_failure();
        self.drain_outputs();
        self.files.take_failure().map_or(Ok(()), Err)
    }

    /// Creates an invite. The caller receives it only after it has been saved.
    ///
    /// # Errors
    /// If this node may not invite on these terms, or cannot save the invite.
    pub fn invite(&mut self, request: &InviteRequest) -> Result<Invite, CallError> {
        let invite = self.node.invite(request, clock::now())?;
        if let Err(failure) = self.write_outputs() {
            self.node.forget_invite(&invite.id);
            let message = format!("cannot save the invite: {failure}");
            return Err(CallError::new(CallErrorKind::Internal, message));
        }
        Ok(invite)
    }

    /// Replaces this machine's keys. When that has succeeded, the node ends with [`Shutdown::NewKeys`].
    ///
    /// # Errors
    /// If an earlier request is unanswered, the invite is for another network, or the new keys cannot be saved.
    pub fn rotate_key(&mut self, invite: Option<Invite>) -> Result<Pending<Rotated>, CallError> {
        self.rotation.start(&mut self.node, self.files.directory(), invite)
    }

    /// Revokes this node. Then close it with [`Shutdown::Leave`].
    ///
    /// # Errors
    /// If the disk is read-only, or if only this machine holds the root key and `force` is not set.
    pub fn leave(&mut self, force: bool) -> Result<(), CallError> {
        // Leaving revokes this machine and opens the kill switch, so it must not begin if the keys cannot be erased.
        if platform::file::is_on_read_only_disk(self.files.directory().path()) {
            let message = "cannot erase this machine's keys, because the disk is read-only: repair it first";
            return Err(CallError::new(CallErrorKind::Precondition, message));
        }
        Ok(self.node.leave(force, clock::now())?)
    }

    /// Runs a command about subnet routes or exits.
    pub fn with_host<T>(
        &mut self,
        command: impl FnOnce(&mut HostManager, &mut Node, &StateDirectory) -> T,
    ) -> T {
        command(&mut self.host, &mut self.node, self.files.directory())
    }

    /// Applies a changed configuration without closing a session. Some keys take effect only at the next start.
    pub async fn reconfigure(&mut self, settings: config::Settings) {
        let changed = config::changes(&self.settings, &settings);
        let has = |table| changed.iter().any(|key| key.table == table);
        params::apply(&mut self.node, &settings);
        if has("addresses") || has("stream") {
            self.host.handle_underlay_settings(&settings);
        }
        if has("addresses") {
            self.discovery.forget_seeds();
            self.discovery.resolve_names(&self.node, &self.host, &settings, false);
            self.node.peering_mut().handle_carriers(self.discovery.carriers(), clock::now());
        }
        if has("addresses") || has("shaping") {
            self.reach.apply_settings(&settings);
            self.reach.refresh_addresses(&self.shared.udp, &mut self.node).await;
        }
        if has("dns") {
            self.node.certificates_mut().handle_suffix(&settings.dns.suffix, clock::now());
            self.services.refresh(&mut self.node);
            self.host.handle_dns_settings(&settings.dns, &self.node, self.files.directory()).await;
        }
        if has("routes") {
            self.host.handle_route_settings(&settings.routes);
            self.host.refresh_networks(&*self.underlay, &mut self.node, self.files.directory()).await;
        }
        if has("inbound") {
            self.node.access_mut().handle_exposure(consent::exposure(&settings.inbound));
        }
        if has("broadcast") {
            self.node
                .broadcast_mut()
                .handle_broadcast_consent(params::allows_broadcast(&settings, &self.network));
            self.host.handle_broadcast_settings(&settings.broadcast);
        }
        if has("service") {
            self.services.reconfigure(&mut self.node, settings.service.clone());
        }
        self.settings = settings;
        if has("stream") || self.reach.has_url_problem() {
            self.rotation.apply_settings(&self.settings);
            self.configure_streams().await;
        }
        self.apply_host().await;
    }
}

fn sockets(first: SocketId, count: u16) -> impl Iterator<Item = SocketId> {
    (first.0..first.0.saturating_add(count)).map(SocketId)
}
