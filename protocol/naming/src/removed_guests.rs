//! Guests that an admin has removed. Their host may be off, too old to know removals, or hostile,
//! so every node enforces a removal itself: it ignores the guest's record, and routes none of its
//! addresses.
//!
//! The guest's record stays in the registry until its host withdraws it, so that all nodes hold the
//! same records.

use super::{Context, Naming};
use ipnet::IpNet;
use ledger::Device;
use membership::Members;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Instant;
use wire::address::guest_ipv6_address;
use wire::record::Content;
use wire::{Claims, GuestKey, Kind};

impl Naming {
    /// Applies the removals in the ledger, after they have changed.
    pub fn handle_guest_removals(&mut self, context: Context<'_>, now: Instant) {
        let removed = context.members.ledger().removed_guests();
        self.removed_guests = removed
            .map(|guest| ((guest.host, guest.key), guest.ipv4))
            .collect();
        for record in context.registry.of_kind(Kind::Guest) {
            if let Ok(content) = record.content(&context.members.id()) {
                self.handle_record(record, &content, context, now);
            }
        }
        self.drop_removed_guests(context);
        self.outdate_routes();
    }

    /// Whether an admin has removed the guest with this key from the host with this IPv6 mesh
    /// address.
    pub fn is_removed(&self, host: Ipv6Addr, key: GuestKey) -> bool {
        self.removed_guests.contains_key(&(host, key))
    }

    /// Whether a record describes a guest that an admin has removed.
    pub(super) fn is_of_removed_guest(&self, content: &Content, context: Context<'_>) -> bool {
        let Content::Guest { host, key, .. } = content else {
            return false;
        };
        context
            .members
            .claims_of(host)
            .is_some_and(|claims| self.is_removed(claims.ipv6(), *key))
    }

    /// The parts of a host's prefix that remain without the addresses of its removed and suspended
    /// guests. An address is routed again when the host gives it to another guest.
    pub fn without_blocked_guests(
        &self,
        prefix: IpNet,
        host: &Claims,
        members: &Members,
    ) -> Vec<IpNet> {
        let mut parts = vec![prefix];
        for address in self.blocked_ipv4(host, members) {
            parts = parts
                .into_iter()
                .flat_map(|part| without(part, address.into()))
                .collect();
        }
        parts
    }

    /// The IPv4 addresses of a host's removed and suspended guests.
    fn blocked_ipv4(&self, host: &Claims, members: &Members) -> Vec<Ipv4Addr> {
        let guests = || self.guests.of_host(&host.node).map(|(_, guest)| guest);
        let suspended = guests().filter(|it| members.is_guest_suspended(&host.node, it.key));
        let suspended = suspended.filter_map(|guest| guest.ipv4);

        let host_ipv6 = host.ipv6();
        let of_host = (host_ipv6, GuestKey([0; 32]))..=(host_ipv6, GuestKey([u8::MAX; 32]));
        let removed = self.removed_guests.range(of_host);
        let is_reused = |address: &Ipv4Addr| guests().any(|it| it.ipv4 == Some(*address));
        let removed = removed.filter_map(|(_, ipv4)| ipv4.filter(|it| !is_reused(it)));

        let all = removed.chain(suspended);
        all.filter(|it| *it != host.ipv4.addr()).collect()
    }

    /// Whether a record tells the IPv4 address of a suspended guest. It may arrive after the
    /// suspension. That counts only once, because a host can repeat its records at will.
    pub fn note_late_guest(&mut self, content: &Content, members: &Members) -> bool {
        let Content::Guest {
            host, key, ipv4, ..
        } = content
        else {
            return false;
        };
        ipv4.is_some()
            && members.is_guest_suspended(host, *key)
            && self.reported_guests.insert((*host, *key))
    }

    /// The addresses of all removed and suspended guests.
    pub fn blocked_addresses(&self, members: &Members) -> Vec<IpAddr> {
        let owned = members.ledger().verdict().owners.keys();
        let inactive = owned.filter(|it| members.ledger().has_inactive_owner(it));
        let suspended = inactive.filter_map(|device| match device {
            Device::Guest(host, key) => Some((*host, *key)),
            Device::Machine(_) => None,
        });

        let mut addresses = vec![];
        let mut hosts = BTreeSet::new();
        for (host, key) in suspended.chain(self.removed_guests.keys().copied()) {
            addresses.push(guest_ipv6_address(&members.id(), host, &key).into());
            hosts.insert(IpAddr::from(host));
        }

        for host in hosts.into_iter().flat_map(|it| members.with_address(it)) {
            // A host's record can claim any address.
            let is_of_host = |it: &IpAddr| host.exclusive_prefixes().iter().any(|p| p.contains(it));
            let ipv4 = self.blocked_ipv4(host, members).into_iter();
            addresses.extend(ipv4.map(IpAddr::from).filter(is_of_host));
        }
        addresses
    }
}

/// The fewest prefixes that cover all addresses of `prefix` except one.
fn without(prefix: IpNet, address: IpAddr) -> Vec<IpNet> {
    if !prefix.contains(&address) {
        return vec![prefix];
    }
    // A single address has no halves.
    let halves = prefix
        .subnets(prefix.prefix_len() + 1)
        .into_iter()
        .flatten();
    halves.flat_map(|half| without(half, address)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_split_around_an_address() {
        let parts = |prefix: &str| without(prefix.parse().unwrap(), [10, 0, 0, 5].into());
        let expected = ["10.0.0.0/30", "10.0.0.4/32", "10.0.0.6/31"]
            .map(|part| part.parse::<IpNet>().unwrap());
        assert_eq!(parts("10.0.0.0/29"), expected);
        assert!(parts("10.0.0.5/32").is_empty());
        assert_eq!(parts("10.0.0.0/30"), expected[..1]);
    }
}
