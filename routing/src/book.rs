//! The address book decides which node owns a prefix if credentials disagree.
//!
//! Two admins in different partitions may assign the same address. Once a node knows both claims,
//! it applies a fixed rule: the lower serial keeps the prefix; if the serials are equal, the lower
//! node does. Among claims of the same node, the newest counts. The result depends neither on the
//! order of arrival nor on a clock.

use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};

/// The prefixes that nodes claim, and the owner of each prefix.
///
/// Only equal prefixes conflict. A longer prefix inside another node's prefix is a more specific
/// route that an admin has signed.
#[derive(Debug, Clone)]
pub struct AddressBook<N> {
    claims: BTreeMap<N, Claim>,
    /// The claims of each prefix, the owner first. No set is empty.
    prefix_claims: BTreeMap<IpNet, BTreeSet<PrefixClaim<N>>>,
}

/// The prefixes that one node claims. The greater of two claims is the newer one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    serial: u64,
    /// Host bits are zero. The order of prefixes only breaks ties: all nodes then choose the same
    /// of two claims with one serial.
    prefixes: BTreeSet<IpNet>,
}

/// A node's claim to a prefix: its serial, and the node. The lowest claim wins the prefix.
type PrefixClaim<N> = (u64, N);

impl<N: Ord + Copy> AddressBook<N> {
    /// Replaces a node's claim with the prefixes of its credential with this serial.
    ///
    /// Returns whether the claim is new. The address book does not change unless the claim is newer
    /// than the node's present one. Claims with equal serials are ordered by their prefixes; the
    /// greater one is newer.
    pub fn claim(&mut self, node: N, serial: u64, prefixes: &[IpNet]) -> bool {
        let claim = Claim {
            serial,
            prefixes: prefixes.iter().map(IpNet::trunc).collect(),
        };
        if self
            .claims
            .get(&node)
            .is_some_and(|present| *present >= claim)
        {
            return false;
        }
        self.remove(node);
        for prefix in &claim.prefixes {
            self.prefix_claims
                .entry(*prefix)
                .or_default()
                .insert((serial, node));
        }
        self.claims.insert(node, claim);
        true
    }

    /// Removes a node's claim, because the node has left or was revoked. Returns whether there was
    /// one.
    ///
    /// The serial is forgotten too, so the caller must prevent an old claim from being added again.
    pub fn remove(&mut self, node: N) -> bool {
        let Some(Claim { serial, prefixes }) = self.claims.remove(&node) else {
            return false;
        };
        for prefix in &prefixes {
            let prefix_claims = self
                .prefix_claims
                .get_mut(prefix)
                .expect("each prefix of a claim has claimants");
            prefix_claims.remove(&(serial, node));
            if prefix_claims.is_empty() {
                self.prefix_claims.remove(prefix);
            }
        }
        true
    }

    /// The owner of exactly this prefix.
    #[must_use]
    pub fn owner(&self, prefix: IpNet) -> Option<N> {
        self.prefix_claims
            .get(&prefix.trunc())
            .map(|prefix_claims| owner_of(prefix_claims))
    }

    /// All prefixes with their owners, ordered by prefix.
    pub fn iter(&self) -> impl Iterator<Item = (IpNet, N)> + '_ {
        self.prefix_claims
            .iter()
            .map(|(prefix, prefix_claims)| (*prefix, owner_of(prefix_claims)))
    }
}

fn owner_of<N: Ord + Copy>(prefix_claims: &BTreeSet<PrefixClaim<N>>) -> N {
    prefix_claims
        .first()
        .expect("no set of claimants is empty")
        .1
}

