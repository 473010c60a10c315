//! The commands and queries for invites.

use super::{MembershipCommands, MembershipQueries};
use crate::MembershipOutput;
use crate::invite_list::{InviteState, InviteView};
use crate::members::may_admit;
use crate::request::InviteRequest;
use component::CommandError;
use std::time::Instant;
use wire::endpoint::ENDPOINTS_MAX;
use wire::{Endpoint, Invite, InviteId, Name, NodeId};

impl MembershipCommands<'_> {
    /// Creates an invite. The state file is queued as `Output::Persist`; show the invite
    /// only after that write has succeeded. Other nodes learn of it at that time.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn invite(
        &mut self,
        request: &InviteRequest,
        now: Instant,
    ) -> Result<Invite, CommandError> {
        let invite = self.with(
            |membership, context| membership.invite(request, context),
            now,
        )?;
        Ok(Invite {
            endpoints: self.invite_endpoints(),
            ..invite
        })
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
        self.with(
            |membership, context| membership.cancel_invite(prefix, context),
            now,
        )
    }

    /// Removes an invite whose state file could not be written.
    pub fn forget_invite(&mut self, id: &InviteId) {
        self.membership.forget_invite(id);
        self.membership.push(MembershipOutput::InvitesChanged);
    }

    /// Sets the network's name for invites and links, on a machine that uses another one itself.
    pub fn set_common_name(&mut self, name: Name) {
        self.membership.members.common_name = name;
    }

    /// The endpoints for an invite or a link: ours, then those of members that answer or relay
    /// enrolments. One of them is a URL if there is any, because some networks allow nothing else.
    #[must_use]
    pub fn invite_endpoints(&self) -> Vec<Endpoint> {
        let (members, registry) = (self.membership.members(), self.view.registry);
        let mut ranked = vec![];
        for node in members.endpoint_owners(registry) {
            let Some(claims) = members.credentials(&node).filter(|it| may_admit(it)) else {
                continue;
            };

            let is_other = node != members.own_id();
            let is_absent = !self.view.peers.is_connected(&node);
            // Members take turns, so that one of them cannot fill the invite.
            for (turn, endpoint) in members.endpoints_of(node, registry).into_iter().enumerate() {
                ranked.push(((is_other, is_absent, turn, claims.precedence()), endpoint));
            }
        }

        ranked.sort();
        let first_url = ranked
            .iter()
            .position(|(_, endpoint)| matches!(endpoint, Endpoint::Url(_)));
        if let Some(position) = first_url.filter(|position| *position >= ENDPOINTS_MAX) {
            ranked.swap(ENDPOINTS_MAX - 1, position);
        }

        ranked
            .into_iter()
            .map(|(_, endpoint)| endpoint)
            .take(ENDPOINTS_MAX)
            .collect()
    }
}

impl MembershipQueries<'_> {
    /// The invites of all admins, in the order of their expiry, until [`wire::invite::MEMORY_S`]
    /// after that.
    #[must_use]
    pub fn invites(self, now: Instant) -> Vec<InviteView> {
        self.membership
            .invite_views(self.registry, self.clock.system_s(now))
    }

    /// The invites with which a node could return under new keys. With a false date, it can use an
    /// expired one until an admin has closed that.
    #[must_use]
    pub fn invites_of(self, node: &NodeId, now: Instant) -> Vec<InviteView> {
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

    /// Whether members may admit machines while no admin is reachable.
    ///
    /// # Errors
    /// [`CommandError::PolicyMissing`].
    pub fn allows_provisional(self) -> Result<bool, CommandError> {
        let is_allowed = self.members().allows_provisional;
        is_allowed.ok_or(CommandError::PolicyMissing)
    }
}
