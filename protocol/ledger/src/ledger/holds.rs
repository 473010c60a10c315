//! Holds: removals that this node has applied, and that have become void.
//!
//! The admin that revoked a stolen laptop may lose its role to a holder of the root key that has
//! not heard of that. The laptop must not return because of it. But a former admin must not lock
//! anybody out for good either, so a hold lasts only as long as its setback.

use std::collections::{BTreeMap, BTreeSet};

use crate::RemovedGuest;
use wire::policy::PolicyVersion;
use wire::{EntryId, NodeId};

use super::Ledger;
use crate::{Decision, Invite, InviteEnd, Item, Machine};

/// The entries that are held, with their decisions.
#[derive(Clone, Default)]
pub(super) struct Holds(BTreeMap<EntryId, Decision>);

impl Ledger {
    pub(super) fn review_holds(&mut self) {
        let setbacks = self.setbacks().filter(|it| it.reason.is_void());
        let entries = setbacks.filter_map(|setback| self.graph().position(&setback.entry));
        let held = entries.filter(|it| self.judge.applied.contains_key(it));
        self.replace_holds(&held.map(|it| self.graph().id(it)).collect());
    }

    fn replace_holds(&mut self, held: &BTreeSet<EntryId>) {
        let before: BTreeSet<EntryId> = self.holds.0.keys().copied().collect();

        for entry in before.symmetric_difference(held) {
            let Some(decision) = self.decision(entry) else {
                continue;
            };
            if let Decision::User { user, .. } = &decision {
                self.judge.report_user(user);
            }
            let id = decision.machine();
            if self.holds.0.remove(entry).is_none() {
                self.holds.0.insert(*entry, decision);
            }

            let machine = id.and_then(|id| self.judge.summary(&id));
            let node = machine.map(|machine| machine.node).or(id);

            let changes = &mut self.judge.changes;
            changes.nodes.extend(node);
            changes.setbacks = true;
            changes.invites |= node.is_none();
            changes.guests |= node.is_none();
            changes.versions |= node.is_none();
        }
    }

    /// Ends a hold on this node alone. Returns whether there was one.
    pub fn release(&mut self, entry: &EntryId) -> bool {
        let mut held: BTreeSet<EntryId> = self.holds.0.keys().copied().collect();
        if !held.remove(entry) {
            return false;
        }
        if let Some(position) = self.graph().position(entry) {
            self.judge.applied.remove(&position);
        }
        self.replace_holds(&held);
        true
    }

    /// Whether this void entry stays in force here.
    #[must_use]
    pub fn is_held(&self, entry: &EntryId) -> bool {
        self.holds.0.contains_key(entry)
    }

    pub(super) fn held(&self) -> impl Iterator<Item = &Decision> {
        self.holds.0.values()
    }

    /// Whether a void revocation of these keys stays in force here. It never does for an admin.
    pub(crate) fn holds_revocation_of(&self, keys: &NodeId) -> bool {
        let revokes = |it: &Decision| matches!(it, Decision::Revoke { node, .. } if node == keys);
        !self.is_admin(keys) && self.held().any(revokes)
    }

    /// A machine's items, without those whose removal is held.
    pub fn items_of<'a>(&'a self, of: &'a Machine) -> impl Iterator<Item = &'a Item> {
        of.items.iter().filter(|item| {
            !self.held().any(|held| {
                matches!(held, Decision::Remove { machine, items }
                    if *machine == of.id && items.contains(item))
            })
        })
    }

    /// How an invite has ended, also by a cancellation that is held.
    #[must_use]
    pub fn end_of_invite(&self, invite: &Invite) -> Option<InviteEnd> {
        let is_held = self.held().any(|it| *it == Decision::Cancel(invite.entry));
        invite.end.max(is_held.then_some(InviteEnd::Cancelled))
    }

    /// The removed guests, also those whose removal is held.
    pub fn removed_guests(&self) -> impl Iterator<Item = &RemovedGuest> {
        let held = self.held().filter_map(|decision| {
            let Decision::RemoveGuest(guest) = decision else {
                return None;
            };
            Some(guest)
        });
        self.verdict().removed_guests.values().chain(held)
    }

    /// The latest void versions of the policy that are held. This node allows only what they allow
    /// too.
    #[must_use]
    pub fn held_versions(&self) -> Vec<PolicyVersion> {
        let graph = self.graph();
        let held = self.holds.0.iter();
        let held = held.filter(|(_, decision)| matches!(decision, Decision::Policy { .. }));
        let held: BTreeSet<_> = held.filter_map(|(id, _)| graph.position(id)).collect();

        let latest = graph.latest(held).into_iter();
        latest.filter_map(|it| self.judge.version(it)).collect()
    }
}
