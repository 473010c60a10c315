//! Renames a machine. An admin has to sign the new name, so a member asks the admins one after the other. The old name
//! remains valid for a while.

use super::{Context, Membership, MembershipOutput};
use crate::limits::{FORMER_NAME_LIFE_S, RENAME_ASK_INTERVAL, RENAME_PATIENCE, RENAME_PAUSE_S};
use crate::node::{CommandError, Selected};
use crate::peer::Peer;
use std::time::Instant;
use wire::control::Message;
use wire::credential::{Claims, FormerName};
use wire::{Name, NodeId};

/// A name that this machine has requested and no admin has signed yet.
#[derive(Debug)]
pub(super) struct WantedName {
    name: Name,
    /// Number of requests sent to admins.
    asked: usize,
    /// When to ask the next admin.
    next: Instant,
    until: Instant,
}

impl WantedName {
    pub(super) fn deadline(&self) -> Instant {
        self.next
    }
}

impl Membership {
    /// Renames a node, or this one if `selector` is `None`. If this requires another admin, the new name takes effect
    /// within [`RENAME_PATIENCE`] or not at all.
    pub(in crate::node) fn rename(
        &mut self,
        selector: Option<&str>,
        name: Name,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        let own = self.members.own().claims();
        let (selected, claims) = match selector {
            Some(selector) => self.select_claims(selector, context.naming)?,
            None => (Selected { node: own.node, name: own.name.clone() }, own.clone()),
        };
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
        match self.rename_node(&claims, name.clone(), context) {
            Err(CommandError::NotAdmin | CommandError::NotRoot) if is_own && !self.is_revoked => {
                self.wanted_name =
                    Some(WantedName { name, asked: 0, next: now, until: now + RENAME_PATIENCE });
            }
            renamed => renamed?,
        }
        Ok(selected)
    }

    /// Whether this machine is waiting for a new name.
    pub(in crate::node) fn wants_name(&self) -> bool {
        self.wanted_name.is_some()
    }

    fn must_be_free_for(
        &self,
        claims: &Claims,
        name: &Name,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        // A credential has room for one former name, and the rules still depend on it.
        let former = claims
            .former_name
            .as_ref()
            .filter(|former| former.name != *name && context.unix_s < former.until_s);
        if let Some(former) = former.filter(|former| self.policy_names.contains(&former.name)) {
            return Err(CommandError::FormerNameInPolicy(former.name.clone()));
        }
        let was_its_own = claims.former_name.as_ref().is_some_and(|former| former.name == *name);
        let user = context.naming.user_of_name(name, &self.members);
        let is_others = user.is_some_and(|user| user != claims.node);
        if was_its_own && !is_others { Ok(()) } else { self.must_be_free(name, context) }
    }

    fn rename_node(
        &mut self,
        claims: &Claims,
        name: Name,
        context: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        self.must_be_admin()?;
        self.reissue(claims, name, claims.ipv4.addr(), context)
    }

    /// Handles a member's request for another name. If the name is not available, there is no answer: the member has
    /// already checked that itself.
    pub(in crate::node) fn handle_rename(&mut self, node: NodeId, name: Name, context: &mut Context<'_>) {
        let Some(claims) = self.members.chain(&node).map(|chain| chain.claims().clone()) else {
            return;
        };
        let since = |former: &FormerName| former.until_s.saturating_sub(FORMER_NAME_LIFE_S);
        let unix_s = context.unix_s;
        let is_recently_renamed = |former| unix_s < since(former) + RENAME_PAUSE_S;
        if claims.name != name
            && !claims.roles.is_public()
            && self.may_choose(&claims, &name)
            && !claims.former_name.as_ref().is_some_and(is_recently_renamed)
            && self.must_be_free_for(&claims, &name, context).is_ok()
        {
            // If this fails, another admin may be able to do it.
            let _refused = self.rename_node(&claims, name, context);
        }
    }

    /// Asks the next admin for the new name, until we have it or [`RENAME_PATIENCE`] is over.
    pub(super) fn run_renaming(&mut self, context: &Context<'_>, now: Instant) {
        let Some(mut wanted) = self.wanted_name.take_if(|wanted| now >= wanted.next) else { return };
        let own = self.members.own().claims();
        if own.name == wanted.name || now >= wanted.until {
            return;
        }
        let is_other = |claims: &&Claims| claims.roles.admin && claims.node != own.node;
        let mut admins: Vec<NodeId> = self.members.iter().filter(is_other).map(|c| c.node).collect();
        let is_connected = |node: &NodeId| context.peers.get(node).is_some_and(Peer::is_connected);
        admins.sort_by_key(|node| !is_connected(node));
        if let Some(admin) = admins.get(wanted.asked % admins.len().max(1)).copied() {
            self.push(MembershipOutput::NeedSession(admin));
            self.send(admin, Message::Rename { name: wanted.name.clone() });
        }
        wanted.asked += 1;
        wanted.next = now + RENAME_ASK_INTERVAL;
        self.wanted_name = Some(wanted);
    }
}

/// The former name to include in a node's new credentials if `name` is its new name.
pub(super) fn former_name(old: &Claims, name: &Name, unix_s: u64) -> Option<FormerName> {
    if old.name == *name {
        return old.former_name.clone().filter(|former| unix_s < former.until_s);
    }
    Some(FormerName { name: old.name.clone(), until_s: unix_s + FORMER_NAME_LIFE_S })
}
