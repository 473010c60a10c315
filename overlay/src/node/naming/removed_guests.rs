//! Guests that an admin has removed. Their host may be off, too old to know removals, or hostile,
//! so every node enforces a removal itself: it ignores the guest's record, and routes none of its
//! addresses.
//!
//! The guest's record stays in the registry until its host withdraws it, so that all nodes hold the
//! same records.

use super::{Context, Naming};
use ipnet::IpNet;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Instant;
use wire::record::Content;
use wire::{Claims, GuestKey, Kind};

impl Naming {
    /// Applies the removals in the ledger, after they have changed.
    pub(crate) fn handle_guest_removals(&mut self, context: Context<'_>, now: Instant) {
        let removed = context.members.ledger.removed_guests();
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
    pub(super) fn is_removed(&self, host: Ipv6Addr, key: GuestKey) -> bool {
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

    /// The parts of a host's prefix that remain without the addresses of its removed guests. An
    /// address is routed again when the host gives it to another guest.
    pub(crate) fn without_removed_guests(&self, prefix: IpNet, host: &Claims) -> Vec<IpNet> {
        let mut parts = vec![prefix];
        if self.removed_guests.is_empty() {
            return parts;
        }

        let host_ipv6 = host.ipv6();
        let of_host = (host_ipv6, GuestKey([0; 32]))..=(host_ipv6, GuestKey([u8::MAX; 32]));
        let removed = self.removed_guests.range(of_host);
        for address in removed.filter_map(|(_, ipv4)| *ipv4) {
            let is_reused = self
                .guests
                .of_host(&host.node)
                .any(|(_, guest)| guest.ipv4 == Some(address));
            if !is_reused && address != host.ipv4.addr() {
                parts = parts
                    .into_iter()
                    .flat_map(|part| without(part, address.into()))
                    .collect();
            }
        }

        parts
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
