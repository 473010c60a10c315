//! The entries about one machine, sorted by the field that they change.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use wire::{ChunkId, Name, NodeId};

use super::{Judge, Reason};
use crate::decision::Kind;
use crate::graph::{Graph, Position};
use crate::{Admission, Decision, Item};

/// The change of one field by one entry.
#[derive(Clone, Copy)]
pub(super) struct Change<T> {
    pub(super) entry: Position,
    pub(super) value: T,
    /// Why the entry is void; `None` if it is valid.
    pub(super) void: Option<Reason>,
}

/// All changes of one field, in ascending order of their positions.
pub(super) struct Field<T>(pub(super) Vec<Change<T>>);

/// All fields of a machine.
#[derive(Default)]
pub(super) struct Fields<'a> {
    pub(super) admissions: Field<&'a Admission>,
    /// The keys that an admin has revoked.
    pub(super) revocations: Field<NodeId>,
    /// The keys that have left.
    pub(super) departures: Field<NodeId>,
    pub(super) names: Field<&'a Name>,
    pub(super) addresses: Field<Ipv4Addr>,
    pub(super) owners: Field<Option<&'a Name>>,
    /// For each item, whether a change adds it.
    pub(super) items: BTreeMap<&'a Item, Field<bool>>,
}

impl<T> Default for Field<T> {
    fn default() -> Self {
        Self(vec![])
    }
}

impl<T: Copy> Field<T> {
    pub(super) fn push(&mut self, entry: Position, value: T, void: Option<Reason>) {
        self.0.push(Change { entry, value, void });
    }

    pub(super) fn valid(&self) -> impl Iterator<Item = Change<T>> + '_ {
        self.0
            .iter()
            .copied()
            .filter(|change| change.void.is_none())
    }

    /// The valid change that holds: the last one, and of concurrent ones that with the latest date.
    pub(super) fn current(&self, graph: &Graph) -> Option<Change<T>> {
        // Two admins may confirm one machine. The second must not undo what a person has decided.
        let is_deliberate = |entry| graph.kind(entry) != Some(Kind::Admit);
        let latest = graph.latest(self.valid().map(|change| change.entry));
        let winner = latest
            .into_iter()
            .max_by_key(|entry| (is_deliberate(*entry), graph.date(*entry)))?;
        self.valid().find(|change| change.entry == winner)
    }

    /// Whether a valid change was made in knowledge of this entry.
    pub(super) fn is_replaced(&self, entry: Position, graph: &Graph) -> bool {
        self.valid().any(|later| graph.precedes(entry, later.entry))
    }
}

impl Field<bool> {
    /// The addition that holds: one that was made in knowledge of all removals.
    pub(super) fn addition(&self, graph: &Graph) -> Option<Position> {
        let removals = || self.valid().filter(|change| !change.value);
        let additions = self.valid().filter(|it| it.value).map(|it| it.entry);
        additions
            .filter(|addition| removals().all(|it| graph.precedes(it.entry, *addition)))
            .min_by_key(|addition| (graph.depth(*addition), graph.date(*addition)))
    }
}

impl<'a> Fields<'a> {
    fn admit(&mut self, entry: Position, admission: &'a Admission, void: Option<Reason>) {
        self.admissions.push(entry, admission, void);

        // The setback of a void admission stands for its other fields.
        if void.is_none() {
            self.names.push(entry, &admission.name, None);
            self.addresses.push(entry, admission.ipv4, None);
            self.change_items(entry, &admission.items, true, None);
            if let Some(owner) = &admission.owner {
                self.owners.push(entry, Some(owner), None);
            }
        }
    }

    /// Whether the machine has an item. One that belongs to a user has no tags.
    pub(super) fn has_item(&self, item: &Item, graph: &Graph) -> bool {
        let has_owner = || self.owners.current(graph).and_then(|it| it.value).is_some();
        let is_excluded = matches!(item, Item::Tag(_)) && has_owner();
        !is_excluded && self.items[item].addition(graph).is_some()
    }

