//! The route table maps prefixes to nodes. Workers use it for every packet.
//!
//! It is built once and then shared as part of an immutable snapshot. A lookup takes no lock and
//! allocates nothing.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use prefix_trie::PrefixMap;
use std::fmt;
use std::net::IpAddr;

/// Longest-prefix match over IPv4 and IPv6. `T` identifies the node that owns a prefix.
#[derive(Clone)]
pub struct RouteTable<T> {
    ipv4: PrefixMap<Ipv4Net, T>,
    ipv6: PrefixMap<Ipv6Net, T>,
    /// A copy of the routes to single addresses. Most packets use one, and a binary search is much
    /// faster than the trie.
    ipv4_hosts: Hosts<u32, T>,
    ipv6_hosts: Hosts<u128, T>,
}

impl<T: Copy> RouteTable<T> {
    /// Adds a route and returns the previous target of the same prefix. Host bits of the prefix are
    /// ignored.
    pub fn insert(&mut self, prefix: IpNet, to: T) -> Option<T> {
        match prefix.addr() {
            _ if prefix.prefix_len() < prefix.max_prefix_len() => {}
            IpAddr::V4(address) => self.ipv4_hosts.insert(address.to_bits(), to),
            IpAddr::V6(address) => self.ipv6_hosts.insert(address.to_bits(), to),
        }
        match prefix {
            IpNet::V4(prefix) => self.ipv4.insert(prefix, to),
            IpNet::V6(prefix) => self.ipv6.insert(prefix, to),
        }
    }

    /// The target of the longest prefix that contains `address`.
    ///
    /// An IPv4-mapped IPv6 address matches nothing, not even `::/0`. Otherwise it would bypass the
    /// rules for IPv4.
    #[must_use]
    pub fn lookup(&self, address: IpAddr) -> Option<T> {
        match address {
            IpAddr::V4(address) => self
                .ipv4_hosts
                .get(address.to_bits())
                .or_else(|| Some(*self.ipv4.get_lpm(&address.into())?.1)),
            IpAddr::V6(address) if address.to_ipv4_mapped().is_some() => None,
            IpAddr::V6(address) => self
                .ipv6_hosts
                .get(address.to_bits())
                .or_else(|| Some(*self.ipv6.get_lpm(&address.into())?.1)),
        }
    }

    /// All routes in order, IPv4 first.
    pub fn iter(&self) -> impl Iterator<Item = (IpNet, T)> + '_ {
        let ipv4 = self
            .ipv4
            .iter()
            .map(|(prefix, to)| (IpNet::V4(prefix), *to));
        let ipv6 = self
            .ipv6
            .iter()
            .map(|(prefix, to)| (IpNet::V6(prefix), *to));
        ipv4.chain(ipv6)
    }
}

/// Addresses in ascending order, with their targets.
#[derive(Clone)]
struct Hosts<A, T>(Vec<(A, T)>);

impl<A: Copy + Ord, T: Copy> Hosts<A, T> {
    fn insert(&mut self, address: A, to: T) {
        match self.0.binary_search_by_key(&address, |host| host.0) {
            Ok(at) => self.0[at].1 = to,
            Err(at) => self.0.insert(at, (address, to)),
        }
    }

    fn get(&self, address: A) -> Option<T> {
        self.0
            .binary_search_by_key(&address, |host| host.0)
            .ok()
            .map(|at| self.0[at].1)
    }
}

impl<T: Copy> Default for RouteTable<T> {
    fn default() -> Self {
        Self {
            ipv4: PrefixMap::new(),
            ipv6: PrefixMap::new(),
            ipv4_hosts: Hosts(vec![]),
            ipv6_hosts: Hosts(vec![]),
        }
    }
}

impl<T: Copy> FromIterator<(IpNet, T)> for RouteTable<T> {
    fn from_iter<I: IntoIterator<Item = (IpNet, T)>>(routes: I) -> Self {
        let mut table = Self::default();
        for (prefix, to) in routes {
            table.insert(prefix, to);
        }
        table
    }
}

