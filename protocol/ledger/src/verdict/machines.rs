//! Judges one machine by its own entries. `places` then compares its claims with those of others.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use wire::credential::{FormerName, SERIAL_BITS};
use wire::{EntryId, Name, NodeId};

use super::claims::{Claim, Place};
use super::fields::{Change, Field, Fields};
use super::{Judge, Reason, Setback};
use crate::graph::Position;
use crate::limits::FORMER_NAME_LIFE_S;
use crate::{Admission, Cause, Device, Item, Keys};

/// A present or former member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// The id of its first keys.
    pub id: NodeId,
    /// Whether it is a member.
    pub state: MachineState,
    /// Its latest keys.
    pub keys: Keys,
    /// Its name. No two permanent members have the same.
    pub name: Name,
    /// Its previous name.
    pub former_name: Option<FormerName>,
    /// Its IPv4 mesh address. No two permanent members have the same.
    pub ipv4: Ipv4Addr,
    /// Its IPv6 mesh address.
    pub ipv6: Ipv6Addr,
    /// Its tags, service names and prefixes, in ascending order.
    pub items: Vec<Item>,
    /// Whether it is a member only while it runs.
    pub is_ephemeral: bool,
    /// When it joined, in seconds since 1970. For an ephemeral one, when it got its name and
    /// address.
    pub joined_s: u64,
    /// Orders members by seniority; see [`wire::Claims::serial`].
    pub serial: u64,
    /// The admin that has admitted its keys; `None` for the root key.
    pub admitted_by: Option<NodeId>,
    /// The invite with which it has joined.
    pub invite: Option<EntryId>,
}

/// Whether a machine is a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineState {
    /// It is.
    Member,
    /// It has left.
    Left,
    /// An admin has revoked it.
    Revoked,
    /// Its keys belong to another machine, or the network has no address for it.
    Displaced,
}

/// A machine as its own entries describe it.
pub(super) struct Draft {
    pub(super) machine: Machine,
    pub(super) claims: BTreeMap<Place, Claim>,
}

impl Judge {
    pub(super) fn judge_machine(&mut self, id: NodeId) -> Vec<Setback> {
        let decisions = self.decisions_about(&id);
        let fields = self.fields(id, &decisions);
        let draft = self.draft(id, &fields);

        let is_revoked = self.index.inherited.is_revoked(&id)
            || fields.revocations.valid().any(|it| it.value == id);
        let mut setbacks = self.membership_setbacks(id, &fields, draft.as_ref());
        if draft
            .as_ref()
            .is_some_and(|it| it.machine.state == MachineState::Member)
        {
            setbacks.extend(self.field_setbacks(id, &fields));
        }
        setbacks.sort_unstable();
        setbacks.dedup();

        let keys = fields.admissions.0.iter().map(|it| it.value.keys.node);
        let keys: Vec<NodeId> = keys.chain([id]).collect();
        let ownership = self.ownership(&fields.owners);

        if is_revoked && draft.is_none() {
            self.verdict.revoked_keys.insert(id);
        } else {
            self.verdict.revoked_keys.remove(&id);
        }
        if self.set_ownership(Device::Machine(id), ownership) {
            self.changes.nodes.extend(&keys);
        }
        self.changes.nodes.insert(id);
        self.replace_key_claims(id, &keys, draft.as_ref());
        self.replace_claims(id, draft.as_ref());
        setbacks
    }

    /// Reads a machine from its entries; `None` if no valid one has admitted it.
    pub(super) fn draft_of(&self, id: NodeId) -> Option<Draft> {
        self.draft(id, &self.fields(id, &self.decisions_about(&id)))
    }

    fn draft(&self, id: NodeId, fields: &Fields<'_>) -> Option<Draft> {
        let machine = self.read_machine(id, fields)?;
        let claims = self.claims_of(&machine, fields);
        Some(Draft { machine, claims })
    }

