//! Finds the few nodes with some name, address or property, without a walk over all members.

use std::collections::BTreeSet;

use routing::AddressBook;
use wire::{Name, NodeId};

use super::{Known, Status};

/// A property that most members of a large network lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Property {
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
    /// See [`Status::Undecided`].
    Undecided,
    /// See [`Status::Refused`].
    Refused,
}

#[derive(Default)]
pub(super) struct Index {
    pub(super) addresses: AddressBook<NodeId>,
    /// The name of each member, with its precedence. The first one with a name holds it.
    names: BTreeSet<(Name, u64, NodeId)>,
    properties: BTreeSet<(Property, NodeId)>,
    /// The number of nodes that were invited and may get a session.
    pub(super) invited: usize,
}

impl Index {
    pub(super) fn insert(&mut self, known: &Known) {
        let (node, precedence) = (known.claims.node, known.claims.precedence());
        self.properties
            .extend(known.properties().map(|it| (it, node)));
        self.invited += usize::from(known.is_invited());

        if known.status == Status::Member {
            self.names
                .insert((known.claims.name.clone(), precedence, node));
            for prefix in known.claims.exclusive_prefixes() {
                self.addresses.insert(prefix, precedence, node);
            }
        }
    }

    /// Undoes [`Index::insert`].
    pub(super) fn remove(&mut self, known: &Known) {
        let (node, precedence) = (known.claims.node, known.claims.precedence());
        for property in known.properties() {
            self.properties.remove(&(property, node));
        }
        self.invited -= usize::from(known.is_invited());

        self.names
            .remove(&(known.claims.name.clone(), precedence, node));
        for prefix in known.claims.exclusive_prefixes() {
            self.addresses.remove(prefix, precedence, node);
        }
    }

    /// The members with a name, its holder first.
    pub(super) fn named(&self, name: &Name) -> impl Iterator<Item = NodeId> + use<'_> {
        let all = (name.clone(), 0, LOWEST)..=(name.clone(), u64::MAX, HIGHEST);
        self.names.range(all).map(|(.., node)| *node)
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
            (Property::Refused, self.status == Status::Refused),
        ];
        all.into_iter().filter(|(_, has)| *has).map(|(it, _)| it)
    }

    fn is_invited(&self) -> bool {
        self.status != Status::Refused && !self.claims.roles.is_public()
    }
}
