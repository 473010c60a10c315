//! Rendezvous points of our invites: a joiner that reaches no member publishes its address record
//! in the DHT and finds ours there.
//!
//! ```text
//! joiner ── its address record ──▶ slot to issuer ──▶ we poll it, often while the invite is new
//! we ── openers ──▶ its addresses                 our NAT now accepts datagrams from it
//! we ── our address record, encrypted for the joiner ──▶ slot to joiner
//! joiner ── enrolment ──▶ we                      as usual
//! ```
//!
//! While the issuer is off, the member that ranks first does the same in two other slots.
//!
//! The invite's secret may have leaked, so a holder must never get more than a few openers to
//! addresses of its choice, and the addresses that the invite contains anyway. Each record is used
//! only once, so a replay has no effect.

use super::dht::DhtRequest;
use super::own_address_record;
use crate::drops::DropReason;
use crate::limits::{
    CLOCK_SKEW_S, NEW_INVITE_POLL_INTERVAL, NEW_INVITE_TIME, OLD_INVITE_POLL_INTERVAL,
    OPENER_ADDRESSES_MAX, OPENER_INTERVAL, OPENER_TTLS, OPENERS_PER_INVITE_MAX, OPENERS_TIME,
    RENDEZVOUS_POINTS_MAX, RENDEZVOUS_PUT_PAUSE,
};
use crate::node::Output;
use crate::node::peering::{Context, Reachability, Transport};
use nat::Remote;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;
use wire::address_record::{AddressRecord, NONCE_LENGTH};
use wire::rendezvous::Slot;
use wire::{Candidate, InviteId};

/// Payload of an opener. It has no meaning: the datagram only opens our NAT.
pub(super) const OPENER: [u8; 16] = [0; 16];

/// The rendezvous points of our open invites.
#[derive(Default)]
pub(super) struct RendezvousPoints(BTreeMap<InviteId, Rendezvous>);

/// The two DHT slots of an invite, and our state for them.
struct Rendezvous {
    to_issuer: Slot,
    to_joiner: Slot,
    since: Instant,
    /// When to look again. Values from the last look-up may still arrive.
    next: Instant,
    record: Option<RendezvousRecord>,
    /// Grows with each record that we publish.
    sequence: u64,
    openers_left: u32,
}

/// A joiner's record.
struct RendezvousRecord {
    /// Time of the record, by the joiner's clock.
    unix_s: u64,
    /// Nonce of the record. Only the author of the record can open our answer to it.
    nonce: [u8; NONCE_LENGTH],
    addresses: Vec<SocketAddr>,
    openers: usize,
    next_opener: Instant,
    until: Instant,
    /// The addresses in our latest answer, and when we published it.
    published: Option<(Vec<Candidate>, Instant)>,
}

impl RendezvousPoints {
    /// Looks for records at once after a change of network, because a joiner may be waiting.
    pub(super) fn restart(&mut self, now: Instant) {
        for rendezvous in self.0.values_mut() {
            rendezvous.next = rendezvous.next.min(now);
        }
    }

    /// Notes on how many DHT nodes an answer was stored. If there are none, we publish it again.
    pub(super) fn handle_put(&mut self, seed: &[u8; 32], nodes: u32) {
        let rendezvous = self
            .0
            .values_mut()
            .find(|rendezvous| rendezvous.to_joiner.seed() == seed);
        let published =
            rendezvous.and_then(|rendezvous| rendezvous.record.as_mut()?.published.as_mut());
        if let (0, Some((published, _))) = (nodes, published) {
            published.clear();
        }
    }

    /// Handles a value from one of our slots. Returns false if it is from another one.
    pub(super) fn handle_value(
        &mut self,
        seed: &[u8; 32],
        bytes: &[u8],
        context: &mut Context<'_>,
        now: Instant,
    ) -> bool {
        let Some(rendezvous) = self
            .0
            .values_mut()
            .find(|point| point.to_issuer.seed() == seed)
        else {
            return false;
        };

        let address_record = AddressRecord::open(
            rendezvous.to_issuer.seal_key(),
            &context.members.id(),
            bytes,
        );
        let (Ok(address_record), Some(nonce)) =
            (address_record, bytes.first_chunk::<NONCE_LENGTH>())
        else {
            context.transport.count_drop(DropReason::AddressRecord);
            return true;
        };

        let body = address_record.body();
        let is_new = rendezvous
            .record
            .as_ref()
            .is_none_or(|record| record.unix_s < body.unix_s);
        // Records stay in the DHT for hours. Ignore old ones.
        if !is_new || body.unix_s.abs_diff(context.network_s) > CLOCK_SKEW_S {
            return true;
        }

        let members = context.members;
        let outside = body
            .candidates
            .iter()
            .filter(|candidate| !members.is_inside(candidate.socket_address().ip()));
        let addresses: Vec<SocketAddr> = outside
            .map(Candidate::socket_address)
            .take(OPENER_ADDRESSES_MAX)
            .collect();

        // If the joiner has not moved, do not start again with openers of a low TTL.
        let openers = rendezvous
            .record
            .as_ref()
            .filter(|last| last.addresses == addresses);
        rendezvous.record = Some(RendezvousRecord {
            unix_s: body.unix_s,
            nonce: *nonce,
            openers: openers.map_or(0, |last| last.openers),
            addresses,
            next_opener: now,
            until: now + OPENERS_TIME,
            published: None,
        });
        true
    }

