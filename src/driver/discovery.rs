//! Peer discovery, as the driver uses it: LAN multicast, seed names and the DHT.
//!
//! Each mechanism has its own module. This one passes their events to the Node and the Node's
//! requests to them. Lost messages are not resent here: the Node asks again.

use std::collections::BTreeSet;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::{Duration, Instant};

use node::{Carriers, DhtEvent, DhtRequest, DhtState, DhtView, Node, View};
use problem::Problem;

use super::state;
use crate::discovery::dht::{self, Dht};
use crate::discovery::seeds::{Seed, Seeds, Urgency};
use crate::host::HostManager;
use crate::reach::uplinks::Uplinks;
use crate::store::StateDirectory;
use crate::sync::or_pending;
use platform::clock;
use platform::multicast::{Multicast, ReceivedBeacon};
use platform::underlay::Underlay;

/// Buffer size: the longest valid datagram plus one byte, so that a longer one is not mistaken for
/// a valid one.
const RECEIVE_BUFFER_SIZE: usize = wire::datagram::SLOW_LENGTH_MAX + 1;

/// Minimum time between two writes of DHT contacts, unless there are more of them than before.
const CONTACTS_INTERVAL: Duration = Duration::from_secs(600);

/// Time for the first answer of the DHT: several rounds of queries, after a slow lookup of its
/// routers' names.
const DHT_ENTRY_TIME: Duration = Duration::from_secs(15);

/// The discovery mechanisms.
pub(super) struct Discovery {
    underlay: Arc<dyn Underlay>,
    lan: Option<Multicast>,
    seeds: Seeds,
    dht: Option<Dht>,
    buffer: Box<[u8]>,
    state: DhtState,
    started: Instant,
    /// The DHT contacts that were saved last, and when.
    saved: (Vec<SocketAddrV4>, Option<Instant>),
}

/// An event of a discovery mechanism.
pub(super) enum DiscoveryEvent {
    /// A datagram to the multicast group, and its sender.
    ReceivedBeacon(SocketAddr, Vec<u8>),
    /// A seed or a member's name has new addresses.
    Seed(Seed),
    /// The DHT client has resolved a name, and must run.
    DhtResolved,
}

impl Discovery {
    /// Forgets all resolved names, because the configured seeds have changed.
    pub(super) fn forget_seeds(&mut self) {
        self.seeds = Seeds::default();
    }

    /// Starts the mechanisms that the configuration enables. Must be called in a tokio runtime.
    pub(super) fn start(
        settings: &config::Settings,
        underlay: Arc<dyn Underlay>,
        directory: &StateDirectory,
    ) -> Self {
        let contacts = state::load_dht(directory);
        let mut dht = dht_settings(settings, contacts.clone()).map(Dht::new);
        if let Some(dht) = dht
            .as_mut()
            .filter(|_| !settings.uplinks.exclude.is_empty())
        {
            // The first upkeep finds out whether the route to the internet may be used.
            dht.set_need(dht::Need::Forbidden);
        }
        Self {
            underlay,
            lan: settings.lan.enabled.then(Multicast::default),
            seeds: Seeds::default(),
            dht,
            buffer: vec![0; RECEIVE_BUFFER_SIZE].into(),
            state: DhtState::default(),
            started: clock::now(),
            saved: (contacts, None),
        }
    }

    /// The mechanisms that are in use.
    pub(super) fn carriers(&self) -> Carriers {
        Carriers {
            lan: self.lan.is_some(),
            dht: self.dht.is_some(),
        }
    }

    /// Joins the multicast group on the machine's current interfaces, except excluded ones.
    pub(super) async fn refresh_links(&mut self, uplinks: &Uplinks) {
        let mut interfaces = match self.underlay.lan_interfaces().await {
            Ok(interfaces) => interfaces,
            Err(error) => {
                return tracing::warn!(
                    "{error}; beacons are still sent on the previous interfaces"
                );
            }
        };
        interfaces.retain(|interface| !uplinks.is_excluded(&interface.name));
        for (interface, error) in self.lan.iter_mut().flat_map(|lan| lan.join(&interfaces)) {
            tracing::debug!(interface = interface.name, %error, "no beacons on this interface");
        }
    }

    /// Starts a round of lookups for the seeds and names that may lead to a missing peer.
    pub(super) fn resolve_names(
        &mut self,
        node: &Node,
        host: &HostManager,
        settings: &config::Settings,
        has_moved: bool,
    ) {
        let urgency = match (node.peering().is_isolated(), has_moved) {
            (true, true) => Urgency::Moved,
            (true, false) => Urgency::Isolated,
            (false, false) if node.peering().is_searching(clock::now()) => Urgency::Connected,
            (false, false) => Urgency::Helped,
            (false, true) => return,
        };

        let configured = settings.addresses.seeds.iter().map(|host| Seed {
            member: None,
            host: host.clone(),
        });
        let mut wanted: BTreeSet<Seed> = configured
            .filter(|seed| node.peering().needs_seed(self.seeds.addresses(seed)))
            .collect();
        for (member, host) in node.peering().names_of_missing_peers() {
            wanted.insert(Seed {
                member: Some(member),
                host,
            });
        }
        wanted.retain(|seed| !is_mesh_name(&seed.host.host, settings, node));

        self.seeds.resolve(
            &wanted,
            urgency,
            |name| host.resolves_through_mesh(name, node) && host.may_resolve_locally(name, node),
            clock::now(),
        );
    }

