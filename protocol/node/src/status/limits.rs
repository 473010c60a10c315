//! Reports the limits on the size of a network before they are reached.

use std::time::Instant;

use ledger::limits::{ADMIN_SIZE_MAX, LEDGER_SIZE_MAX};
use problem::{Limit, Problem};
use registry::limits::quota;
use wire::{Claims, Kind};

use crate::StatusQueries;
use component::limits::INVITES_MAX;
use directory::limits::is_near_limit;
use membership::Property;
use overlay::limits::{LABELS_MAX, PEERS_MAX};

/// A limit, how much of it is used, and its maximum.
type Usage = (Limit, usize, usize);

impl StatusQueries<'_> {
    pub(super) fn near_limits(self, now: Instant) -> Vec<Problem> {
        let transport = &self.node.transport;
        let mut usages = vec![
            (Limit::Peers, transport.peers.len(), PEERS_MAX),
            (
                Limit::Circuits,
                transport.circuits.label_count(),
                LABELS_MAX,
            ),
        ];
        usages.extend(self.node.access.rego_usage());

        let registry = self.node.directory.registry();
        if !registry.can_split() {
            let (used, max) = (registry.in_shard(), registry.full_replication_max());
            usages.push((Limit::Services, used, max));
        }

        // Only an admin can do anything about the others.
        if self.node.membership.is_admin() {
            usages.extend(self.limits_of_network(now));
        }

        let is_near = |(_, used, max): &Usage| is_near_limit(*used, *max);
        let problem = |(limit, used, max)| Problem::LimitNear { limit, used, max };
        usages.into_iter().filter(is_near).map(problem).collect()
    }

    fn limits_of_network(self, now: Instant) -> Vec<Usage> {
        let members = self.node.members();
        let own = members.own_id();
        let invites = members.invites(self.node.clock.system_s(now));
        let invites = invites.filter(|invite| invite.maker == own).count();
        let mut usages = vec![
            self.addresses(),
            (Limit::Ledger, members.ledger.size(), LEDGER_SIZE_MAX),
            (
                Limit::OwnEntries,
                members.ledger.size_of(&own),
                ADMIN_SIZE_MAX,
            ),
            (Limit::Invites, invites, INVITES_MAX),
        ];

        let registry = self.node.directory.registry();
        let attestations = registry.total_of(Kind::Attestation, own);
        let attestations_max = quota(Kind::Attestation).per_owner;
        usages.push((Limit::Attestations, attestations, attestations_max));

        let records = [
            (Limit::Announcements, Kind::Member),
            (Limit::Guests, Kind::Guest),
            (Limit::Reservations, Kind::Reservation),
            (Limit::Routers, Kind::Routes),
            (Limit::Endpoints, Kind::Endpoints),
        ];
        usages
            .extend(records.map(|(limit, kind)| (limit, registry.total(kind), quota(kind).total)));
        usages
    }

    /// The IPv4 addresses of invited members and their guests. Public members have their own pools.
    fn addresses(self) -> Usage {
        let size = |block: ipnet::Ipv4Net| block.hostmask().to_bits() as usize + 1;
        let members = self.node.members();
        let pools: usize = members.ledger.scope().pools.iter().copied().map(size).sum();
        let blocks = members
            .with(Property::Prefixes)
            .flat_map(Claims::guest_blocks);

        let used = members.invited_count() + blocks.map(size).sum::<usize>();
        let hosts = size(members.range()).saturating_sub(2);
        (Limit::Addresses, used, hosts.saturating_sub(pools).max(1))
    }
}