    fn change_items(
        &mut self,
        entry: Position,
        items: &'a [Item],
        adds: bool,
        void: Option<Reason>,
    ) {
        for item in items {
            self.items.entry(item).or_default().push(entry, adds, void);
        }
    }
}

impl Judge {
    /// The decisions about a machine, with their entries.
    pub(super) fn decisions_about(&self, machine: &NodeId) -> Vec<(Position, Decision)> {
        let entries = self.index.about_machine(machine).iter();
        let decisions = entries.filter_map(|entry| Some((*entry, self.graph.decision(*entry)?)));
        decisions.collect()
    }

    /// Sorts the result of [`Judge::decisions_about`].
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others change no field")]
    pub(super) fn fields<'a>(
        &'a self,
        machine: NodeId,
        decisions: &'a [(Position, Decision)],
    ) -> Fields<'a> {
        let mut fields = Fields::default();
        if let Some(inherited) = self.index.inherited.machine(&machine) {
            fields.admit(Position::ORIGIN, &inherited.admission, None);
        }

        for (entry, decision) in decisions {
            let entry = *entry;
            let void = self.reason_against(entry, decision);
            match decision {
                Decision::Admit(admission) => fields.admit(entry, admission, void),
                Decision::Revoke { node, .. } => fields.revocations.push(entry, *node, void),
                Decision::Leave { .. } => {
                    let node = self.graph.signer(entry);
                    fields.departures.push(entry, node, void);
                }
                Decision::Rename { name, .. } => fields.names.push(entry, name, void),
                Decision::Assign { ipv4, .. } => fields.addresses.push(entry, *ipv4, void),
                Decision::Own { owner, .. } => fields.owners.push(entry, owner.as_ref(), void),
                Decision::Add { items, .. } => fields.change_items(entry, items, true, void),
                Decision::Remove { items, .. } => {
                    fields.change_items(entry, items, false, void);
                }
                _ => {}
            }
        }
        fields
    }

    /// The changes to another value than the present one, which no valid change has replaced.
    pub(super) fn lost_changes<T: Copy + PartialEq>(
        &self,
        field: &Field<T>,
        present: Option<T>,
    ) -> Vec<(Position, Reason)> {
        let latest = self.graph.latest(field.valid().map(|change| change.entry));
        let is_replaced = |entry| latest.iter().any(|it| self.graph.precedes(entry, *it));
        let others = field.0.iter().filter(|it| Some(it.value) != present);
        others
            .filter(|change| !is_replaced(change.entry))
            .map(|change| (change.entry, change.void.unwrap_or(Reason::Overruled)))
            .collect()
    }

    /// Why an entry is void; `None` if it is valid.
    pub(crate) fn void_reason(&self, entry: Position) -> Option<Reason> {
        match self.graph.decision(entry) {
            Some(decision) => self.reason_against(entry, &decision),
            None => (!self.counts(entry)).then_some(Reason::SignerNotAdmin),
        }
    }

    /// The same for an entry whose decision is at hand.
    fn reason_against(&self, entry: Position, decision: &Decision) -> Option<Reason> {
        let is_of_root = self.is_of_root(entry);
        if !self.counts(entry) || (decision.kind().needs_root_key() && !is_of_root) {
            return Some(Reason::SignerNotAdmin);
        }
        if let Decision::Policy { .. } = decision {
            let version = ChunkId(self.graph.id(entry).0);
            return (!self.verdict.versions.contains_key(&version)).then_some(Reason::RestsOnVoid);
        }

        let machine = decision.machine()?;
        if decision.concerns_identity() && !is_of_root && self.meets_admin(entry, machine) {
            return Some(Reason::MachineIsAdmin);
        }
        let Decision::Admit(admission) = decision else {
            return None;
        };
        self.objection(entry, admission)
    }
}
