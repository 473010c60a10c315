//! Renames a machine. An admin has to sign the new name, so a member asks the admins one after the
//! other. The old name remains valid for a while.

use super::{Context, Membership, MembershipOutput};
use crate::limits::{RENAME_PAUSE_S, RENAME_RETRY_INTERVAL, RENAME_TIMEOUT, REQUESTED_ENTRIES_MAX};
use component::{CommandError, Selected};
use ledger::limits::FORMER_NAME_LIFE_S;
use ledger::{Cause, Decision};
use std::time::Instant;
use wire::control::Message;
use wire::credential::Claims;
use wire::{Name, NodeId};

/// A name that this machine has requested and no admin has signed yet.
#[derive(Debug)]
pub(super) struct WantedName {
    name: Name,
    /// Number of requests sent to admins.
    asked: usize,
    /// When to ask the next admin.
    pub(super) next: Instant,
    until: Instant,
}

impl Membership {
    pub(crate) fn rename(
        &mut self,
        selector: Option<&str>,
        name: Name,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        let claims = match selector {
            Some(selector) => self.select_claims(selector, context.naming)?,
            None => self.members.own().clone(),
        };
        let selected = Selected::from(&claims);
        if claims.name == name {
            return Ok(selected);
        }
        if claims.roles.is_public() {
            return Err(CommandError::Public(claims.name));
        }
        self.must_be_free_for(&claims, &name, context)?;
        let is_own = claims.node == context.identity.node();
        if is_own && !self.may_choose(&claims, &name) {
            return Err(CommandError::NameInPolicy(name));
        }
        // If our clock is far behind, the admin's clock decides.
        let pause_s = pause_left_s(&claims, context.system_s);
        match self.write_name(claims.node, name.clone(), self.command(), context) {
            Err(CommandError::NotAdmin | CommandError::NotRoot) if is_own && !self.is_revoked => {
                if (1..=RENAME_PAUSE_S).contains(&pause_s) {
                    return Err(CommandError::RenamedRecently(pause_s));
                }
                self.wanted_name = Some(WantedName {
                    name,
                    asked: 0,
                    next: now,
                    until: now + RENAME_TIMEOUT,
                });
            }
            reissued => reissued?,
        }
        Ok(selected)
    }

    pub(super) fn write_name(
        &mut self,
        node: NodeId,
        name: Name,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let machine = self.record(node, &cause, context)?;
        self.decide(Decision::Rename { machine, name }, cause, context)
            .map(drop)
    }

    /// Whether the ledger has room for another rename that a member asks for.
    fn may_request_name(&self, node: NodeId) -> bool {
        let history = self
            .members
            .ledger
            .history_of(&self.members.machine_id(&node));
        let causes = history.filter_map(|it| it.statement).map(|it| it.cause);
        causes.filter(|it| *it == Cause::Request(node)).count() < REQUESTED_ENTRIES_MAX
    }

    /// Whether this machine is waiting for a new name.
    pub fn wants_name(&self) -> bool {
        self.wanted_name.is_some()
    }

    /// Whether a node may choose this name itself. Only an admin gives out a name to which rules
    /// grant access.
    fn may_choose(&self, claims: &Claims, name: &Name) -> bool {
        claims.roles.admin || !self.members.policy_names.contains(name)
    }

    fn must_be_free_for(
        &self,
        claims: &Claims,
        name: &Name,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        // A machine has one former name, and the rules still depend on it.
        let former = claims
            .former_name
            .as_ref()
            .filter(|former| former.name != *name && context.system_s < former.until_s);
        if let Some(former) =
            former.filter(|former| self.members.policy_names.contains(&former.name))
        {
            return Err(CommandError::FormerNameInPolicy(former.name.clone()));
        }
        let was_its_own = claims
            .former_name
            .as_ref()
            .is_some_and(|former| former.name == *name);
        let user = context.naming.user_of_name(name, &self.members);
        let is_others = user.is_some_and(|user| user != claims.node);
        if was_its_own && !is_others {
            Ok(())
        } else {
            self.must_be_free(name, context)
        }
    }

    /// Handles a member's request for another name. If the name is not available, there is no
    /// answer: the member has already checked that itself.
    pub fn handle_rename(&mut self, node: NodeId, name: Name, context: &mut Context<'_>) {
        if self.may_request_name(node) {
            // If this fails, another admin may be able to do it.
            let _refused = self.rename_on_request(node, name, Cause::Request(node), context);
        }
    }

    /// Gives a member a name that no admin has chosen.
    pub fn rename_on_request(
        &mut self,
        node: NodeId,
        name: Name,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let claims = self.members.credentials(&node);
        let claims = claims.ok_or_else(|| CommandError::NoSuchNode(node.to_string()))?;
        if claims.name == name {
            return Ok(());
        }
        if claims.roles.is_public() {
            return Err(CommandError::Public(claims.name.clone()));
        }
        if !self.may_choose(claims, &name) {
            return Err(CommandError::NameInPolicy(name));
        }
        let pause_s = pause_left_s(claims, context.system_s);
        if pause_s > 0 {
            return Err(CommandError::RenamedRecently(pause_s));
        }

        self.must_be_free_for(claims, &name, context)?;
        self.write_name(node, name, cause, context)
    }

    /// Asks the next admin for the new name, until we have it or [`RENAME_TIMEOUT`] is over.
    pub(super) fn run_renaming(&mut self, context: &Context<'_>, now: Instant) {
        let Some(mut wanted) = self.wanted_name.take_if(|wanted| now >= wanted.next) else {
            return;
        };
        let own = self.members.own();
        if own.name == wanted.name || now >= wanted.until {
            return;
        }
        let mut admins: Vec<NodeId> = self.members.admins().filter(|it| *it != own.node).collect();
        let is_connected = |node: &NodeId| context.peers.is_connected(node);
        admins.sort_by_key(|node| !is_connected(node));
        if let Some(admin) = admins.get(wanted.asked % admins.len().max(1)).copied() {
            self.push(MembershipOutput::NeedSession(admin));
            self.send(
                admin,
                Message::Rename {
                    name: wanted.name.clone(),
                },
            );
        }
        wanted.asked += 1;
        wanted.next = now + RENAME_RETRY_INTERVAL;
        self.wanted_name = Some(wanted);
    }
}

/// Seconds until admins rename this member on its request again.
fn pause_left_s(claims: &Claims, unix_s: u64) -> u64 {
    let Some(former) = &claims.former_name else {
        return 0;
    };
    let renamed_s = former.until_s.saturating_sub(FORMER_NAME_LIFE_S);
    (renamed_s + RENAME_PAUSE_S).saturating_sub(unix_s)
}
