//! How this machine is reached from outside: its own addresses, port mapping, STUN and TCP streams.
//!
//! Each mechanism has its own module. This one passes their events to the Node, and collects what
//! `netcheck` shows.

mod interfaces;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Instant;

use node::{DhtView, DropReason, Node, PortMappingView, Remote, StreamAddress};
use platform::clock;
use platform::underlay::Underlay;
use problem::Problem;
use tokio::task::JoinSet;
use wire::Candidate;
use worker::{Shared, StreamQueues};

use super::report;
use crate::reach::first_contact::FirstContacts;
use crate::reach::metered::MeteredInterfaces;
use crate::reach::port_mapping::{Event, GatewayLink, MappingOutcome, Params, PortMapping, Report};
use crate::reach::resolve::resolve;
use crate::reach::stun_client::{self, StunClient};
use crate::reach::uplinks::{Uplinks, Use};
use crate::stream::{Proxy, StreamEvent, StreamServer, Streams};
use crate::sync::or_pending;

/// The state of all mechanisms. Methods that take the Node may cause outputs, which the caller must
/// carry out.
pub(super) struct Connectivity {
    underlay: Arc<dyn Underlay>,
    /// Name of the mesh interface, whose addresses are no candidates.
    interface: String,
    /// Addresses from the configuration that others may dial.
    advertised: Vec<Candidate>,
    /// See [`Self::has_link`]; true as long as that is unknown.
    has_link: bool,
    /// The addresses of the machine's interfaces that others may learn.
    local: Vec<IpAddr>,
    /// The IPv4 router, and our address in its network.
    gateway: Option<GatewayLink>,
    /// Who began the exchange with each address.
    pub(super) first_contacts: FirstContacts,
    mapping: Option<PortMapping>,
    mapping_view: PortMappingView,
    /// A public address that differs from the mapping's, and has caused a renewal.
    contradicted_by: Option<IpAddr>,
    stun: StunClient,
    /// When the STUN client must be polled again.
    stun_at: Option<Instant>,
    /// Lookups of the names of STUN servers, at most one for each.
    resolving: JoinSet<Resolved>,
    streams: Option<Streams>,
    /// The remote addresses of the open streams, by stream number.
    stream_remotes: BTreeMap<u32, StreamAddress>,
    /// Why this machine's URL cannot work.
    url_problem: Option<Problem>,
    shaping: config::Shaping,
    uplink_settings: config::Uplinks,
    metered: MeteredInterfaces,
    uplinks: Arc<Uplinks>,
    /// The interfaces to combine that have no socket.
    missing_uplinks: Vec<String>,
}

/// The name of a STUN server and its addresses.
type Resolved = (String, Vec<SocketAddr>);

/// An event of one of the mechanisms.
pub(super) enum ConnectivityEvent {
    /// An event of the port mapping.
    Mapping(Event),
    /// An event of a TCP stream.
    Stream(StreamEvent),
    /// The name of a STUN server was resolved.
    Resolved(Resolved),
    /// The system reports other interfaces as metered.
    Metered,
}

impl Connectivity {
    /// Starts the mechanisms that the configuration enables, for the node's UDP `port`.
    pub(super) fn start(
        settings: &config::Settings,
        underlay: Arc<dyn Underlay>,
        interface: &str,
        port: u16,
    ) -> Self {
        let mapping = settings
            .port_mapping
            .enabled
            .then(|| NonZeroU16::new(port))
            .flatten();
        Self {
            underlay,
            interface: interface.to_owned(),
            advertised: advertised(settings),
            has_link: true,
            local: vec![],
            gateway: None,
            first_contacts: FirstContacts::default(),
            mapping: mapping.map(|port| PortMapping::start(Params::new(port))),
            mapping_view: if mapping.is_some() {
                PortMappingView::Asking
            } else {
                PortMappingView::Off
            },
            contradicted_by: None,
            stun: StunClient::new(&settings.stun.servers, clock::now()),
            stun_at: None,
            resolving: JoinSet::new(),
            streams: settings.stream.enabled.then(|| Streams::new(None)),
            url_problem: None,
            shaping: settings.shaping.clone(),
            uplink_settings: settings.uplinks.clone(),
            metered: MeteredInterfaces::default(),
            uplinks: Arc::default(),
            missing_uplinks: vec![],
            stream_remotes: BTreeMap::new(),
        }
    }

    /// Takes the advertised addresses and the uplinks of a new configuration.
    /// [`Self::refresh_addresses`] passes them to the Node.
    pub(super) fn apply_settings(&mut self, settings: &config::Settings) {
        self.advertised = advertised(settings);
        self.shaping = settings.shaping.clone();
        self.uplink_settings = settings.uplinks.clone();
    }

    /// Accepts and dials streams as the configuration says, for the node's UDP `port`. Open streams
    /// continue.
    pub(super) async fn configure_streams(
        &mut self,
        settings: &config::Stream,
        proxy: Option<Proxy>,
        port: u16,
    ) {
        let Some(streams) = &mut self.streams else {
            return;
        };
        streams.set_proxy(proxy);
        streams.stop_listening().await;
        let (server, problem) = StreamServer::configured(settings, port);
        streams.listen(server);
        problem
            .iter()
            .for_each(|problem| tracing::warn!("{problem}"));
        self.url_problem = problem;
    }

