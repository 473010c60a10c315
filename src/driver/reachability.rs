//! How this machine is reached from outside: port mapping, STUN and TCP streams.
//!
//! Each has its own module. This one passes their events to the Node, and collects what `netcheck` shows.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::Instant;

use overlay::fastpath::{Inbound, Opened, SlowInput, inbound};
use overlay::{DropReason, PortMappingView, Remote};
use wire::Candidate;

use super::diagnosis;
use super::driver::Driver;
use super::start::advertised;
use super::worker::ToWorker;
use crate::reach::port_mapping::{Event, GatewayLink, MappingOutcome, Params, PortMapping, Report};
use crate::reach::resolve::resolve;
use crate::reach::stun_client::{self, StunClient};
use crate::stream::{StreamEvent, StreamServer, Streams};
use platform::clock;
use platform::netlink::Netlink;

/// Resolved names of STUN servers that may wait for the control thread.
const RESOLVES_MAX: usize = 8;

/// The state of all three mechanisms.
pub(super) struct Reachability {
    mapping: Option<PortMapping>,
    mapping_view: PortMappingView,
    stun: StunClient,
    stun_at: Option<Instant>,
    resolved: (tokio::sync::mpsc::Sender<Resolved>, tokio::sync::mpsc::Receiver<Resolved>),
    streams: Option<Streams>,
    remotes: BTreeMap<u32, SocketAddr>,
}

/// The control thread's reachability state and its pending changes.
pub(super) struct ReachabilityState {
    /// Reachability information that the Node does not track, for reports.
    view: diagnosis::Reachability,
    /// Addresses from the configuration that others may dial.
    advertised: Vec<Candidate>,
    /// Addresses that the Node wants to dial over TCP.
    dials: Vec<SocketAddr>,
    /// Streams that the Node no longer needs.
    closed_streams: Vec<u32>,
}

impl ReachabilityState {
    pub(super) fn new(settings: &config::Settings) -> Self {
        Self {
            view: diagnosis::Reachability::default(),
            advertised: advertised(settings),
            dials: vec![],
            closed_streams: vec![],
        }
    }

    pub(super) fn view(&self) -> &diagnosis::Reachability {
        &self.view
    }

    pub(super) fn advertised(&self) -> &[Candidate] {
        &self.advertised
    }

    pub(super) fn apply_settings(&mut self, settings: &config::Settings) {
        self.advertised = advertised(settings);
    }

    /// Queues a stream for [`Driver::drain_reachability`] to open.
    pub(super) fn queue_dial(&mut self, address: SocketAddr) {
        self.dials.push(address);
    }

    /// Queues a stream for [`Driver::drain_reachability`] to close.
    pub(super) fn queue_close(&mut self, number: u32) {
        self.closed_streams.push(number);
    }
}

/// The name of a STUN server and its addresses.
type Resolved = (String, Vec<SocketAddr>);

/// An event of one of the mechanisms.
pub(super) enum ReachabilityEvent {
    /// An event of the port mapping.
    Mapping(Event),
    /// An event of a TCP stream.
    Stream(StreamEvent),
    /// The name of a STUN server was resolved.
    Resolved(Resolved),
    /// It is time to query a STUN server.
    StunIsDue,
}

impl Reachability {
    /// Starts the mechanisms that the configuration enables.
    pub(super) fn start(settings: &config::Settings, port: u16) -> Self {
        let stream = &settings.stream;
        let server = stream.enabled.then(|| StreamServer::on_port(stream.listen.unwrap_or(port), port));
        let mapping = settings.port_mapping.enabled.then(|| NonZeroU16::new(port)).flatten();
        Self {
            mapping: mapping.map(|port| PortMapping::start(Params::new(port))),
            mapping_view: if mapping.is_some() { PortMappingView::Asking } else { PortMappingView::Off },
            stun: StunClient::new(&settings.stun.servers, clock::now()),
            stun_at: None,
            resolved: tokio::sync::mpsc::channel(RESOLVES_MAX),
            streams: stream.enabled.then(|| Streams::new(server.flatten())),
            remotes: BTreeMap::new(),
        }
    }

    /// Sends datagrams over streams. `None` if streams are disabled.
    pub(super) fn sender(&self) -> Option<crate::stream::StreamSender> {
        self.streams.as_ref().map(Streams::sender)
    }

    pub(super) fn stream_port(&self) -> Option<u16> {
        self.streams.as_ref()?.port()
    }

    /// Waits for the next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> ReachabilityEvent {
        let stun_at = self.stun_at;
        let mapping = async {
            match &mut self.mapping {
                Some(mapping) => mapping.next_event().await,
                None => std::future::pending().await,
            }
        };
        let stream = async {
            match &mut self.streams {
                Some(streams) => streams.next_event().await,
                None => std::future::pending().await,
            }
        };
        let stun = async {
            match stun_at {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            event = mapping => ReachabilityEvent::Mapping(event),
            event = stream => ReachabilityEvent::Stream(event),
            Some(resolved) = self.resolved.1.recv() => ReachabilityEvent::Resolved(resolved),
            () = stun => ReachabilityEvent::StunIsDue,
        }
    }

    /// Releases the port mapping on the router.
    pub(super) async fn close(self) {
        if let Some(mapping) = self.mapping {
            mapping.close().await;
        }
    }

    /// Updates the router that is asked for a port mapping.
    pub(super) async fn refresh_gateway(&mut self, netlink: &Netlink) {
        self.stun.handle_network_change(clock::now());
        let Some(mapping) = &self.mapping else { return };
        let gateway = netlink.default_gateway().await.ok().flatten();
        mapping.set_network(gateway.map(|g| GatewayLink { gateway: g.gateway, local: g.local }));
    }

