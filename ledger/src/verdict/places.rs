//! Gives each name, address and set of keys to one machine.
//!
//! A machine loses a place to a rival whose claim has priority, unless it knew that the rival had
//! given the place up. It does not get the place back when the rival leaves: the rules of the
//! access policy may name it.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::{IpNet, Ipv4Net};
use wire::{Name, NodeId};

use super::displaced::Lost;
use super::fields::{Field, Fields};
use super::machines::Draft;
use super::{Judge, Machine, MachineState, Setback, Subject};
use crate::Item;
use crate::graph::Position;

/// Something that only one machine can have.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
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
    first: Position,
    /// The entry that last did.
    last: Position,
    /// The entries that show that it has given the place up; `None` if it has not.
    pub(super) releases: Option<Vec<Position>>,
}

impl Judge {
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

    /// Replaces the claims of a machine, and marks all machines with a claim to the same places.
    pub(super) fn replace_draft(&mut self, id: NodeId, draft: Option<Draft>) {
        let before = self
            .drafts
            .remove(&id)
            .map(|it| it.claims)
            .unwrap_or_default();
        let after = draft
            .as_ref()
            .map(|it| it.claims.clone())
            .unwrap_or_default();
        self.drafts.extend(draft.map(|draft| (id, draft)));
        self.marked.insert(Subject::Places(id));

        let places: BTreeSet<&Place> = before.keys().chain(after.keys()).collect();
        for place in places {
            if before.get(place) == after.get(place) {
                continue;
            }
            let claims = self.claims.entry(place.clone()).or_default();
            match after.get(place) {
                Some(claim) => claims.insert(id, claim.clone()),
                None => claims.remove(&id),
            };

            let is_affected = |(machine, claim): &(&NodeId, &Claim)| {
                claim.releases.is_none() || self.drafts[machine].machine.former_name.is_some()
            };
            let affected = claims.iter().filter(is_affected);
            self.marked
                .extend(affected.map(|(machine, _)| Subject::Places(*machine)));
            if let Place::Keys(node) = place {
                self.assign_keys(*node);
            }
        }
    }

    /// Finds the machine to which keys belong. Only a hostile admin gives them to two.
    fn assign_keys(&mut self, node: NodeId) {
        let claims = self.claims.get(&Place::Keys(node)).into_iter().flatten();
        let claims: Vec<(&NodeId, &Claim)> = claims.collect();
        let owner = match claims[..] {
            [only] => Some(only),
            _ => claims
                .iter()
                .copied()
                .min_by_key(|(_, it)| self.priority(it.first)),
        };

        match owner {
            Some((machine, _)) => self.verdict.keys.insert(node, *machine),
            None => self.verdict.keys.remove(&node),
        };
        self.changes.nodes.insert(node);
    }

    /// Puts a machine into the verdict, without the places that it loses.
    pub(super) fn judge_places(&mut self, id: NodeId) -> Vec<Setback> {
        self.rivals.remove(&id);
        self.displaced.remove(&id);
        let Some(Draft {
            mut machine,
            claims,
        }) = self.drafts.get(&id).cloned()
        else {
            self.set_machine(id, None);
            return vec![];
        };

        let mut setbacks = vec![];
        let mut lost = Lost::default();
        let former_name = machine.former_name.clone().map(|it| Place::Name(it.name));
        for (place, claim) in &claims {
            if claim.releases.is_some() && Some(place) != former_name.as_ref() {
                continue;
            }
            if self.rivals_of(id, place, claim).next().is_some() {
                self.rivals.insert(id);
                if let Place::Keys(node) = place {
                    self.assign_keys(*node);
                }
            }
            if !self.loses(id, place, claim) {
                continue;
            }

            if let Place::Name(name) = place {
                machine.former_name.take_if(|former| former.name == *name);
            }
            if claim.releases.is_none()
                && let Some(reason) = lost.take_from(&mut machine, place)
            {
                setbacks.push(self.setback(claim.last, Some(id), reason));
            }
        }

        if machine.state == MachineState::Member && lost.needs_replacement() {
            self.displaced.insert(id, (machine, lost));
        } else {
            self.set_machine(id, Some(machine));
        }
        setbacks
    }

    fn loses(&self, id: NodeId, place: &Place, claim: &Claim) -> bool {
        match place {
            Place::Keys(node) => self.verdict.keys.get(node) != Some(&id),
            Place::Addresses(it) if it.prefix_len() == 32 && !self.scope.is_host(it.addr()) => true,
            Place::Name(_) | Place::Addresses(_) => {
                let mut rivals = self.rivals_of(id, place, claim);
                rivals.any(|(rival, theirs)| {
                    if theirs.first == claim.first {
                        self.seniority(*rival) < self.seniority(id)
                    } else {
                        self.has_priority(theirs.first, claim.first)
                    }
                })
            }
        }
    }

    /// Orders inherited machines as version 0.2 does.
    fn seniority(&self, id: NodeId) -> impl Ord + use<> {
        let inherited = self.index.inherited.machine(&id);
        let is_admin = inherited.is_some_and(|it| it.role == crate::InheritedRole::Admin);
        (!is_admin, inherited.map(|it| it.serial), id)
    }

    /// The claims of other machines that were not known to be released.
    fn rivals_of<'a>(
        &'a self,
        id: NodeId,
        place: &Place,
        claim: &'a Claim,
    ) -> impl Iterator<Item = (&'a NodeId, &'a Claim)> + use<'a> {
        let is_known = |release: &Position| self.graph.is_within(*release, &[claim.last]);
        let claims = self.claims.get(place).into_iter().flatten();
        claims.filter(move |(rival, theirs)| {
            **rival != id && !theirs.releases.iter().flatten().any(is_known)
        })
    }

    pub(super) fn set_machine(&mut self, id: NodeId, machine: Option<Machine>) {
        let before = self.verdict.machines.remove(&id);
        if before != machine {
            let nodes = before.iter().chain(&machine).map(|it| it.keys.node);
            self.changes.nodes.extend(nodes);
        }
        self.verdict.machines.extend(machine.map(|it| (id, it)));
    }
}
