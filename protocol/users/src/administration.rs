//! An admin's commands for users and groups.

use std::time::Instant;

use ledger::{Decision, Device, RemovedGuest, Sso, UserChange};
use problem::Warning;
use registry::ZoneGuest;
use wire::{Name, NodeId};

use super::{UserCommands, UserQueries, UserView};
use component::CommandError;
use component::limits::GROUPS_PER_USER_MAX;

/// The result of a command about a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserOutcome {
    /// The user afterwards. After a removal, the user as before.
    pub user: UserView,
    /// False if the user was in the wanted state already.
    pub is_changed: bool,
    /// The unwanted effects.
    pub warnings: Vec<Warning>,
}

/// A machine or a guest that a selector refers to.
struct Target {
    name: Name,
    device: Device,
    /// `None` for a guest.
    node: Option<NodeId>,
    has_tags: bool,
}

impl UserCommands<'_> {
    /// Adds a user without devices, unless there is one with these groups and this limit. `limit`
    /// replaces [`ledger::limits::DEVICES_PER_USER`].
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn add(
        &mut self,
        name: &Name,
        groups: Vec<Name>,
        limit: Option<u16>,
        now: Instant,
    ) -> Result<UserOutcome, CommandError> {
        self.membership.queries().must_be_admin()?;
        if let Some(user) = self.membership.queries().ledger().user(name) {
            // The name of a user from a login may be another person's.
            let is_same = user.is_approved
                && groups.iter().all(|group| user.groups.contains(group))
                && limit.is_none_or(|limit| limit == user.limit);
            if !is_same {
                return Err(CommandError::UserExists(name.clone()));
            }
            return self.change(name, vec![], now);
        }
        if self.membership.queries().ledger().has_had_user(name) {
            return Err(CommandError::FormerUser(name.clone()));
        }
        if self
            .membership
            .queries()
            .ledger()
            .verdict()
            .users
            .is_empty()
        {
            self.view.access.policy().must_have_rules()?;
        }
        if groups.len() > GROUPS_PER_USER_MAX {
            return Err(CommandError::TooManyGroups(name.clone()));
        }

        let mut changes = vec![UserChange::Add];
        changes.extend(limit.map(UserChange::Limit));
        changes.extend(groups.into_iter().map(UserChange::JoinGroup));
        self.change(name, changes, now)
    }

    /// Approves the name of a user whom a login has added, so that `ssh:{user}` applies.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn approve(&mut self, name: &Name, now: Instant) -> Result<UserOutcome, CommandError> {
        let is_needed = !self.decided(name)?.is_approved;
        let changes = Vec::from_iter(is_needed.then_some(UserChange::Add));
        self.change(name, changes, now)
    }

    /// Blocks all devices and invites of a user, except for the machines that are admins.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn suspend(&mut self, name: &Name, now: Instant) -> Result<UserOutcome, CommandError> {
        // A suspension that is only held here must be written again.
        let is_needed = !self.decided(name)?.is_suspended;
        let changes = Vec::from_iter(is_needed.then_some(UserChange::Suspend));
        let mut outcome = self.change(name, changes, now)?;

        let machines = outcome.user.machines.iter();
        let admins = machines.filter(|it| self.membership.members().is_admin(&it.node));
        let warning = |it: &component::Selected| Warning::AdminNotSuspended {
            admin: it.name.to_string(),
        };
        outcome.warnings.extend(admins.map(warning));
        Ok(outcome)
    }

    /// Undoes [`UserCommands::suspend`].
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn resume(&mut self, name: &Name, now: Instant) -> Result<UserOutcome, CommandError> {
        self.membership.queries().must_be_admin()?;
        let is_needed = self.queries().view(name, now)?.is_suspended;
        let changes = Vec::from_iter(is_needed.then_some(UserChange::Resume));
        self.change(name, changes, now)
    }

    /// Sets how many devices a user may have without a command of an admin.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn set_limit(
        &mut self,
        name: &Name,
        limit: u16,
        now: Instant,
    ) -> Result<UserOutcome, CommandError> {
        self.edit(name, &[], &[], Some(limit), now)
    }

    /// Changes the groups of a user, and with `limit` does the same as [`UserCommands::set_limit`].
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn edit(
        &mut self,
        name: &Name,
        add: &[Name],
        remove: &[Name],
        limit: Option<u16>,
        now: Instant,
    ) -> Result<UserOutcome, CommandError> {
        let user = self.decided(name)?;
        let mut groups = self.queries().view(name, now)?.groups;
        let joined = Vec::from_iter(add.iter().filter(|it| !groups.contains(it)).cloned());
        groups.retain(|it| !remove.contains(it));
        if !joined.is_empty() && groups.len() + joined.len() > GROUPS_PER_USER_MAX {
            return Err(CommandError::TooManyGroups(name.clone()));
        }

        let left = remove.iter().filter(|it| user.groups.contains(it)).cloned();
        let mut changes = Vec::from_iter(left.map(UserChange::LeaveGroup));
        changes.extend(joined.into_iter().map(UserChange::JoinGroup));
        changes.extend(limit.filter(|it| *it != user.limit).map(UserChange::Limit));
        self.change(name, changes, now)
    }

    /// Forgets a user's account and login. The next account that logs in with `address` becomes the
    /// user's; without one, the user needs no login.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn link(
        &mut self,
        name: &Name,
        address: Option<&str>,
        now: Instant,
    ) -> Result<UserOutcome, CommandError> {
        let present = self.decided(name)?.sso.clone();
        let address = address.map(policy::sso::parse_address).transpose()?;
        // The machines of two people would get the access of one.
        if present == Sso::Disputed {
            return Err(CommandError::UserDisputed(name.clone()));
        }

        let has_address =
            |user: &ledger::User| address.is_some() && user.sso.address() == address.as_deref();
        let mut users = self.membership.queries().ledger().verdict().users.iter();
        if let Some((other, _)) = users.find(|(it, user)| *it != name && has_address(user)) {
            return Err(CommandError::AddressLinked(other.clone()));
        }

        let is_needed = present.login().is_some() || present.address() != address.as_deref();
        let changes = Vec::from_iter(is_needed.then_some(UserChange::Link(address)));
        self.change(name, changes, now)
    }

    /// Removes a user, revokes the user's machines and guests, and cancels the user's invites.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn remove(&mut self, name: &Name, now: Instant) -> Result<UserOutcome, CommandError> {
        let user = self.queries().view_removable(name, now)?;
        let guests = user.guests.iter();
        let removals = Vec::from_iter(guests.filter_map(|it| self.queries().removal_of(it)));

        // This entry alone blocks everything. The others free the names and addresses, and replace
        // the network key.
        let mut warnings = vec![];
        self.write_change(name, UserChange::Remove, now)?;
        for removal in removals {
            self.write(removal, now)?;
        }
        for machine in &user.machines {
            let revoked = self.membership.revoke(&machine.node.to_string(), now)?;
            let mut new = revoked.warnings;
            new.retain(|it| !warnings.contains(it));
            warnings.extend(new);
        }

        Ok(UserOutcome {
            user,
            is_changed: true,
            warnings,
        })
    }

    /// Adds users to a group, and removes others from it.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn change_group(
        &mut self,
        group: &Name,
        add: &[Name],
        remove: &[Name],
        now: Instant,
    ) -> Result<(), CommandError> {
        let mut changes = vec![];
        for name in add {
            let groups = self.queries().view(name, now)?.groups;
            if groups.contains(group) {
                continue;
            }
            if groups.len() >= GROUPS_PER_USER_MAX {
                return Err(CommandError::TooManyGroups(name.clone()));
            }
            changes.push((name, UserChange::JoinGroup(group.clone())));
        }
        for name in remove {
            if self.decided(name)?.groups.contains(group) {
                changes.push((name, UserChange::LeaveGroup(group.clone())));
            }
        }

        self.membership.queries().must_be_admin()?;
        for (name, change) in changes {
            self.write_change(name, change, now)?;
        }
        Ok(())
    }

    /// Gives a machine or a guest to a user, or with `None` to nobody. Returns its name.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn assign(
        &mut self,
        selector: &str,
        owner: Option<Name>,
        now: Instant,
    ) -> Result<Name, CommandError> {
        self.membership.queries().must_be_admin()?;
        let target = self.queries().select(selector)?;
        if let Some(user) = &owner {
            self.decided(user)?;
            if target.has_tags {
                return Err(CommandError::HasTags(target.name));
            }
        }

        if let Some(node) = target.node {
            self.membership.command(
                |membership, context| membership.record(node, &membership.command(), context),
                now,
            )?;
        }
        let present = self.membership.queries().ledger().ownership(&target.device);
        let has_lapsed = present.is_some_and(|it| it.has_lapsed);
        if has_lapsed || present.map(|it| &it.user) != owner.as_ref() {
            let device = target.device;
            self.write(Decision::Own { device, owner }, now)?;
        }
        Ok(target.name)
    }

    /// A user by the verdict, without this node's holds. Fails unless this node may change users.
    fn decided(&self, name: &Name) -> Result<&ledger::User, CommandError> {
        self.membership.queries().must_be_admin()?;
        let user = self.membership.queries().ledger().verdict().users.get(name);
        user.ok_or_else(|| CommandError::NoSuchUser(name.clone()))
    }

    fn change(
        &mut self,
        name: &Name,
        changes: Vec<UserChange>,
        now: Instant,
    ) -> Result<UserOutcome, CommandError> {
        let is_changed = !changes.is_empty();
        for change in changes {
            self.write_change(name, change, now)?;
        }
        Ok(UserOutcome {
            user: self.queries().view(name, now)?,
            is_changed,
            warnings: vec![],
        })
    }

    fn write_change(
        &mut self,
        user: &Name,
        change: UserChange,
        now: Instant,
    ) -> Result<(), CommandError> {
        let user = user.clone();
        self.write(Decision::User { user, change }, now)
    }

    pub(super) fn write(&mut self, decision: Decision, now: Instant) -> Result<(), CommandError> {
        let written = self.membership.command(
            |membership, context| membership.decide(decision, membership.command(), context),
            now,
        );
        written.map(drop)
    }
}

