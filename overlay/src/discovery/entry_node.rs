//! Lets a public link work after all its addresses have changed, and through the NAT of an admin.
//!
//! ```text
//! invited member ── announces ──▶ entry nodes ◀── looks up ── joiner, or public member that reaches no other
//! admin ── looks up ──▶ joiners ◀── announces ────────────────┘
//! admin ── openers ──▶ those addresses
//! ```
//!
//! A stranger can add announcements (BEP 5), but cannot overwrite those of others. The regular
//! review of credentials wakes the Node often enough, so this module has no deadline.

use super::RetrySchedule;
use crate::io::Io;
use crate::limits::ENTRY_NODE_ANNOUNCE_INTERVAL;
use crate::{Context, Reachability};
use dht::session::Request as DhtRequest;
use membership::limits::{ENTRY_NODES_MAX, MEETING_INTERVAL};
use nat::{Remote, Topology};
use std::time::Instant;
use wire::rendezvous::{day, days};
use wire::{Candidate, open};

/// Payload of an opener. It has no meaning: the datagram only opens our NAT.
const OPENER: [u8; 16] = [0; 16];

/// When to use the DHT again.
#[derive(Default)]
pub(super) struct EntryNode {
    /// The port in our last announcement as an entry node, and when to repeat it.
    announced: Option<(u16, Instant)>,
    next_lookup: Option<Instant>,
    /// Present while this public member needs an entry node.
    search: Option<RetrySchedule>,
    was_renewing: bool,
    /// Whether this node is an admin that joiners may be unable to reach.
    pub(super) awaits_joiners: bool,
}

impl EntryNode {
    /// Sends the announcements and look-ups that are due. `port` is our public port.
    pub(super) fn handle_timeout(
        &mut self,
        port: Option<u16>,
        reachability: &Reachability,
        topology: &Topology,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let network = context.members.id();
        let today = day(context.network_s);
        let membership = context.membership;
        self.awaits_joiners = awaits_joiners(reachability, topology, context);
        let mut requests = vec![];
        let lookups = |hash: fn(&wire::NetworkId, u64) -> [u8; 20]| {
            let lookup = move |day| DhtRequest::Lookup {
                info_hash: hash(&network, day),
            };
            days(context.network_s).into_iter().map(lookup)
        };

        // A company may have thousands of laptops, which no joiner could dial.
        let is_useful = context.members.is_open() || reachability.is_anchor || self.awaits_joiners;
        if let Some(port) = port
            && membership.is_entry_node()
            && is_useful
            && self
                .announced
                .is_none_or(|(last, at)| last != port || now >= at)
        {
            self.announced = Some((port, now + ENTRY_NODE_ANNOUNCE_INTERVAL));
            requests.push(DhtRequest::Announce {
                info_hash: open::entry_nodes(&network, today),
                port,
            });
        }

        if self.awaits_joiners && self.next_lookup.is_none_or(|at| now >= at) {
            self.next_lookup = Some(now + MEETING_INTERVAL);
            requests.extend(lookups(open::joiners));
        }

        let was_renewing = std::mem::replace(&mut self.was_renewing, membership.is_renewing());
        if !was_renewing && membership.is_renewing() {
            // A renewal does not wait for the long pauses of an old search.
            self.search = None;
        }
        let is_searching = membership.is_public()
            && (context.transport.peers.is_alone() || membership.is_renewing());
        self.search = is_searching.then(|| {
            self.search
                .unwrap_or_else(|| RetrySchedule::after_pause(now))
        });

        if let Some(pace) = self.search.as_mut().filter(|pace| pace.is_due(now)) {
            pace.tried(context.random, now);
            requests.extend(lookups(open::entry_nodes));
            requests.extend(port.map(|port| DhtRequest::Announce {
                info_hash: open::joiners(&network, today),
                port,
            }));
        }

        requests
            .into_iter()
            .for_each(|request| context.transport.emit(Io::Dht(request)));
    }

    /// Sends one opener to each address from a lookup.
    pub(super) fn open_nat_for(&self, addresses: &[Candidate], context: &mut Context<'_>) {
        if !self.awaits_joiners {
            return;
        }
        let addresses = addresses.iter().map(Candidate::socket_address);
        for address in addresses.take(ENTRY_NODES_MAX) {
            if !context.is_inside(address) {
                context.transport.transmit_as(
                    "opener",
                    Remote::udp(address),
                    OPENER.to_vec(),
                    None,
                );
            }
        }
    }
}

/// The lookups never end, so for logins they are only the last resort.
fn awaits_joiners(reachability: &Reachability, topology: &Topology, context: &Context<'_>) -> bool {
    let has_pool = context.membership.settings().pools.contains(&context.own);
    let lacks_anchor = || context.transport.peers.anchors(topology).is_empty();
    !reachability.is_anchor && (has_pool || (context.membership.serves_logins() && lacks_anchor()))
}
