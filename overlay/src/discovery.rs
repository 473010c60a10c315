//! Discovery: finds members through address records from the LAN, from seed addresses and from the
//! DHT.
//!
//! ```text
//! handle_beacon     datagrams to the LAN's group        Io::Beacon   to the LAN's group
//! handle_seed       addresses without a known key       Io::Dht      to the DHT
//! handle_dht        events from the DHT
//!                      ╲ ask ─ answer                  ╲
//!                       ────────────────────────────────▶ Received ─▶ a handshake
//! ```
//!
//! An address record only provides addresses to try. It must never change a path or replace
//! addresses from another source.
//!
//! * `discovered` turns received records into peers and handshakes.
//! * `beacons` sends records to the LAN.
//! * `asks` sends queries to addresses without a known key.
//! * `dht` decides when to publish and look up records in the DHT.
//! * `entry_node` lets the joiners and admins of an open network find each other.
//! * `knocks` finds out cheaply whether an absent peer has returned.

mod asks;
mod beacons;
mod dht;
pub(super) mod discovered;
mod entry_node;
pub(super) mod knocks;

use self::dht::{Addresses, Dht};
use super::{Context, PeeringOutput, Reachability};
use crate::calls::Situation;
use crate::io::Io;
use crate::limits::{ADDRESS_RECORD_LIMITS, SEARCH_PAUSES};
use crate::peers::Peers;
use crate::{DhtEvent, DhtRequest};
use asks::AddressQueries;
use beacons::Beacons;
use discovered::DiscoveredPeers;
use entry_node::EntryNode;
use fastpath::{AddressRecordLimiter, DropReason, KnockToken, opens};
use keys::{Random, Secrets};
use knocks::Knocks;
use nat::{Remote, SocketId, Topology, distinct};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use wire::Candidate;
use wire::address_record::{
    ADDRESS_RECORD_CANDIDATES_MAX, AddressRecord, AddressRecordBody, SealKey,
};
use wire::datagram::{AddressRecordMessage, AddressRecordStage};
use wire::limiter::PrefixLimiter;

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

/// An address record that has been opened.
pub(crate) struct Received {
    pub(crate) body: AddressRecordBody,
    pub(crate) source: AddressRecordSource,
    /// The sender's address, if the node may be reached there.
    pub(crate) from: Option<SocketAddr>,
}

/// An address record, or the reason to drop its datagram.
pub(crate) type Opened = Result<Received, DropReason>;

impl Received {
    pub(crate) fn new(
        record: &AddressRecord,
        source: AddressRecordSource,
        from: Option<SocketAddr>,
    ) -> Self {
        Self {
            body: record.body().clone(),
            source,
            from,
        }
    }
}

/// Sends and receives address records over all carriers.
pub(crate) struct Discovery {
    carriers: Carriers,
    /// Keys of asks and of beacons, in the order of the network secrets that they are derived from.
    ask_keys: Vec<SealKey>,
    beacon_keys: Vec<SealKey>,
    /// Datagrams that workers have queued since the Node last ran.
    handed_over: Arc<AtomicU32>,
    rate_limiter: PrefixLimiter,
    beacons: Beacons,
    /// Valid beacons of other nodes since the start.
    beacons_received: u64,
    asks: AddressQueries,
    pub(super) knocks: Knocks,
    dht: Dht,
    entry_node: EntryNode,
}

impl Discovery {
    /// `seed` must be private: a member who knew it could choose an address that shares a victim's
    /// budget.
    pub(super) fn new(secrets: &Secrets, seed: &[u8; 32]) -> Self {
        let table_key = wire::secret::derive(seed, b"address record limiter");
        Self {
            carriers: Carriers::default(),
            ask_keys: secrets.all().map(SealKey::who).collect(),
            beacon_keys: secrets.all().map(SealKey::lan).collect(),
            handed_over: Arc::default(),
            rate_limiter: PrefixLimiter::new(ADDRESS_RECORD_LIMITS, table_key),
            beacons: Beacons::default(),
            beacons_received: 0,
            asks: AddressQueries::default(),
            knocks: Knocks::default(),
            dht: Dht::default(),
            entry_node: EntryNode::default(),
        }
    }

    /// The datagrams of discovery that workers accept, and the answers to the knocks of meetings.
    pub(super) fn limiter(&self, of_meetings: &KnockToken) -> AddressRecordLimiter {
        AddressRecordLimiter {
            asks: self.ask_keys.clone(),
            answers: self.asks.answer_keys().cloned().collect(),
            knocks: [self.knocks.token.clone(), of_meetings.clone()],
            handed_over: self.handed_over.clone(),
        }
    }

