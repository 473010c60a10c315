//! Peer discovery, as the driver uses it: LAN multicast, seed names and the DHT.
//!
//! Each mechanism has its own module. This one passes their events to the Node and the Node's requests to them. Lost
//! messages are not resent here: the Node asks again.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::{Duration, Instant};

use overlay::{Carriers, DhtEvent, DhtRequest, DhtState, DhtView, Node, PeerState, PeerView, View};

use super::state;
use crate::discovery::dht::{self, Dht, Ended};
use crate::discovery::seeds::Seeds;
use crate::store::StateDirectory;
use platform::clock;
use platform::multicast::{Multicast, ReceivedBeacon};
use platform::underlay::{Interface, Underlay};

/// Buffer size: the longest valid datagram plus one byte, so that a longer one is not mistaken for a valid one.
const RECEIVE_BUFFER_SIZE: usize = wire::datagram::SLOW_LENGTH_MAX + 1;

/// Minimum time between two writes of DHT contacts, unless there are more of them than before.
const CONTACTS_INTERVAL: Duration = Duration::from_secs(600);

/// The discovery mechanisms.
pub(super) struct Discovery {
    underlay: Arc<dyn Underlay>,
    lan: Option<Multicast>,
    seeds: Seeds,
    dht: Option<Dht>,
    buffer: Box<[u8]>,
    state: DhtState,
    /// The DHT contacts that were saved last, and when.
    kept: (Vec<SocketAddrV4>, Option<Instant>),
    interfaces: Vec<Interface>,
}

/// An event of a discovery mechanism.
pub(super) enum DiscoveryEvent {
    /// A datagram to the multicast group, and its sender.
    ReceivedBeacon(SocketAddr, Vec<u8>),
    /// The addresses of a seed name.
    Seed(Vec<SocketAddr>),
    /// An event of the DHT client.
    Dht(dht::Event),
}

impl Discovery {
    /// Replaces the seeds. Must be called in a tokio runtime.
    pub(super) fn set_seeds(&mut self, seeds: Vec<config::HostPort>) {
        self.seeds = Seeds::new(seeds);
    }

    /// Starts the mechanisms that the configuration enables. Must be called in a tokio runtime.
    pub(super) fn start(
        settings: &config::Settings,
        underlay: Arc<dyn Underlay>,
        directory: &StateDirectory,
    ) -> Self {
        let contacts = state::load_dht(directory);
        let dht = dht_settings(settings, contacts.clone()).map(Dht::start);
        Self {
            underlay,
            lan: settings.lan.enabled.then(Multicast::new),
            seeds: Seeds::new(settings.addresses.seeds.clone()),
            dht,
            buffer: vec![0; RECEIVE_BUFFER_SIZE].into(),
            state: DhtState::default(),
            kept: (contacts, None),
            interfaces: vec![],
        }
    }

    /// The mechanisms that are in use.
    pub(super) fn carriers(&self) -> Carriers {
        Carriers { lan: self.lan.is_some(), dht: self.dht.is_some() }
    }

    /// Joins the multicast group on the machine's current interfaces. If these have changed, resolves the seed names
    /// again.
    pub(super) async fn refresh_links(&mut self) {
        let interfaces = match self.underlay.lan_interfaces().await {
            Ok(interfaces) => interfaces,
            Err(error) => {
                return tracing::warn!("{error}; beacons are still sent on the previous interfaces");
            }
        };
        for (interface, error) in self.lan.iter_mut().flat_map(|lan| lan.join(&interfaces)) {
            tracing::debug!(interface = interface.name, %error, "no beacons on this interface");
        }
        if interfaces != self.interfaces {
            self.interfaces = interfaces;
            self.seeds.refresh();
        }
    }

