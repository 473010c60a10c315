//! Lets a public link work after all its addresses have changed, and through the NAT of an admin.
//!
//! ```text
//! invited member ── announces ──▶ entrances ◀── looks up ── joiner, or public member that reaches no other
//! admin ── looks up ──▶ joiners ◀── announces ──────────────┘
//! admin ── openers ──▶ those addresses
//! ```
//!
//! A stranger can add announcements (BEP 5), but cannot overwrite those of others. The regular review of credentials
//! wakes the Node often enough, so this module has no deadline.

use super::dht::DhtRequest;
use super::pace::Pace;
use super::rendezvous::OPENER;
use super::{Context, Peering};
use crate::limits::{ENTRANCE_INTERVAL, ENTRANCES_MAX, MEETING_INTERVAL};
use crate::node::Output;
use nat::Remote;
use std::time::Instant;
use wire::rendezvous::{day, days};
use wire::{Candidate, open};

/// When to use the DHT again.
#[derive(Default)]
pub(super) struct Schedule {
    /// The port in our last announcement as an entrance, and when to repeat it.
    announced: Option<(u16, Instant)>,
    next_lookup: Option<Instant>,
    /// Present while this public member needs an entrance.
    search: Option<Pace>,
    was_renewing: bool,
}

impl Peering {
    pub(super) fn run_entrance(&mut self, context: &mut Context<'_>, now: Instant) {
        if !context.members().is_open() {
            return;
        }
        let (network, today, membership) = (context.members().id(), day(context.unix_s), context.membership);
        let (port, awaits_joiners) = (self.public_port(now), self.awaits_joiners(context));
        let (schedule, mut requests) = (&mut self.discovery.entrance, vec![]);
        let lookups = |hash: fn(&wire::NetworkId, u64) -> [u8; 20]| {
            days(context.unix_s)
                .into_iter()
                .map(move |day| DhtRequest::Lookup { info_hash: hash(&network, day) })
        };
        if let Some(port) = port.filter(|_| membership.is_entrance())
            && schedule.announced.is_none_or(|(last, at)| last != port || now >= at)
        {
            schedule.announced = Some((port, now + ENTRANCE_INTERVAL));
            requests.push(DhtRequest::Announce { info_hash: open::entrances(&network, today), port });
        }
        if awaits_joiners && schedule.next_lookup.is_none_or(|at| now >= at) {
            schedule.next_lookup = Some(now + MEETING_INTERVAL);
            requests.extend(lookups(open::joiners));
        }
        if !std::mem::replace(&mut schedule.was_renewing, membership.is_renewing()) && schedule.was_renewing {
            // A renewal does not wait for the long pauses of an old search.
            schedule.search = None;
        }
        let is_searching = membership.is_public() && (self.peers.is_alone() || membership.is_renewing());
        schedule.search = is_searching.then(|| schedule.search.unwrap_or_else(|| Pace::after_pause(now)));
        if let Some(pace) = schedule.search.as_mut().filter(|pace| pace.is_due(now)) {
            pace.tried(context.random, now);
            requests.extend(lookups(open::entrances));
            requests.extend(
                port.map(|port| DhtRequest::Announce { info_hash: open::joiners(&network, today), port }),
            );
        }
        requests.into_iter().for_each(|request| self.emit(Output::Dht(request)));
    }

    /// Sends one opener to each address from a lookup.
    pub(super) fn open_nat_for(&mut self, addresses: &[Candidate], context: &Context<'_>) {
        if self.awaits_joiners(context) {
            let addresses = addresses.iter().map(Candidate::socket_address).take(ENTRANCES_MAX);
            for address in addresses.filter(|address| !context.is_inside(*address)) {
                self.transmit_as("opener", Remote::udp(address), OPENER.to_vec(), None);
            }
        }
    }

    /// Whether this node is an admin that joiners may be unable to dial.
    fn awaits_joiners(&self, context: &Context<'_>) -> bool {
        !self.reachability.is_anchor && context.membership.settings().pools.contains(&self.own)
    }
}
