//! The commands that promote, demote and revoke a node.

use super::{MembershipCommands, MembershipQueries};
use crate::MembershipOutput;
use component::{CommandError, Selected};
use problem::Warning;
use std::time::Instant;
use wire::{Claims, Name, NodeId};

/// The result of a promotion, demotion or revocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleChange {
    pub selected: Selected,
    /// False if it already had the role.
    pub is_changed: bool,
    /// The members that a former admin had admitted. They stay members.
    pub kept_members: Vec<Name>,
    /// The unwanted effects.
    pub warnings: Vec<Warning>,
}

impl RoleChange {
    fn new(selected: Selected, is_changed: bool) -> Self {
        Self {
            selected,
            is_changed,
            kept_members: vec![],
            warnings: vec![],
        }
    }
}

impl MembershipCommands<'_> {
    /// Makes a member an admin. It need not be online.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn promote(&mut self, selector: &str, now: Instant) -> Result<RoleChange, CommandError> {
        let claims = self.queries().select_promotable(selector)?;
        let change = RoleChange::new(Selected::from(&claims), !claims.roles.admin);
        if change.is_changed {
            self.command(
                |membership, context| membership.promote(claims.node, context),
                now,
            )?;
            self.membership.push(MembershipOutput::Promoted);
        }
        Ok(change)
    }

    /// Makes an admin a member. It need not be online. What it has decided so far stays in force.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn demote(&mut self, selector: &str, now: Instant) -> Result<RoleChange, CommandError> {
        let claims = self.queries().select_demotable(selector)?;
        if !claims.roles.admin {
            return Ok(RoleChange::new(Selected::from(&claims), false));
        }

        let change = self.queries().end_of_admin(Selected::from(&claims));
        self.command(
            |membership, context| membership.demote(claims.node, context),
            now,
        )?;
        Ok(change)
    }

    /// Removes a node from the network, and cancels [its invites](MembershipQueries::invites_of).
    ///
    /// # Errors
    /// [`CommandError`]; the invites are unchanged.
    pub fn revoke(&mut self, selector: &str, now: Instant) -> Result<RoleChange, CommandError> {
        let invites = self
            .queries()
            .invites_of(&self.queries().select_revocable(selector, now)?.node, now);
        let change = self.revoke_keeping_invites(selector, now)?;
        for invite in invites {
            self.cancel_invite(&invite.terms.id.to_string(), now)?;
        }
        Ok(change)
    }

    /// Removes a node from the network. It can return under new keys with one of its invites.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn revoke_keeping_invites(
        &mut self,
        selector: &str,
        now: Instant,
    ) -> Result<RoleChange, CommandError> {
        let selected = self.queries().select_revocable(selector, now)?;
        let node = selected.node;
        if self.queries().is_gone(&node) {
            return Ok(RoleChange::new(selected, false));
        }
        let change = if self.membership.needs_end(&node) {
            self.queries().end_of_admin(selected)
        } else {
            RoleChange::new(selected, true)
        };

        self.command(|membership, context| membership.revoke(node, context), now)?;
        Ok(change)
    }
}

impl MembershipQueries<'_> {
    /// Finds a node, and makes every check of [`MembershipCommands::promote`].
    pub fn select_promotable(self, selector: &str) -> Result<Claims, CommandError> {
        self.must_have_root_key()?;
        let claims = self.membership.select_claims(selector, self.names)?;
        if claims.roles.is_public() {
            return Err(CommandError::Public(claims.name));
        }
        if claims.roles.is_ephemeral {
            return Err(CommandError::EphemeralAdmin);
        }
        if claims.roles.is_provisional {
            return Err(CommandError::Unconfirmed(claims.name));
        }
        Ok(claims)
    }

    /// Finds a node, and makes every check of [`MembershipCommands::demote`].
    pub fn select_demotable(self, selector: &str) -> Result<Claims, CommandError> {
        self.must_have_root_key()?;
        let claims = self.membership.select_claims(selector, self.names)?;
        if self.membership.holds_root_key(claims.node, self.registry) {
            return Err(CommandError::HoldsRootKey(claims.name));
        }
        Ok(claims)
    }

    /// Finds a node, and makes every check of [`MembershipCommands::revoke`]. Changes nothing. It
    /// also finds a former machine that has left invites or devices behind.
    ///
    /// # Errors
    /// [`CommandError`].
    pub fn select_revocable(self, selector: &str, now: Instant) -> Result<Selected, CommandError> {
        match self.membership.select_revocable(selector, self.names) {
            Err(unknown @ CommandError::NoSuchNode(_)) => {
                let mut gone = self.membership.select_gone(selector).into_iter();
                gone.find(|it| self.has_left_traces(&it.node, now))
                    .ok_or(unknown)
            }
            selected => selected.map_err(|error| self.with_root_key_holder(error)),
        }
    }

    /// Finds a former member, about which nothing is left to revoke.
    #[must_use]
    pub fn select_gone(self, selector: &str) -> Option<Selected> {
        self.membership.select_gone(selector).pop()
    }

    /// Whether a node has left or was revoked, and no revocation can add to that.
    #[must_use]
    pub fn is_gone(self, node: &NodeId) -> bool {
        self.membership.is_gone_for_good(node)
    }

    /// The effects that the end of an admin is about to have.
    fn end_of_admin(self, selected: Selected) -> RoleChange {
        let admin = selected.name.to_string();
        let mut warnings = vec![];
        if !self.membership.is_caught_up() {
            warnings.push(Warning::NotCaughtUp {
                admin: admin.clone(),
            });
        }
        if self.members().is_open() {
            warnings.push(Warning::PublicMembersMove {
                admin: admin.clone(),
            });
        }
        let days = self.members().authority_terms().admin_days;
        warnings.push(Warning::CertificatesOutliveAdmin { admin, days });

        RoleChange {
            kept_members: self.admitted_by(selected.node),
            warnings,
            ..RoleChange::new(selected, true)
        }
    }

    /// The invited members that an admin has admitted, ordered by name.
    fn admitted_by(self, admin: NodeId) -> Vec<Name> {
        let members = self.members();
        let admitted = members
            .invited()
            .filter(|it| members.admitter_of(&it.node) == Some(admin));
        let confirmed = admitted.filter(|claims| !claims.roles.is_provisional);
        let mut names: Vec<Name> = confirmed.map(|claims| claims.name.clone()).collect();
        names.sort();
        names
    }
}
