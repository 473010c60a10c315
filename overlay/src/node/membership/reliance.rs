//! Credentials that an admin signs without a command, on the word of another admin: for its invite,
//! or for a member that only it has signed.
//!
//! The root key may have revoked or demoted that admin already, and our signature would outlast its
//! own. Our log therefore notes each such *reliance*, unless that admin holds the root key:
//!
//! ```text
//! the holder of the root key ends the admin ─▶ it signs the nodes of all reliances that it knows
//! we learn of that ─▶ we revoke the nodes of our later reliances, unless it has signed them
//! ```
//!
//! A wrong clock therefore affects only machines that the holder of the root key did not know as
//! members at that time, and ephemeral ones if we are away until its credential for them, a lease,
//! has ended.

use super::{Context, Membership, MembershipOutput};
use crate::limits::{INVITE_MEMORY_S, RELIANCES_MAX, RELIANCES_PER_ADMIN};
use crate::log;
use crate::log::reliance::Reliance;
use crate::node::CommandError;
use registry::Registry;
use std::collections::{BTreeMap, BTreeSet};
use wire::record::{Content, Key, LogEntry};
use wire::{Chain, Claims, Kind, NodeId, Record};

impl Membership {
    /// Reads our reliances from our log.
    pub(crate) fn restore_reliances(&mut self, context: &Context<'_>) {
        let records = context
            .registry
            .of_owner(Kind::LogEntry, context.identity.node());
        let mut entries: Vec<LogEntry> = records.filter_map(Record::log_entry).collect();
        entries.sort_by_key(|entry| entry.number);
        for entry in entries {
            self.reliances.extend(Reliance::of(&entry.change));
            if let Some(node) = log::reliance::kept_node(&entry.change) {
                self.reliances.retain(|reliance| reliance.node != node);
            }
        }
    }

    /// Reissues a credential that no user has asked for. Does nothing if we have relied too often
    /// on its signer.
    pub(crate) fn reissue_unasked(
        &mut self,
        claims: Claims,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let [admin] = Vec::from_iter(self.signers_of(&claims.node, context))[..] else {
            return self.reissue(claims, context);
        };
        if self.may_rely_on(admin, context) {
            self.reissue(claims.clone(), context)?;
            self.note_reliance(admin, &claims, context);
        }
        Ok(())
    }

    /// The signer of a node's credential, and the present admins that have signed another one for
    /// it.
    pub(super) fn signers_of(&self, node: &NodeId, context: &Context<'_>) -> BTreeSet<NodeId> {
        let admins = self
            .members
            .iter()
            .filter(|claims| claims.roles.admin)
            .map(|claims| claims.node);
        let signer = self
            .members
            .chain(node)
            .and_then(Chain::admin)
            .map(|admin| admin.node);
        admins
            .filter(|admin| has_signed(*admin, node, context))
            .chain(signer)
            .collect()
    }

    /// Whether we may sign another credential on the word of this admin.
    pub(super) fn may_rely_on(&self, admin: NodeId, context: &Context<'_>) -> bool {
        let since_s = context.network_s.saturating_sub(INVITE_MEMORY_S);
        let recent = self
            .reliances
            .iter()
            .filter(|it| it.admin == admin && it.at_s > since_s);
        recent.count() < RELIANCES_PER_ADMIN
    }

    /// Notes that we have signed these claims on the word of this admin.
    pub(super) fn note_reliance(&mut self, admin: NodeId, claims: &Claims, context: &Context<'_>) {
        let own = context.identity.node();
        // With the root key we miss no end, so the note only limits the other entries in our log.
        // Ephemeral members have none.
        let is_needless = claims.roles.is_ephemeral && self.holds_root_key(own, context.registry);
        if is_needless || admin == own || self.holds_root_key(admin, context.registry) {
            return;
        }
        // The admin can invent nodes that vote the network time back.
        let reliance = Reliance {
            node: claims.node,
            admin,
            at_s: context.network_s.max(context.system_s),
        };
        self.push(MembershipOutput::Log(
            reliance.action(&claims.name, &self.members.name_of(&admin)),
        ));
        if self.reliances.len() >= RELIANCES_MAX {
            self.reliances.remove(0);
        }
        self.reliances.push(reliance);
    }

