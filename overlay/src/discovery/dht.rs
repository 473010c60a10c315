//! DHT policy: when to publish our address record, when to look up missing peers, and when to ask
//! DHT nodes for our public address.
//!
//! We publish our record in a slot of our own, which changes daily. We look up missing peers in
//! their slots, at growing intervals. A node without any session also announces itself under the
//! network's rendezvous key, which only holders of the network secret can derive.
//!
//! Anchors also publish under one earlier network secret after the other, for members that were
//! away when the secret changed: anchors can be dialled without help. Revoked nodes can read these
//! records too, but learn only that there is an anchor, and its addresses. Other nodes must never
//! publish under an earlier secret.

use super::{AddressRecordSource, Opened, Received, RetrySchedule, has_helper, own_address_record};
use crate::discovery::discovered::DiscoveredPeers;
use crate::io::Io;
use crate::limits::{
    ABSENT_LOOKUP_EVERY, DHT_EARLIER_PUT_PAUSE, DHT_LOOKUP_TIME, DHT_LOOKUPS_MAX,
    DHT_PING_INTERVAL, DHT_PUT_PAUSE, DHT_REPUBLISH_INTERVAL, FREQUENT_SEARCHES, SEARCH_PAUSES,
    UNDATED_AFTER_SEARCHES,
};
use crate::peer::Peer;
use crate::peers::Peers;
use crate::{Context, Reachability};
use dht::session::{Request as DhtRequest, State as DhtState};
use fastpath::DropReason;
use nat::Topology;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;
use wire::address_record::AddressRecord;
use wire::rendezvous::{self, Slot};
use wire::{Candidate, NetworkSecret, NodeId};

/// Our published record, and the queries under way.
#[derive(Default)]
pub(super) struct Dht {
    pub(super) state: DhtState,
    /// The content of our next record.
    pub(super) addresses: Addresses,
    published: Option<Published>,
    /// When we last published our record under an undated key, and how often.
    undated_at: Option<Instant>,
    undated_count: u32,
    /// When to publish under an earlier secret (`None` means now), and the position of the last one
    /// used.
    earlier_at: Option<Instant>,
    earlier_place: usize,
    missing: BTreeMap<NodeId, RetrySchedule>,
    lookups: BTreeMap<[u8; 32], Lookup>,
    rendezvous: Option<RetrySchedule>,
    next_ping: Option<Instant>,
}

/// The parts of our record whose change is worth a publication. Behind some NATs, the public port
/// changes with each DHT node that we query.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Addresses {
    candidates: Vec<Candidate>,
    public_ip: Option<IpAddr>,
    stream: Option<u16>,
}

impl Addresses {
    pub(super) fn of(reachability: &Reachability, context: &Context<'_>, now: Instant) -> Self {
        let side = reachability.own_side(context, now);
        Self {
            candidates: side.candidates,
            public_ip: side.public.map(|public| public.socket_address().ip()),
            stream: reachability.stream_port,
        }
    }

    fn is_empty(&self) -> bool {
        self.candidates.is_empty() && self.public_ip.is_none()
    }
}

struct Published {
    seed: [u8; 32],
    addresses: Addresses,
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

impl Dht {
    /// When we last published our address record.
    pub(super) fn last_published(&self) -> Option<Instant> {
        self.published
            .as_ref()
            .filter(|published| published.is_stored)
            .map(|p| p.at)
    }

    /// Publishes our record again, because its slots have changed.
    pub(super) fn handle_secrets(&mut self) {
        self.published = None;
        self.earlier_at = None;
        self.earlier_place = 0;
    }

    pub(super) fn handle_state(&mut self, state: DhtState, now: Instant) {
        if state.is_entered && !self.state.is_entered {
            self.next_ping = Some(now);
        }
        self.state = state;
    }

    /// Notes on how many DHT nodes a value was stored.
    pub(super) fn handle_put(&mut self, seed: &[u8; 32], nodes: u32) {
        if let Some(published) = self
            .published
            .as_mut()
            .filter(|published| published.seed == *seed)
        {
            published.is_stored = nodes > 0;
        }
    }

    pub(super) fn end_lookup(&mut self, seed: &[u8; 32]) {
        self.lookups.remove(seed);
    }

    /// Opens a value from the slot of a missing peer; `None` if we are not looking it up.
    pub(super) fn handle_value(
        &self,
        seed: &[u8; 32],
        bytes: &[u8],
        context: &Context<'_>,
    ) -> Option<Opened> {
        let lookup = self.lookups.get(seed)?;
        Some(
            match AddressRecord::open(lookup.slot.seal_key(), &context.members.id(), bytes) {
                Ok(record) if record.body().node == lookup.node => {
                    Ok(Received::new(&record, AddressRecordSource::Dht, None))
                }
                // Any member can write to this slot.
                Ok(_) | Err(_) => Err(DropReason::AddressRecord),
            },
        )
    }

    pub(super) fn restart(&mut self, is_enabled: bool, now: Instant) {
        self.missing.clear();
        self.rendezvous = None;
        self.next_ping = is_enabled.then_some(now);
    }

