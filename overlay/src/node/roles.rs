//! The public functions that change a node's role, and the effects of an admin's end on the other components.

use super::{CommandError, Node, Selected};
use crate::log::Verb;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::record::{Content, Key, OWNER_VERDICTS_MAX};
use wire::{Chain, Claims, Kind, Name, NodeId, Record, Revision};

/// The result of a promotion or demotion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleChange {
    /// The node.
    pub selected: Selected,
    /// False if it already had the role.
    pub is_changed: bool,
    /// The members whose credentials a demoted admin had signed. They stay members.
    pub kept_members: Vec<Name>,
    /// The machines that may not know demotions, and so still obey a demoted admin.
    pub outdated: Vec<Name>,
}

impl Node {
    /// Makes a member an admin. It need not be online.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn promote(&mut self, selector: &str, now: Instant) -> Result<RoleChange, CommandError> {
        self.membership.must_hold_root_key().map_err(|error| self.with_root_key_holder(error))?;
        let mut claims = self.select_node(selector)?;
        if claims.roles.is_ephemeral {
            return Err(CommandError::EphemeralAdmin);
        }
        if claims.roles.is_provisional {
            return Err(CommandError::Unconfirmed(claims.name));
        }
        let is_changed = !std::mem::replace(&mut claims.roles.admin, true);
        let selected = self.amend(claims, now)?;
        Ok(RoleChange { selected, is_changed, kept_members: vec![], outdated: vec![] })
    }

    /// Makes an admin a member. It need not be online. What it has decided so far stays in force.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn demote(&mut self, selector: &str, now: Instant) -> Result<RoleChange, CommandError> {
        self.membership.must_hold_root_key().map_err(|error| self.with_root_key_holder(error))?;
        let claims = self.select_node(selector)?;
        let selected = Selected::from(&claims);
        let is_changed = claims.roles.admin;
        let mut kept_members = vec![];
        if is_changed {
            // This machine holds the root key, so the network always keeps an admin.
            if self.holds_root_key(&claims.node) {
                return Err(CommandError::HoldsRootKey(claims.name));
            }
            kept_members = self.members_signed_by(claims.node);
            self.with_membership(|membership, context| membership.demote(claims, context), now)?;
        }
        let is_demoted = self.members().is_demoted(&selected.node);
        let outdated = if is_demoted { self.machines_before(Revision::SIXTH) } else { vec![] };
        Ok(RoleChange { selected, is_changed, kept_members, outdated })
    }

    /// The machines that would ignore our revocation of a node, because it is still an admin for them.
    #[must_use]
    pub fn machines_ignoring_revocation(&self, node: &NodeId) -> Vec<Name> {
        let is_ignored = self.members().is_demoted(node) && self.members().network.root.is_none();
        if is_ignored { self.machines_before(Revision::SIXTH) } else { vec![] }
    }

    /// Adds the machine that holds the root key to [`CommandError::NotRoot`], if we know it.
    pub(super) fn with_root_key_holder(&self, error: CommandError) -> CommandError {
        if error != CommandError::NotRoot {
            return error;
        }
        let holder = self.members().invited().find(|claims| self.holds_root_key(&claims.node));
        holder.map_or(error, |claims| CommandError::RootKeyElsewhere(claims.name.clone()))
    }

    fn members_signed_by(&self, admin: NodeId) -> Vec<Name> {
        let mut chains = self.members().chains_signed_by(admin);
        chains.retain(|chain| !self.members().is_revoked(chain) && !chain.claims().roles.is_public());
        let mut names: Vec<Name> = chains.iter().map(|chain| chain.claims().name.clone()).collect();
        names.sort();
        names
    }

    /// Publishes an admin's decisions in records of our own, before its records become invalid.
    pub(super) fn take_over_records(&mut self, admin: NodeId, now: Instant) {
        self.take_over_revocations(admin, now);
        self.take_over_policy(admin, now);
        let removals = self.directory.registry().of_owner(Kind::GuestRemoval, admin);
        let mut guests: Vec<_> = removals.filter_map(Record::removed_guest).collect();
        let hosts: BTreeSet<_> = self.members().iter().map(Claims::ipv6).collect();
        guests.sort_by_key(|guest| !hosts.contains(&guest.host));
        guests.truncate(self.room_for_take_over(Kind::GuestRemoval));
        for guest in guests {
            self.publish_guest_removal(guest, now);
        }
    }

    /// All revocations share one entry, so that the admin cannot flush our log with them.
    fn take_over_revocations(&mut self, admin: NodeId, now: Instant) {
        let mut nodes = self.members().revoked_only_by(&admin);
        nodes.sort_by_key(|node| self.members().chain(node).is_none());
        nodes.truncate(self.room_for_take_over(Kind::Revocation));
        if nodes.is_empty() {
            return;
        }
        let action = Verb::KeptRevocations.of_node(admin, self.members().name_of(&admin).as_str());
        self.log_action(action.with("count", nodes.len()), now);
        for node in nodes {
            let key = Key { kind: Kind::Revocation, owner: self.identity.node(), name: node.to_string() };
            let by = Box::new(self.members().own().clone());
            self.publish_record(&Content::Revocation { node, by, by_root: false }, &key, None, now);
        }
    }

    /// Number of an admin's verdicts that we copy at most. Half of our free quota stays for our own.
    fn room_for_take_over(&self, kind: Kind) -> usize {
        let used = self.directory.registry().of_owner(kind, self.identity.node()).count();
        OWNER_VERDICTS_MAX.saturating_sub(used) / 2
    }

    /// Applies a demotion. `chain` is the node's credential as a member.
    ///
    /// Void policies, attestations, credentials and revocations stay in the registry without any effect. Older nodes
    /// keep them, and would otherwise send them again and again.
    pub(super) fn apply_demotion(&mut self, serial: u64, chain: Chain, now: Instant) {
        let node = chain.claims().node;
        self.with_membership(|membership, _| membership.handle_demotion(node, serial), now);
        self.apply(Content::Reissue { chain }, now);
        self.reapply_credentials_signed_by(node, now);
        self.with_membership(|membership, _| membership.review_revocation(), now);
        if !self.void_keys(Kind::Policy, node).is_empty() {
            self.access.handle_revoked_records(now);
        }
        for key in [Kind::Epoch, Kind::GuestRemoval].map(|kind| self.void_keys(kind, node)).concat() {
            self.directory.forget(&key);
        }
        self.forget_invented_nodes(node);
        self.handle_epoch_records(now);
        self.apply_guest_removals(now);
        // Reinstate the nodes that only this admin had revoked, and drop those that only it had admitted.
        self.refresh_peers(now);
        self.evict_revoked(now);
    }

    fn void_keys(&self, kind: Kind, admin: NodeId) -> Vec<Key> {
        let records = self.directory.registry().of_owner(kind, admin);
        records.filter(|record| self.members().is_void_record(record)).map(Record::key).collect()
    }

    /// Deletes the records that nodes who knew of the demotion have refused.
    fn forget_invented_nodes(&mut self, admin: NodeId) {
        for chain in self.members().chains_signed_by(admin) {
            if self.members().is_void(&chain) {
                self.directory.forget_owner(Kind::Member, chain.claims().node);
                self.directory.forget_owner(Kind::Revocation, chain.claims().node);
            }
        }
    }
}
