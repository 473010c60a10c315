//! Discovery: finds members through address records from the LAN, from seed addresses and from the DHT.
//!
//! ```text
//! handle_beacon     datagrams to the LAN's group        Output::Beacon   to the LAN's group
//! handle_seed       addresses without a known key       Output::Dht      to the DHT
//! handle_dht        events from the DHT
//!                      ╲ ask ─ answer                  ╲
//!                       ────────────────────────────────▶ take_hint ─▶ a handshake
//! ```
//!
//! An address record only provides addresses to try. It must never change a path or replace addresses from another
//! source.
//!
//! * `asks` sends queries to addresses without a known key.
//! * `dht` decides when to publish and look up records in the DHT.
//! * `earlier` helps members that were away during a change of the network secret.
//! * `entrance` lets the joiners and admins of an open network find each other.
//! * `rendezvous` helps joiners that reach no member of the network.

mod asks;
mod dht;
mod earlier;
mod entrance;
mod pace;
mod rendezvous;

pub use dht::{DhtEvent, DhtRequest, DhtState};

use super::{Context, Peering};
use crate::address_record_limiter::AddressRecordLimiter;
use crate::drops::DropReason;
use crate::limits::{
    ADDRESS_ONLY_PEER_LIFE, ADDRESS_ONLY_PEERS_MAX, ADDRESS_RECORD_LIMITS, ADDRESS_RECORD_ORDER_TIME,
    ADDRESS_RECORD_URGENT_PAUSE, ADDRESS_RECORD_URGENT_RETRY, ADDRESS_RECORD_URGENT_TIME, BEACON_INTERVAL,
    BEACON_INTERVAL_CONTENT,
};
use crate::node::Output;
use crate::peer::{ConnectState, Peer};
use crate::secrets::Secrets;
use nat::{Remote, Source};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::address_record::{ADDRESS_RECORD_CANDIDATES_MAX, AddressRecord, AddressRecordBody, SealKey};
use wire::credential::CLOCK_SKEW_S;
use wire::datagram::{AddressRecordMessage, AddressRecordStage, write_address_record};
use wire::limiter::PrefixLimiter;
use wire::{Candidate, NodeId};

/// Delays between the first beacons after a start or a change of addresses: interfaces are not ready at once.
const BEACON_BURST: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(6)];
/// Number of addresses to probe for a LAN neighbour that is reached over hops.
const LAN_WAYS_MAX: usize = 2;

/// The carriers that this node may use for address records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Carriers {
    /// The multicast group on the local networks.
    pub lan: bool,
    /// The DHT.
    pub dht: bool,
}

/// How an address record arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressRecordSource {
    /// In a beacon.
    Lan,
    /// In an ask or its answer.
    Seed,
    /// In a value from the DHT.
    Dht,
}

/// Facts from the address records of one node.
#[derive(Debug, Clone, Copy)]
struct LastReceived {
    /// Time of the latest record, by the clock of the node that made it.
    unix_s: u64,
    /// When we first received a record with that time.
    at: Instant,
    /// Since when we send initiations to this node at short intervals.
    urgent_since: Option<Instant>,
    /// TCP port where the node accepts streams.
    stream: Option<u16>,
}

/// State of the discovery.
pub(super) struct Discovery {
    carriers: Carriers,
    /// In the order of the network secrets that they are derived from.
    lan_keys: Vec<SealKey>,
    pub(super) limiter: Arc<AddressRecordLimiter>,
    last_received: BTreeMap<NodeId, LastReceived>,
    /// Peers that are known only from an address record, and their deadline to prove membership.
    unknown_nodes: BTreeMap<NodeId, Instant>,
    rate_limiter: PrefixLimiter,
    beacons: Beacons,
    asks: asks::Asks,
    dht: dht::Policy,
    earlier: earlier::Turn,
    entrance: entrance::Schedule,
    rendezvous_points: rendezvous::RendezvousPoints,
}

/// The schedule of beacons.
#[derive(Default)]
struct Beacons {
    /// Beacons since the start or the last change of addresses.
    count: usize,
    /// The next beacon: at the first time while a peer is missing, otherwise at the second.
    next: Option<(Instant, Instant)>,
}

