//! Turns decisions into actions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use ledger::{
    Admission, Cause, Decided, Decision, Device, Entry, Inherited, Item, Ledger, Note, Statement,
    UserChange,
};
use policy::{Comparer, History};
use wire::invite::{InviteRole, Terms};
use wire::{ChunkId, EntryId, Name, NodeId};

use super::Action;
use crate::log::policies;
use crate::log::verb::{EPOCH, Verb};
use crate::members::Members;

/// Number of characters of an invite's id, as in `hopmesh invite list`.
const SHORT_ID_LENGTH: usize = 8;
/// The entries with which a network is created.
const FOUNDING_ENTRIES: usize = 4;

/// Reads the decisions in order, and remembers what they have said so far.
///
/// A member or a former admin can put its entries at any place in that order. So the verb for a
/// valid decision never depends on its neighbours, only on the valid decisions of its own signer and
/// about its subject.
pub(super) struct Reader<'a> {
    members: &'a Members,
    policies: Comparer<'a>,
    /// The name and the keys of each machine, from the valid decisions.
    machines: BTreeMap<NodeId, (Name, NodeId)>,
    /// The names in void admissions, which a former admin may have chosen.
    void_names: BTreeMap<NodeId, Name>,
    /// The latest name for each address. Only the decisions about guests need it.
    hosts: Option<BTreeMap<Ipv6Addr, Name>>,
    former_admins: BTreeSet<NodeId>,
    /// How many of the root key's next entries belong to the creation of the network.
    founding: usize,
}

impl<'a> Reader<'a> {
    /// `versions` are those of the policy that count.
    pub(super) fn new(members: &'a Members, versions: &'a History) -> Self {
        let void: Vec<_> = members.ledger.void_versions().collect();
        Self {
            members,
            policies: Comparer::new(versions, &void),
            machines: BTreeMap::new(),
            void_names: BTreeMap::new(),
            hosts: None,
            former_admins: BTreeSet::new(),
            founding: 0,
        }
    }

