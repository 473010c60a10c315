//! The problems of this machine's membership, and the use of the network's limits.

use super::MembershipQueries;
use crate::members::{Objection, Property};
use component::limits::INVITES_MAX;
use ledger::limits::{ADMIN_SIZE_MAX, LEDGER_SIZE_MAX};
use problem::{Limit, Problem};
use registry::limits::quota;
use std::time::Instant;
use wire::{Claims, Kind};

/// A limit, how much of it is used, and its maximum.
pub type Usage = (Limit, usize, usize);

impl MembershipQueries<'_> {
    /// The problem of this machine, if it is provisional and others refuse it or soon will.
    #[must_use]
    pub fn provisional_problem(self, now: Instant) -> Option<Problem> {
        let own = self.members().credential();
        let expires_s = own
            .terms()
            .filter(|_| self.claims().roles.is_provisional)?
            .expires_s;
        let system_s = self.clock.system_s(now);
        let left_s = own.claims().expires_s.saturating_sub(system_s);
        match self.members().objection(own) {
            Some(Objection::Surplus) => Some(Problem::ProvisionalInviteUsedUp),
            Some(Objection::Ended(_)) => Some(Problem::ProvisionalInviteClosed),
            Some(Objection::SwitchedOff) => Some(Problem::ProvisionalSwitchedOff),
            Some(Objection::Displaced) => Some(Problem::ProvisionalDisplaced),
            None | Some(Objection::Left) if left_s == 0 => Some(Problem::ProvisionalExpired),
            None | Some(Objection::Left) => {
                (system_s > expires_s + left_s).then_some(Problem::ProvisionalEndsSoon { left_s })
            }
        }
    }

    /// A name or address that this machine has lost while it was away.
    #[must_use]
    pub fn ephemeral_problem(self) -> Option<Problem> {
        let own = self.claims();
        let has_lost = own.roles.is_ephemeral && self.members().has_lost(own);
        has_lost.then(|| Problem::EphemeralDisplaced {
            name: own.name.to_string(),
            address: own.ipv4.addr().to_string(),
        })
    }

    /// The use of the limits on the size of the network.
    #[must_use]
    pub fn limits_of_network(self, now: Instant) -> Vec<Usage> {
        let members = self.members();
        let own = members.own_id();
        let invites = members.invites(self.clock.system_s(now));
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

        let registry = self.registry;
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
        let members = self.members();
        let pools: usize = members.ledger.scope().pools.iter().copied().map(size).sum();
        let blocks = members
            .with(Property::Prefixes)
            .flat_map(Claims::guest_blocks);

        let used = members.invited_count() + blocks.map(size).sum::<usize>();
        let hosts = size(members.range()).saturating_sub(2);
        (Limit::Addresses, used, hosts.saturating_sub(pools).max(1))
    }
}