    /// Waits for the next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> DiscoveryEvent {
        let Self { lan, seeds, dht, buffer, .. } = self;
        tokio::select! {
            ReceivedBeacon { from, length, .. } = receive_beacon(lan, buffer) => DiscoveryEvent::ReceivedBeacon(from, buffer[..length].to_vec()),
            resolved = seeds.next() => DiscoveryEvent::Seed(resolved.addresses),
            event = next_dht_event(dht) => DiscoveryEvent::Dht(event),
        }
    }

    /// Passes an event to the Node. Saves a few DHT contacts, from which the client bootstraps after a restart.
    pub(super) fn handle_event(
        &mut self,
        event: DiscoveryEvent,
        node: &mut Node,
        directory: &StateDirectory,
    ) {
        let now = clock::now();
        match event {
            DiscoveryEvent::ReceivedBeacon(from, bytes) => node.handle_group(&bytes, from, now),
            DiscoveryEvent::Seed(addresses) => node.handle_seed(&addresses, now),
            DiscoveryEvent::Dht(event) => {
                if let Some(event) = self.event(event) {
                    node.handle_dht(event, now);
                }
            }
        }
        if let Some(contacts) = self.contacts_to_keep(now)
            && let Err(error) = state::save_dht(directory, contacts)
        {
            tracing::debug!(%error, "cannot save the DHT contacts");
        }
    }

    fn event(&mut self, event: dht::Event) -> Option<DhtEvent> {
        let event = dht_event(event)?;
        if let DhtEvent::State(state) = &event {
            self.state.clone_from(state);
        }
        Some(event)
    }

    /// The DHT contacts to save now, if any.
    fn contacts_to_keep(&mut self, now: Instant) -> Option<&[SocketAddrV4]> {
        let (kept, at) = &mut self.kept;
        let found = &self.state.contacts;
        let is_due = found.len() > kept.len() || at.is_none_or(|at| now >= at + CONTACTS_INTERVAL);
        if found.is_empty() || found == kept || !is_due {
            return None;
        }
        (*kept, *at) = (found.clone(), Some(now));
        Some(kept)
    }

    /// Sends a datagram to the multicast group.
    pub(super) fn beacon(&self, bytes: &[u8]) {
        let sent = self.lan.as_ref().map_or(0, |lan| lan.send(bytes));
        tracing::trace!(sent, "beacon");
    }

    /// Passes a request to the DHT client. `Refresh` also resolves the seed names again.
    pub(super) fn ask_dht(&mut self, request: DhtRequest) {
        if request == DhtRequest::Refresh {
            self.seeds.refresh();
        }
        if self.dht.as_ref().is_some_and(|dht| dht.command(request).is_err()) {
            tracing::debug!("the DHT client is overloaded");
        }
    }

    /// The state of the DHT client, for reports.
    pub(super) fn dht_view(&self, node: &Node) -> DhtView {
        DhtView {
            is_enabled: self.dht.is_some(),
            nodes: self.state.nodes,
            is_bootstrapped: self.state.is_entered,
            last_published: node.last_published().map(|at| clock::now().saturating_duration_since(at)),
        }
    }

    /// Reports a problem if the DHT does not answer while no peer is connected, because the Node then has no other way
    /// to find peers.
    pub(super) fn dht_problem(&self, view: &View) -> Option<String> {
        let is_connected = |peer: &PeerView| peer.state == PeerState::Connected;
        let is_alone = !view.peers.is_empty() && !view.peers.iter().any(is_connected);
        let waits = self.dht.is_some() && !self.state.is_entered && is_alone;
        waits.then(|| "The DHT, through which members find each other, does not answer either: allow UDP to the internet, or set `dht.bootstrap` to a DHT node.".to_owned())
    }
}

/// The settings of the DHT client, or `None` if the DHT is disabled. The client also bootstraps from `contacts`.
pub(super) fn dht_settings(
    settings: &config::Settings,
    contacts: Vec<SocketAddrV4>,
) -> Option<dht::Settings> {
    let bootstrap = settings.dht.bootstrap.clone();
    settings.dht.enabled.then_some(dht::Settings { bootstrap, contacts, bind: Ipv4Addr::UNSPECIFIED })
}

/// Converts an event of the DHT client for the Node, or returns `None` if the Node does not need it.
pub(super) fn dht_event(event: dht::Event) -> Option<DhtEvent> {
    Some(match event {
        dht::Event::Value { seed, bytes, .. } => DhtEvent::Value { seed, bytes },
        dht::Event::Peers { addresses, .. } => DhtEvent::Peers(addresses),
        dht::Event::Ended(Ended::Put { seed, nodes }) => DhtEvent::Put { seed, nodes },
        dht::Event::Ended(Ended::Get { seed, .. }) => DhtEvent::Got { seed },
        dht::Event::Ended(Ended::Announce { .. } | Ended::Lookup { .. }) => return None,
        dht::Event::State(state) => DhtEvent::State(DhtState {
            is_entered: state.bootstrapped,
            nodes: u32::try_from(state.nodes).unwrap_or(u32::MAX),
            contacts: state.contacts,
        }),
    })
}

async fn receive_beacon(lan: &mut Option<Multicast>, buffer: &mut [u8]) -> ReceivedBeacon {
    match lan {
        Some(lan) => lan.receive(buffer).await,
        None => std::future::pending().await,
    }
}

async fn next_dht_event(dht: &mut Option<Dht>) -> dht::Event {
    match dht {
        Some(dht) => dht.next().await,
        None => std::future::pending().await,
    }
}