impl UserQueries<'_> {
    /// Finds a user, and makes every check of [`UserCommands::remove`].
    ///
    /// # Errors
    /// [`CommandError`].
    pub fn view_removable(self, name: &Name, now: Instant) -> Result<UserView, CommandError> {
        self.membership.must_be_admin()?;
        let user = self.view(name, now)?;
        for machine in &user.machines {
            self.membership
                .select_revocable(&machine.node.to_string(), now)?;
        }
        Ok(user)
    }

    /// The decision that removes a guest.
    pub(super) fn removal_of(self, guest: &ZoneGuest) -> Option<Decision> {
        Some(Decision::RemoveGuest(RemovedGuest {
            name: guest.name.clone(),
            host: self.membership.members().claims_of(&guest.host)?.ipv6(),
            key: guest.key,
            ipv4: guest.v4,
        }))
    }

    /// Fails if a machine or a guest belongs to a user.
    ///
    /// # Errors
    /// [`CommandError::HasOwner`], or that no machine matches.
    pub fn must_lack_owner(self, selector: &str) -> Result<(), CommandError> {
        let target = self.select(selector)?;
        let ownership = match target.node {
            Some(node) => self.membership.members().ownership_of(&node),
            None => self.membership.ledger().ownership(&target.device).cloned(),
        };
        ownership.map_or(Ok(()), |it| {
            Err(CommandError::HasOwner(target.name, it.user))
        })
    }

    fn select(self, selector: &str) -> Result<Target, CommandError> {
        let members = self.membership.members();
        if !self.membership.is_guest(selector) {
            let claims = self.membership.select_even_suspended(selector)?;
            return Ok(Target {
                device: members.device_of(&claims.node),
                node: Some(claims.node),
                has_tags: !claims.tags.is_empty(),
                name: claims.name,
            });
        }

        let guest = self.membership.select_guest(selector)?;
        let device = members.device_of_guest(&guest.host, guest.key);
        let files = self.view.access.policy().signed.clone().unwrap_or_default();
        Ok(Target {
            device: device.ok_or_else(|| CommandError::UnknownGuest(selector.to_owned()))?,
            node: None,
            has_tags: !policy::files::guest_tags(&files, &guest.name, &guest.addresses())
                .is_empty(),
            name: guest.name,
        })
    }
}