impl Discovery {
    pub(super) fn new(secrets: &Secrets) -> Self {
        let table_key = wire::secret::derive(secrets.current().bytes(), b"address record limiter");
        Self {
            carriers: Carriers::default(),
            lan_keys: secrets.all().map(SealKey::lan).collect(),
            limiter: Arc::new(AddressRecordLimiter::new(secrets)),
            last_received: BTreeMap::new(),
            unknown_nodes: BTreeMap::new(),
            rate_limiter: PrefixLimiter::new(ADDRESS_RECORD_LIMITS, table_key),
            beacons: Beacons::default(),
            asks: asks::Asks::default(),
            dht: dht::Policy::default(),
            earlier: earlier::Turn::default(),
            entrance: entrance::Schedule::default(),
            rendezvous_points: rendezvous::RendezvousPoints::default(),
        }
    }
}

impl Peering {
    /// Applies a change of the network secret. We seal our records under the new secret and still accept those under
    /// earlier ones.
    pub(super) fn change_address_record_keys(&mut self, context: &Context<'_>) {
        let secrets = context.secrets();
        self.discovery.lan_keys = secrets.all().map(SealKey::lan).collect();
        let who = secrets.all().map(SealKey::who).collect();
        // Answers to the last round still arrive under the old secret.
        self.update_limiter(|limiter, _| limiter.who = who);
        self.discovery.asks.end_round();
        self.discovery.dht.publish_again();
        self.discovery.earlier = earlier::Turn::default();
    }

    /// Sets the carriers for address records. Without any, this node sends no records but still answers asks.
    pub(in crate::node) fn handle_carriers(
        &mut self,
        carriers: Carriers,
        context: &Context<'_>,
        now: Instant,
    ) {
        self.discovery.carriers = carriers;
        self.begin_discovery(context, now);
    }

    /// Restarts discovery after a change of network or addresses.
    pub(super) fn restart_discovery(&mut self, context: &Context<'_>, now: Instant) {
        if self.discovery.carriers.dht {
            self.emit(Output::Dht(DhtRequest::Refresh));
        }
        self.begin_discovery(context, now);
    }

    fn begin_discovery(&mut self, context: &Context<'_>, now: Instant) {
        let is_on_lan = self.discovery.carriers.lan;
        self.discovery.beacons = Beacons { count: 0, next: is_on_lan.then_some((now, now)) };
        self.discovery.entrance = entrance::Schedule::default();
        self.restart_asks(now);
        self.restart_dht(context, now);
        self.discovery.rendezvous_points.restart(now);
    }

    /// Handles a beacon from the LAN's group. Its source address is unverified.
    pub(in crate::node) fn handle_beacon(
        &mut self,
        message: &AddressRecordMessage<'_>,
        from: SocketAddr,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let opens = |key: &&SealKey| key.mark() == message.mark && key.opens(message.sealed);
        let Some(key) = self.discovery.lan_keys.iter().find(opens).cloned() else {
            return self.count_drop(DropReason::BadMac1);
        };
        if !self.discovery.rate_limiter.take(from.ip(), now) {
            return self.count_drop(DropReason::AddressRecordFlood);
        }
        match AddressRecord::open(&key, &context.members().id(), message.sealed) {
            Ok(address_record) => {
                self.apply_address_record(
                    &address_record,
                    AddressRecordSource::Lan,
                    Some(from),
                    context,
                    now,
                );
            }
            Err(_) => self.count_drop(DropReason::AddressRecord),
        }
    }

