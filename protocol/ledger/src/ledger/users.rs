//! The users and their devices, as this node enforces them: with its holds.

use wire::user::Owner;
use wire::{Name, NodeId};

use super::Ledger;
use crate::{AccountId, Decision, Device, Invite, Ownership, Sso, Statement, User, UserChange};

impl Ledger {
    /// A user. One whose removal is held counts as suspended.
    #[must_use]
    pub fn user(&self, name: &Name) -> Option<User> {
        let mut user = self.verdict().users.get(name)?.clone();
        for change in self.held_changes_of(name) {
            match (change, &mut user.sso) {
                (UserChange::LeaveGroup(group), _) => drop(user.groups.take(group)),
                (UserChange::LogOut, Sso::Linked(login)) => login.has_ended = true,
                _ => user.is_suspended = true,
            }
        }
        Some(user)
    }

    fn held_changes_of<'a>(&'a self, name: &'a Name) -> impl Iterator<Item = &'a UserChange> {
        self.held().filter_map(move |decision| {
            let Decision::User { user, change } = decision else {
                return None;
            };
            (user == name).then_some(change)
        })
    }

    /// The user who has this account.
    #[must_use]
    pub fn user_with_account(&self, account: &AccountId) -> Option<&Name> {
        let has_account = |name: &&Name| {
            let login = self
                .verdict()
                .users
                .get(*name)
                .and_then(|it| it.sso.login());
            login.is_some_and(|it| it.account.id == *account)
        };
        let logins = self.judge.index.accounts.get(account)?;
        logins
            .iter()
            .map(|(name, _)| name)
            .filter(has_account)
            .min()
    }

    /// The user whom an admin has linked to this address, and who has not logged in since.
    #[must_use]
    pub fn user_expecting(&self, address: &str) -> Option<&Name> {
        let expects =
            |user: &User| matches!(&user.sso, Sso::Expected { address: it, .. } if it == address);
        let mut users = self.verdict().users.iter();
        users.find_map(|(name, user)| expects(user).then_some(name))
    }

    /// Whether an account has logged in as a user who was removed.
    #[must_use]
    pub fn is_removed_account(&self, account: &AccountId) -> bool {
        let mut logins = self.judge.index.accounts.get(account).into_iter().flatten();
        logins.any(|(name, entry)| self.judge.is_of_removed_user(*entry, name))
    }

    /// Whether a user has this name, or has had it.
    #[must_use]
    pub fn has_had_user(&self, name: &Name) -> bool {
        self.judge.has_added_user(name)
    }

    /// A user with the user's groups, unless the user [is blocked](User::is_blocked).
    #[must_use]
    pub fn active_user(&self, name: &Name) -> Option<Owner> {
        let user = self.user(name).filter(|user| !user.is_blocked())?;
        Some(Owner {
            user: name.clone(),
            groups: user.groups.into_iter().collect(),
            is_approved: user.is_approved,
        })
    }

    /// The user to whom a device was given, whatever has become of that user.
    #[must_use]
    pub fn ownership(&self, device: &Device) -> Option<&Ownership> {
        self.verdict().owners.get(device)
    }

    /// The user whose access a device has. `None` also if that user is suspended or removed.
    #[must_use]
    pub fn owner_of(&self, device: &Device) -> Option<Owner> {
        let ownership = self.ownership(device).filter(|it| !it.has_lapsed)?;
        self.active_user(&ownership.user)
    }

    /// Whether a device belongs to a user who is suspended or removed.
    #[must_use]
    pub fn has_inactive_owner(&self, device: &Device) -> bool {
        self.ownership(device).is_some() && self.owner_of(device).is_none()
    }

    /// Whether a node may exchange no packets because of its user. That never applies to an admin,
    /// which only the root key can remove.
    #[must_use]
    pub fn is_suspended(&self, node: &NodeId) -> bool {
        self.has_inactive_owner(&Device::Machine(self.machine_id(node))) && !self.is_admin(node)
    }

    /// Whether an invite is for a user who is suspended or does not exist, or replaces a machine of
    /// such a user. An invite without a user counts as that of its maker's, if that one is suspended.
    #[must_use]
    pub fn is_for_inactive_user(&self, invite: &Invite) -> bool {
        let terms = invite.terms();
        let is_inactive = |user| self.active_user(user).is_none();
        let has_suspended_maker = || {
            let ownership = self.ownership(&Device::Machine(self.machine_id(&invite.maker)));
            let user = ownership.and_then(|it| self.user(&it.user));
            user.is_some_and(|user| user.is_suspended)
        };
        terms
            .owner
            .as_ref()
            .map_or_else(has_suspended_maker, is_inactive)
            || terms.replaces.is_some_and(|old| self.is_suspended(&old))
    }

    /// The devices of the present user of a name, including those that were removed.
    pub fn devices_of<'a>(&'a self, user: &'a Name) -> impl Iterator<Item = Device> {
        let is_theirs = |it: &Ownership| it.user == *user && !it.has_lapsed;
        let devices = self.judge.index.devices_of(user);
        devices.filter(move |device| self.ownership(device).is_some_and(is_theirs))
    }

    /// The invites for the users of a name, including those that have ended.
    pub fn invites_for(&self, user: &Name) -> impl Iterator<Item = &Invite> + use<'_> {
        let entries = self.judge.index.users.get(user).into_iter();
        self.invites_at(entries.flat_map(|it| it.invites.iter().copied()))
    }

    /// The statements that a user has asked for.
    pub fn requests_of(&self, user: &Name) -> impl Iterator<Item = Statement> + use<'_> {
        let entries = self.judge.index.users.get(user).into_iter();
        let requests = entries.flat_map(|it| it.requests.iter().copied());
        requests.filter_map(|it| self.graph().statement(it))
    }

    /// The number of entries that a user has asked for since a time, in seconds since 1970.
    #[must_use]
    pub fn count_requests(&self, user: &Name, since_s: u64) -> usize {
        let entries = self.judge.index.users.get(user).into_iter();
        let requests = entries.flat_map(|it| it.requests.iter().copied());
        requests
            .filter(|it| self.graph().date(*it).0 >= since_s && self.judge.counts(*it))
            .count()
    }
}
