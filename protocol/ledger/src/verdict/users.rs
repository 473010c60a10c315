//! Users, their groups, and the devices that belong to them.
//!
//! A user is only a name, so two admins that add `ana` concurrently add the same user. After a
//! removal the name may go to another person. So an entry counts for the present user only if it
//! was made in knowledge of a new addition after each removal.
//!
//! A login adds its user under a name from the person's address. An admin approves that name by
//! adding the user again.

use std::collections::{BTreeMap, BTreeSet};

use wire::Name;

use super::fields::Field;
use super::logins::LoginFields;
use super::{Judge, Setback, Sso, Subject};
use crate::graph::{Graph, Position};
use crate::limits::DEVICES_PER_USER;
use crate::{Cause, Decision, Device, UserChange};

/// A person who has devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// Whether an admin's command has added the user, and not only a login.
    pub is_approved: bool,
    /// Whether an admin has suspended the user.
    pub is_suspended: bool,
    /// How many devices the user may have without a command of an admin.
    pub limit: u16,
    /// The user's groups.
    pub groups: BTreeSet<Name>,
    /// The user's account at the identity provider.
    pub sso: Sso,
}

impl User {
    /// Whether the user's devices and invites are blocked.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.is_suspended || self.sso.blocks()
    }
}

/// The user of a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ownership {
    pub user: Name,
    /// Whether that user was removed. The device stays blocked, whoever has the name now.
    pub has_lapsed: bool,
}

/// The valid entries that add and remove the users of one name.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Succession {
    additions: Vec<Position>,
    removals: Vec<Position>,
}

impl Succession {
    /// The removals that end the user whom an entry means.
    fn removals_after(&self, entry: Position, graph: &Graph) -> impl Iterator<Item = Position> {
        let is_followed = move |removal: Position| {
            let mut additions = self.additions.iter();
            additions.any(|it| graph.precedes(removal, *it) && graph.precedes(*it, entry))
        };
        let removals = self.removals.iter().copied();
        removals.filter(move |removal| !is_followed(*removal))
    }
}

/// The changes of the present user of a name, sorted by the field that they change.
#[derive(Default)]
struct UserFields<'a> {
    /// Whether a change resumes the user.
    activity: Field<bool>,
    limits: Field<u16>,
    /// For each group, whether a change adds the user.
    groups: BTreeMap<&'a Name, Field<bool>>,
    logins: LoginFields<'a>,
}

impl Judge {
    pub(super) fn judge_user(&mut self, number: usize) -> Vec<Setback> {
        let Some((name, entries)) = self.index.users.get_index(number) else {
            return vec![];
        };
        let name = name.clone();
        let change_in = |entry: &Position| match self.graph.decision(*entry) {
            Some(Decision::User { change, .. }) => Some((*entry, change)),
            _ => None,
        };
        let changes: Vec<_> = entries.changes.iter().filter_map(change_in).collect();

        let existence = self.existence(&changes);
        self.replace_succession(&name, &existence);

        let exists = existence.addition(&self.graph).is_some();
        let fields = self.user_fields(&name, &changes);
        let user = exists.then(|| self.read_user(&fields, self.is_approved(&existence)));

        let mut lost = self.lost_changes(&existence, Some(exists));
        if let Some(user) = &user {
            lost.extend(self.lost_changes(&fields.activity, Some(!user.is_suspended)));
            lost.extend(self.lost_changes(&fields.limits, Some(user.limit)));
            lost.extend(self.lost_logins(&fields.logins));
            for (group, field) in &fields.groups {
                lost.extend(self.lost_changes(field, Some(user.groups.contains(*group))));
            }
        }

        self.set_user(name, user);
        let setback = |(entry, reason)| self.setback(entry, None, reason);
        lost.into_iter().map(setback).collect()
    }

    /// For each addition and removal, whether it adds the user.
    fn existence(&self, changes: &[(Position, UserChange)]) -> Field<bool> {
        let mut existence = Field::default();
        for (entry, change) in changes {
            if matches!(change, UserChange::Add | UserChange::Remove) {
                let adds = *change == UserChange::Add;
                existence.push(*entry, adds, self.void_reason(*entry));
            }
        }
        existence
    }

    /// Whether a command has added the user in knowledge of all removals.
    fn is_approved(&self, existence: &Field<bool>) -> bool {
        let mut commands = Field::default();
        for change in existence.valid() {
            let cause = self.graph.statement(change.entry).map(|it| it.cause);
            if !change.value || matches!(cause, Some(Cause::Command { .. })) {
                commands.push(change.entry, change.value, None);
            }
        }
        commands.addition(&self.graph).is_some()
    }

