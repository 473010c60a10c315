//! The public functions for invites.

use super::Node;
use component::CommandError;
use membership::{InviteRequest, InviteState, InviteView, Objection, PROVISIONAL_OFF};
use policy::files;
use problem::Problem;
use std::time::Instant;
use wire::{Invite, InviteId, Name, NodeId};

impl Node {
    /// Sets the network's name for invites and links, on a machine that uses another one itself.
    pub fn set_common_name(&mut self, name: Name) {
        self.membership.set_common_name(name);
    }

    /// Creates an invite. The state file is queued as [`crate::Output::Persist`]; show the invite
    /// only after that write has succeeded. Other nodes learn of it at that time.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn invite(
        &mut self,
        request: &InviteRequest,
        now: Instant,
    ) -> Result<Invite, CommandError> {
        let invite = self.with_membership(
            |membership, context| membership.invite(request, context),
            now,
        )?;
        Ok(Invite {
            endpoints: self.peering().invite_endpoints(),
            ..invite
        })
    }

    /// Removes an invite whose state file could not be written.
    pub fn forget_invite(&mut self, id: &InviteId) {
        self.membership.forget_invite(id);
        self.tables.outdate();
    }

    /// The invites of all admins, in the order of their expiry, until [`wire::invite::MEMORY_S`]
    /// after that.
    #[must_use]
    pub fn invites(&self, now: Instant) -> Vec<InviteView> {
        self.membership
            .invite_views(self.directory.registry(), self.clock.system_s(now))
    }

    /// The invites with which a node could return under new keys. With a false date, it can use an
    /// expired one until an admin has closed that.
    #[must_use]
    pub fn invites_of(&self, node: &NodeId, now: Instant) -> Vec<InviteView> {
        let related = self.membership.invites_of(node, self.clock.system_s(now));
        let mut invites = self.invites(now);
        let members = self.members();
        let is_unclosed = |view: &InviteView| {
            let invite = members.invite(&view.terms.id);
            view.state == InviteState::Expired
                && view.terms.may_be_provisional()
                && invite.is_some_and(|it| members.end_of(it).is_none())
        };
        invites.retain(|it| {
            related.contains(&it.terms.id) && (it.state.may_admit() || is_unclosed(it))
        });
        invites
    }

    /// Cancels the invite whose id begins with `prefix`, and returns it as it was before. Machines
    /// that an admin has admitted or confirmed stay; provisional ones are refused.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn cancel_invite(
        &mut self,
        prefix: &str,
        now: Instant,
    ) -> Result<InviteView, CommandError> {
        self.with_membership(
            |membership, context| membership.cancel_invite(prefix, context),
            now,
        )
    }

    /// Whether members may admit machines while no admin is reachable.
    ///
    /// # Errors
    /// [`CommandError::PolicyMissing`].
    pub fn allows_provisional(&self) -> Result<bool, CommandError> {
        let files = self
            .access()
            .policy()
            .files
            .as_ref()
            .ok_or(CommandError::PolicyMissing)?;
        Ok(!files.contains_key(PROVISIONAL_OFF))
    }

    /// Switches provisional admission on or off, for the whole network.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn allow_provisional(
        &mut self,
        is_allowed: bool,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.membership.must_be_admin()?;
        if self.allows_provisional()? == is_allowed {
            return Ok(());
        }
        let text = if is_allowed { "" } else { "yes\n" };
        let change = |current: &_| files::with(current, PROVISIONAL_OFF, text);
        self.access_mut().change_files(change, now).map(drop)
    }

    /// The problem of this machine, if it is provisional and others refuse it or soon will.
    pub(super) fn provisional_problem(&self, now: Instant) -> Option<Problem> {
        let own = self.members().credential();
        let expires_s = own
            .terms()
            .filter(|_| self.claims().roles.is_provisional)?
            .expires_s;
        let system_s = self.clock.system_s(now);
        let left_s = own.claims().expires_s.saturating_sub(system_s);
        match self.members().objection(own) {
            Some(Objection::Surplus) => Some(Problem::ProvisionalInviteUsedUp),
            Some(Objection::Ended(_)) => Some(Problem::ProvisionalInviteClosed),
            Some(Objection::SwitchedOff) => Some(Problem::ProvisionalSwitchedOff),
            Some(Objection::Displaced) => Some(Problem::ProvisionalDisplaced),
            None | Some(Objection::Left) if left_s == 0 => Some(Problem::ProvisionalExpired),
            None | Some(Objection::Left) => {
                (system_s > expires_s + left_s).then_some(Problem::ProvisionalEndsSoon { left_s })
            }
        }
    }
}