    pub(super) fn read_machine(&self, id: NodeId, fields: &Fields<'_>) -> Option<Machine> {
        let admission = self.current_admission(fields)?;
        let name = fields.names.current(&self.graph)?;
        let address = fields.addresses.current(&self.graph)?;
        let inherited = self.index.inherited.machine(&id);
        let Admission {
            keys, is_ephemeral, ..
        } = *admission.value;

        let times_s = fields
            .admissions
            .valid()
            .map(|it| self.graph.date(it.entry).0);
        let mut joined_s = inherited.map_or(times_s.min()?, |it| it.joined_s);
        if is_ephemeral {
            let (moved_s, _) = self
                .graph
                .date(name.entry)
                .max(self.graph.date(address.entry));
            joined_s = joined_s.max(moved_s);
        }

        let signer = self
            .signer(admission.entry)
            .or(inherited.map(|it| it.signer));
        let items = fields.items.keys().copied();
        let items = items.filter(|item| fields.has_item(item, &self.graph));
        let derived_ipv6 = wire::address::ipv6_address(&self.scope.network(), &id);
        Some(Machine {
            id,
            state: self.state(admission, fields),
            keys,
            name: name.value.clone(),
            former_name: self.former_name(id, name, &fields.names),
            ipv4: address.value,
            ipv6: inherited
                .and_then(|it| it.kept_ipv6)
                .unwrap_or(derived_ipv6),
            items: items.cloned().collect(),
            is_ephemeral,
            joined_s,
            serial: inherited.map_or(joined_s << SERIAL_BITS, |it| it.serial),
            admitted_by: signer.filter(|it| *it != self.scope.root_id() && *it != keys.node),
            invite: fields
                .admissions
                .valid()
                .filter_map(|it| it.value.invite)
                .min(),
        })
    }