    fn take_mapping(&mut self, event: Event) -> Option<Vec<Candidate>> {
        match event {
            Event::Mapped(mapping) => {
                tracing::info!(external = %mapping.external, by = mapping.protocol.as_str(), "the router mapped a port");
                Some(Candidate::new(mapping.external).into_iter().collect())
            }
            Event::Lost => Some(vec![]),
            Event::State(report) => {
                self.mapping_view = view_of(&report);
                None
            }
        }
    }
}

fn view_of(report: &Report) -> PortMappingView {
    match &report.outcome {
        MappingOutcome::Asking => PortMappingView::Asking,
        MappingOutcome::Mapped(mapping) => {
            PortMappingView::Mapped { protocol: mapping.protocol.as_str(), external: mapping.external }
        }
        MappingOutcome::NoGateway | MappingOutcome::Failed { .. } => {
            PortMappingView::Failed { why: report.to_string() }
        }
    }
}

impl Driver {
    /// Handles an event.
    pub(super) fn handle_reachability(&mut self, reachability: &mut Reachability, event: ReachabilityEvent) {
        let now = clock::now();
        match event {
            ReachabilityEvent::Mapping(event) => {
                if let Some(external) = reachability.take_mapping(event) {
                    self.node.handle_port_mapping(external, now);
                }
            }
            ReachabilityEvent::Stream(StreamEvent::Opened { number, remote, dialled }) => {
                reachability.remotes.insert(number, remote);
                self.node.handle_stream_opened(number, remote, dialled, now);
            }
            ReachabilityEvent::Stream(StreamEvent::Datagram { number, bytes }) => {
                self.take_streamed(Remote::Stream(number), bytes);
            }
            ReachabilityEvent::Stream(StreamEvent::Closed { number, reason }) => {
                tracing::debug!(number, %reason, "a stream has ended");
                reachability.remotes.remove(&number);
                self.node.handle_stream_closed(number, now);
            }
            ReachabilityEvent::Resolved((name, addresses)) => {
                reachability.stun.handle_resolved(&name, &addresses, now)
            }
            ReachabilityEvent::StunIsDue => {}
        }
        self.drain_outputs();
    }

    /// Processes a datagram that arrived over TCP, as a worker does for UDP.
    fn take_streamed(&mut self, remote: Remote, mut bytes: Vec<u8>) {
        let tables = self.shared.tables.load_full();
        match inbound(&tables, &mut bytes, remote) {
            Inbound::Packet(opened, notice) => self.take_packet(Some((opened, bytes)), notice),
            Inbound::Fragment(packet, notice) => self.take_packet(packet, notice),
            Inbound::Slow(input, remote) => self.node.handle_slow(input, remote, clock::now()),
            Inbound::Forward(to, notice) => {
                self.shared.send(to, &bytes);
                if let Some(notice) = notice {
                    self.node.handle_slow(notice, remote, clock::now());
                }
            }
            Inbound::Answer(bytes) => self.shared.send(remote, &bytes),
            // Guests use only UDP.
            Inbound::WireGuard => self.shared.drops.count(DropReason::Guest),
            Inbound::Drop(reason) => self.shared.drops.count(reason),
        }
    }

    fn take_packet(&mut self, packet: Option<(Opened, Vec<u8>)>, notice: Option<(SlowInput, Remote)>) {
        if let Some((opened, bytes)) = packet {
            self.notify_worker(ToWorker::Received(opened, bytes));
            self.shared.wake_first();
        }
        if let Some((notice, remote)) = notice {
            self.node.handle_slow(notice, remote, clock::now());
        }
    }

    /// Handles a datagram that may be the answer of a STUN server.
    pub(super) fn take_stun(&mut self, reachability: &mut Reachability, from: SocketAddr, bytes: &[u8]) {
        if !reachability.stun.handle_datagram(from, bytes) {
            self.shared.drops.count(DropReason::Unknown);
        }
    }

    /// Dials and closes streams as the Node requested, and carries out the outputs of the STUN client.
    pub(super) fn drain_reachability(&mut self, reachability: &mut Reachability) {
        for address in std::mem::take(&mut self.reach.dials) {
            // If there are too many streams already, one of them may serve the same purpose.
            let _full = reachability.streams.as_ref().and_then(|streams| streams.dial(address));
        }
        for number in std::mem::take(&mut self.reach.closed_streams) {
            tracing::debug!(number, "closing an unused stream");
            reachability.remotes.remove(&number);
            reachability.streams.iter().for_each(|streams| streams.close(number));
        }
        let now = clock::now();
        loop {
            match reachability.stun.poll_output(now) {
                stun_client::Output::Resolve(name) => {
                    let to = reachability.resolved.0.clone();
                    tokio::spawn(async move {
                        let addresses = resolve(&name).await;
                        let _ended = to.send((name, addresses)).await;
                    });
                }
                stun_client::Output::Send { to, bytes } => self.shared.send(to.into(), &bytes),
                stun_client::Output::Observed { server, observed } => {
                    self.node.handle_observation(server, observed, now);
                }
                stun_client::Output::Silent { server, unresolved } => {
                    tracing::debug!(server, unresolved, "a STUN server does not answer");
                }
                stun_client::Output::Wait(at) => {
                    reachability.stun_at = at;
                    break;
                }
            }
        }
        self.drain_outputs();
        self.reach.view.port_mapping = reachability.mapping_view.clone();
        self.reach.view.streams.clone_from(&reachability.remotes);
    }
}