impl<N: Ord + Copy> Default for AddressBook<N> {
    fn default() -> Self {
        Self {
            claims: BTreeMap::new(),
            prefix_claims: BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::random_prefix;
    use wire::SplitMix64;

    fn prefixes(texts: &[&str]) -> Vec<IpNet> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    #[test]
    fn the_lower_serial_keeps_a_prefix_and_ties_go_to_the_lower_node() {
        let mut book = AddressBook::default();
        assert!(book.claim('b', 7, &prefixes(&["10.0.0.5/32", "fd00::b/128"])));
        assert!(book.claim('a', 9, &prefixes(&["10.0.0.5/32", "fd00::a/128"])));
        assert_eq!(
            book.owner(net("10.0.0.5/32")),
            Some('b'),
            "the lower serial must win"
        );
        assert!(book.claim('0', 7, &prefixes(&["10.0.0.5/32"])));
        assert_eq!(
            book.owner(net("10.0.0.5/32")),
            Some('0'),
            "the lower node must win a tie"
        );
        let all: Vec<_> = book.iter().collect();
        assert_eq!(
            all,
            [
                (net("10.0.0.5/32"), '0'),
                (net("fd00::a/128"), 'a'),
                (net("fd00::b/128"), 'b')
            ]
        );
    }

    #[test]
    fn a_newer_claim_replaces_and_an_older_one_changes_nothing() {
        let mut book = AddressBook::default();
        assert!(book.claim('a', 2, &prefixes(&["10.0.0.1/32", "10.0.0.2/32"])));
        assert!(!book.claim('a', 1, &prefixes(&["10.0.0.9/32"])));
        assert!(
            !book.claim('a', 2, &prefixes(&["10.0.0.2/32", "10.0.0.1/32"])),
            "a repeated claim must change nothing"
        );
        assert!(book.claim('a', 3, &prefixes(&["10.0.0.2/32"])));
        assert_eq!(book.iter().collect::<Vec<_>>(), [(net("10.0.0.2/32"), 'a')]);
    }

    #[test]
    fn removing_the_owner_passes_the_prefix_to_the_next_claimant() {
        let mut book = AddressBook::default();
        book.claim('a', 1, &prefixes(&["10.0.0.1/32"]));
        book.claim('b', 2, &prefixes(&["10.0.0.1/32"]));
        assert!(book.remove('a'));
        assert!(!book.remove('a'));
        assert_eq!(book.owner(net("10.0.0.1/32")), Some('b'));
        assert!(book.remove('b'));
        assert_eq!(
            (book.owner(net("10.0.0.1/32")), book.iter().count()),
            (None, 0)
        );
    }

    #[test]
    fn host_bits_and_duplicates_are_ignored() {
        let mut book = AddressBook::default();
        book.claim('a', 1, &prefixes(&["10.1.2.3/16", "10.1.0.0/16"]));
        book.claim('b', 2, &prefixes(&["10.1.9.9/16", "10.1.9.9/32"]));
        assert_eq!(book.owner(net("10.1.7.7/16")), Some('a'));
        assert_eq!(
            book.owner(net("10.1.9.9/32")),
            Some('b'),
            "a longer prefix is no conflict"
        );
    }

    type Event = (u32, u64, Vec<IpNet>);

    /// Reference implementation: takes the newest claim of each node, then the least claim of each
    /// prefix. Returns owners and losers.
    fn naive(events: &[Event]) -> (BTreeMap<IpNet, u32>, BTreeSet<(IpNet, u32)>) {
        let mut newest: BTreeMap<u32, (u64, BTreeSet<IpNet>)> = BTreeMap::new();
        for (node, serial, prefixes) in events {
            let claim = (*serial, prefixes.iter().map(IpNet::trunc).collect());
            if newest.get(node).is_none_or(|present| *present < claim) {
                newest.insert(*node, claim);
            }
        }
        let mut claims: Vec<_> = newest
            .iter()
            .flat_map(|(node, (serial, prefixes))| {
                prefixes.iter().map(move |prefix| (*serial, *node, *prefix))
            })
            .collect();
        claims.sort_by_key(|(serial, node, _)| (*serial, *node));
        let mut owners = BTreeMap::new();
        let mut losers = BTreeSet::new();
        for (_, node, prefix) in claims {
            if *owners.entry(prefix).or_insert(node) != node {
                losers.insert((prefix, node));
            }
        }
        (owners, losers)
    }

    #[test]
    fn agrees_with_a_naive_model_in_any_order_of_arrival() {
        let mut random = SplitMix64::new(11);
        let mut conflicts = 0;
        for _ in 0..300 {
            let mut events: Vec<Event> = (0..random.below(30))
                .map(|_| {
                    let prefixes = (0..random.below(9))
                        .map(|_| random_prefix(&mut random))
                        .collect();
                    (random.below(12) as u32, random.below(8) as u64, prefixes)
                })
                .collect();
            let (owners, losers) = naive(&events);
            conflicts += losers.len();
            for _ in 0..4 {
                random.shuffle(&mut events);
                let mut book = AddressBook::default();
                for (node, serial, prefixes) in &events {
                    book.claim(*node, *serial, prefixes);
                }
                assert!(
                    book.iter()
                        .eq(owners.iter().map(|(prefix, node)| (*prefix, *node))),
                    "{events:?}"
                );
                let found = book.prefix_claims.iter().flat_map(|(prefix, claims)| {
                    claims.iter().skip(1).map(|(_, loser)| (*prefix, *loser))
                });
                assert_eq!(found.collect::<BTreeSet<_>>(), losers, "{events:?}");
                for (prefix, node) in &owners {
                    assert_eq!(book.owner(*prefix), Some(*node));
                }
            }
        }
        assert!(conflicts > 1000, "only {conflicts} conflicts were tried");
    }

    #[test]
    fn a_removed_node_leaves_no_state() {
        let mut random = SplitMix64::new(12);
        for _ in 0..200 {
            let mut book = AddressBook::default();
            let mut without = AddressBook::default();
            for serial in 0..20 {
                let node = random.below(5);
                let prefixes: Vec<IpNet> = (0..random.below(4))
                    .map(|_| random_prefix(&mut random))
                    .collect();
                book.claim(node, serial, &prefixes);
                if node != 3 {
                    without.claim(node, serial, &prefixes);
                }
            }
            book.remove(3);
            assert_eq!(book.prefix_claims, without.prefix_claims);
        }
    }
}
