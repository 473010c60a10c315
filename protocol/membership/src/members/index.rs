//! Finds the few nodes with some name, address or property, without a walk over all members.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use routing::AddressBook;
use wire::{Claims, Name, NodeId};

use super::{Known, Status};

/// A property that most members of a large network lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    /// It has subnets, or blocks of addresses for its guests.
    Prefixes,
    /// Names of services are delegated to it.
    Services,
    /// It was renamed.
    FormerName,
    /// It is a member only while it runs.
    Ephemeral,
    /// Its credential is provisional, even if an admin has admitted it since.
    Provisional,
    /// The ledger does not know it.
    Outside,
    /// See `Status::Undecided`.
    Undecided,
    /// Its user is suspended or removed.
    Suspended,
    /// See `Status::Refused`.
    Refused,
}

/// A member that claims a name or a prefix. Claimants sort by [`Claims::precedence`], and then by
/// their ids. The first one holds the name or the prefix.
pub(super) struct Claimant(Arc<Known>);

impl Claimant {
    pub(super) fn claims(&self) -> &Claims {
        &self.0.claims
    }

    fn rank(&self) -> (u64, &NodeId) {
        (self.claims().precedence(), &self.claims().node)
    }
}

impl Ord for Claimant {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl PartialOrd for Claimant {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Claimant {
    fn eq(&self, other: &Self) -> bool {
        self.rank() == other.rank()
    }
}

impl Eq for Claimant {}

#[derive(Default)]
pub(super) struct Index {
    pub(super) addresses: AddressBook<Claimant>,
    /// The name of each member. The claimant is `None` only in the bounds of a search.
    names: BTreeSet<(Name, Option<Claimant>)>,
    properties: BTreeSet<(Property, NodeId)>,
    /// The number of nodes that were invited and may get a session.
    pub(super) invited: usize,
}

impl Index {
    pub(super) fn insert(&mut self, known: &Arc<Known>) {
        let node = known.claims.node;
        let claimant = || Claimant(known.clone());
        self.properties
            .extend(known.properties().map(|it| (it, node)));
        self.invited += usize::from(known.is_invited());

        if known.status == Status::Member {
            self.names
                .insert((known.claims.name.clone(), Some(claimant())));
            for prefix in known.claims.exclusive_prefixes() {
                self.addresses.insert(prefix, claimant());
            }
        }
    }

    /// Undoes [`Index::insert`].
    pub(super) fn remove(&mut self, known: &Arc<Known>) {
        let node = known.claims.node;
        let claimant = || Claimant(known.clone());
        for property in known.properties() {
            self.properties.remove(&(property, node));
        }
        self.invited -= usize::from(known.is_invited());

        self.names
            .remove(&(known.claims.name.clone(), Some(claimant())));
        for prefix in known.claims.exclusive_prefixes() {
            self.addresses.remove(prefix, claimant());
        }
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.addresses.shrink_to_fit();
        self.names = std::mem::take(&mut self.names).into_iter().collect();
    }

    /// The members with a name, its holder first.
    pub(super) fn named(&self, name: &Name) -> impl Iterator<Item = &Claims> + use<'_> {
        let name = name.clone();
        let from_first = self.names.range((name.clone(), None)..);
        let with_name = from_first.take_while(move |(it, _)| *it == name);
        with_name.filter_map(|(_, claimant)| Some(claimant.as_ref()?.claims()))
    }

    /// The nodes with a property, in the order of their ids.
    pub(super) fn with(&self, property: Property) -> impl Iterator<Item = NodeId> + '_ {
        let nodes = self
            .properties
            .range((property, LOWEST)..=(property, HIGHEST));
        nodes.map(|(_, node)| *node)
    }
}

const LOWEST: NodeId = NodeId([0; 32]);
const HIGHEST: NodeId = NodeId([u8::MAX; 32]);

impl Known {
    fn properties(&self) -> impl Iterator<Item = Property> {
        let claims = &self.claims;
        let all = [
            (Property::Prefixes, !claims.prefixes.is_empty()),
            (Property::Services, !claims.services.is_empty()),
            (Property::FormerName, claims.former_name.is_some()),
            (Property::Ephemeral, claims.roles.is_ephemeral),
            (Property::Provisional, self.has_provisional_credential),
            (Property::Outside, self.is_outside),
            (Property::Undecided, self.status == Status::Undecided),
            (Property::Suspended, self.is_suspended),
            (Property::Refused, self.status == Status::Refused),
        ];
        all.into_iter().filter(|(_, has)| *has).map(|(it, _)| it)
    }

    fn is_invited(&self) -> bool {
        self.status != Status::Refused && !self.claims.roles.is_public()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::{NetworkId, NoisePublicKey, Roles};

    /// All of these claim the same name and address.
    fn member(serial: u64, id: u8) -> Arc<Known> {
        let claims = Claims {
            network: NetworkId([0; 16]),
            node: NodeId([id; 32]),
            noise_key: NoisePublicKey([id; 32]),
            name: "web".parse().unwrap(),
            former_name: None,
            ipv4: "10.0.0.5/24".parse().unwrap(),
            kept_ipv6: None,
            prefixes: vec![],
            tags: vec![],
            services: vec![],
            roles: Roles::default(),
            serial,
            not_before_s: 0,
            expires_s: 0,
            invite: None,
        };
        Arc::new(Known {
            claims,
            status: Status::Member,
            has_provisional_credential: false,
            is_outside: false,
            user: None,
            is_suspended: false,
        })
    }

    #[test]
    fn the_lower_serial_and_then_the_lower_node_holds_a_name_or_an_address() {
        let mut index = Index::default();
        for (serial, id) in [(9, 1), (7, 3), (7, 2)] {
            index.insert(&member(serial, id));
        }

        let id = |claims: &Claims| claims.node.0[0];
        let named = index.named(&"web".parse().unwrap());
        assert_eq!(Vec::from_iter(named.map(id)), [2, 3, 1]);
        let claimants = index.addresses.claimants("10.0.0.5/32".parse().unwrap());
        assert_eq!(
            Vec::from_iter(claimants.map(Claimant::claims).map(id)),
            [2, 3, 1]
        );
    }
}