impl<T: Copy + fmt::Debug> fmt::Debug for RouteTable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::random_prefix;
    use std::collections::BTreeMap;
    use std::net::Ipv6Addr;
    use wire::SplitMix64;

    fn table(routes: &[(&str, u32)]) -> RouteTable<u32> {
        routes
            .iter()
            .map(|(prefix, to)| (prefix.parse().unwrap(), *to))
            .collect()
    }

    #[test]
    fn the_longest_prefix_wins() {
        let table = table(&[
            ("10.0.0.0/8", 1),
            ("10.1.0.0/16", 2),
            ("10.1.2.3/32", 3),
            ("fd00::/48", 4),
            ("fd00::5/128", 5),
        ]);
        for (address, to) in [
            ("10.2.0.1", Some(1)),
            ("10.1.2.2", Some(2)),
            ("10.1.2.3", Some(3)),
            ("11.0.0.1", None),
            ("fd00::4", Some(4)),
            ("fd00::5", Some(5)),
            ("fd00:0:1::5", None),
        ] {
            assert_eq!(table.lookup(address.parse().unwrap()), to, "{address}");
        }
    }

    #[test]
    fn inserting_a_prefix_again_replaces_it_regardless_of_host_bits() {
        let mut table = table(&[("10.1.0.0/16", 1)]);
        assert_eq!(table.insert("10.1.2.3/16".parse().unwrap(), 2), Some(1));
        assert_eq!(table.iter().count(), 1);
        assert_eq!(
            table.iter().collect::<Vec<_>>(),
            [("10.1.0.0/16".parse().unwrap(), 2)]
        );
        assert_eq!(format!("{table:?}"), "{10.1.0.0/16: 2}");
    }

    #[test]
    fn mapped_addresses_match_nothing() {
        let table = table(&[
            ("0.0.0.0/0", 1),
            ("::/0", 2),
            ("::ffff:0:0/96", 3),
            ("::ffff:10.0.0.1/128", 4),
        ]);
        assert_eq!(table.lookup("::ffff:10.0.0.1".parse().unwrap()), None);
        assert!(table.lookup("::ffff:10.0.0.1".parse().unwrap()) != Some(1));
        assert_eq!(table.lookup("::fffe:10.0.0.1".parse().unwrap()), Some(2));
        assert_eq!(table.lookup("10.0.0.1".parse().unwrap()), Some(1));
    }

    #[test]
    fn a_source_belongs_to_one_peer() {
        let table = table(&[("10.1.0.0/16", 1), ("10.1.2.3/32", 2)]);
        assert!(table.lookup("10.1.9.9".parse().unwrap()) == Some(1));
        assert!(table.lookup("10.1.2.3".parse().unwrap()) == Some(2));
        assert!(
            table.lookup("10.1.2.3".parse().unwrap()) != Some(1),
            "the longer prefix of another peer must win"
        );
        assert!(
            table.lookup("10.2.0.1".parse().unwrap()) != Some(1),
            "an address outside all prefixes must not match"
        );
    }

    #[test]
    fn agrees_with_a_naive_search() {
        let mut random = SplitMix64::new(5);
        for _ in 0..200 {
            let mut naive = BTreeMap::new();
            let mut table = RouteTable::default();
            for to in 0..random.below(40) {
                let prefix = random_prefix(&mut random);
                assert_eq!(table.insert(prefix, to), naive.insert(prefix.trunc(), to));
            }
            assert_eq!(table.iter().count(), naive.len());
            assert!(
                table
                    .iter()
                    .eq(naive.iter().map(|(prefix, to)| (*prefix, *to))),
                "iteration must be in prefix order"
            );
            for _ in 0..200 {
                let address = random_prefix(&mut random).addr();
                let best = naive.iter().filter(|(prefix, _)| prefix.contains(&address));
                let best = best
                    .max_by_key(|(prefix, _)| prefix.prefix_len())
                    .map(|(_, to)| *to);
                assert_eq!(table.lookup(address), best, "{address} in {table:?}");
            }
        }
    }

    #[test]
    fn matches_default_routes_and_host_routes() {
        let all = table(&[("0.0.0.0/0", 1), ("::/0", 2), ("255.255.255.255/32", 3)]);
        assert_eq!(all.lookup(Ipv6Addr::from(u128::MAX).into()), Some(2));
        assert_eq!(all.lookup("255.255.255.255".parse().unwrap()), Some(3));
        assert_eq!(
            RouteTable::<u32>::default().lookup("10.0.0.1".parse().unwrap()),
            None
        );
        assert_eq!(RouteTable::<u32>::default().iter().count(), 0);
    }

    #[test]
    fn is_shared_between_threads() {
        fn shared<T: Send + Sync>(_: &T) {}
        shared(&table(&[]));
    }
}
