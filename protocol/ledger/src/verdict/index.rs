//! Finds the entries of each subject, whether they count or not.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::sync::Arc;

use crate::RemovedGuest;
use smallvec::SmallVec;
use wire::invite::SignedTerms;
use wire::policy::PolicyVersion;
use wire::{ChunkId, EntryId, GuestKey, InviteId, Name, NodeId};

use super::{Judge, Subject};
use crate::graph::Position;
use crate::growth::{Grow, NumberedMap};
use crate::{
    AccountId, Cause, Decision, Device, Entry, Inherited, InheritedMachine, Note, Statement,
    UserChange,
};

/// The positions of entries, each list in ascending order.
#[derive(Clone, Default)]
pub(crate) struct Index {
    signers: BTreeMap<NodeId, Vec<Position>>,
    /// The grants and ends of each node, its departures, and its revocations by the root key.
    pub(super) offices: BTreeMap<NodeId, Vec<Position>>,
    /// The entries about each machine, and all machines that were inherited. Most have only an
    /// admission, and perhaps a revocation.
    pub(super) machines: NumberedMap<NodeId, SmallVec<Position, 2>>,
    /// The machines to which an admission gives these keys, which are not their first ones.
    pub(crate) successors: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The invites with valid terms.
    pub(crate) invites: BTreeMap<Position, InviteEntries>,
    pub(crate) invite_ids: BTreeMap<InviteId, Vec<Position>>,
    /// The invites by their expiry, in seconds since 1970.
    pub(crate) expiries: BTreeSet<(u64, Position)>,
    /// The entries that remove each guest, or change its owner.
    pub(super) guests: BTreeMap<(Ipv6Addr, GuestKey), Vec<Position>>,
    pub(crate) users: NumberedMap<Name, UserEntries>,
    /// For each account, the users as which it has logged in, with the entries.
    pub(crate) accounts: BTreeMap<AccountId, Vec<(Name, Position)>>,
    pub(super) versions: Vec<Position>,
    pub(super) network_keys: Vec<Position>,
    /// The entries after which the network needs a new key.
    pub(crate) departures: Vec<Position>,
    pub(super) dismissals: Vec<Position>,
    pub(crate) notes: Vec<Position>,
    pub(crate) inherited: Inheritance,
}

#[derive(Clone)]
pub(crate) struct InviteEntries {
    pub(crate) terms: Arc<SignedTerms>,
    /// The entries that cancel or close it.
    pub(super) ends: Vec<Position>,
    pub(super) admissions: Vec<Position>,
}

/// Everything that names a user.
#[derive(Clone, Default)]
pub(crate) struct UserEntries {
    pub(super) changes: Vec<Position>,
    pub(crate) invites: Vec<Position>,
    /// The devices that any entry gives to the user.
    pub(super) devices: BTreeSet<Device>,
    /// The entries that the user has asked for.
    pub(crate) requests: Vec<Position>,
}

/// The facts from version 0.2.
#[derive(Clone, Default)]
pub(crate) struct Inheritance {
    /// Those that the root key has signed.
    pub(crate) signed: Facts,
    /// Those that this node has found, and that the root key has not signed yet.
    assumed: Facts,
    /// The nodes that have signed [`Note::Upgraded`].
    pub(crate) upgraded: BTreeSet<NodeId>,
}

#[derive(Clone, Default)]
pub(crate) struct Facts {
    pub(crate) machines: BTreeMap<NodeId, InheritedMachine>,
    pub(crate) revoked_keys: BTreeSet<NodeId>,
    pub(crate) guests: BTreeMap<(Ipv6Addr, GuestKey), RemovedGuest>,
    pub(crate) versions: BTreeMap<ChunkId, Arc<PolicyVersion>>,
}

impl Index {
    pub(crate) fn entries_of(&self, signer: &NodeId) -> &[Position] {
        self.signers.get(signer).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn about_machine(&self, machine: &NodeId) -> &[Position] {
        self.machines.get(machine).map_or(&[], SmallVec::as_slice)
    }

    /// The devices that any entry gives to a user, whether it holds or not.
    pub(crate) fn devices_of(&self, user: &Name) -> impl Iterator<Item = Device> + use<'_> {
        let entries = self.users.get(user).into_iter();
        entries.flat_map(|it| it.devices.iter().copied())
    }

