//! DHT policy: when to publish our address record, when to look up missing peers, and how to learn our public address
//! from DHT nodes.
//!
//! We publish our record in a slot of our own, which changes daily. We look up missing peers in their slots, at growing
//! intervals. A node without any session also announces itself under the network's rendezvous key, which only holders
//! of the network secret can derive.

use super::pace::Pace;
use super::{AddressRecordSource, Context, Peering};
use crate::drops::DropReason;
use crate::limits::{
    DHT_LOOKUP_TIME, DHT_LOOKUPS_MAX, DHT_PING_INTERVAL, DHT_PINGED_MAX, DHT_PUT_AGAIN, DHT_PUT_PAUSE,
    UNDATED_AFTER_SEARCHES,
};
use crate::node::Output;
use crate::peer::Peer;
use nat::Remote;
use std::collections::BTreeMap;
use std::net::{SocketAddr, SocketAddrV4};
use std::time::Instant;
use wire::address_record::AddressRecord;
use wire::bep5::{NODE_ID_LENGTH, PingAnswer, TRANSACTION_LENGTH, write_ping};
use wire::rendezvous::{self, Slot};
use wire::{Candidate, NetworkSecret, NodeId};

/// A request to the DHT. Seeds are secret and must never be logged.
#[derive(Clone, PartialEq, Eq)]
pub enum DhtRequest {
    /// Store a value under the Ed25519 key of this seed (BEP 44, mutable). DHT nodes delete it after about two hours,
    /// unless it is stored again.
    Put {
        /// From [`wire::rendezvous::Slot::seed`].
        seed: [u8; 32],
        /// At most [`wire::rendezvous::VALUE_LENGTH_MAX`] bytes.
        value: Vec<u8>,
        /// Must grow with each new value: the time in seconds.
        sequence: u64,
    },
    /// Look up the values under the key of this seed.
    Get {
        /// From [`wire::rendezvous::Slot::seed`].
        seed: [u8; 32],
    },
    /// Announce this machine under an info hash (BEP 5).
    Announce {
        /// From [`wire::rendezvous::rendezvous`].
        info_hash: [u8; 20],
        /// Our public UDP port.
        port: u16,
    },
    /// Look up machines that have announced themselves under an info hash.
    Lookup {
        /// From [`wire::rendezvous::rendezvous`].
        info_hash: [u8; 20],
    },
    /// The machine has changed networks: resolve names again and open a new socket.
    Refresh,
}

/// An event from the DHT. Its content is unverified.
#[derive(Clone, PartialEq, Eq)]
pub enum DhtEvent {
    /// A value. There may be several for one request.
    Value {
        /// The seed of the request.
        seed: [u8; 32],
        /// The value.
        bytes: Vec<u8>,
    },
    /// Addresses announced under the rendezvous key.
    Peers(Vec<Candidate>),
    /// The result of storing a value.
    Put {
        /// The seed of the request.
        seed: [u8; 32],
        /// Number of DHT nodes that have stored it; 0 if it failed.
        nodes: u32,
    },
    /// A look-up of values has ended.
    Got {
        /// The seed of the request.
        seed: [u8; 32],
    },
    /// The state has changed.
    State(DhtState),
}

/// State of the DHT.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DhtState {
    /// Whether the DHT answers.
    pub is_entered: bool,
    /// Number of DHT nodes that answered recently.
    pub nodes: u32,
    /// Some of these nodes.
    pub contacts: Vec<SocketAddrV4>,
}

/// Our published record, and the queries under way.
#[derive(Default)]
pub(super) struct Policy {
    state: DhtState,
    /// The addresses and stream port for our next record.
    candidates: Vec<Candidate>,
    stream: Option<u16>,
    published: Option<Published>,
    /// When we last published our record under an undated key, and how often.
    undated_at: Option<Instant>,
    undated_count: u32,
    missing: BTreeMap<NodeId, Pace>,
    lookups: BTreeMap<[u8; 32], Lookup>,
    rendezvous: Option<Pace>,
    servers: Vec<SocketAddr>,
    pings: BTreeMap<[u8; TRANSACTION_LENGTH], SocketAddr>,
    next_ping: Option<Instant>,
}

impl Policy {
    /// Publishes our record again, because its slot has changed.
    pub(super) fn publish_again(&mut self) {
        self.published = None;
    }