    pub(super) fn ledger(&self) -> &'a Ledger {
        &self.members.ledger
    }

    /// The latest name of a node's machine, or else the node's short id. A name that only a void
    /// admission gives comes with that id, because it may be the name of another machine.
    pub(super) fn latest_name(&self, node: &NodeId) -> String {
        let machine = self.ledger().machine_of(node);
        let name = machine.as_ref().map(|machine| &machine.name);
        let name = name.or_else(|| self.machines.get(node).map(|(name, _)| name));
        match (name, self.void_names.get(node)) {
            (Some(name), _) => name.to_string(),
            (None, Some(claimed)) => format!("{claimed} ({})", node.short()),
            (None, None) => node.short(),
        }
    }

    /// The actions of the next decision. `next` is the one that its signer took after it.
    pub(super) fn actions(&mut self, decided: &Decided, next: Option<&Decision>) -> Vec<Action> {
        let Some(statement) = &decided.statement else {
            return vec![Verb::Unknown.of_network()];
        };

        if self.founding_left(decided) == 0 {
            self.describe(&statement.decision, &decided.entry, next)
        } else if let Decision::Admit(founder) = &statement.decision {
            vec![Verb::Created.of_node(founder.keys.node, founder.name.as_str())]
        } else {
            vec![]
        }
    }

    /// Remembers a decision for the later ones. Call it for each, after [`Reader::actions`].
    pub(super) fn advance(&mut self, decided: &Decided) {
        let Some(statement) = &decided.statement else {
            return;
        };

        if let Some(left) = self.founding_left(decided).checked_sub(1) {
            self.founding = left;
        }
        if decided.void.is_none() {
            self.remember(&statement.decision);
        } else if let Decision::Admit(it) = &statement.decision {
            self.void_names.insert(it.machine(), it.name.clone());
        }
    }

    /// How many entries of the network's creation remain, including this one; 0 if it is none of them.
    fn founding_left(&self, decided: &Decided) -> usize {
        if decided.entry.signer() != self.ledger().scope().root_id() {
            0
        } else if decided.statement.as_ref().is_some_and(begins_network) {
            FOUNDING_ENTRIES
        } else {
            self.founding
        }
    }

    fn remember(&mut self, decision: &Decision) {
        let mut admit = |it: &Admission| {
            self.machines
                .insert(it.machine(), (it.name.clone(), it.keys.node));
        };
        if let Decision::Admit(admission) = decision {
            admit(admission);
        } else if let Decision::Inherit(fact) = decision
            && let Inherited::Machine(machine) = &**fact
        {
            admit(&machine.admission);
        } else if let Decision::Rename { machine, name } = decision
            && let Some((known, _)) = self.machines.get_mut(machine)
        {
            known.clone_from(name);
        } else if let Decision::End { node, .. } = decision {
            self.former_admins.insert(*node);
        } else if let Decision::Grant { node, .. } = decision {
            self.former_admins.remove(node);
        }
    }

    fn describe(
        &mut self,
        decision: &Decision,
        entry: &Entry,
        next: Option<&Decision>,
    ) -> Vec<Action> {
        let next_machine = next.and_then(Decision::machine);
        let action = match decision {
            Decision::Add { machine, items } => return self.items(machine, items, true),
            Decision::Remove { machine, items } => return self.items(machine, items, false),
            Decision::Policy { .. } => {
                return policies::actions(ChunkId(entry.id().0), &mut self.policies);
            }
            // These only prepare the promotion or the revocation that follows.
            Decision::Admit(admission)
                if self.was_admitted(admission) && matches!(next, Some(Decision::Grant { .. })) =>
            {
                return vec![];
            }
            Decision::End { node, .. } if matches!(next, Some(Decision::Revoke { node: revoked, .. }) if revoked == node) =>
            {
                return vec![];
            }

            Decision::Admit(admission) => self.admission(admission),
            Decision::Grant { machine, .. } => self.about(Verb::Promoted, machine),
            Decision::End { node, .. } if self.former_admins.contains(node) => {
                self.about(Verb::WidenedCut, &self.members.machine_id(node))
            }
            Decision::End { node, .. } => self.about(Verb::Demoted, &self.members.machine_id(node)),
            Decision::Leave { machine } if *machine == self.members.machine_id(&entry.signer()) => {
                self.about(Verb::Left, machine)
            }
            Decision::Leave { .. } => Verb::ForgedDeparture.of_network(),
            Decision::Revoke { machine, node }
                if next_machine == Some(*machine) && self.is_replaced(node) =>
            {
                self.about(Verb::RevokedOldKeys, machine)
            }
            Decision::Revoke { machine, node } => Verb::Revoked.of_node(*node, &self.name(machine)),
            Decision::Rename { machine, name } => Action {
                subject: name.to_string(),
                ..self
                    .about(Verb::Renamed, machine)
                    .with("former name", self.name(machine))
            },
            Decision::Assign { machine, ipv4 } => {
                self.about(Verb::Assigned, machine).with("address", ipv4)
            }
            Decision::Invite(_) => self
                .ledger()
                .terms_in(&entry.id())
                .map_or(Verb::Unknown.of_network(), invited),
            Decision::Cancel(invite) => Verb::CancelledInvite.of(&self.invite(invite)),
            Decision::Close(invite) => Verb::ClosedInvite.of(&self.invite(invite)),
            Decision::RemoveGuest(guest) => {
                let host = self.name_at(guest.host);
                Verb::RemovedGuest
                    .of(guest.name.as_str())
                    .with("host", host)
            }
            Decision::NetworkKey { epoch, .. } => {
                Verb::RotatedNetworkKey.of_network().with(EPOCH, epoch)
            }
            Decision::Authority(terms) => Verb::ChangedAuthority
                .of_network()
                .with("generation", terms.generation)
                .with("days", terms.admin_days),
            Decision::Dismiss(setbacks) => {
                Verb::Dismissed.of_network().with("count", setbacks.len())
            }
            Decision::Inherit(fact) => self.inheritance(fact),
            Decision::Note(note) => self.note(note),
            Decision::User { user, change } => changed_user(user, change),
            Decision::Own { device, owner } => self.ownership(device, owner.as_ref()),
        };
        vec![action]
    }

    /// The ledger does not know the names of guests, so their hosts and keys stand for them.
    fn ownership(&mut self, device: &Device, owner: Option<&Name>) -> Action {
        let verb = owner.map_or(Verb::TookFromUser, |_| Verb::GaveToUser);
        let action = match device {
            Device::Machine(machine) => self.about(verb, machine),
            Device::Guest(host, key) => verb
                .of("a guest")
                .with("host", self.name_at(*host))
                .with("key", format!("{:.SHORT_ID_LENGTH$}", key.to_string())),
        };
        with_details(action, [("user", owner.map(Name::to_string))])
    }

    /// The latest name of the machine with an address, or else the address.
    fn name_at(&mut self, address: Ipv6Addr) -> String {
        let ledger = self.ledger();
        let read = || ledger.machines().map(|it| (it.ipv6, it.name)).collect();
        let name = self.hosts.get_or_insert_with(read).get(&address);
        name.map_or_else(|| address.to_string(), Name::to_string)
    }

    /// Whether these keys have had a valid admission before.
    fn was_admitted(&self, admission: &Admission) -> bool {
        let earlier = self.machines.get(&admission.machine());
        earlier.is_some_and(|(_, node)| *node == admission.keys.node)
    }

    fn is_replaced(&self, node: &NodeId) -> bool {
        self.ledger()
            .machine_of(node)
            .is_some_and(|machine| machine.keys.node != *node)
    }

    fn admission(&self, admission: &Admission) -> Action {
        let verb = match admission.successor_of {
            _ if admission.is_approved && self.was_admitted(admission) => Verb::Approved,
            Some(_) => Verb::AdmittedNewKeys,
            None => Verb::Admitted,
        };
        let action = verb.of_node(admission.keys.node, admission.name.as_str());
        let (tags, services) = names_in(&admission.items);
        let invite = admission.invite.map(|it| self.invite(&it));
        let user = admission.owner.as_ref().map(Name::to_string);
        let details = [
            ("tags", tags),
            ("services", services),
            ("invite", invite),
            ("user", user),
        ];
        with_details(action.with("address", admission.ipv4), details)
    }

    /// One action for the tags, one for the service names, and one for each prefix.
    fn items(&self, machine: &NodeId, items: &[Item], is_added: bool) -> Vec<Action> {
        let action = |added, removed| self.about(if is_added { added } else { removed }, machine);
        let (tags, services) = names_in(items);
        let tags = tags.map(|it| action(Verb::Tagged, Verb::RemovedTags).with("tags", it));
        let services =
            services.map(|it| action(Verb::Delegated, Verb::Undelegated).with("services", it));

        let prefixes = items.iter().filter_map(|item| match item {
            Item::Prefix(block) if self.members.own().is_of_network(block) => {
                Some(action(Verb::GaveAddresses, Verb::TookAddresses).with("addresses", block))
            }
            Item::Prefix(route) => {
                Some(action(Verb::ApprovedRoute, Verb::RejectedRoute).with("route", route))
            }
            Item::Tag(_) | Item::Service(_) => None,
        });
        tags.into_iter().chain(services).chain(prefixes).collect()
    }

    fn inheritance(&self, fact: &Inherited) -> Action {
        match fact {
            Inherited::Machine(machine) => {
                let Admission { keys, name, .. } = &machine.admission;
                Verb::Inherited.of_node(keys.node, name.as_str())
            }
            Inherited::RevokedKeys(node) => self.about(Verb::InheritedRemoval, node),
            Inherited::RemovedGuest(guest) => Verb::InheritedRemoval.of(guest.name.as_str()),
            Inherited::Policy(version) => Verb::Inherited
                .of("the policy")
                .with("version", policies::short(version.id)),
            Inherited::Complete => Verb::CompletedUpgrade.of_network(),
        }
    }

    fn note(&self, note: &Note) -> Action {
        match note {
            Note::CopiedRootKey => Verb::CopiedRootKey.of_network(),
            Note::RecoveredRootKey => Verb::RecoveredRootKey.of_network(),
            Note::ErasedRootKey => Verb::ErasedRootKey.of_network(),
            Note::Certified { machine, name } => {
                self.about(Verb::Certified, machine).with("name", name)
            }
            Note::Upgraded => Verb::Upgraded.of_network(),
            Note::Counted { invite, count } => Verb::CountedEphemerals
                .of(&self.invite(invite))
                .with("count", count),
        }
    }

    /// An action about a machine, under the name and the keys that it had then.
    fn about(&self, verb: Verb, machine: &NodeId) -> Action {
        let node = self
            .machines
            .get(machine)
            .map_or(*machine, |(_, node)| *node);
        verb.of_node(node, &self.name(machine))
    }

    fn name(&self, machine: &NodeId) -> String {
        let known = self.machines.get(machine);
        known.map_or_else(|| self.latest_name(machine), |(name, _)| name.to_string())
    }

    /// The short id of the invite in an entry.
    fn invite(&self, entry: &EntryId) -> String {
        self.ledger()
            .terms_in(entry)
            .map_or_else(|| entry.short(), short)
    }
}