    /// Handles an address record that has been opened. If its node is not connected, we try its addresses. `from` is
    /// the sender's address, if the node may be reached there.
    pub(in crate::node) fn apply_address_record(
        &mut self,
        address_record: &AddressRecord,
        source: AddressRecordSource,
        from: Option<SocketAddr>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let body = address_record.body();
        if context.membership.is_revoked() || body.node == self.own {
            return;
        }
        let chain = context.members().chain(&body.node);
        if chain.is_some_and(|chain| context.members().is_revoked(chain)) {
            return self.count_drop(DropReason::Revoked);
        }
        let known = self.peers.get(&body.node).map(|peer| peer.noise_key);
        let noise_key = chain.map(|chain| chain.claims().noise_key).or(known);
        let last_received = self.discovery.last_received.get(&body.node).copied();
        let latest_s = last_received.map_or(0, |last_received| last_received.unix_s);
        // A record from a fast clock must not block later ones.
        let is_binding = |last: &LastReceived| {
            now < last.at + ADDRESS_RECORD_ORDER_TIME
                && last.unix_s <= context.unix_s.saturating_add(CLOCK_SKEW_S)
        };
        let is_old = last_received.filter(is_binding).is_some_and(|last| body.unix_s < last.unix_s);
        if is_old || noise_key.is_some_and(|key| key != body.noise_key) {
            return self.count_drop(DropReason::AddressRecord);
        }
        if known.is_none() && !self.add_discovered_peer(body, noise_key.is_some(), context, now) {
            return self.count_drop(DropReason::AddressRecord);
        }
        let candidates = advertised_candidates(body, source, from, context);
        let below_min_connections = self.below_min_connections();
        let Some(peer) = self.peers.get_mut(&body.node) else { return };
        let before = peer.paths.targets();
        let kind = if source == AddressRecordSource::Lan { Source::Lan } else { Source::AddressRecord };
        peer.paths.handle_candidates(kind, &candidates);
        let urgent_since = last_received.and_then(|last_received| last_received.urgent_since);
        let at = last_received.filter(|last| last.unix_s == body.unix_s).map_or(now, |last| last.at);
        let mut last_received = LastReceived { unix_s: body.unix_s, at, urgent_since, stream: body.stream };
        if peer.is_connected() {
            try_lan(peer, source, &candidates);
        } else {
            let pause = if peer.paths.targets() == before {
                ADDRESS_RECORD_URGENT_PAUSE
            } else {
                ADDRESS_RECORD_URGENT_RETRY * 2
            };
            if last_received.urgent_since.is_none_or(|since| now >= since + pause) {
                last_received.urgent_since = Some(now);
                if body.unix_s > latest_s {
                    peer.paths.handle_sign_of_life(now);
                }
                if below_min_connections {
                    peer.use_it(now);
                }
                peer.reset_backoff(now);
            }
        }
        self.discovery.last_received.insert(body.node, last_received);
    }

    /// Adds a peer that is known only from an address record. Returns whether the peer exists now.
    fn add_discovered_peer(
        &mut self,
        body: &AddressRecordBody,
        is_member: bool,
        context: &mut Context<'_>,
        now: Instant,
    ) -> bool {
        if !is_member && self.discovery.unknown_nodes.len() >= ADDRESS_ONLY_PEERS_MAX {
            return false;
        }
        let is_taken = self.ensure_peer(body.node, body.noise_key, context, now).is_some();
        if is_taken && !is_member {
            self.discovery.unknown_nodes.insert(body.node, now + ADDRESS_ONLY_PEER_LIFE);
        }
        is_taken
    }

    /// Our own address record. If `is_near`, it starts with our local addresses.
    fn own_address_record(&self, is_near: bool, context: &Context<'_>, now: Instant) -> AddressRecord {
        let mut candidates: Vec<Candidate> = vec![];
        let local = self
            .reachability
            .local
            .iter()
            .filter(|candidate| is_near && !context.is_inside(candidate.socket_address()));
        for candidate in local.chain(&self.own_side(context, now).candidates) {
            if !candidates.contains(candidate) && candidates.len() < ADDRESS_RECORD_CANDIDATES_MAX {
                candidates.push(*candidate);
            }
        }
        let body = AddressRecordBody {
            node: self.own,
            noise_key: context.identity.noise_key(),
            candidates,
            unix_s: context.unix_s,
            stream: self.reachability.stream_port,
        };
        AddressRecord::sign(&body, &context.members().id(), &context.identity.signing)
            .expect("candidates are bounded, and the node is the key's")
    }

    /// The port for streams in the node's latest address record.
    pub(super) fn advertised_stream_port(&self, node: &NodeId) -> Option<u16> {
        self.discovery.last_received.get(node)?.stream
    }

    fn somebody_is_missing(&self) -> bool {
        self.peers.missing().next().is_some()
    }

    /// Does what is due. It must run before the handshake timers, because it brings initiations forward.
    pub(super) fn run_discovery(&mut self, context: &mut Context<'_>, now: Instant) {
        self.discovery.limiter.make_room();
        self.forget_discovered_peers(context, now);
        self.retry_discovered(now);
        if context.membership.is_revoked() {
            return;
        }
        if self.discovery.beacons.due(self.somebody_is_missing()).is_some_and(|at| now >= at) {
            self.beacon(context, now);
        }
        self.run_asks(context, now);
        self.run_dht(context, now);
    }

