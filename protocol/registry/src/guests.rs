//! The guests of all members by host: an index over the [`Registry`](crate::Registry), updated with
//! every record.
//!
//! The index contains unverified claims from records. Whether a guest is valid and may use its IPv4
//! address is checked at each query, against the current credentials.

use crate::services::remove_nested;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use wire::address::guest_ipv6_address;
use wire::record::{Content, Key};
use wire::{Claims, GuestKey, Kind, Name, NodeId};

/// A guest, as its host's record describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guest {
    /// The guest's WireGuard public key.
    pub key: GuestKey,
    /// The IPv4 address that it has or requests.
    pub ipv4: Option<Ipv4Addr>,
}

/// A guest with its verified addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneGuest {
    /// The guest's name.
    pub name: Name,
    /// The member that hosts it.
    pub host: NodeId,
    pub host_name: Name,
    /// The guest's WireGuard public key.
    pub key: GuestKey,
    /// Its IPv4 mesh address, if an admin has assigned the host a block that contains it.
    pub v4: Option<Ipv4Addr>,
    /// Its IPv6 mesh address.
    pub v6: Ipv6Addr,
}

impl ZoneGuest {
    /// Its mesh addresses, IPv4 first.
    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.v4
            .map(IpAddr::V4)
            .into_iter()
            .chain([IpAddr::V6(self.v6)])
            .collect()
    }
}

/// The guests of each host.
#[derive(Debug, Default)]
pub struct Guests {
    hosts: BTreeMap<NodeId, BTreeMap<Name, Guest>>,
}

impl Guests {
    /// Applies the latest record of a key. Returns whether this changed anything.
    pub fn handle_record(&mut self, content: &Content) -> bool {
        if let Content::Guest {
            host,
            name,
            key,
            ipv4,
        } = content
        {
            let guest = Guest {
                key: *key,
                ipv4: *ipv4,
            };
            let guests = self.hosts.entry(*host).or_default();
            guests.insert(name.clone(), guest) != Some(guest)
        } else if let Content::Withdrawn { key } = content {
            self.handle_end(key)
        } else {
            false
        }
    }

    /// The record of a key has ended. Returns whether this changed anything.
    pub fn handle_end(&mut self, key: &Key) -> bool {
        key.kind == Kind::Guest
            && key
                .name
                .parse()
                .is_ok_and(|name| remove_nested(&mut self.hosts, &key.owner, &name))
    }

    /// A node is no longer a member. Returns whether it had guests.
    pub fn forget_host(&mut self, node: &NodeId) -> bool {
        self.hosts.remove(node).is_some()
    }

    /// The guests of all hosts.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Name, &Guest)> {
        self.hosts
            .iter()
            .flat_map(|(host, guests)| guests.iter().map(move |(name, guest)| (*host, name, guest)))
    }

    pub fn of_host(&self, host: &NodeId) -> impl Iterator<Item = (&Name, &Guest)> {
        self.hosts.get(host).into_iter().flatten()
    }

    /// All hosts with guests.
    pub fn hosts(&self) -> impl Iterator<Item = NodeId> {
        self.hosts.keys().copied()
    }

    /// All guests of current members by name. If several guests share a name, the one whose host
    /// has been a member for longest comes first, as with claims to services.
    pub fn by_name<'a>(
        &self,
        credentials: impl Fn(&NodeId) -> Option<&'a Claims>,
    ) -> BTreeMap<Name, Vec<ZoneGuest>> {
        let mut hosts: Vec<&Claims> = self.hosts.keys().filter_map(credentials).collect();
        hosts.sort_unstable_by_key(|claims| (claims.not_before_s, claims.node));
        let mut all: BTreeMap<Name, Vec<ZoneGuest>> = BTreeMap::new();
        for claims in hosts {
            for (name, guest) in self.of_host(&claims.node) {
                all.entry(name.clone())
                    .or_default()
                    .push(guest.with_addresses(name, claims));
            }
        }
        all
    }
}