    /// The addresses that our record advertises.
    pub(super) fn candidates(&self) -> &[Candidate] {
        &self.candidates
    }
}

struct Published {
    seed: [u8; 32],
    candidates: Vec<Candidate>,
    stream: Option<u16>,
    day: u64,
    at: Instant,
    /// False if the DHT has reported a failure.
    is_stored: bool,
}

struct Lookup {
    node: NodeId,
    slot: Slot,
    until: Instant,
}

impl Peering {
    /// Handles an event from the DHT.
    pub(in crate::node) fn handle_dht(&mut self, event: DhtEvent, context: &mut Context<'_>, now: Instant) {
        let policy = &mut self.discovery.dht;
        match event {
            DhtEvent::State(state) => {
                if state.is_entered && !policy.state.is_entered {
                    policy.next_ping = Some(now);
                }
                policy.state = state;
            }
            DhtEvent::Put { seed, nodes } => {
                if let Some(published) = policy.published.as_mut().filter(|published| published.seed == seed)
                {
                    published.is_stored = nodes > 0;
                }
                self.discovery.rendezvous_points.handle_put(&seed, nodes);
            }
            DhtEvent::Got { seed } => {
                policy.lookups.remove(&seed);
            }
            DhtEvent::Value { seed, bytes } => self.take_value(&seed, &bytes, context, now),
            DhtEvent::Peers(addresses) => {
                self.open_nat_for(&addresses, context);
                if self.discovery.carriers.dht && self.peers.is_alone() {
                    let addresses: Vec<SocketAddr> =
                        addresses.iter().map(Candidate::socket_address).collect();
                    self.ask(&addresses, context, now);
                }
            }
        }
    }

    /// When we last published our address record.
    pub(in crate::node) fn last_published(&self) -> Option<Instant> {
        self.discovery.dht.published.as_ref().filter(|published| published.is_stored).map(|p| p.at)
    }

    fn take_value(&mut self, seed: &[u8; 32], bytes: &[u8], context: &mut Context<'_>, now: Instant) {
        if self.take_rendezvous_record(seed, bytes, context, now) {
            return;
        }
        let Some(lookup) = self.discovery.dht.lookups.get(seed) else { return };
        let node = lookup.node;
        match AddressRecord::open(lookup.slot.seal_key(), &context.members().id(), bytes) {
            Ok(address_record) if address_record.body().node == node => {
                self.apply_address_record(&address_record, AddressRecordSource::Dht, None, context, now);
            }
            // Any member can write to this slot.
            Ok(_) | Err(_) => self.count_drop(DropReason::AddressRecord),
        }
    }

    pub(super) fn restart_dht(&mut self, context: &Context<'_>, now: Instant) {
        let is_on = self.discovery.carriers.dht;
        let policy = &mut self.discovery.dht;
        policy.missing.clear();
        policy.rendezvous = None;
        policy.next_ping = is_on.then_some(now);
        self.note_reach(context, now);
    }

    /// Updates the addresses for our record, because they may have changed.
    pub(in crate::node::peering) fn note_reach(&mut self, context: &Context<'_>, now: Instant) {
        if self.discovery.carriers.dht {
            self.discovery.dht.candidates = self.own_side(context, now).candidates;
            self.discovery.dht.stream = self.reachability.stream_port;
        }
    }

    pub(super) fn run_dht(&mut self, context: &mut Context<'_>, now: Instant) {
        if !self.discovery.carriers.dht {
            return;
        }
        self.note_missing(now);
        let policy = &mut self.discovery.dht;
        policy.lookups.retain(|_, lookup| now < lookup.until);
        if !policy.state.is_entered {
            return;
        }
        if self.publish_due(context, now).is_some_and(|at| now >= at) {
            self.publish_address_record(context, now);
        }
        self.run_earlier(context, now);
        self.look_up_missing(context, now);
        if let Some(pace) = self.discovery.dht.rendezvous.as_mut().filter(|pace| pace.is_due(now)) {
            let searches = pace.tries;
            pace.tried(context.random, now);
            self.meet(context, now);
            if searches >= UNDATED_AFTER_SEARCHES {
                self.publish_undated(context, now);
            }
        }
        if self.ping_due().is_some_and(|at| now >= at) {
            self.ping_servers(context, now);
        }
        self.run_rendezvous(context, now);
        self.run_entrance(context, now);
    }