    /// Polls the slots of all open invites, and answers joiners with our `own` addresses.
    pub(super) fn handle_timeout(
        &mut self,
        own: &[Candidate],
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        self.update_invites(context, now);
        for rendezvous in self.0.values_mut() {
            if now >= rendezvous.next {
                let is_urgent =
                    now < rendezvous.since + NEW_INVITE_TIME || rendezvous.is_awaited(now);
                let interval = if is_urgent {
                    NEW_INVITE_POLL_INTERVAL
                } else {
                    OLD_INVITE_POLL_INTERVAL
                };
                rendezvous.next = now + context.random.jitter(interval);
                context.transport.emit(Output::Dht(DhtRequest::Get {
                    seed: *rendezvous.to_issuer.seed(),
                }));
            }
            // First open our NAT, then publish the address to which the joiner will send.
            rendezvous.send_openers(context.transport, now);
            rendezvous.answer(own, reachability, context, now);
        }
    }

    fn update_invites(&mut self, context: &Context<'_>, now: Instant) {
        let membership = context.membership;
        let own = membership
            .open_invites(context.system_s)
            .into_iter()
            .map(|(id, _)| (id, None));
        let of_others = membership
            .stand_ins()
            .map(|(id, mac_key)| (id, Some(mac_key)));
        let open: Vec<_> = own.chain(of_others).take(RENDEZVOUS_POINTS_MAX).collect();
        self.0
            .retain(|invite, _| open.iter().any(|(id, _)| id == invite));

        for (id, mac_key) in open {
            if self.0.contains_key(&id) {
                continue;
            }
            // Only the issuer knows the invite's secret. A member that stands in for it uses the
            // slots that derive from the MAC key.
            let (to_issuer, to_joiner) = match (mac_key, membership.issued(&id)) {
                (Some(mac_key), _) => (Slot::to_member(&mac_key), Slot::from_member(&mac_key)),
                (None, Some(issued)) => (
                    Slot::to_issuer(&issued.secret),
                    Slot::to_joiner(&issued.secret),
                ),
                (None, None) => continue,
            };

            let rendezvous = Rendezvous {
                to_issuer,
                to_joiner,
                since: now,
                next: now + NEW_INVITE_POLL_INTERVAL,
                record: None,
                sequence: 0,
                openers_left: OPENERS_PER_INVITE_MAX,
            };
            self.0.insert(id, rendezvous);
        }
    }

    pub(super) fn deadline(&self, own: &[Candidate], now: Instant) -> Option<Instant> {
        let of = |rendezvous: &Rendezvous| {
            let record = if rendezvous.is_awaited(now) {
                rendezvous.record.as_ref()
            } else {
                None
            };
            let answer = record.and_then(|record| record.answer_due(own, now));
            let opener = record.and_then(RendezvousRecord::opener_due);
            [Some(rendezvous.next), answer, opener]
                .into_iter()
                .flatten()
                .min()
        };
        self.0.values().filter_map(of).min()
    }
}

impl Rendezvous {
    fn is_awaited(&self, now: Instant) -> bool {
        self.record
            .as_ref()
            .is_some_and(|record| now < record.until)
    }

    fn send_openers(&mut self, transport: &mut Transport, now: Instant) {
        let Some(record) = self.record.as_mut() else {
            return;
        };
        if record.opener_due().is_none_or(|at| now < at) {
            return;
        }
        record.next_opener = now + OPENER_INTERVAL;
        let ttl = OPENER_TTLS.get(record.openers).copied();
        record.openers += 1;
        for address in record.addresses.iter().take(self.openers_left as usize) {
            self.openers_left -= 1;
            transport.transmit_as("opener", Remote::udp(*address), OPENER.to_vec(), ttl);
        }
    }

    fn answer(
        &mut self,
        own: &[Candidate],
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let is_due = |record: &&mut RendezvousRecord| {
            now < record.until && record.answer_due(own, now).is_some_and(|at| now >= at)
        };
        let Some(record) = self.record.as_mut().filter(is_due) else {
            return;
        };
        let address_record = own_address_record(false, reachability, context, now);
        let nonce = context.random.bytes();
        self.sequence = context.network_s.max(self.sequence + 1);
        record.published = Some((own.to_vec(), now));
        let key = self.to_joiner.seal_key().answer_to(&record.nonce);
        let seed = *self.to_joiner.seed();
        let request = DhtRequest::Put {
            seed,
            value: address_record.seal(&key, nonce),
            sequence: self.sequence,
        };
        context.transport.emit(Output::Dht(request));
    }
}

impl RendezvousRecord {
    /// When to publish an answer: now, and again when our addresses change.
    fn answer_due(&self, own: &[Candidate], now: Instant) -> Option<Instant> {
        match &self.published {
            _ if own.is_empty() => None,
            None => Some(now),
            Some((published, at)) => (published != own).then_some(*at + RENDEZVOUS_PUT_PAUSE),
        }
    }

    fn opener_due(&self) -> Option<Instant> {
        (self.next_opener < self.until).then_some(self.next_opener)
    }
}
