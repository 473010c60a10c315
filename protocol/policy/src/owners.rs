//! Which parties belong to the same user.
//!
//! Without `same-owner`, the access of a pair follows from the rows of its source and those of its
//! destination. With it, the access also depends on their [`Relation`], and on nothing else. So the
//! work for expectations and previews does not grow with the square of the users.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use crate::check::groups;
use crate::{Inventory, Table};

/// Whether two parties belong to the same user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// They do.
    SameOwner,
    /// They belong to different users, or one belongs to none.
    Unrelated,
}

/// A number for the user of each machine.
#[derive(Debug)]
pub(crate) struct Owners(Vec<Option<NonZeroU32>>);

impl Owners {
    pub(crate) fn of(inventory: &Inventory) -> Self {
        let mut numbers = BTreeMap::new();
        let mut owners = vec![];
        for machine in &inventory.machines {
            let next = NonZeroU32::MIN.saturating_add(numbers.len() as u32);
            let owner = machine.owner.as_ref();
            owners.push(owner.map(|it| *numbers.entry(&it.user).or_insert(next)));
        }
        Self(owners)
    }

    /// The number of a party's user. Subnets and the internet have none.
    fn of_party(&self, party: usize) -> Option<NonZeroU32> {
        *self.0.get(party)?
    }

    pub(crate) fn relation(&self, from: usize, to: usize) -> Relation {
        let owner = self.of_party(from);
        if owner.is_some() && owner == self.of_party(to) {
            Relation::SameOwner
        } else {
            Relation::Unrelated
        }
    }

    /// Those of `parties` that have this relation to one of `others`, other than themselves.
    pub(crate) fn related(
        &self,
        parties: &BTreeSet<usize>,
        others: &BTreeSet<usize>,
        relation: Relation,
    ) -> BTreeSet<usize> {
        let mut counts = BTreeMap::<NonZeroU32, usize>::new();
        for owner in others.iter().filter_map(|it| self.of_party(*it)) {
            *counts.entry(owner).or_default() += 1;
        }

        let has_partner = |party: &usize| {
            let owner = self.of_party(*party);
            let is_among_others = usize::from(others.contains(party));
            let same = owner.map(|owner| counts.get(&owner).copied().unwrap_or(0));
            match relation {
                Relation::SameOwner => same.is_some_and(|same| same > is_among_others),
                Relation::Unrelated => others.len() > same.unwrap_or(is_among_others),
            }
        };
        parties.iter().copied().filter(has_partner).collect()
    }
}

impl Table {
    /// A few pairs of a source and a destination, which stand for all. Each pair of two different
    /// parties has the same access as such a pair among these.
    pub(crate) fn sample_pairs(
        &self,
        sources: &[usize],
        destinations: &[usize],
    ) -> impl Iterator<Item = (usize, usize)> {
        let across_users = self.product(sources, destinations);
        across_users.chain(self.sample_pairs_of_same_owner(sources, destinations))
    }

    /// Like [`Table::sample_pairs`], for the pairs that belong to one user.
    pub(crate) fn sample_pairs_of_same_owner(
        &self,
        sources: &[usize],
        destinations: &[usize],
    ) -> impl Iterator<Item = (usize, usize)> {
        let mut by_owner = BTreeMap::<NonZeroU32, [Vec<usize>; 2]>::new();
        for (side, parties) in [sources, destinations].into_iter().enumerate() {
            for party in parties {
                if let Some(owner) = self.owners.of_party(*party) {
                    by_owner.entry(owner).or_default()[side].push(*party);
                }
            }
        }
        let devices = by_owner.into_values();
        devices.flat_map(|[sources, destinations]| self.product(&sources, &destinations))
    }

    /// Each sample of the sources with each sample of the destinations.
    fn product(
        &self,
        sources: &[usize],
        destinations: &[usize],
    ) -> impl Iterator<Item = (usize, usize)> + use<> {
        let sources = self.samples(groups(sources.iter().copied(), |it| &self.as_source[it]));
        let destinations = destinations.iter().copied();
        let destinations = self.samples(groups(destinations, |it| &self.as_destination[it]));

        let with = move |from| destinations.clone().into_iter().map(move |to| (from, to));
        sources.into_iter().flat_map(with)
    }

    /// Up to two parties of each group, if possible of different users. One would not suffice,
    /// because it may be its own partner, or belong to its partner's user.
    fn samples(&self, groups: Vec<Vec<usize>>) -> Vec<usize> {
        let mut samples = vec![];
        for group in groups {
            let (first, others) = (group[0], &group[1..]);
            let is_unrelated =
                |it: &&usize| self.owners.relation(first, **it) == Relation::Unrelated;
            samples.push(first);
            samples.extend(others.iter().find(is_unrelated).or(others.first()));
        }
        samples
    }
}