    /// Starts to search for missing peers, and ends searches and look-ups that are over.
    pub(super) fn update_searches(
        &mut self,
        discovered: &DiscoveredPeers,
        peers: &Peers,
        now: Instant,
    ) {
        self.missing
            .retain(|node, _| peers.get(node).is_some_and(Peer::is_missing));
        for peer in peers
            .missing()
            .filter(|peer| !discovered.is_unknown(&peer.node))
        {
            self.missing
                .entry(peer.node)
                .or_insert_with(|| RetrySchedule::after_pause(now));
        }
        self.rendezvous = peers.is_alone().then(|| {
            self.rendezvous
                .unwrap_or_else(|| RetrySchedule::after_pause(now))
        });
        self.lookups.retain(|_, lookup| now < lookup.until);
    }

    /// Sends the publications and lookups that are due. The DHT must be bootstrapped.
    pub(super) fn handle_timeout(
        &mut self,
        reachability: &Reachability,
        topology: &Topology,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let network_s = context.network_s;
        let day = rendezvous::day(network_s);
        let secrets = context.secrets();

        if self.publish_due(context, now).is_some_and(|at| now >= at) {
            self.addresses = Addresses::of(reachability, context, now);
            let seed = put_address_record(
                secrets.current(),
                day,
                network_s,
                reachability,
                context,
                now,
            );
            self.published = Some(Published {
                seed,
                addresses: self.addresses.clone(),
                day,
                at: now,
                // `handle_put` corrects this if the DHT reports a failure.
                is_stored: true,
            });
        }

        // Members that were away know only an earlier secret, so an anchor publishes under each of
        // those in turn.
        if self
            .earlier_due(reachability, context, now)
            .is_some_and(|at| now >= at)
        {
            let count = secrets.earlier().len();
            self.earlier_at =
                Some(now + DHT_EARLIER_PUT_PAUSE.max(DHT_REPUBLISH_INTERVAL / count as u32));
            // This cycles from 1 to `count`, because 0 is the current secret.
            self.earlier_place = self.earlier_place % count + 1;
            put_address_record(
                secrets.in_turn(self.earlier_place),
                day,
                network_s,
                reachability,
                context,
                now,
            );
        }

        self.look_up_missing(reachability, topology, context, now);
        if let Some(pace) = self.rendezvous.as_mut().filter(|pace| pace.is_due(now)) {
            let searches = pace.tries;
            pace.tried(context.random, now);
            // Behind a NAT, an announcement helps only while the other node searches too.
            let is_frequent = searches < FREQUENT_SEARCHES || reachability.is_anchor;
            if is_frequent {
                self.meet(reachability, context, now);
            }
            // Our clock may show another day than those of the other nodes. Undated keys are the
            // last resort, because DHT nodes can recognize them on later days.
            if searches >= UNDATED_AFTER_SEARCHES
                && (is_frequent || searches.is_multiple_of(ABSENT_LOOKUP_EVERY))
            {
                self.publish_undated(reachability, context, now);
            }
        }

        if self
            .ping_due(reachability, context)
            .is_some_and(|at| now >= at)
        {
            context.transport.emit(Io::Dht(DhtRequest::Ping));
            self.next_ping = Some(now + context.random.jitter(DHT_PING_INTERVAL));
        }
    }

    /// When to publish under an earlier secret. Only an anchor with addresses does that.
    fn earlier_due(
        &self,
        reachability: &Reachability,
        context: &Context<'_>,
        now: Instant,
    ) -> Option<Instant> {
        let is_reachable_anchor = reachability.is_anchor && !self.addresses.is_empty();
        (is_reachable_anchor && !context.secrets().earlier().is_empty())
            .then(|| self.earlier_at.unwrap_or(now))
    }

    /// When to publish our record again: soon if it has changed or was not stored, otherwise late.
    fn publish_due(&self, context: &Context<'_>, now: Instant) -> Option<Instant> {
        if self.addresses.is_empty() || saves_traffic(context) {
            return None;
        }
        let Some(last) = &self.published else {
            return Some(now);
        };
        let is_new = last.addresses != self.addresses
            || last.day != rendezvous::day(context.network_s)
            || !last.is_stored;
        Some(
            last.at
                + if is_new {
                    DHT_PUT_PAUSE
                } else {
                    DHT_REPUBLISH_INTERVAL
                },
        )
    }

    /// Publishes our record where nodes find it even if their clocks show another day than ours. An
    /// anchor uses all secrets in turn, for members that were away.
    fn publish_undated(
        &mut self,
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if self.addresses.is_empty() || self.undated_at.is_some_and(|at| now < at + DHT_PUT_PAUSE) {
            return;
        }

        let turn = if reachability.is_anchor {
            self.undated_count as usize
        } else {
            0
        };
        self.undated_at = Some(now);
        self.undated_count += 1;

        // The DHT keeps the highest sequence, so it must not depend on the clock.
        let sequence = context.identity.starts << u32::BITS | u64::from(self.undated_count);
        let secret = context.secrets().in_turn(turn);
        put_address_record(
            secret,
            rendezvous::UNDATED,
            sequence,
            reachability,
            context,
            now,
        );
    }