    /// The credentials that an admin has signed, and those that third admins have signed on its
    /// word.
    pub(crate) fn chains_resting_on(&self, admin: NodeId, registry: &Registry) -> Vec<Chain> {
        let own = self.members.own().claims().node;
        let entries = registry
            .of_kind(Kind::LogEntry)
            .filter_map(Record::log_entry);
        let reliances = entries.filter_map(|entry| Reliance::of(&entry.change));
        let nodes: BTreeSet<NodeId> = reliances
            .filter(|it| it.admin == admin)
            .map(|it| it.node)
            .collect();
        let is_of_third = |chain: &&Chain| {
            let signer = chain
                .admin()
                .filter(|_| !chain.is_provisional() && !self.members.is_revoked(chain));
            signer.is_some_and(|signer| ![admin, own].contains(&signer.node))
        };
        let of_thirds = nodes
            .iter()
            .filter_map(|node| self.members.chain(node))
            .filter(is_of_third);
        self.members
            .chains_signed_by(admin)
            .into_iter()
            .chain(of_thirds.cloned())
            .collect()
    }

    /// Returns the members for which we have relied on an admin after its end, unless they were
    /// taken over. The evidence for that does not last, so our log notes it.
    pub(super) fn review_reliances(&mut self, context: &Context<'_>) -> BTreeSet<NodeId> {
        let admins: BTreeSet<NodeId> = self
            .reliances
            .iter()
            .map(|reliance| reliance.admin)
            .collect();
        let former = admins
            .into_iter()
            .filter(|admin| !self.members.is_admin(admin));
        let ends: BTreeMap<NodeId, u64> = former
            .filter_map(|it| Some((it, self.end_of(it, context)?)))
            .collect();
        let is_late = |it: &&Reliance| ends.get(&it.admin).is_some_and(|end_s| it.at_s > *end_s);
        let late: BTreeMap<NodeId, NodeId> = self
            .reliances
            .iter()
            .filter(is_late)
            .map(|it| (it.node, it.admin))
            .collect();
        let mut unfounded = BTreeSet::new();
        for (node, admin) in late {
            if self.was_taken_over(&node, admin, context) {
                self.reliances.retain(|reliance| reliance.node != node);
                self.push(MembershipOutput::Log(log::reliance::kept(
                    node,
                    &self.members.name_of(&node),
                )));
            } else if self.is_revocable_member(&node) {
                unfounded.insert(node);
            }
        }
        unfounded
    }

    /// When the root key revoked or demoted an admin, in seconds since 1970.
    fn end_of(&self, admin: NodeId, context: &Context<'_>) -> Option<u64> {
        let name = admin.to_string();
        let is_end = |record: &&Record| match record.content(&self.members.id()) {
            // The record outlasts a later promotion.
            Ok(Content::Demotion { .. }) => self.members.is_demoted(&admin),
            content => matches!(content, Ok(Content::Revocation { by_root: true, .. })),
        };
        let records = [Kind::Demotion, Kind::Revocation].map(|kind| context.registry.of_kind(kind));
        let ends = records
            .into_iter()
            .flatten()
            .filter(|record| record.body().name == name)
            .filter(is_end);
        ends.map(|record| record.body().not_before_s).min()
    }

    /// Whether the machine that has ended an admin has signed a credential for a node itself.
    fn was_taken_over(&self, node: &NodeId, former: NodeId, context: &Context<'_>) -> bool {
        // Older versions do not report that they hold the root key.
        let has_revoked = |owner| {
            let key = Key {
                kind: Kind::Revocation,
                owner,
                name: former.to_string(),
            };
            owner != former && context.registry.get(&key).is_some()
        };
        let admins = self
            .members
            .chains()
            .map(Chain::claims)
            .filter(|claims| claims.roles.admin);
        let mut signers = admins
            .map(|claims| claims.node)
            .filter(|admin| has_signed(*admin, node, context));
        signers.any(|admin| has_revoked(admin) || self.holds_root_key(admin, context.registry))
    }
}

/// Whether we hold a credential that an admin has signed for a node.
pub(super) fn has_signed(admin: NodeId, node: &NodeId, context: &Context<'_>) -> bool {
    context
        .registry
        .get(&Key {
            kind: Kind::Reissue,
            owner: admin,
            name: node.to_string(),
        })
        .is_some()
}