    /// Waits for the next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> DiscoveryEvent {
        let Self {
            lan,
            seeds,
            dht,
            buffer,
            ..
        } = self;
        let beacon = or_pending(lan.as_mut().map(|lan| lan.receive(buffer)));
        tokio::select! {
            ReceivedBeacon { from, length, .. } = beacon => DiscoveryEvent::ReceivedBeacon(from, buffer[..length].to_vec()),
            seed = seeds.next() => DiscoveryEvent::Seed(seed),
            () = or_pending(dht.as_mut().map(Dht::resolve)) => DiscoveryEvent::DhtResolved,
        }
    }

    /// Passes an event to the Node.
    pub(super) fn handle_event(&mut self, event: DiscoveryEvent, node: &mut Node) {
        let now = clock::now();
        match event {
            DiscoveryEvent::ReceivedBeacon(from, bytes) => node.handle_group(&bytes, from, now),
            DiscoveryEvent::Seed(Seed {
                member: Some(member),
                ..
            }) => {
                node.peering_mut().handle_resolved(
                    member,
                    &self.seeds.addresses_of_member(member),
                    now,
                );
            }
            DiscoveryEvent::Seed(seed) => node
                .peering_mut()
                .handle_seed(self.seeds.addresses(&seed), now),
            DiscoveryEvent::DhtResolved => {}
        }
    }

    /// Runs the DHT client until it has an event for the Node, and returns whether it had one.
    /// Saves a few contacts, from which the client bootstraps after a restart.
    pub(super) fn run_dht(
        &mut self,
        send: impl Fn(SocketAddr, &[u8]),
        node: &mut Node,
        directory: &StateDirectory,
    ) -> bool {
        let Some(event) = self.dht.as_mut().and_then(|dht| dht.poll_event(send)) else {
            return false;
        };

        let now = clock::now();
        if let DhtEvent::State(state) = &event {
            if state.is_entered != self.state.is_entered {
                tracing::info!(bootstrapped = state.is_entered, "DHT");
            }
            self.state.clone_from(state);
        }
        node.handle_dht(event, now);

        if let Some(contacts) = self.contacts_to_save(now)
            && let Err(error) = state::save_dht(directory, contacts)
        {
            tracing::debug!(%error, "cannot save the DHT contacts");
        }
        true
    }

    /// The DHT contacts to save now, if any.
    fn contacts_to_save(&mut self, now: Instant) -> Option<&[SocketAddrV4]> {
        let (saved, at) = &mut self.saved;
        let found = &self.state.contacts;
        let is_due = found.len() > saved.len() || at.is_none_or(|at| now >= at + CONTACTS_INTERVAL);
        if found.is_empty() || found == saved || !is_due {
            return None;
        }
        (*saved, *at) = (found.clone(), Some(now));
        Some(saved)
    }

    /// Sends a datagram to the multicast group.
    pub(super) fn beacon(&self, bytes: &[u8]) {
        let sent = self.lan.as_ref().map_or(0, |lan| lan.send(bytes));
        tracing::trace!(sent, "beacon");
    }

    /// Tells the DHT client how much the node depends on it.
    pub(super) fn set_need(&mut self, need: dht::Need) {
        self.dht.iter_mut().for_each(|dht| dht.set_need(need));
    }

    /// Passes a request to the DHT client.
    pub(super) fn ask_dht(&mut self, request: DhtRequest) {
        if let Some(dht) = &mut self.dht {
            dht.handle_request(request);
        }
    }

    /// Passes the response of a DHT node to the client.
    pub(super) fn handle_dht_response(&mut self, from: SocketAddr, bytes: &[u8]) {
        if let Some(dht) = &mut self.dht {
            dht.handle_datagram(from, bytes);
        }
    }

    /// When [`Self::run_dht`] has work.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.dht.as_ref()?.deadline()
    }

    /// The state of the DHT client, for reports.
    pub(super) fn dht_view(&self, node: &Node) -> DhtView {
        DhtView {
            is_enabled: self.dht.is_some(),
            nodes: self.state.nodes,
            is_bootstrapped: self.state.is_entered,
            is_silent: self.is_dht_silent(),
            last_published: node
                .peering()
                .last_published()
                .map(|at| clock::now().saturating_duration_since(at)),
        }
    }

    fn is_dht_silent(&self) -> bool {
        let has_had_time = clock::now() >= self.started + DHT_ENTRY_TIME;
        self.dht.is_some() && !self.state.is_entered && has_had_time
    }

    /// Reports a problem if the DHT does not answer while the Node misses all peers, because it then
    /// has no other way to find them.
    pub(super) fn dht_problem(&self, view: &View) -> Option<Problem> {
        let is_alone = |problem: &Problem| matches!(problem, Problem::NoPeerAnswers { .. });
        (self.is_dht_silent() && view.problems.iter().any(is_alone))
            .then_some(Problem::DhtSilentWhileAlone)
    }
}

/// The settings of the DHT client, or `None` if the DHT is disabled. The client also bootstraps
/// from `contacts`.
pub(super) fn dht_settings(
    settings: &config::Settings,
    contacts: Vec<SocketAddrV4>,
) -> Option<dht::Settings> {
    let bootstrap = settings.dht.bootstrap.clone();
    settings.dht.enabled.then_some(dht::Settings {
        bootstrap,
        contacts,
    })
}

/// Mesh names lead to no underlay address, and must never reach another server.
pub(super) fn is_mesh_name(name: &str, settings: &config::Settings, node: &Node) -> bool {
    let zone = format!(
        ".{}",
        settings.dns.zone(node.naming().zone().network.as_str())
    );
    name.trim_end_matches('.').ends_with(&zone)
}