    fn of_user(&mut self, user: &Name) -> &mut UserEntries {
        self.users.entry(user.clone()).or_default()
    }

    fn file_user(&mut self, entry: Position, user: &Name, change: &UserChange) {
        self.of_user(user).changes.push(entry);
        if let UserChange::LogIn(account) = change {
            let logins = self.accounts.entry(account.id).or_default();
            logins.push((user.clone(), entry));
        }
    }

    /// The entries of a subject that may be removals.
    pub(super) fn removal_candidates<'a>(&'a self, subject: &'a Subject) -> &'a [Position] {
        match subject {
            Subject::Machine(machine) => self.about_machine(machine),
            Subject::User(number) => &self.users[*number].changes,
            Subject::Invite(invite) => &self.invites[invite].ends,
            Subject::Guest(host, key) => self.guests.get(&(*host, *key)).map_or(&[], Vec::as_slice),
            Subject::Version(version) => std::slice::from_ref(version),
            Subject::Office(_) | Subject::Keys(_) | Subject::Places(_) | Subject::Dismissals => &[],
        }
    }
}

impl Inheritance {
    pub(crate) fn machine(&self, machine: &NodeId) -> Option<&InheritedMachine> {
        let signed = || self.signed.machines.get(machine);
        self.assumed.machines.get(machine).or_else(signed)
    }

    pub(crate) fn is_revoked(&self, node: &NodeId) -> bool {
        self.signed.revoked_keys.contains(node) || self.assumed.revoked_keys.contains(node)
    }

    pub(crate) fn revoked_keys(&self) -> impl Iterator<Item = NodeId> {
        let all = self.signed.revoked_keys.union(&self.assumed.revoked_keys);
        all.copied()
    }

    pub(super) fn guest(&self, guest: &(Ipv6Addr, GuestKey)) -> Option<&RemovedGuest> {
        let assumed = || self.assumed.guests.get(guest);
        self.signed.guests.get(guest).or_else(assumed)
    }

    pub(crate) fn version(&self, id: &ChunkId) -> Option<&Arc<PolicyVersion>> {
        let assumed = || self.assumed.versions.get(id);
        self.signed.versions.get(id).or_else(assumed)
    }
}

impl Facts {
    /// Adds a fact. The result does not depend on the order.
    fn add(&mut self, fact: &Inherited) {
        match fact {
            Inherited::Machine(machine) => {
                let rank = |it: &InheritedMachine| (it.serial, it.role, wire::cbor::encode(it));
                let known = self.machines.get(&machine.admission.keys.node);
                if known.is_none_or(|known| rank(known) < rank(machine)) {
                    self.machines
                        .insert(machine.admission.keys.node, machine.clone());
                }
            }
            Inherited::RevokedKeys(node) => {
                self.revoked_keys.insert(*node);
            }
            Inherited::RemovedGuest(guest) => {
                let known = self.guests.get(&(guest.host, guest.key));
                if known.is_none_or(|it| (it.ipv4, &it.name) < (guest.ipv4, &guest.name)) {
                    self.guests.insert((guest.host, guest.key), guest.clone());
                }
            }
            Inherited::Policy(version) => {
                self.versions.insert(version.id, Arc::new(version.clone()));
            }
            Inherited::Complete => {}
        }
    }
}

impl Judge {
    /// Stores an entry whose parents are stored, and marks its subjects.
    pub(crate) fn add(&mut self, entry: &Entry, statement: Option<&Statement>) -> Position {
        let signer = entry.signer();
        let is_of_root = signer == self.scope.root_id();
        let decision = statement.map(|it| &it.decision);
        let position = self.graph.push(entry, decision.map(Decision::kind));
        self.index.signers.entry(signer).or_default().push(position);

        if let Some(decision) = decision.filter(|it| is_of_root || !it.kind().needs_root_key()) {
            self.file(position, signer, decision);
            self.mark_subjects_of(position, decision);
        }
        if let Some(Cause::User { user, .. }) = statement.map(|it| &it.cause) {
            self.index.of_user(user).requests.push(position);
        }
        if is_of_root {
            // The root key may be the first to see one of two rival claims.
            self.marked.extend(&self.contests);
        }
        position
    }

