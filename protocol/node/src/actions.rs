//! Tells which commands would be refused whatever their arguments, so that the console does not offer
//! them. It changes nothing, and the commands still make all their checks.

use std::collections::BTreeSet;
use std::time::Instant;

use registry::ZoneGuest;
use wire::Claims;
use wire::user::UserRefusal;

use super::{MachineDetails, MachineView, Node};
use component::CommandError;

/// The name of a command, and the error with which it would fail.
pub type Action = (&'static str, Check);
type Check = Result<(), CommandError>;

impl Node {
    /// The commands that concern no existing machine.
    #[must_use]
    pub fn actions(&self, now: Instant) -> Vec<Action> {
        let invite = match self.membership().needs_admin() {
            true => self.must_reach_admin(now),
            false => self.membership.must_be_admin(),
        };

        // An admin assigns a guest to its user, and gives a host its first addresses for guests.
        let own = self.membership().claims();
        let offer = self.must_be_member().and(must_be_invited(own));
        let needs_admin = self.membership().needs_admin() || own.guest_blocks().next().is_none();
        let mut add_guest = offer.clone().and(self.membership().must_be_active());
        if needs_admin && !self.membership.is_admin() {
            add_guest = add_guest.and(self.must_reach_admin(now));
        }
        vec![
            ("invite", invite),
            ("add-guest", add_guest),
            ("offer", offer),
        ]
    }

    /// The commands for a node or a guest.
    ///
    /// # Errors
    /// [`CommandError`] if no machine matches.
    pub fn actions_on(&self, selector: &str, now: Instant) -> Result<Vec<Action>, CommandError> {
        let machine = self.presence().machine(selector, now)?;
        let machine = machine.ok_or_else(|| CommandError::NoSuchNode(selector.to_owned()))?;

        let (mut actions, decide) = match &machine.details {
            MachineDetails::Node { claims, .. } => (
                self.actions_on_node(&machine, claims, now),
                self.membership.must_be_admin().and(must_be_invited(claims)),
            ),
            MachineDetails::Guest(guest) => (
                self.actions_on_guest(&machine, guest, now),
                self.membership.must_be_admin(),
            ),
        };
        let unowned = self.users().must_lack_owner(selector);
        actions.push(("tag", decide.clone().and(unowned)));
        if machine.tags.is_empty() {
            actions.push(("assign-user", decide));
        }
        Ok(actions)
    }

    fn actions_on_node(&self, machine: &MachineView, claims: &Claims, now: Instant) -> Vec<Action> {
        let id = claims.node.to_string();
        let is_own = claims.node == self.identity.node();
        let sign = must_be_invited(claims).and_then(|()| match claims.roles.admin {
            true => self.membership().must_have_root_key(),
            false => self.membership.must_be_admin(),
        });
        let sign = sign.and(self.membership().select(&id).map(drop));

        let rename = match &sign {
            Err(CommandError::NotAdmin) if !is_own => self.may_ask_about(machine, now),
            Err(CommandError::Public(_)) | Ok(()) => sign.clone(),
            Err(_) if is_own => self.must_reach_admin(now),
            Err(_) => sign.clone(),
        };
        let revoke = match self.users().request_for_removal(&id) {
            Ok(Some(_)) => self.must_reach_admin(now),
            Ok(None) => self.membership().select_revocable(&id, now).map(drop),
            Err(error) => Err(error),
        };
        let mut actions = vec![("rename", rename), ("assign", sign), ("revoke", revoke)];

        actions.push(match claims.roles.admin {
            true => ("demote", self.membership().select_demotable(&id).map(drop)),
            false => (
                "promote",
                self.membership().select_promotable(&id).map(drop),
            ),
        });
        if !is_own {
            let active = self
                .must_be_member()
                .and(self.membership().must_be_active());
            actions.push(("ping", active.and(self.membership().select(&id).map(drop))));
        }
        actions
    }

    fn actions_on_guest(
        &self,
        machine: &MachineView,
        guest: &ZoneGuest,
        now: Instant,
    ) -> Vec<Action> {
        let is_admin = self.membership.is_admin();
        let (rename, revoke) = if guest.host == self.identity.node() {
            (self.naming().must_be_renamable(guest), Ok(()))
        } else if is_admin && machine.user.is_some() {
            (Ok(()), Ok(()))
        } else {
            let request = self.may_ask_about(machine, now);
            (request.clone(), if is_admin { Ok(()) } else { request })
        };
        vec![("rename", rename), ("revoke", revoke)]
    }

    /// Whether this machine can ask an admin to change another device of its user.
    fn may_ask_about(&self, machine: &MachineView, now: Instant) -> Check {
        let own = self.members().ownership_of(&self.identity.node());
        if own.is_none_or(|own| Some(own.user) != machine.user) {
            return Err(UserRefusal::NotOwned.into());
        }
        self.must_reach_admin(now)
    }

    /// Fails if no other admin can serve a request of this machine.
    fn must_reach_admin(&self, now: Instant) -> Check {
        self.must_be_member()?;
        self.membership().must_be_active()?;
        let own = self.identity.node();
        let admins = BTreeSet::from_iter(self.members().admins().filter(|admin| *admin != own));
        if self.presence().offline_among(&admins, now) == admins {
            return Err(CommandError::NoAdminOnline);
        }
        Ok(())
    }

    fn must_be_member(&self) -> Check {
        if self.membership.is_revoked() {
            return Err(CommandError::Revoked);
        }
        Ok(())
    }
}

fn must_be_invited(claims: &Claims) -> Check {
    if claims.roles.is_public() {
        return Err(CommandError::Public(claims.name.clone()));
    }
    Ok(())
}