    /// Whether this machine's URL cannot work, for example because its port was in use.
    pub(super) fn has_url_problem(&self) -> bool {
        self.url_problem.is_some()
    }

    /// The problems with streams. A failed dial only matters while no peer is connected.
    pub(super) fn stream_problems(&self, node: &Node) -> impl Iterator<Item = Problem> {
        let error = self.streams.as_ref().and_then(Streams::dial_error);
        let failure = match error {
            Some(error) if node.peering().is_cut_off() && node.peering().is_isolated() => {
                Some(Problem::StreamFailed {
                    reason: error.to_string(),
                })
            }
            Some(_) | None => None,
        };
        failure.into_iter().chain(self.url_problem.clone())
    }

    /// The addresses from the configuration that others may dial.
    pub(super) fn advertised(&self) -> &[Candidate] {
        &self.advertised
    }

    /// The addresses of the machine's interfaces that others may learn.
    pub(super) fn local(&self) -> &[IpAddr] {
        &self.local
    }

    /// The IPv4 router, and our address in its network.
    pub(super) fn gateway(&self) -> Option<GatewayLink> {
        self.gateway
    }

    /// The state of the port mapping.
    pub(super) fn mapping(&self) -> &PortMappingView {
        &self.mapping_view
    }

    /// Whether an interface with a carrier has an address, or an address that nobody can dial has a
    /// route to the internet.
    pub(super) fn has_link(&self) -> bool {
        self.has_link
    }

    /// Whether streams are dialled through a proxy.
    pub(super) fn has_proxy(&self) -> bool {
        self.streams.as_ref().is_some_and(Streams::has_proxy)
    }

