//! Credentials that an admin signs without a command, because another admin vouches for the node: with an invite, or
//! with an earlier credential.
//!
//! The root key may have revoked or demoted that admin already, and our signature would outlast its own. Our log
//! therefore notes each such *reliance*. When we learn of the admin's end, we revoke the nodes that it has vouched for
//! since. The holder of the root key is exempt: nothing protects against it.

use super::{Context, Membership, MembershipOutput};
use crate::limits::{INVITE_MEMORY_S, RELIANCES_MAX, RELIANCES_PER_ADMIN};
use crate::log::reliance::Reliance;
use crate::node::CommandError;
use std::collections::BTreeSet;
use wire::record::{Content, Key};
use wire::{Chain, Claims, Kind, NodeId, Record};

impl Membership {
    /// Reads our reliances from our log.
    pub(crate) fn restore_reliances(&mut self, context: &Context<'_>) {
        let records = context.registry.of_owner(Kind::LogEntry, context.identity.node());
        let entries = records.filter_map(Record::log_entry);
        self.reliances = entries.filter_map(|entry| Reliance::of(&entry.change)).collect();
        self.reliances.sort_by_key(|reliance| reliance.at_s);
    }

    /// Reissues a credential that no user has asked for. Does nothing if we have relied too often on the admin that has
    /// signed the present one.
    pub(crate) fn reissue_unasked(
        &mut self,
        claims: Claims,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let signer = self.members.chain(&claims.node).and_then(Chain::admin).map(|admin| admin.node);
        if signer.is_some_and(|signer| !self.may_rely_on(signer, context)) {
            return Ok(());
        }
        self.reissue(claims.clone(), context)?;
        if let Some(signer) = signer {
            self.note_reliance(signer, &claims, context);
        }
        Ok(())
    }

    /// Whether we may sign another credential because this admin vouches for its node.
    pub(super) fn may_rely_on(&self, admin: NodeId, context: &Context<'_>) -> bool {
        let since_s = context.unix_s.saturating_sub(INVITE_MEMORY_S);
        let recent = self.reliances.iter().filter(|it| it.admin == admin && it.at_s > since_s);
        recent.count() < RELIANCES_PER_ADMIN
    }

    /// Notes that we have signed these claims because an admin vouches for their node.
    pub(super) fn note_reliance(&mut self, admin: NodeId, claims: &Claims, context: &Context<'_>) {
        let own = context.identity.node();
        // With the root key we know of each end, so the note serves only to protect our log, where these leave no entry.
        let is_harmless = claims.roles.is_ephemeral && self.holds_root_key(own, context.registry);
        if admin == own || is_harmless || self.holds_root_key(admin, context.registry) {
            return;
        }
        // The admin can invent nodes that vote the network time back.
        let reliance = Reliance { node: claims.node, admin, at_s: context.unix_s.max(context.system_s) };
        self.push(MembershipOutput::Log(reliance.action(&claims.name, &self.members.name_of(&admin))));
        if self.reliances.len() >= RELIANCES_MAX {
            self.reliances.remove(0);
        }
        self.reliances.push(reliance);
    }

    /// The members for which we have relied on an admin after its end.
    pub(super) fn admitted_too_late(&self, context: &Context<'_>) -> BTreeSet<NodeId> {
        let admins: BTreeSet<NodeId> = self.reliances.iter().map(|reliance| reliance.admin).collect();
        let mut nodes = BTreeSet::new();
        for admin in admins.into_iter().filter(|admin| !self.members.is_admin(admin)) {
            let Some(end_s) = self.end_of(admin, context) else { continue };
            let late = self.reliances.iter().filter(|it| it.admin == admin && it.at_s > end_s);
            let members = late.map(|it| it.node).filter(|node| self.is_revocable_member(node));
            nodes.extend(members.filter(|node| !self.was_taken_over(node, admin, context)));
        }
        nodes
    }

    /// When the root key revoked or demoted an admin, in seconds since 1970.
    fn end_of(&self, admin: NodeId, context: &Context<'_>) -> Option<u64> {
        let name = admin.to_string();
        let is_by_root = |record: &&Record| {
            matches!(
                record.content(&self.members.id()),
                Ok(Content::Demotion { .. } | Content::Revocation { by_root: true, .. })
            )
        };
        let records = [Kind::Demotion, Kind::Revocation].map(|kind| context.registry.of_kind(kind));
        let ends =
            records.into_iter().flatten().filter(|record| record.body().name == name).filter(is_by_root);
        ends.map(|record| record.body().not_before_s).min()
    }

    /// Whether the machine that has removed an admin has signed a credential for a node itself.
    fn was_taken_over(&self, node: &NodeId, former: NodeId, context: &Context<'_>) -> bool {
        // Older versions do not report that they hold the root key.
        let has_revoked = |owner| {
            context.registry.get(&Key { kind: Kind::Revocation, owner, name: former.to_string() }).is_some()
        };
        let mut admins = self.members.iter().filter(|claims| claims.roles.admin).map(|claims| claims.node);
        admins.any(|admin| {
            has_signed(admin, node, context)
                && (has_revoked(admin) || self.holds_root_key(admin, context.registry))
        })
    }
}

/// Whether we hold a credential that an admin has signed for a node.
pub(super) fn has_signed(admin: NodeId, node: &NodeId, context: &Context<'_>) -> bool {
    context.registry.get(&Key { kind: Kind::Reissue, owner: admin, name: node.to_string() }).is_some()
}