    /// Notes the additions and removals of a name. Marks the invites and devices that they affect.
    fn replace_succession(&mut self, name: &Name, existence: &Field<bool>) {
        let entries = |adds: bool| {
            let changes = existence.valid().filter(|it| it.value == adds);
            changes.map(|it| it.entry).collect()
        };
        let succession = Succession {
            additions: entries(true),
            removals: entries(false),
        };
        if self.successions.get(name) == Some(&succession) {
            return;
        }

        self.successions.insert(name.clone(), succession);
        let entries = &self.index.users[name];
        let invites = entries.invites.iter().copied().map(Subject::Invite);
        let devices = entries.devices.iter().copied().map(Subject::of_device);
        self.marked.extend(invites.chain(devices));
    }

    fn user_fields<'a>(&self, name: &Name, all: &'a [(Position, UserChange)]) -> UserFields<'a> {
        let mut fields = UserFields::default();
        for (entry, change) in all {
            if self.removals_of_user(name, *entry).next().is_some() {
                continue;
            }

            let (entry, void) = (*entry, self.void_reason(*entry));
            match change {
                UserChange::Add | UserChange::Remove => {}
                UserChange::Suspend => fields.activity.push(entry, false, void),
                UserChange::Resume => fields.activity.push(entry, true, void),
                UserChange::Limit(limit) => fields.limits.push(entry, *limit, void),
                UserChange::JoinGroup(group) | UserChange::LeaveGroup(group) => {
                    let field = fields.groups.entry(group).or_default();
                    field.push(entry, !change.is_removal(), void);
                }
                UserChange::LogIn(_) | UserChange::LogOut | UserChange::Link(_) => {
                    fields.logins.push(entry, change, void);
                }
            }
        }
        fields
    }

    fn read_user(&self, fields: &UserFields<'_>, is_approved: bool) -> User {
        let was_suspended = fields.activity.valid().any(|it| !it.value);
        let is_resumed = fields.activity.addition(&self.graph).is_some();
        let limit = fields.limits.current(&self.graph);

        let groups = fields.groups.iter();
        let groups = groups.filter(|(_, field)| field.addition(&self.graph).is_some());
        User {
            is_approved,
            is_suspended: was_suspended && !is_resumed,
            limit: limit.map_or(DEVICES_PER_USER, |it| it.value),
            groups: groups.map(|(group, _)| (*group).clone()).collect(),
            sso: self.read_sso(&fields.logins),
        }
    }

    fn set_user(&mut self, name: Name, user: Option<User>) {
        if self.verdict.users.get(&name) != user.as_ref() {
            self.report_user(&name);
        }
        match user {
            Some(user) => self.verdict.users.insert(name, user),
            None => self.verdict.users.remove(&name),
        };
    }

    /// Reports a change of a user, which may block or unblock the user's machines and invites.
    pub(crate) fn report_user(&mut self, name: &Name) {
        let machines = self.index.devices_of(name).filter_map(|it| match it {
            Device::Machine(id) => Some(self.summary(&id)?.node),
            Device::Guest(..) => None,
        });
        let nodes: Vec<_> = machines.collect();

        self.changes.nodes.extend(nodes);
        self.changes.users = true;
        self.changes.invites = true;
    }

    /// The valid removals that end the user whom an entry means by this name.
    pub(super) fn removals_of_user(
        &self,
        name: &Name,
        entry: Position,
    ) -> impl Iterator<Item = Position> + use<'_> {
        let succession = self.successions.get(name).into_iter();
        succession.flat_map(move |it| it.removals_after(entry, &self.graph))
    }

    /// Whether a valid entry has ever added a user of this name.
    pub(crate) fn has_added_user(&self, name: &Name) -> bool {
        let succession = self.successions.get(name);
        succession.is_some_and(|it| !it.additions.is_empty())
    }

    /// Whether a valid login is that of a user who was removed.
    pub(crate) fn is_of_removed_user(&self, login: Position, name: &Name) -> bool {
        self.counts(login) && self.removals_of_user(name, login).next().is_some()
    }

    /// The ownership that holds among the changes of a device's owner.
    pub(super) fn ownership(&self, owners: &Field<Option<&Name>>) -> Option<Ownership> {
        let current = owners.current(&self.graph)?;
        let user = current.value?;
        Some(Ownership {
            user: user.clone(),
            has_lapsed: self.removals_of_user(user, current.entry).next().is_some(),
        })
    }

    /// Enters the ownership of a device in the verdict. Returns whether it has changed.
    pub(super) fn set_ownership(&mut self, device: Device, ownership: Option<Ownership>) -> bool {
        let before = match &ownership {
            Some(ownership) => self.verdict.owners.insert(device, ownership.clone()),
            None => self.verdict.owners.remove(&device),
        };
        before != ownership
    }
}
