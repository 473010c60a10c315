//! Rendezvous points of our invites: a joiner that reaches no member publishes its address record in the DHT and finds
//! ours there.
//!
//! ```text
//! joiner ── its address record ──▶ slot to issuer ──▶ we poll it, often while the invite is new
//! we ── openers ──▶ its addresses                 our NAT now accepts datagrams from it
//! we ── our address record, encrypted for the joiner ──▶ slot to joiner
//! joiner ── enrolment ──▶ we                      as usual
//! ```
//!
//! The invite's secret may have leaked, so a holder must never get more than a few openers to addresses of its choice,
//! and the addresses that the invite contains anyway. Each record is used only once, so a replay has no effect.

use super::dht::DhtRequest;
use super::{Context, Peering};
use crate::drops::DropReason;
use crate::limits::{
    CLOCK_SKEW_S, NEW_INVITE_POLL_INTERVAL, NEW_INVITE_TIME, OLD_INVITE_POLL_INTERVAL, OPENER_ADDRESSES_MAX,
    OPENER_INTERVAL, OPENER_TTLS, OPENERS_PER_INVITE_MAX, OPENERS_TIME, RENDEZVOUS_POINTS_MAX,
    RENDEZVOUS_PUT_PAUSE,
};
use crate::node::Output;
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
    word: Option<RendezvousRecord>,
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

impl Rendezvous {
    fn is_awaited(&self, now: Instant) -> bool {
        self.word.as_ref().is_some_and(|word| now < word.until)
    }