    fn note_missing(&mut self, now: Instant) {
        let is_alone = self.peers.is_alone();
        let Policy { missing, rendezvous, .. } = &mut self.discovery.dht;
        let (peers, unknown_nodes) = (&self.peers, &self.discovery.unknown_nodes);
        let is_missing = |node: &NodeId| peers.get(node).is_some_and(Peer::is_missing);
        missing.retain(|node, _| is_missing(node));
        for peer in peers.missing().filter(|peer| !unknown_nodes.contains_key(&peer.node)) {
            missing.entry(peer.node).or_insert_with(|| Pace::after_pause(now));
        }
        if is_alone {
            rendezvous.get_or_insert_with(|| Pace::after_pause(now));
        } else {
            *rendezvous = None;
        }
    }

    /// When to publish our record again: soon if it has changed or was not stored, otherwise late.
    fn publish_due(&self, context: &Context<'_>, now: Instant) -> Option<Instant> {
        let policy = &self.discovery.dht;
        if policy.candidates.is_empty() {
            return None;
        }
        let Some(last) = &policy.published else { return Some(now) };
        let is_new = last.candidates != policy.candidates
            || last.stream != policy.stream
            || last.day != rendezvous::day(context.unix_s)
            || !last.is_stored;
        Some(last.at + if is_new { DHT_PUT_PAUSE } else { DHT_PUT_AGAIN })
    }

    fn publish_address_record(&mut self, context: &mut Context<'_>, now: Instant) {
        let unix_s = context.unix_s;
        let day = rendezvous::day(unix_s);
        self.note_reach(context, now);
        let seed = self.put_address_record(context.secrets().current(), day, unix_s, context, now);
        let policy = &mut self.discovery.dht;
        let (candidates, stream) = (policy.candidates.clone(), policy.stream);
        policy.published = Some(Published { seed, candidates, stream, day, at: now, is_stored: true });
    }

    /// Publishes our record where nodes find it even if their clocks show another day than ours. An anchor uses all
    /// secrets in turn, for the reasons in `earlier`.
    fn publish_undated(&mut self, context: &mut Context<'_>, now: Instant) {
        let policy = &mut self.discovery.dht;
        if policy.candidates.is_empty() || policy.undated_at.is_some_and(|at| now < at + DHT_PUT_PAUSE) {
            return;
        }
        let turn = if self.reachability.is_anchor { policy.undated_count as usize } else { 0 };
        policy.undated_at = Some(now);
        policy.undated_count += 1;
        // The DHT keeps the highest sequence, so it must not depend on the clock.
        let sequence = context.identity.starts << u32::BITS | u64::from(policy.undated_count);
        self.put_address_record(context.secrets().in_turn(turn), rendezvous::UNDATED, sequence, context, now);
    }

    /// Stores our record in its slot for a secret and a day. Returns the seed of the slot.
    pub(super) fn put_address_record(
        &mut self,
        secret: &NetworkSecret,
        day: u64,
        sequence: u64,
        context: &mut Context<'_>,
        now: Instant,
    ) -> [u8; 32] {
        let slot = Slot::of_address_record(secret, day, &self.own);
        let value =
            self.own_address_record(false, context, now).seal(slot.seal_key(), context.random.bytes());
        let seed = *slot.seed();
        self.emit(Output::Dht(DhtRequest::Put { seed, value, sequence }));
        seed
    }

    fn look_up_missing(&mut self, context: &mut Context<'_>, now: Instant) {
        let days = rendezvous::days(context.unix_s);
        while let Some(node) = self.next_lookup().filter(|(at, _)| now >= *at).map(|(_, node)| node) {
            let Some(pace) = self.discovery.dht.missing.get_mut(&node) else { return };
            // The node may also have missed new secrets.
            let undated_turn = pace.tries.checked_sub(UNDATED_AFTER_SEARCHES);
            let undated = undated_turn.map(|turn| (context.secrets().in_turn(turn), rendezvous::UNDATED));
            pace.tried(context.random, now);
            if undated.is_some() && self.reachability.is_anchor {
                // If the node is behind a NAT, it has to dial us.
                self.publish_undated(context, now);
            }
            let current = context.secrets().current();
            for (secret, day) in days.iter().map(|day| (current, *day)).chain(undated) {
                let slot = Slot::of_address_record(secret, day, &node);
                let seed = *slot.seed();
                let lookup = Lookup { node, slot, until: now + DHT_LOOKUP_TIME };
                self.discovery.dht.lookups.insert(seed, lookup);
                self.emit(Output::Dht(DhtRequest::Get { seed }));
            }
        }
    }