    /// Enters a decision in the lists of its subjects.
    fn file(&mut self, entry: Position, signer: NodeId, decision: &Decision) {
        self.file_under_machine(entry, decision);
        if let Some((device, user)) = decision.ownership() {
            self.index.of_user(user).devices.insert(device);
        }
        self.file_under_other_subject(entry, signer, decision);
    }

    fn file_under_machine(&mut self, entry: Position, decision: &Decision) {
        let index = &mut self.index;
        if let Some(machine) = decision.machine() {
            index.machines.grow_for(1);
            index.machines.entry(machine).or_default().push(entry);
        }
        if let Decision::Admit(admission) = decision
            && let Some(machine) = admission
                .successor_of
                .filter(|it| *it != admission.keys.node)
        {
            let node = admission.keys.node;
            // Another machine may have begun with these keys, and must now defend them.
            if !index.successors.contains_key(&node) && index.machines.contains_key(&node) {
                self.marked.insert(Subject::Machine(node));
            }
            index.successors.entry(node).or_default().insert(machine);
        }
    }

    fn file_under_other_subject(&mut self, entry: Position, signer: NodeId, decision: &Decision) {
        let invite = self.invite_named_by(entry, decision);
        let index = &mut self.index;
        match decision {
            Decision::Grant { node, .. } => index.offices.entry(*node).or_default().push(entry),
            Decision::End { node, .. } => {
                index.offices.entry(*node).or_default().push(entry);
                index.departures.push(entry);
            }
            Decision::Leave { .. } => {
                index.offices.entry(signer).or_default().push(entry);
                index.departures.push(entry);
            }
            Decision::Revoke { node, .. } => {
                if signer == self.scope.root_id() {
                    index.offices.entry(*node).or_default().push(entry);
                }
                index.departures.push(entry);
            }
            Decision::Invite(terms) => self.file_invite(entry, terms),
            Decision::Cancel(_) | Decision::Close(_) | Decision::Admit(_) => {
                if let Some(invite) = invite.and_then(|it| index.invites.get_mut(&it)) {
                    let is_admission = matches!(decision, Decision::Admit(_));
                    let list = if is_admission {
                        &mut invite.admissions
                    } else {
                        &mut invite.ends
                    };
                    list.push(entry);
                }
            }
            Decision::RemoveGuest(guest) => {
                let entries = index.guests.entry((guest.host, guest.key)).or_default();
                entries.push(entry);
            }
            Decision::Own {
                device: Device::Guest(host, key),
                ..
            } => index.guests.entry((*host, *key)).or_default().push(entry),
            Decision::User { user, change } => index.file_user(entry, user, change),
            Decision::Policy { .. } => index.versions.push(entry),
            Decision::NetworkKey { .. } => index.network_keys.push(entry),
            Decision::Dismiss(_) => index.dismissals.push(entry),
            Decision::Authority(terms) => {
                self.verdict.authority = self.verdict.authority.max(Some(*terms));
                self.changes.authority = true;
            }
            Decision::Inherit(fact) => {
                index.inherited.signed.add(fact);
                if let Inherited::RevokedKeys(_) = **fact {
                    index.departures.push(entry);
                    self.changes.network_key = true;
                }
                self.verdict.is_upgraded |= **fact == Inherited::Complete;
                self.mark_fact(fact);
            }
            Decision::Rename { .. }
            | Decision::Assign { .. }
            | Decision::Add { .. }
            | Decision::Remove { .. }
            | Decision::Own { .. } => {}
            Decision::Note(Note::Upgraded) => {
                index.inherited.upgraded.insert(signer);
            }
            Decision::Note(_) => index.notes.push(entry),
        }
    }