impl Guest {
    /// The guest with its addresses, for a host with this credential. The IPv4 address is valid
    /// only if it is in one of the host's guest blocks.
    #[must_use]
    pub fn with_addresses(&self, name: &Name, host: &Claims) -> ZoneGuest {
        ZoneGuest {
            name: name.clone(),
            host: host.node,
            host_name: host.name.clone(),
            key: self.key,
            v4: self
                .ipv4
                .filter(|address| host.guest_blocks().any(|block| block.contains(address))),
            v6: guest_ipv6_address(&host.network, host.ipv6(), &self.key),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::{NetworkId, NoisePublicKey, Roles};

    fn claims(id: u8, since_s: u64, prefixes: &[&str]) -> Claims {
        Claims {
            network: NetworkId([7; 16]),
            node: NodeId([id; 32]),
            noise_key: NoisePublicKey([id; 32]),
            name: format!("host{id}").parse().unwrap(),
            ipv4: "10.7.0.1/16".parse().unwrap(),
            kept_ipv6: None,
            former_name: None,
            prefixes: prefixes
                .iter()
                .map(|prefix| prefix.parse().unwrap())
                .collect(),
            tags: vec![],
            services: vec![],
            roles: Roles::default(),
            serial: 1,
            not_before_s: since_s,
            expires_s: since_s + 1,
            invite: None,
        }
    }

    fn guest(host: u8, name: &str, ipv4: &str) -> Content {
        let ipv4 = Some(ipv4.parse().unwrap());
        Content::Guest {
            host: NodeId([host; 32]),
            name: name.parse().unwrap(),
            key: GuestKey([5; 32]),
            ipv4,
        }
    }

    #[test]
    fn the_older_host_wins_a_guest_name_and_credentials_limit_addresses() {
        let mut guests = Guests::default();
        let old = claims(2, 10, &["10.7.9.0/28", "192.168.1.0/24"]);
        let young = claims(1, 20, &[]);
        assert!(guests.handle_record(&guest(1, "phone", "10.7.9.3")));
        assert!(guests.handle_record(&guest(2, "phone", "10.7.9.3")));
        assert!(
            !guests.handle_record(&guest(2, "phone", "10.7.9.3")),
            "a repeated record must change nothing"
        );
        assert!(guests.handle_record(&guest(2, "tablet", "192.168.1.3")));
        assert!(guests.handle_record(&guest(3, "stranger", "10.7.9.4")));
        let all = guests.by_name(|node| {
            [&old, &young]
                .into_iter()
                .find(|claims| claims.node == *node)
        });
        let phones: Vec<_> = all[&"phone".parse().unwrap()]
            .iter()
            .map(|g| (g.host.0[0], g.v4))
            .collect();
        assert_eq!(phones, [(2, Some(Ipv4Addr::new(10, 7, 9, 3))), (1, None)]);
        let tablet = &all[&"tablet".parse().unwrap()][0];
        assert_eq!(
            tablet.v4, None,
            "a guest must not get an address in a routed subnet"
        );
        assert_ne!(
            tablet.v6,
            guests.by_name(|_| Some(&young))[&"phone".parse().unwrap()][0].v6
        );
        assert_eq!(all.len(), 2, "a guest of a non-member must be ignored");
    }

    #[test]
    fn removing_a_host_removes_its_guests() {
        let mut guests = Guests::default();
        guests.handle_record(&guest(1, "phone", "10.7.9.3"));
        guests.handle_record(&guest(1, "tablet", "10.7.9.4"));
        let key = wire::record::key_of_guest(NodeId([1; 32]), &"phone".parse().unwrap());
        assert!(
            guests.handle_record(&Content::Withdrawn { key: key.clone() })
                && !guests.handle_end(&key)
        );
        assert_eq!(guests.iter().count(), 1);
        assert!(guests.forget_host(&NodeId([1; 32])) && !guests.forget_host(&NodeId([1; 32])));
        assert_eq!((guests.iter().count(), guests.hosts().count()), (0, 0));
    }
}