/// Whether a statement is the first of those with which a network is created.
fn begins_network(statement: &Statement) -> bool {
    matches!(&statement.decision, Decision::Inherit(it) if **it == Inherited::Complete)
        && matches!(statement.cause, Cause::Command { .. })
}

/// The action that makes an invite. Tags and services are left to the admission.
fn invited(terms: &Terms) -> Action {
    let uses = terms
        .uses
        .map_or_else(|| "any".to_owned(), |uses| uses.to_string());
    let details = [
        ("uses", (terms.uses != Some(1)).then_some(uses)),
        ("name", terms.name.as_ref().map(Name::to_string)),
        (
            "role",
            (terms.role == InviteRole::Admin).then(|| "admin".to_owned()),
        ),
        (
            "machines",
            terms.is_ephemeral.then(|| "ephemeral".to_owned()),
        ),
        ("user", terms.owner.as_ref().map(Name::to_string)),
        ("workload", terms.workload.as_ref().map(Name::to_string)),
        ("replaces", terms.replaces.map(|node| node.short())),
    ];
    with_details(Verb::Invited.of(&short(terms)), details)
}

fn changed_user(user: &Name, change: &UserChange) -> Action {
    let action = |verb: Verb| verb.of(user.as_str());
    match change {
        UserChange::Add => action(Verb::AddedUser),
        UserChange::Remove => action(Verb::RemovedUser),
        UserChange::Suspend => action(Verb::SuspendedUser),
        UserChange::Resume => action(Verb::ResumedUser),
        UserChange::Limit(limit) => action(Verb::LimitedUser).with("limit", limit),
        UserChange::JoinGroup(group) => action(Verb::AddedToGroup).with("group", group),
        UserChange::LeaveGroup(group) => action(Verb::RemovedFromGroup).with("group", group),
        UserChange::LogIn(account) => action(Verb::LoggedIn).with("address", &account.address),
        UserChange::LogOut => action(Verb::LoggedOut),
        UserChange::Link(Some(address)) => action(Verb::LinkedUser).with("address", address),
        UserChange::Link(None) => action(Verb::UnlinkedUser),
    }
}

fn with_details<const N: usize>(action: Action, details: [(&str, Option<String>); N]) -> Action {
    let present = details
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    present.fold(action, |action, (name, value)| action.with(name, value))
}

/// The tags and the service names among some items, each as a list with commas.
fn names_in(items: &[Item]) -> (Option<String>, Option<String>) {
    let mut tags = vec![];
    let mut services = vec![];
    for item in items {
        match item {
            Item::Tag(tag) => tags.push(tag.as_str()),
            Item::Service(name) => services.push(name.as_str()),
            Item::Prefix(_) => {}
        }
    }
    let list = |names: Vec<&str>| (!names.is_empty()).then(|| names.join(","));
    (list(tags), list(services))
}

fn short(terms: &Terms) -> String {
    format!("{:.SHORT_ID_LENGTH$}", terms.id.to_string())
}