    /// The facts on which calls depend.
    pub(super) fn situation<'a>(
        &self,
        reachability: &'a Reachability,
        topology: &'a Topology,
    ) -> Situation<'a> {
        Situation {
            reachability,
            topology,
            has_dht: self.carriers.dht && self.dht.state.is_entered,
            awaits_link: self.entry_node.awaits_joiners,
        }
    }

    /// When we last published our address record.
    pub(crate) fn last_published(&self) -> Option<Instant> {
        self.dht.last_published()
    }

    /// The number of valid beacons that other nodes have sent us; `None` if discovery on the LAN is
    /// off.
    pub(crate) fn beacons_received(&self) -> Option<u64> {
        self.carriers.lan.then_some(self.beacons_received)
    }

    /// Applies a change of the network secret. We seal our records under the new secret and still
    /// accept those under earlier ones.
    pub(super) fn handle_secrets(&mut self, context: &mut Context<'_>) {
        let secrets = context.secrets();
        self.beacon_keys = secrets.all().map(SealKey::lan).collect();
        self.ask_keys = secrets.all().map(SealKey::who).collect();
        context.transport.push(PeeringOutput::PublishTables);
        // Answers to the last round still arrive under the old secret.
        self.asks.end_round();
        self.dht.handle_secrets();
    }

    /// Starts discovery on these carriers. Without any, this node sends no records but still
    /// answers asks.
    pub(crate) fn handle_carriers(
        &mut self,
        carriers: Carriers,
        reachability: &Reachability,
        context: &Context<'_>,
        now: Instant,
    ) {
        self.carriers = carriers;
        self.beacons.restart(carriers.lan, now);
        self.entry_node = EntryNode::default();
        self.asks.restart(now);
        self.dht.restart(carriers.dht, now);
        self.handle_addresses(reachability, context, now);
    }

    /// Restarts discovery after a change of network or addresses.
    pub(super) fn restart(
        &mut self,
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        // An interface that is switched off keeps its address, and datagrams to that still arrive.
        if !reachability.local.is_empty() {
            self.knocks.own.clone_from(&reachability.local);
        }
        if self.carriers.dht {
            context.transport.emit(Io::Dht(DhtRequest::Refresh));
        }
        self.handle_carriers(self.carriers, reachability, context, now);
    }

    /// Updates the addresses for our record in the DHT, because they may have changed.
    pub(super) fn handle_addresses(
        &mut self,
        reachability: &Reachability,
        context: &Context<'_>,
        now: Instant,
    ) {
        if self.carriers.dht {
            self.dht.addresses = Addresses::of(reachability, context, now);
        }
    }

    /// Adds new addresses where members may be.
    pub(crate) fn handle_seed(&mut self, addresses: &[SocketAddr], now: Instant) {
        self.asks.handle_seed(addresses, now);
    }

    /// Handles a beacon from the LAN's group. Its source address is unverified.
    pub(crate) fn handle_beacon(
        &mut self,
        message: &AddressRecordMessage<'_>,
        from: SocketAddr,
        context: &Context<'_>,
        now: Instant,
    ) -> Opened {
        let key = self
            .beacon_keys
            .iter()
            .find(|key| opens(key, message))
            .ok_or(DropReason::BadMac1)?;
        if !self.rate_limiter.take(from.ip(), now) {
            return Err(DropReason::AddressRecordFlood);
        }
        let record = AddressRecord::open(key, &context.members.id(), message.sealed);
        let record = record.map_err(|_| DropReason::AddressRecord)?;
        self.beacons_received += u64::from(record.body().node != context.own);
        Ok(Received::new(&record, AddressRecordSource::Lan, Some(from)))
    }

    /// Handles an ask or an answer.
    pub(crate) fn handle_address_record(
        &mut self,
        message: &AddressRecordMessage<'_>,
        remote: Remote,
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Opened {
        let Remote::Udp {
            socket: SocketId::MAIN,
            address,
        } = remote
        else {
            return Err(DropReason::AddressRecord);
        };
        if !self.rate_limiter.take(address.ip(), now) {
            return Err(DropReason::AddressRecordFlood);
        }
        let received = match message.stage {
            AddressRecordStage::Ask => {
                asks::answer(message, remote, &self.ask_keys, reachability, context, now)
            }
            AddressRecordStage::Answer => self.asks.handle_answer(message, address, context),
            AddressRecordStage::Beacon => None,
        };
        received.ok_or(DropReason::AddressRecord)
    }

    /// Handles an event from the DHT, which may contain a peer's record.
    pub(crate) fn handle_dht(
        &mut self,
        event: DhtEvent,
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<Opened> {
        match event {
            DhtEvent::State(state) => self.dht.handle_state(state, now),
            DhtEvent::Put { seed, nodes } => self.dht.handle_put(&seed, nodes),
            DhtEvent::Got { seed } => self.dht.end_lookup(&seed),
            DhtEvent::Value { seed, bytes } => {
                return self.dht.handle_value(&seed, &bytes, context);
            }
            DhtEvent::Confirmed { .. } | DhtEvent::Observed { .. } => {}
            DhtEvent::Peers(addresses) => {
                self.entry_node.open_nat_for(&addresses, context);
                if self.carriers.dht && context.transport.peers.is_alone() {
                    let addresses: Vec<SocketAddr> =
                        addresses.iter().map(Candidate::socket_address).collect();
                    self.asks.ask(&addresses, reachability, context, now);
                }
            }
        }
        None
    }

    /// Sends the records and queries that are due.
    pub(super) fn handle_timeout(
        &mut self,
        discovered: &DiscoveredPeers,
        reachability: &Reachability,
        topology: &Topology,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        self.handed_over.store(0, Relaxed);
        if context.membership.is_out_for_good() {
            return;
        }
        self.beacons.handle_timeout(reachability, context, now);
        self.asks.handle_timeout(reachability, context, now);
        if !self.carriers.dht {
            return;
        }
        self.dht
            .update_searches(discovered, &context.transport.peers, now);
        if self.dht.state.is_entered {
            self.dht
                .handle_timeout(reachability, topology, context, now);
            if context.members.is_open() || context.membership.is_entry_node() {
                let port = self.dht.public_port(reachability, now);
                self.entry_node
                    .handle_timeout(port, reachability, topology, context, now);
            }
        }
    }

    pub(super) fn deadline(
        &self,
        reachability: &Reachability,
        context: &Context<'_>,
        now: Instant,
    ) -> Option<Instant> {
        if context.membership.is_out_for_good() {
            return None;
        }

        let peers = &context.transport.peers;
        let dht = self
            .carriers
            .dht
            .then(|| self.dht.deadline(reachability, context, now))
            .flatten();

        [
            self.beacons.deadline(peers, now),
            self.asks.deadline(peers),
            dht,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

/// Whether we are behind a NAT and connected to a member that is not. A returning peer dials that
/// member, which also searches for the peer, and then leads it to us.
pub(crate) fn has_helper(reachability: &Reachability, topology: &Topology, peers: &Peers) -> bool {
    reachability.profile.translates
        && !reachability.is_anchor
        && peers
            .connected()
            .any(|peer| topology.may_be_dialled(&peer.node))
}

/// Our own address record. If `is_near`, it starts with our local addresses.
fn own_address_record(
    is_near: bool,
    reachability: &Reachability,
    context: &Context<'_>,
    now: Instant,
) -> AddressRecord {
    let is_wanted =
        |candidate: &&Candidate| is_near && !context.is_inside(candidate.socket_address());
    let local = reachability.local.iter().filter(is_wanted).copied();
    let side = reachability.own_side(context, now);
    // Behind a NAT with a port per destination, the public address is no candidate.
    let others = side.candidates.into_iter().chain(side.public);
    let body = AddressRecordBody {
        node: context.own,
        noise_key: context.identity.noise_key(),
        candidates: distinct(local.chain(others), ADDRESS_RECORD_CANDIDATES_MAX),
        unix_s: context.network_s,
        stream: reachability.stream_port,
    };
    AddressRecord::sign(&body, &context.members.id(), &context.identity.signing)
        .expect("candidates are bounded, and the node is the key's")
}

/// The time of the next attempt, and the number of attempts so far.
#[derive(Debug, Clone, Copy)]
struct RetrySchedule {
    next: Instant,
    tries: usize,
}

impl RetrySchedule {
    /// The first attempt is due now.
    fn at_once(now: Instant) -> Self {
        Self {
            next: now,
            tries: 0,
        }
    }

    /// The first attempt is due after the first pause.
    fn after_pause(now: Instant) -> Self {
        Self {
            next: now + SEARCH_PAUSES[0],
            tries: 1,
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        now >= self.next
    }

    /// Notes an attempt and schedules the next one.
    fn tried(&mut self, random: &mut Random, now: Instant) {
        let pause = SEARCH_PAUSES[self.tries.min(SEARCH_PAUSES.len() - 1)];
        self.tries += 1;
        self.next = now + random.jitter(pause);
    }
}
