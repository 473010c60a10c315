//! The claims of machines to names, addresses and keys. `places` decides between them.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::RangeInclusive;

use ipnet::{IpNet, Ipv4Net};
use wire::{Name, NodeId};

use super::fields::{Field, Fields};
use super::machines::Draft;
use super::{Judge, Machine, MachineState};
use crate::Item;
use crate::graph::Position;

/// Something that only one machine can have.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Place {
    Keys(NodeId),
    Name(Name),
    /// A machine's address, or a block for its guests.
    Addresses(Ipv4Net),
}

/// The claim of one machine to one place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claim {
    /// The entry since which it has had the place without a break.
    pub(super) first: Position,
    /// The last entry that gave it the place.
    pub(super) last: Position,
    /// The entries that show that it has given the place up; `None` if it has not.
    pub(super) releases: Option<Vec<Position>>,
}

/// Finds the machines that may claim a name or an address, in a few bytes for each. It never lacks
/// one, but may have others too: their entries then show that they have no such claim.
///
/// A key is a hash of the place, and the number of a machine in the index. It is in one of the two
/// collections.
#[derive(Clone, Default)]
pub(super) struct Claimants {
    /// The machine still uses the place, if only as its former name.
    unreleased: BTreeSet<(u32, u32)>,
    /// The machine has given the place up with this entry.
    released: BTreeMap<(u32, u32), Position>,
}

impl Claimants {
    /// Notes the present claims of the machine with this number.
    pub(super) fn update(&mut self, number: u32, draft: &Draft) {
        let mut releases = BTreeMap::new();
        for (place, claim) in draft.claims.iter().filter(|(it, _)| !it.is_keys()) {
            let release = claim.releases.iter().flatten().next().copied();
            let release = release.filter(|_| !draft.uses(place, claim));
            releases
                .entry((place.fingerprint(), number))
                .and_modify(|of_other_place| *of_other_place = None)
                .or_insert(release);
        }

        for (key, release) in releases {
            if let Some(release) = release {
                self.unreleased.remove(&key);
                self.released.insert(key, release);
            } else {
                self.released.remove(&key);
                self.unreleased.insert(key);
            }
        }
    }

    /// The machines that may still use a place.
    pub(super) fn unreleased(&self, place: &Place) -> impl Iterator<Item = u32> + use<'_> {
        let keys = self.unreleased.range(place.claimant_keys());
        keys.map(|(_, number)| *number)
    }

    /// The machines that may have had a place, each with the entry that has released it.
    pub(super) fn released(
        &self,
        place: &Place,
    ) -> impl Iterator<Item = (u32, Position)> + use<'_> {
        let releases = self.released.range(place.claimant_keys());
        releases.map(|((_, number), release)| (*number, *release))
    }
}

impl Place {
    pub(super) fn is_keys(&self) -> bool {
        matches!(self, Self::Keys(_))
    }

    fn fingerprint(&self) -> u32 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(self) as u32
    }

    fn claimant_keys(&self) -> RangeInclusive<(u32, u32)> {
        let hash = self.fingerprint();
        (hash, 0)..=(hash, u32::MAX)
    }
}

impl Draft {
    /// Whether the machine still uses one of its places, if only as its former name.
    pub(super) fn uses(&self, place: &Place, claim: &Claim) -> bool {
        let former_name = self.machine.former_name.as_ref().map(|it| &it.name);
        claim.releases.is_none() || matches!(place, Place::Name(name) if Some(name) == former_name)
    }
}

impl Judge {
    /// The claims to a place that these machines have, by their numbers in the index.
    pub(super) fn claims_to<'a>(
        &'a self,
        place: &'a Place,
        numbers: impl Iterator<Item = u32> + 'a,
    ) -> impl Iterator<Item = (NodeId, Claim)> + 'a {
        let machines = numbers.map(|number| self.index.machines.keys()[number as usize]);
        machines.filter_map(|id| Some((id, self.draft_of(id)?.claims.remove(place)?)))
    }

    /// The places that a machine has or had.
    pub(super) fn claims_of(
        &self,
        machine: &Machine,
        fields: &Fields<'_>,
    ) -> BTreeMap<Place, Claim> {
        let mut claims = BTreeMap::new();
        self.add_claims(&mut claims, &fields.admissions, &[], |it| {
            Place::Keys(it.keys.node)
        });
        claims.values_mut().for_each(|claim| claim.releases = None);
        if machine.is_ephemeral {
            return claims;
        }

        let removals = self.removals_of(machine, fields);
        self.add_claims(&mut claims, &fields.names, &removals, |it| {
            Place::Name(it.clone())
        });
        self.add_claims(&mut claims, &fields.addresses, &removals, |it| {
            Place::Addresses(it.into())
        });
        for (item, field) in &fields.items {
            if let Item::Prefix(IpNet::V4(block)) = item
                && self.scope.range.contains(block)
                && let Some(entry) = field.addition(&self.graph)
            {
                let claim = Claim {
                    first: entry,
                    last: entry,
                    releases: None,
                };
                claims.entry(Place::Addresses(*block)).or_insert(claim);
            }
        }

        if machine.state != MachineState::Member {
            for (_, claim) in claims
                .iter_mut()
                .filter(|(it, _)| !matches!(it, Place::Keys(_)))
            {
                claim.releases.get_or_insert_default().extend(&removals);
            }
        }
        claims
    }

    /// The entries that have removed any keys of a machine.
    fn removals_of(&self, machine: &Machine, fields: &Fields<'_>) -> Vec<Position> {
        let is_admitted = |node| {
            fields
                .admissions
                .valid()
                .any(|it| it.value.keys.node == node)
        };
        let all = fields.revocations.valid().chain(fields.departures.valid());
        let own = all.filter(|removal| is_admitted(removal.value));

        let is_revoked = self.index.inherited.is_revoked(&machine.keys.node);
        let inherited = is_revoked.then_some(Position::ORIGIN);
        own.map(|removal| removal.entry).chain(inherited).collect()
    }

    /// Adds a claim for each value that a field has had. Later values release the earlier ones.
    fn add_claims<T: Copy>(
        &self,
        claims: &mut BTreeMap<Place, Claim>,
        field: &Field<T>,
        removals: &[Position],
        place_of: impl Fn(T) -> Place,
    ) {
        let Some(current) = field.current(&self.graph) else {
            return;
        };
        let mut entries = BTreeMap::<Place, Vec<Position>>::new();
        for change in field.valid() {
            entries
                .entry(place_of(change.value))
                .or_default()
                .push(change.entry);
        }

        for (place, mut entries) in entries {
            entries.sort_by_key(|entry| (self.graph.depth(*entry), self.graph.date(*entry)));
            let mut last = current.entry;
            let mut releases = None;
            if place != place_of(current.value) {
                last = entries[entries.len() - 1];
                let later = field.valid().map(|change| change.entry);
                let later = later.filter(|entry| self.graph.precedes(last, *entry));
                releases = Some(later.chain([current.entry]).collect());
            }

            // A machine that returns to a place must not take it from the one that came meanwhile.
            let moves = field.valid().filter(|it| place_of(it.value) != place);
            let breaks = moves.map(|it| it.entry).chain(removals.iter().copied());
            let breaks: Vec<Position> =
                breaks.filter(|it| self.graph.precedes(*it, last)).collect();
            let is_unbroken =
                |entry: &Position| !breaks.iter().any(|it| self.graph.precedes(*entry, *it));
            let first = entries.into_iter().find(is_unbroken).unwrap_or(last);

            claims.insert(
                place,
                Claim {
                    first,
                    last,
                    releases,
                },
            );
        }
    }
}