    fn look_interval(&self, now: Instant) -> std::time::Duration {
        let is_young = now < self.since + NEW_INVITE_TIME;
        if is_young || self.is_awaited(now) { NEW_INVITE_POLL_INTERVAL } else { OLD_INVITE_POLL_INTERVAL }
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

impl RendezvousPoints {
    /// Looks for records at once after a change of network, because a joiner may be waiting.
    pub(super) fn restart(&mut self, now: Instant) {
        for rendezvous in self.0.values_mut() {
            rendezvous.next = rendezvous.next.min(now);
        }
    }

    /// Notes on how many DHT nodes an answer was stored. If there are none, we publish it again.
    pub(super) fn handle_put(&mut self, seed: &[u8; 32], nodes: u32) {
        let rendezvous = self.0.values_mut().find(|rendezvous| rendezvous.to_joiner.seed() == seed);
        let published = rendezvous.and_then(|rendezvous| rendezvous.word.as_mut()?.published.as_mut());
        if let (0, Some((published, _))) = (nodes, published) {
            published.clear();
        }
    }

    fn of(&self, seed: &[u8; 32]) -> Option<InviteId> {
        self.0.iter().find(|(_, rendezvous)| rendezvous.to_issuer.seed() == seed).map(|(invite, _)| *invite)
    }
}

impl Peering {
    /// Handles a value from one of our slots. Returns false if it is from another one.
    pub(super) fn take_rendezvous_record(
        &mut self,
        seed: &[u8; 32],
        bytes: &[u8],
        context: &Context<'_>,
        now: Instant,
    ) -> bool {
        let Some(invite) = self.discovery.rendezvous_points.of(seed) else { return false };
        let own_s = context.unix_s;
        let Some(rendezvous) = self.discovery.rendezvous_points.0.get_mut(&invite) else {
            return false;
        };
        let address_record =
            AddressRecord::open(rendezvous.to_issuer.seal_key(), &context.members().id(), bytes);
        let (Ok(address_record), Some(nonce)) = (address_record, bytes.first_chunk::<NONCE_LENGTH>()) else {
            self.count_drop(DropReason::AddressRecord);
            return true;
        };
        let body = address_record.body();
        let is_new = rendezvous.word.as_ref().is_none_or(|word| word.unix_s < body.unix_s);
        // Records stay in the DHT for hours. Ignore old ones.
        if !is_new || body.unix_s.abs_diff(own_s) > CLOCK_SKEW_S {
            return true;
        }
        let members = context.members();
        let outside =
            body.candidates.iter().filter(|candidate| !members.is_inside(candidate.socket_address().ip()));
        let addresses: Vec<SocketAddr> =
            outside.map(Candidate::socket_address).take(OPENER_ADDRESSES_MAX).collect();
        // If the joiner has not moved, do not start again with openers of a low TTL.
        let openers = rendezvous.word.as_ref().filter(|last| last.addresses == addresses);
        rendezvous.word = Some(RendezvousRecord {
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

    pub(super) fn run_rendezvous(&mut self, context: &mut Context<'_>, now: Instant) {
        self.note_rendezvous_points(context, now);
        let own = self.discovery.dht.candidates().to_vec();
        let invites: Vec<InviteId> = self.discovery.rendezvous_points.0.keys().copied().collect();
        for invite in invites {
            self.query_rendezvous(&invite, context, now);
            // First open our NAT, then publish the address to which the joiner will send.
            self.send_openers(&invite, now);
            self.answer_rendezvous(&invite, &own, context, now);
        }
    }

    fn note_rendezvous_points(&mut self, context: &Context<'_>, now: Instant) {
        let mut open = context.membership.open_invites(context.system_s);
        open.truncate(RENDEZVOUS_POINTS_MAX);
        let rendezvous_points = &mut self.discovery.rendezvous_points.0;
        rendezvous_points.retain(|invite, _| open.iter().any(|(id, _)| id == invite));
        for (id, _) in open {
            let issued = context.membership.invites().iter().find(|issued| issued.id == id);
            let Some(issued) = issued.filter(|_| !rendezvous_points.contains_key(&id)) else { continue };
            let rendezvous = Rendezvous {
                to_issuer: Slot::to_issuer(&issued.secret),
                to_joiner: Slot::to_joiner(&issued.secret),
                since: now,
                next: now + NEW_INVITE_POLL_INTERVAL,
                word: None,
                sequence: 0,
                openers_left: OPENERS_PER_INVITE_MAX,
            };
            rendezvous_points.insert(id, rendezvous);
        }
    }

    fn query_rendezvous(&mut self, invite: &InviteId, context: &mut Context<'_>, now: Instant) {
        let Some(rendezvous) = self.discovery.rendezvous_points.0.get_mut(invite) else { return };
        if now >= rendezvous.next {
            rendezvous.next = now + context.random.jitter(rendezvous.look_interval(now));
            let seed = *rendezvous.to_issuer.seed();
            self.emit(Output::Dht(DhtRequest::Get { seed }));
        }
    }

    fn send_openers(&mut self, invite: &InviteId, now: Instant) {
        let Some(rendezvous) = self.discovery.rendezvous_points.0.get_mut(invite) else { return };
        let Some(word) = rendezvous.word.as_mut() else { return };
        if word.opener_due().is_none_or(|at| now < at) {
            return;
        }
        word.next_opener = now + OPENER_INTERVAL;
        let ttl = OPENER_TTLS.get(word.openers).copied();
        word.openers += 1;
        let sent = word.addresses.iter().take(rendezvous.openers_left as usize);
        let addresses: Vec<SocketAddr> = sent.copied().collect();
        rendezvous.openers_left -= addresses.len() as u32;
        for address in addresses {
            self.transmit_as("opener", Remote::udp(address), OPENER.to_vec(), ttl);
        }
    }

    fn answer_rendezvous(
        &mut self,
        invite: &InviteId,
        own: &[Candidate],
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let unix_s = context.unix_s;
        let due = self.discovery.rendezvous_points.0.get(invite).filter(|rendezvous| {
            let due = rendezvous.word.as_ref().and_then(|word| word.answer_due(own, now));
            rendezvous.is_awaited(now) && due.is_some_and(|at| now >= at)
        });
        if due.is_none() {
            return;
        }
        let (address_record, nonce) = (self.own_address_record(false, context, now), context.random.bytes());
        let Some(rendezvous) = self.discovery.rendezvous_points.0.get_mut(invite) else { return };
        let Some(word) = rendezvous.word.as_mut() else { return };
        rendezvous.sequence = unix_s.max(rendezvous.sequence + 1);
        word.published = Some((own.to_vec(), now));
        let key = rendezvous.to_joiner.seal_key().answer_to(&word.nonce);
        let seed = *rendezvous.to_joiner.seed();
        let request =
            DhtRequest::Put { seed, value: address_record.seal(&key, nonce), sequence: rendezvous.sequence };
        self.emit(Output::Dht(request));
    }

    pub(super) fn rendezvous_deadline(&self, now: Instant) -> Option<Instant> {
        let own = self.discovery.dht.candidates();
        let of = |rendezvous: &Rendezvous| {
            let word = rendezvous.word.as_ref().filter(|_| rendezvous.is_awaited(now));
            let answer = word.and_then(|word| word.answer_due(own, now));
            let opener = word.and_then(RendezvousRecord::opener_due);
            [Some(rendezvous.next), answer, opener].into_iter().flatten().min()
        };
        self.discovery.rendezvous_points.0.values().filter_map(of).min()
    }
}