    fn look_up_missing(
        &mut self,
        reachability: &Reachability,
        topology: &Topology,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let days = rendezvous::days(context.network_s);
        while let Some(node) = self
            .next_lookup()
            .filter(|(at, _)| now >= *at)
            .map(|(_, node)| node)
        {
            let Some(pace) = self.missing.get_mut(&node) else {
                return;
            };

            let searches = pace.tries;
            pace.tried(context.random, now);

            let peers = &context.transport.peers;
            let is_absent = peers.get(&node).is_some_and(|peer| peer.is_absent(now));
            let may_skip = is_absent && !searches.is_multiple_of(ABSENT_LOOKUP_EVERY);
            let is_helped =
                searches >= SEARCH_PAUSES.len() && has_helper(reachability, topology, peers);
            if may_skip && (is_helped || searches >= FREQUENT_SEARCHES) {
                continue;
            }

            // The node may also have missed new secrets.
            let undated_turn = searches.checked_sub(UNDATED_AFTER_SEARCHES);
            let undated =
                undated_turn.map(|turn| (context.secrets().in_turn(turn), rendezvous::UNDATED));
            if undated.is_some() && reachability.is_anchor {
                // If the node is behind a NAT, it has to dial us.
                self.publish_undated(reachability, context, now);
            }

            let current = context.secrets().current();
            for (secret, day) in days.iter().map(|day| (current, *day)).chain(undated) {
                let slot = Slot::of_address_record(secret, day, &node);
                let seed = *slot.seed();
                let lookup = Lookup {
                    node,
                    slot,
                    until: now + DHT_LOOKUP_TIME,
                };
                self.lookups.insert(seed, lookup);
                context.transport.emit(Io::Dht(DhtRequest::Get { seed }));
            }
        }
    }

    /// The next node to look up, and when. `None` while [`DHT_LOOKUPS_MAX`] look-ups are under way.
    fn next_lookup(&self) -> Option<(Instant, NodeId)> {
        if self.lookups.len() >= DHT_LOOKUPS_MAX {
            return None;
        }
        self.missing
            .iter()
            .map(|(node, pace)| (pace.next, *node))
            .min()
    }

    /// Announces us under the rendezvous key and looks up other nodes there.
    fn meet(&mut self, reachability: &Reachability, context: &mut Context<'_>, now: Instant) {
        let port = self.public_port(reachability, now);
        for day in rendezvous::days(context.network_s) {
            let info_hash = rendezvous::rendezvous(context.secrets().current(), day);
            if let Some(port) = port {
                context
                    .transport
                    .emit(Io::Dht(DhtRequest::Announce { info_hash, port }));
            }
            context
                .transport
                .emit(Io::Dht(DhtRequest::Lookup { info_hash }));
        }
    }

    /// The port of our public IPv4 address.
    pub(super) fn public_port(&self, reachability: &Reachability, now: Instant) -> Option<u16> {
        let seen = reachability.seen.public(now);
        let mut all = seen
            .iter()
            .chain(&self.addresses.candidates)
            .map(Candidate::socket_address);
        all.find(SocketAddr::is_ipv4).map(|address| address.port())
    }

    /// When to ask DHT nodes for our public address. We need them only while fewer than two members
    /// have reported it.
    fn ping_due(&self, reachability: &Reachability, context: &Context<'_>) -> Option<Instant> {
        let is_wanted = reachability.observed_by.len() < 2;
        self.next_ping
            .filter(|_| is_wanted && !saves_traffic(context))
    }

    pub(super) fn deadline(
        &self,
        reachability: &Reachability,
        context: &Context<'_>,
        now: Instant,
    ) -> Option<Instant> {
        let over = self.lookups.values().map(|lookup| lookup.until).min();
        if !self.state.is_entered {
            return over;
        }
        let lookup = self.next_lookup().map(|(at, _)| at);
        let rendezvous = self.rendezvous.map(|pace| pace.next);
        let earlier = self.earlier_due(reachability, context, now);
        let publication = self.publish_due(context, now);
        [
            over,
            lookup,
            rendezvous,
            earlier,
            publication,
            self.ping_due(reachability, context),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

/// Stores our record in its slot for a secret and a day. Returns the seed of the slot.
fn put_address_record(
    secret: &NetworkSecret,
    day: u64,
    sequence: u64,
    reachability: &Reachability,
    context: &mut Context<'_>,
    now: Instant,
) -> [u8; 32] {
    let slot = Slot::of_address_record(secret, day, &context.own);
    let value = own_address_record(false, reachability, context, now)
        .seal(slot.seal_key(), context.random.bytes());
    let seed = *slot.seed();
    context.transport.emit(Io::Dht(DhtRequest::Put {
        seed,
        value,
        sequence,
    }));
    seed
}

/// Whether we are on a metered link, and peers can find us through another member.
fn saves_traffic(context: &Context<'_>) -> bool {
    context.directory.is_metered(&context.own) && !context.transport.peers.is_alone()
}