    /// The next node to look up, and when. `None` while [`DHT_LOOKUPS_MAX`] look-ups are under way.
    fn next_lookup(&self) -> Option<(Instant, NodeId)> {
        let policy = &self.discovery.dht;
        if policy.lookups.len() >= DHT_LOOKUPS_MAX {
            return None;
        }
        policy.missing.iter().map(|(node, pace)| (pace.next, *node)).min()
    }

    /// Announces us under the rendezvous key and looks up other nodes there.
    fn meet(&mut self, context: &Context<'_>, now: Instant) {
        let port = self.public_port(now);
        for day in rendezvous::days(context.unix_s) {
            let info_hash = rendezvous::rendezvous(context.secrets().current(), day);
            if let Some(port) = port {
                self.emit(Output::Dht(DhtRequest::Announce { info_hash, port }));
            }
            self.emit(Output::Dht(DhtRequest::Lookup { info_hash }));
        }
    }

    /// The port of our public IPv4 address.
    pub(super) fn public_port(&self, now: Instant) -> Option<u16> {
        let seen = self.reachability.seen.public(now);
        let mut all = seen.iter().chain(&self.discovery.dht.candidates).map(Candidate::socket_address);
        all.find(SocketAddr::is_ipv4).map(|address| address.port())
    }

    /// When to ask DHT nodes for our public address. We need them only while fewer than two members have reported it.
    fn ping_due(&self) -> Option<Instant> {
        let policy = &self.discovery.dht;
        let is_wanted = !policy.state.contacts.is_empty() && self.reachability.observed_by.len() < 2;
        policy.next_ping.filter(|_| is_wanted)
    }

    fn ping_servers(&mut self, context: &mut Context<'_>, now: Instant) {
        let contacts = self.discovery.dht.state.contacts.iter().take(DHT_PINGED_MAX);
        let servers: Vec<SocketAddr> = contacts.map(|contact| SocketAddr::V4(*contact)).collect();
        if servers != self.discovery.dht.servers {
            self.discovery.dht.servers.clone_from(&servers);
            let servers = servers.clone();
            self.update_limiter(|limiter, _| limiter.servers = servers);
        }
        self.discovery.dht.pings.clear();
        for server in servers {
            let transaction = context.random.bytes();
            let id: [u8; NODE_ID_LENGTH] = context.random.bytes();
            self.discovery.dht.pings.insert(transaction, server);
            self.transmit(Remote::udp(server), write_ping(transaction, &id));
        }
        self.discovery.dht.next_ping = Some(now + context.random.jitter(DHT_PING_INTERVAL));
    }

    /// Handles a DHT node's answer, which contains our public address.
    pub(in crate::node) fn handle_server_answer(
        &mut self,
        bytes: &[u8],
        remote: Remote,
        context: &Context<'_>,
        now: Instant,
    ) {
        let answer = PingAnswer::parse(bytes).filter(|answer| {
            let asked = self.discovery.dht.pings.get(&answer.transaction).copied();
            asked.is_some() && asked == remote.address()
        });
        let (Some(answer), Some(server)) = (answer, remote.address()) else {
            return self.count_drop(DropReason::Unknown);
        };
        self.discovery.dht.pings.remove(&answer.transaction);
        self.handle_observation(server, answer.observed.socket_address(), context, now);
        self.note_reach(context, now);
    }

    pub(super) fn dht_deadline(&self, context: &Context<'_>, now: Instant) -> Option<Instant> {
        if !self.discovery.carriers.dht {
            return None;
        }
        let policy = &self.discovery.dht;
        let over = policy.lookups.values().map(|lookup| lookup.until).min();
        if !policy.state.is_entered {
            return over;
        }
        let lookup = self.next_lookup().map(|(at, _)| at);
        let rendezvous = policy.rendezvous.map(|pace| pace.next);
        let records = self.rendezvous_deadline(now);
        let own = [self.publish_due(context, now), self.ping_due(), self.earlier_deadline(context, now)];
        [over, lookup, rendezvous, records].into_iter().chain(own).flatten().min()
    }
}
