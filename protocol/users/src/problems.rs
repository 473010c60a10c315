//! The problems of users and their devices.

use std::collections::BTreeMap;

use ledger::{Device, Ownership, Sso};
use problem::Problem;
use wire::Name;

use super::UserQueries;

impl UserQueries<'_> {
    /// The problem of this machine, if its user is blocked or removed.
    #[must_use]
    pub fn own_problem(self) -> Option<Problem> {
        let (members, own) = (
            self.membership.members(),
            self.membership.members().own_id(),
        );
        // The entry that adds the user may be on its way.
        if !members.is_suspended(&own) || members.lacks_ledger() {
            return None;
        }

        let ownership = members.ownership_of(&own)?;
        let user = ownership.user.to_string();
        let present = self.membership.ledger().user(&ownership.user);
        Some(match present.filter(|_| !ownership.has_lapsed) {
            None => Problem::UserRemoved { user },
            Some(it) if it.is_suspended => Problem::UserSuspended { user },
            Some(it) if it.sso == Sso::Disputed => Problem::UserDisputed { user },
            Some(_) => Problem::LoginEnded { user },
        })
    }

    /// The problems that an admin must settle after a suspension or a removal.
    #[must_use]
    pub fn problems(self) -> Vec<Problem> {
        if !self.membership.is_admin() {
            return vec![];
        }
        let mut problems = self.admins_of_inactive_users();
        problems.extend(self.devices_of_removed_users());
        problems
    }

    fn admins_of_inactive_users(self) -> Vec<Problem> {
        let members = self.membership.members();
        let inactive = members.admins().filter(|it| members.user_of(it).is_none());
        let problem = |admin| {
            Some(Problem::AdminOfInactiveUser {
                user: members.ownership_of(&admin)?.user.to_string(),
                admin: members.name_of(&admin).to_string(),
            })
        };
        inactive.filter_map(problem).collect()
    }

    /// One problem for each removed user whose devices the removal has not heard of.
    fn devices_of_removed_users(self) -> Vec<Problem> {
        let members = self.membership.members();
        let machines = members.suspended();
        let machines = machines.map(|it| (members.device_of(&it.node), it.name.clone()));
        let guests = self
            .view
            .naming
            .guests(self.membership.members())
            .into_iter();
        let guests =
            guests.filter_map(|it| Some((members.device_of_guest(&it.host, it.key)?, it.name)));
        let devices: Vec<(Device, Name)> = machines.chain(guests).collect();

        let mut by_user = BTreeMap::<&Name, Vec<String>>::new();
        for (device, name) in devices {
            if let Some(ownership) = members.ledger().ownership(&device)
                && self.is_gone(ownership)
            {
                let names = by_user.entry(&ownership.user).or_default();
                names.push(name.to_string());
            }
        }

        let problem = |(user, mut machines): (&Name, Vec<String>)| {
            machines.sort();
            let user = user.to_string();
            Problem::DevicesOfRemovedUser { user, machines }
        };
        by_user.into_iter().map(problem).collect()
    }

    fn is_gone(self, ownership: &Ownership) -> bool {
        ownership.has_lapsed || self.membership.ledger().user(&ownership.user).is_none()
    }
}