    /// The admission of the machine's present keys. Keys that were replaced do not return because
    /// an admin has admitted them concurrently.
    fn current_admission<'a>(&self, fields: &Fields<'a>) -> Option<Change<&'a Admission>> {
        let was_replaced = |old: &Change<&Admission>| {
            let successors = fields.admissions.valid();
            let mut successors = successors.filter(|it| it.value.keys.node != old.value.keys.node);
            successors.any(|successor| {
                self.removals(*old, &fields.revocations)
                    .any(|revocation| self.graph.precedes(revocation, successor.entry))
            })
        };
        let remaining = fields.admissions.valid().filter(|it| !was_replaced(it));
        let current = Field(remaining.collect()).current(&self.graph);
        current.or_else(|| fields.admissions.current(&self.graph))
    }

    fn state(&self, admission: Change<&Admission>, fields: &Fields<'_>) -> MachineState {
        let node = admission.value.keys.node;
        let same_keys = fields.admissions.valid();
        let same_keys = same_keys.filter(|it| it.value.keys.node == node);
        let admissions: Vec<_> = same_keys.collect();
        let is_removed = |by: &Field<NodeId>| {
            admissions
                .iter()
                .all(|it| self.removals(*it, by).next().is_some())
        };

        if is_removed(&fields.revocations) {
            MachineState::Revoked
        } else if is_removed(&fields.departures) {
            MachineState::Left
        } else if self.index.inherited.is_revoked(&node) {
            MachineState::Revoked
        } else {
            MachineState::Member
        }
    }

    /// The valid removals of an admission's keys that it does not lift.
    fn removals<'a>(
        &'a self,
        admission: Change<&'a Admission>,
        field: &'a Field<NodeId>,
    ) -> impl Iterator<Item = Position> + 'a {
        let of_keys = field
            .valid()
            .filter(move |it| it.value == admission.value.keys.node);
        of_keys
            .map(|removal| removal.entry)
            .filter(move |removal| !self.lifts(admission, *removal))
    }

    fn lifts(&self, admission: Change<&Admission>, removal: Position) -> bool {
        admission.value.is_approved && self.graph.precedes(removal, admission.entry)
    }

    /// The name before the last rename, unless a conflict has taken it away.
    fn former_name(
        &self,
        id: NodeId,
        name: Change<&Name>,
        names: &Field<&Name>,
    ) -> Option<FormerName> {
        let is_earlier = |it: &Change<&Name>| self.graph.precedes(it.entry, name.entry);
        let earlier = Field(names.valid().filter(is_earlier).collect());
        let Some(previous) = earlier.current(&self.graph) else {
            let (name, until_s) = self.index.inherited.machine(&id)?.former_name.clone()?;
            return Some(FormerName { name, until_s });
        };
        if previous.value == name.value {
            return self.former_name(id, previous, &earlier);
        }

        let cause = self.graph.statement(name.entry)?.cause;
        let (renamed_s, _) = self.graph.date(name.entry);
        (!matches!(cause, Cause::Conflict { .. })).then(|| FormerName {
            name: previous.value.clone(),
            until_s: renamed_s.saturating_add(FORMER_NAME_LIFE_S),
        })
    }

    /// The admissions and revocations that do not hold.
    fn membership_setbacks(
        &self,
        id: NodeId,
        fields: &Fields<'_>,
        draft: Option<&Draft>,
    ) -> Vec<Setback> {
        let machine = draft.map(|draft| &draft.machine);
        let admissions = fields.admissions.0.iter();
        let admissions =
            admissions.map(|it| (it.entry, self.admission_setback(*it, fields, machine)));
        let revocations = fields.revocations.0.iter();
        let revocations =
            revocations.map(|it| (it.entry, self.revocation_setback(*it, fields, machine)));

        admissions
            .chain(revocations)
            .filter_map(|(entry, reason)| Some(self.setback(entry, Some(id), reason?)))
            .collect()
    }

    fn admission_setback(
        &self,
        admission: Change<&Admission>,
        fields: &Fields<'_>,
        machine: Option<&Machine>,
    ) -> Option<Reason> {
        let node = admission.value.keys.node;
        let state = machine.filter(|it| it.keys.node == node).map(|it| it.state);
        let is_replaced = fields.admissions.is_replaced(admission.entry, &self.graph);
        if state == Some(MachineState::Member) || is_replaced {
            return None;
        }

        let removals = fields.revocations.0.iter().chain(&fields.departures.0);
        let mut removals =
            removals.filter(|it| it.value == node && !self.lifts(admission, it.entry));
        let is_removed = if admission.value.is_approved && admission.void.is_none() {
            // A person must learn that a concurrent removal has won over the approval.
            removals.any(|it| self.graph.precedes(admission.entry, it.entry))
        } else {
            removals.next().is_some()
        };

        let is_settled = is_removed || self.index.inherited.is_revoked(&node);
        (!is_settled).then(|| admission.void.unwrap_or(Reason::Overruled))
    }

    fn revocation_setback(
        &self,
        revocation: Change<NodeId>,
        fields: &Fields<'_>,
        machine: Option<&Machine>,
    ) -> Option<Reason> {
        let Some(reason) = revocation.void else {
            return self
                .misses_new_keys(revocation, fields, machine?)
                .then_some(Reason::Overruled);
        };
        let may_be_member = match machine {
            Some(it) => it.state == MachineState::Member && it.keys.node == revocation.value,
            // Keys without an admission may have a lease.
            None => fields.revocations.valid().next().is_none(),
        };

        let mut admissions = fields.admissions.valid();
        let is_lifted = admissions.any(|it| self.lifts(it, revocation.entry));
        (may_be_member && !is_lifted).then_some(reason)
    }

    /// Whether a machine has escaped a revocation, because its keys were replaced concurrently.
    fn misses_new_keys(
        &self,
        revocation: Change<NodeId>,
        fields: &Fields<'_>,
        machine: &Machine,
    ) -> bool {
        let mut admissions = fields.admissions.valid();
        let knows_keys = admissions.any(|it| {
            it.value.keys.node == machine.keys.node
                && self.graph.precedes(it.entry, revocation.entry)
        });
        machine.state == MachineState::Member
            && !knows_keys
            && !fields.admissions.is_replaced(revocation.entry, &self.graph)
    }

    /// The changes of a member's name, address, owner and items that do not hold.
    fn field_setbacks(&self, id: NodeId, fields: &Fields<'_>) -> Vec<Setback> {
        let name = fields.names.current(&self.graph);
        let address = fields.addresses.current(&self.graph);

        let mut lost = self.lost_changes(&fields.names, name.map(|it| it.value));
        lost.extend(self.lost_changes(&fields.addresses, address.map(|it| it.value)));
        let owner = fields.owners.current(&self.graph).and_then(|it| it.value);
        lost.extend(self.lost_changes(&fields.owners, Some(owner)));
        for (item, field) in &fields.items {
            let is_present = fields.has_item(item, &self.graph);
            lost.extend(self.lost_changes(field, Some(is_present)));
        }

        // An admin has settled a conflict, in place of the derived name or address.
        let cause = |entry| self.graph.statement(entry).map(|it| it.cause);
        if let Some(Change { entry, .. }) = name
            && matches!(cause(entry), Some(Cause::Conflict { name: Some(_), .. }))
        {
            lost.push((entry, Reason::NameTaken));
        }
        if let Some(Change { entry, .. }) = address
            && matches!(cause(entry), Some(Cause::Conflict { ipv4: Some(_), .. }))
        {
            lost.push((entry, Reason::AddressTaken));
        }

        let setback = |(entry, reason)| self.setback(entry, Some(id), reason);
        lost.into_iter().map(setback).collect()
    }
}
