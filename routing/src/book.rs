//! The address book decides which node owns a prefix if credentials disagree.
//!
//! Two admins in different partitions may assign the same address. Once a node knows both claims,
//! the claimant that sorts first keeps the prefix. The result depends neither on the order of
//! arrival nor on a clock.

use ipnet::IpNet;
use std::collections::BTreeSet;

/// The prefixes that nodes claim, and the owner of each prefix. The order of the claimants `N` is
/// their precedence.
///
/// Only equal prefixes conflict. A longer prefix inside another node's prefix is a more specific
/// route that an admin has signed.
#[derive(Debug, Clone)]
pub struct AddressBook<N> {
    /// Each prefix without host bits, and its claimant, which is `None` only in the bounds of a search.
    claims: BTreeSet<(IpNet, Option<N>)>,
}

impl<N: Ord> AddressBook<N> {
    /// Adds a node's claim to a prefix.
    pub fn insert(&mut self, prefix: IpNet, node: N) {
        self.claims.insert((prefix.trunc(), Some(node)));
    }

    /// Removes the claim that was inserted with the same arguments.
    pub fn remove(&mut self, prefix: IpNet, node: N) {
        self.claims.remove(&(prefix.trunc(), Some(node)));
    }

    /// Frees the room that insertions have left unused, about a third.
    pub fn shrink_to_fit(&mut self) {
        self.claims = std::mem::take(&mut self.claims).into_iter().collect();
    }

    /// The owner of exactly this prefix.
    #[must_use]
    pub fn owner(&self, prefix: IpNet) -> Option<&N> {
        self.claimants(prefix).next()
    }

    /// The nodes that claim exactly this prefix, the owner first.
    pub fn claimants(&self, prefix: IpNet) -> impl Iterator<Item = &N> {
        let prefix = prefix.trunc();
        let claims = self.claims.range((prefix, None)..);
        let to_it = claims.take_while(move |(claimed, _)| *claimed == prefix);
        to_it.filter_map(|(_, node)| node.as_ref())
    }

    /// A prefix and all that lie inside it, as far as they have owners, ordered by prefix.
    pub fn within(&self, outer: IpNet) -> impl Iterator<Item = (IpNet, &N)> {
        let mut previous = None;
        let claims = self.claims.range((outer.trunc(), None)..);
        claims
            .take_while(move |(prefix, _)| outer.contains(prefix))
            .filter(move |(prefix, _)| previous.replace(*prefix) != Some(*prefix))
            .filter_map(|(prefix, node)| Some((*prefix, node.as_ref()?)))
    }
}

impl<N> Default for AddressBook<N> {
    fn default() -> Self {
        Self {
            claims: BTreeSet::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    #[test]
    fn the_lowest_claimant_owns_a_prefix() {
        let address = net("10.0.0.5/32");
        let mut book = AddressBook::default();
        book.insert(address, 'c');
        book.insert(address, 'b');
        assert_eq!(book.owner(address), Some(&'b'));

        book.insert(address, 'a');
        assert_eq!(Vec::from_iter(book.claimants(address)), [&'a', &'b', &'c']);
    }

    #[test]
    fn removing_the_owner_passes_the_prefix_to_the_next_claimant() {
        let mut book = AddressBook::default();
        book.insert(net("10.1.2.3/16"), 'a');
        book.insert(net("10.1.9.9/16"), 'b');

        book.remove(net("10.1.0.0/16"), 'a');
        assert_eq!(book.owner(net("10.1.0.0/16")), Some(&'b'));

        book.remove(net("10.1.9.9/16"), 'b');
        assert!(book.claims.is_empty());
    }

    #[test]
    fn a_prefix_contains_neither_its_neighbours_nor_wider_ones() {
        let mut book = AddressBook::default();
        let claims = [
            ("10.0.0.255/32", 'a'),
            ("10.0.1.0/23", 'b'),
            ("10.0.1.0/24", 'c'),
            ("10.0.1.0/24", 'd'),
            ("10.0.1.0/32", 'e'),
            ("10.0.1.255/32", 'f'),
            ("10.0.2.0/32", 'g'),
            ("fd00::1/128", 'h'),
        ];
        for (prefix, node) in claims {
            book.insert(net(prefix), node);
        }

        let owners = book.within(net("10.0.1.0/24")).map(|(_, node)| node);
        assert_eq!(String::from_iter(owners), "cef");
    }
}