    /// When [`Self::drain_stun`] has work.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.stun_at
    }

    /// The state of all mechanisms, for reports.
    pub(super) fn view(&self, dht: DhtView) -> report::ConnectivityView {
        let streams = self.stream_remotes.clone();
        report::ConnectivityView {
            port_mapping: self.mapping_view.clone(),
            dht: Some(dht),
            streams,
            nat64: platform::nat64::prefix(),
        }
    }

    /// Sends datagrams over streams. `None` if streams are disabled.
    pub(super) fn sender(&self) -> Option<Arc<dyn StreamQueues>> {
        Some(self.streams.as_ref()?.sender())
    }

    /// The TCP port on which streams are accepted, if any.
    pub(super) fn stream_port(&self) -> Option<u16> {
        self.streams.as_ref()?.port()
    }

    /// The interfaces that may be used.
    pub(super) fn uplinks(&self) -> &Uplinks {
        &self.uplinks
    }

    /// Whether the Node may send to `remote`. The owner has chosen the interface of a combined
    /// uplink's socket, and a stream was checked when it was dialled.
    pub(super) fn allows(&self, remote: Remote) -> bool {
        match remote {
            Remote::Udp { socket, address } => socket.is_uplink() || self.uplinks.allows(address),
            Remote::Stream(_) | Remote::Circuit(_) => true,
        }
    }

    /// Updates the router that is asked for a port mapping.
    pub(super) async fn refresh_gateway(&mut self) {
        self.stun.handle_network_change(clock::now());
        let gateway = self.underlay.default_gateway().await.ok().flatten();
        let gateway = gateway.filter(|it| {
            matches!(
                self.uplinks.use_of(it.local.into()),
                Use::Full | Use::Backup
            )
        });
        self.gateway = gateway.map(|g| GatewayLink {
            gateway: g.gateway,
            local: g.local,
        });
        if let Some(mapping) = &self.mapping {
            mapping.set_network(self.gateway);
        }
    }

    /// Renews the mapping early if others see us at a new address. A router does not announce that.
    pub(super) fn check_mapping(&mut self, public: &[IpAddr]) {
        let (Some(mapping), PortMappingView::Mapped { external, .. }) =
            (&self.mapping, &self.mapping_view)
        else {
            return;
        };
        let mut seen = public.iter().copied();
        let other = seen.find(|ip| ip.is_ipv4() && *ip != external.ip());
        if std::mem::replace(&mut self.contradicted_by, other) != other && other.is_some() {
            mapping.set_network(self.gateway);
        }
    }

    /// Opens a stream that the Node has requested. `needs_mesh`: see [`Streams::dial_member`].
    pub(super) fn dial(&self, to: StreamAddress, node: &Node, needs_mesh: impl Fn(&str) -> bool) {
        let fallback = match &to {
            StreamAddress::Url(url) => node.peering().addresses_behind(url),
            StreamAddress::Ip(_) => vec![],
        };
        // If there are too many streams already, one of them may serve the same purpose.
        let _full = self
            .streams
            .as_ref()
            .and_then(|streams| streams.dial_member(to, fallback, needs_mesh));
    }

    /// Closes a stream that the Node no longer needs.
    pub(super) fn close_stream(&mut self, number: u32) {
        tracing::debug!(number, "closing a stream");
        self.stream_remotes.remove(&number);
        self.streams
            .iter()
            .for_each(|streams| streams.close(number));
    }

    /// Waits for the next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> ConnectivityEvent {
        let mapping = or_pending(self.mapping.as_mut().map(PortMapping::next_event));
        let stream = or_pending(self.streams.as_mut().map(Streams::next_event));
        tokio::select! {
            event = mapping => ConnectivityEvent::Mapping(event),
            event = stream => ConnectivityEvent::Stream(event),
            Some(Ok(resolved)) = self.resolving.join_next() => ConnectivityEvent::Resolved(resolved),
            () = self.metered.changed() => ConnectivityEvent::Metered,
        }
    }

    /// Passes an event to the Node, or to the workers if it carries a packet.
    pub(super) fn handle_event(
        &mut self,
        event: ConnectivityEvent,
        workers: &Shared,
        node: &mut Node,
    ) {
        let now = clock::now();
        match event {
            ConnectivityEvent::Mapping(Event::Mapped(mapping)) => {
                tracing::info!(external = %mapping.external, by = mapping.protocol.as_str(), "the router mapped a port");
                node.peering_mut().handle_port_mapping(
                    Candidate::new(mapping.external).into_iter().collect(),
                    now,
                );
            }
            ConnectivityEvent::Mapping(Event::Lost) => {
                node.peering_mut().handle_port_mapping(vec![], now)
            }
            ConnectivityEvent::Mapping(Event::State(report)) => {
                self.mapping_view = view_of(&report)
            }
            ConnectivityEvent::Stream(StreamEvent::Opened {
                number,
                remote,
                dialled,
            }) => {
                node.peering_mut()
                    .handle_stream_opened(number, &remote, dialled, now);
                self.stream_remotes.insert(number, remote);
            }
            ConnectivityEvent::Stream(StreamEvent::Datagram { number, bytes }) => {
                if let Some((input, remote)) =
                    workers.receive_streamed(Remote::Stream(number), bytes)
                {
                    node.handle_slow(input, remote, now);
                }
            }
            ConnectivityEvent::Stream(StreamEvent::Closed { number, reason }) => {
                tracing::debug!(number, %reason, "a stream has ended");
                self.stream_remotes.remove(&number);
                node.peering_mut().handle_stream_closed(number, now);
            }
            ConnectivityEvent::Resolved((name, addresses)) => {
                self.stun.handle_resolved(&name, &addresses, now)
            }
            // The driver handles it as a change of the network.
            ConnectivityEvent::Metered => {}
        }
    }

    /// Handles a datagram that may be the answer of a STUN server.
    pub(super) fn handle_stun(&mut self, from: SocketAddr, bytes: &[u8], workers: &Shared) {
        if !self.stun.handle_datagram(from, bytes) {
            workers.drops.count(DropReason::Unknown);
        }
    }

    /// Carries out the outputs of the STUN client. Call it after every event.
    pub(super) fn drain_stun(&mut self, workers: &Shared, node: &mut Node) {
        let now = clock::now();
        self.stun_at = loop {
            match self.stun.poll_output(now) {
                stun_client::Output::Resolve(name) => {
                    self.resolving.spawn(async move {
                        let addresses = resolve(&name).await;
                        (name, addresses)
                    });
                }
                stun_client::Output::Send { to, .. } if !self.uplinks.allows(to) => {}
                stun_client::Output::Send { to, bytes } => workers.send(to.into(), &bytes),
                stun_client::Output::Observed { server, observed } => {
                    node.peering_mut().handle_observation(server, observed, now)
                }
                stun_client::Output::Silent { server, unresolved } => {
                    tracing::debug!(server, unresolved, "a STUN server does not answer");
                }
                stun_client::Output::Wait(at) => break at,
            }
        };
    }

    /// Releases the port mapping on the router, and closes all streams.
    pub(super) async fn close(&mut self) {
        if let Some(mapping) = self.mapping.take() {
            mapping.close().await;
        }
        self.streams = None;
    }
}

fn view_of(report: &Report) -> PortMappingView {
    match &report.outcome {
        MappingOutcome::Asking => PortMappingView::Asking,
        MappingOutcome::Mapped(mapping) => PortMappingView::Mapped {
            protocol: mapping.protocol.as_str(),
            external: mapping.external,
        },
        MappingOutcome::NoGateway | MappingOutcome::Failed { .. } => PortMappingView::Failed {
            why: report.to_string(),
            lacks_address: report.lacks_address(),
        },
    }
}

/// The candidates from `addresses.advertise`, without its names. Addresses that cannot be dialled
/// are logged and ignored.
fn advertised(settings: &config::Settings) -> Vec<Candidate> {
    let candidate = |host: &config::HostPort| {
        let address = SocketAddr::new(host.address()?, host.port);
        let candidate = Candidate::new(address);
        if candidate.is_none() {
            tracing::warn!(
                "ignoring {address} in `addresses.advertise`: no machine can connect to this \
                 address"
            );
        }
        candidate
    };
    settings
        .addresses
        .advertise
        .iter()
        .filter_map(candidate)
        .collect()
}