    fn file_invite(&mut self, entry: Position, terms: &[u8]) {
        let Ok(terms) = SignedTerms::of_entry(terms) else {
            return;
        };
        let with_id = self.index.invite_ids.entry(terms.terms().id).or_default();
        with_id.push(entry);
        self.index.expiries.insert((terms.terms().expires_s, entry));
        if let Some(user) = &terms.terms().owner {
            self.index.of_user(user).invites.push(entry);
        }

        let entries = InviteEntries {
            terms: Arc::new(terms),
            ends: vec![],
            admissions: vec![],
        };
        self.index.invites.insert(entry, entries);
    }

    /// The invite that an entry with this decision makes, ends or uses.
    pub(super) fn invite_named_by(&self, entry: Position, decision: &Decision) -> Option<Position> {
        if let Decision::Cancel(id) | Decision::Close(id) = decision {
            self.invite_before(entry, id)
        } else if let Decision::Admit(admission) = decision {
            self.invite_before(entry, admission.invite.as_ref()?)
        } else {
            self.index.invites.contains_key(&entry).then_some(entry)
        }
    }

    /// The invite with this id, if it is in the past of an entry.
    pub(super) fn invite_before(&self, entry: Position, id: &EntryId) -> Option<Position> {
        let invite = self.graph.named_by(entry, id)?;
        self.index.invites.contains_key(&invite).then_some(invite)
    }

    /// Marks the subjects that depend on an entry.
    pub(super) fn mark_subjects_of(&mut self, entry: Position, decision: &Decision) {
        let other = match decision {
            Decision::Grant { node, .. }
            | Decision::End { node, .. }
            | Decision::Revoke { node, .. } => Some(Subject::Office(*node)),
            Decision::Leave { .. } => Some(Subject::Office(self.graph.signer(entry))),
            Decision::RemoveGuest(guest) => Some(Subject::Guest(guest.host, guest.key)),
            Decision::Own { device, .. } => Some(Subject::of_device(*device)),
            Decision::User { user, .. } => self.index.users.get_index_of(user).map(Subject::User),
            Decision::Policy { .. } => Some(Subject::Version(entry)),
            Decision::Dismiss(_) => Some(Subject::Dismissals),
            Decision::Invite(_) | Decision::Cancel(_) | Decision::Close(_) | Decision::Admit(_) => {
                self.invite_named_by(entry, decision).map(Subject::Invite)
            }
            Decision::Rename { .. }
            | Decision::Assign { .. }
            | Decision::Add { .. }
            | Decision::Remove { .. }
            | Decision::NetworkKey { .. }
            | Decision::Authority(_)
            | Decision::Inherit(_)
            | Decision::Note(_) => None,
        };

        self.changes.network_key |= matches!(
            decision,
            Decision::NetworkKey { .. }
                | Decision::Revoke { .. }
                | Decision::Leave { .. }
                | Decision::End { .. }
        );
        self.marked.extend(decision.machine().map(Subject::Machine));
        self.marked.extend(other);
    }

    /// Replaces the inherited facts that the root key has not signed.
    pub(crate) fn assume(&mut self, before: &[Inherited], facts: &[Inherited]) {
        self.index.inherited.assumed = Facts::default();
        for fact in facts {
            self.index.inherited.assumed.add(fact);
        }
        for fact in before.iter().chain(facts) {
            self.mark_fact(fact);
        }

        // Another role or serial may change which of two rivals is the senior one.
        self.marked.extend(&self.contests);
    }

    fn mark_fact(&mut self, fact: &Inherited) {
        match fact {
            Inherited::Machine(machine) => self.mark_node(machine.admission.keys.node),
            Inherited::RevokedKeys(node) => self.mark_node(*node),
            Inherited::RemovedGuest(guest) => {
                self.marked.insert(Subject::Guest(guest.host, guest.key));
            }
            Inherited::Policy(PolicyVersion { id, .. }) => {
                let version = self.index.inherited.version(id).cloned();
                self.set_version(*id, version);
            }
            Inherited::Complete => {}
        }
    }

    fn mark_node(&mut self, node: NodeId) {
        self.index.machines.entry(node).or_default();
        let with_these_keys = self.index.successors.get(&node).into_iter().flatten();
        self.marked
            .extend(with_these_keys.copied().map(Subject::Machine));
        self.marked
            .extend([Subject::Office(node), Subject::Machine(node)]);
    }
}