    fn beacon(&mut self, context: &mut Context<'_>, now: Instant) {
        let address_record = self.own_address_record(true, context, now);
        // Without an address we cannot be dialled. When we get one, beacons start again.
        if !address_record.body().candidates.is_empty() {
            let key = SealKey::lan(context.secrets().current());
            let sealed = address_record.seal(&key, context.random.bytes());
            self.emit(Output::Beacon(write_address_record(AddressRecordStage::Beacon, key.mark(), &sealed)));
        }
        let beacons = &mut self.discovery.beacons;
        let burst = BEACON_BURST.get(beacons.count).copied();
        beacons.count += 1;
        let [soon, late] =
            [BEACON_INTERVAL, BEACON_INTERVAL_CONTENT].map(|interval| burst.unwrap_or(interval));
        beacons.next = Some((now + context.random.jitter(soon), now + context.random.jitter(late)));
    }

    fn forget_discovered_peers(&mut self, context: &Context<'_>, now: Instant) {
        let members = context.members();
        self.discovery.unknown_nodes.retain(|node, _| members.chain(node).is_none());
        let is_over = |(node, until): (&NodeId, &Instant)| (now >= *until).then_some(*node);
        let over: Vec<NodeId> = self.discovery.unknown_nodes.iter().filter_map(is_over).collect();
        for node in over {
            self.discovery.unknown_nodes.remove(&node);
            self.forget_peer(&node, now);
        }
        let peers = &self.peers;
        self.discovery.last_received.retain(|node, _| peers.contains_key(node));
    }

    /// Sends initiations at short intervals to nodes with a recent address record: two NATs open for each other only if
    /// both ends send at the same time.
    fn retry_discovered(&mut self, now: Instant) {
        for (node, last_received) in &self.discovery.last_received {
            let is_urgent =
                last_received.urgent_since.is_some_and(|since| now < since + ADDRESS_RECORD_URGENT_TIME);
            let is_apart = self.peers.get(node).is_some_and(Peer::is_missing);
            let Some(peer) = (is_urgent && is_apart).then(|| self.peers.get_mut(node)).flatten() else {
                continue;
            };
            let soon = peer.last_initiation.map_or(now, |sent| now.max(sent + ADDRESS_RECORD_URGENT_RETRY));
            if let ConnectState::Handshaking { next, .. } = &mut peer.connect_state {
                *next = soon.min(*next);
            }
        }
    }

    pub(super) fn discovery_deadline(&self, context: &Context<'_>, now: Instant) -> Option<Instant> {
        let unknown_nodes = self.discovery.unknown_nodes.values().min().copied();
        if context.membership.is_revoked() {
            return unknown_nodes;
        }
        let beacon = self.discovery.beacons.due(self.somebody_is_missing());
        [unknown_nodes, beacon, self.asks_deadline(), self.dht_deadline(context, now)]
            .into_iter()
            .flatten()
            .min()
    }
}

impl Beacons {
    fn due(&self, is_missing: bool) -> Option<Instant> {
        self.next.map(|(soon, late)| if is_missing { soon } else { late })
    }
}

/// The addresses of a record that may be dialled, together with the one that it came from.
fn advertised_candidates(
    body: &AddressRecordBody,
    source: AddressRecordSource,
    from: Option<SocketAddr>,
    context: &Context<'_>,
) -> Vec<Candidate> {
    let from = match (source, from, body.candidates.first()) {
        // Beacons are sent from the group's port. The node's own port is that of the first candidate, a local
        // address.
        (AddressRecordSource::Lan, Some(from), Some(own)) => {
            Candidate::new(SocketAddr::new(from.ip(), own.socket_address().port()))
        }
        (AddressRecordSource::Lan, ..) => None,
        (AddressRecordSource::Seed | AddressRecordSource::Dht, from, _) => from.and_then(Candidate::new),
    };
    let mut candidates: Vec<Candidate> = vec![];
    for candidate in from.iter().chain(&body.candidates) {
        if !candidates.contains(candidate) && !context.is_inside(candidate.socket_address()) {
            candidates.push(*candidate);
        }
    }
    candidates
}

/// Probes the addresses in a neighbour's beacon, if the neighbour is reached over hops.
fn try_lan(peer: &mut Peer, source: AddressRecordSource, candidates: &[Candidate]) {
    let is_relayed = peer.paths.primary().is_some_and(|remote| !remote.is_direct());
    if source == AddressRecordSource::Lan && is_relayed {
        for candidate in candidates.iter().take(LAN_WAYS_MAX) {
            peer.paths.handle_reached(Remote::udp(candidate.socket_address()));
        }
    }
}
