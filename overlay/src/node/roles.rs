//! The public functions that promote, demote and revoke a node, and the effects of an admin's end
//! on the other components.

use super::membership::{Context, Membership};
use super::{CommandError, Node, Selected};
use crate::log::Verb;
use problem::Warning;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::record::{Content, Key, OWNER_VERDICTS_MAX};
use wire::{Chain, Claims, Kind, Name, NodeId, Record, Revision};

/// The result of a promotion, demotion or revocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleChange {
    /// The node.
    pub selected: Selected,
    /// False if it already had the role.
    pub is_changed: bool,
    /// The members whose credentials a former admin had signed, and this node has signed again.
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

impl Node {
    /// Makes a member an admin. It need not be online.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn promote(&mut self, selector: &str, now: Instant) -> Result<RoleChange, CommandError> {
        self.membership
            .must_hold_root_key()
            .map_err(|error| self.with_root_key_holder(error))?;
        let mut claims = self.membership.select_claims(selector, &self.naming)?;
        if claims.roles.is_ephemeral {
            return Err(CommandError::EphemeralAdmin);
        }
        if claims.roles.is_provisional {
            return Err(CommandError::Unconfirmed(claims.name));
        }
        let is_changed = !std::mem::replace(&mut claims.roles.admin, true);
        Ok(RoleChange::new(self.amend(claims, now)?, is_changed))
    }

    /// Makes an admin a member. It need not be online. What it has decided so far stays in force.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn demote(&mut self, selector: &str, now: Instant) -> Result<RoleChange, CommandError> {
        self.membership
            .must_hold_root_key()
            .map_err(|error| self.with_root_key_holder(error))?;
        let claims = self.membership.select_claims(selector, &self.naming)?;
        // This machine holds the root key, so the network always keeps an admin.
        if self.presence().holds_root_key(&claims.node) {
            return Err(CommandError::HoldsRootKey(claims.name));
        }
        let selected = Selected::from(&claims);
        let mut change = RoleChange::new(selected, claims.roles.admin);
        if change.is_changed {
            self.end_admin(
                &mut change,
                |membership, context| membership.demote(claims, context),
                now,
            )?;
        }
        change
            .warnings
            .extend(self.demotion_warnings(&change.selected.node));
        Ok(change)
    }

    /// Removes a node from the network permanently.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn revoke(&mut self, selector: &str, now: Instant) -> Result<RoleChange, CommandError> {
        let mut change = RoleChange::new(
            self.membership.select_revocable(selector, &self.naming)?,
            true,
        );
        let node = change.selected.node;
        if self.members().has_admin_role(&node) {
            self.end_admin(
                &mut change,
                |membership, context| membership.revoke(node, context),
                now,
            )?;
        } else {
            self.with_membership(|membership, context| membership.revoke(node, context), now)?;
        }
        // Older nodes accept the revocation of a demoted admin only from the root key.
        if self.members().network.root.is_none() {
            change.warnings.extend(self.demotion_warnings(&node));
        }
        Ok(change)
    }

    /// Names the machines for which a demoted admin is still an admin. They keep its credential
    /// from the root key, which outranks all later ones. Empty for other nodes.
    #[must_use]
    pub fn demotion_warnings(&self, node: &NodeId) -> Vec<Warning> {
        let older = if self.members().is_demoted(node) {
            self.peering().machines_before(Revision::SIXTH)
        } else {
            vec![]
        };
        if older.is_empty() {
            return vec![];
        }
        vec![Warning::DemotionIgnored {
            admin: self.name_of(node).to_string(),
            machines: older.iter().map(ToString::to_string).collect(),
        }]
    }

    /// Runs `end`, which revokes or demotes an admin, and adds the effects on the admin's decisions
    /// to `change`.
    fn end_admin(
        &mut self,
        change: &mut RoleChange,
        end: impl FnOnce(&mut Membership, &mut Context<'_>) -> Result<(), CommandError>,
        now: Instant,
    ) -> Result<(), CommandError> {
        let Selected { node, name } = &change.selected;
        // Collect the admin's decisions first, because `end` makes them void.
        let mut signed = self
            .membership
            .chains_resting_on(*node, self.directory.registry());
        signed
            .retain(|chain| !self.members().is_revoked(chain) && !chain.claims().roles.is_public());
        signed.sort_by(|one, other| one.claims().name.cmp(&other.claims().name));
        let revocations = self.members().revoked_only_by(node).len();
        let removals = self
            .directory
            .registry()
            .of_owner(Kind::GuestRemoval, *node)
            .count();
        let dropped = revocations.saturating_sub(self.room_for_take_over(Kind::Revocation))
            + removals.saturating_sub(self.room_for_take_over(Kind::GuestRemoval));

        self.with_membership(end, now)
            .map_err(|error| self.with_root_key_holder(error))?;

        let mut lost = vec![];
        for claims in signed.iter().map(Chain::claims) {
            let current = self.members().credentials(&claims.node);
            // A credential that we have signed again has a higher serial.
            let is_kept = current.is_some_and(|current| current.serial > claims.serial);
            let names = if is_kept {
                &mut change.kept_members
            } else {
                &mut lost
            };
            names.push(claims.name.clone());
        }
        if !lost.is_empty() {
            change.warnings.push(Warning::CredentialsLost {
                machines: lost.iter().map(ToString::to_string).collect(),
            });
        }
        if dropped > 0 {
            change.warnings.push(Warning::RevocationsLost {
                admin: name.to_string(),
                count: dropped,
            });
        }
        change.warnings.push(Warning::CertificatesOutliveAdmin {
            admin: name.to_string(),
        });
        Ok(())
    }

    /// Adds the machine that holds the root key to [`CommandError::NotRoot`], if we know it.
    pub(super) fn with_root_key_holder(&self, error: CommandError) -> CommandError {
        if error != CommandError::NotRoot {
            return error;
        }
        let holder = self
            .members()
            .invited()
            .find(|claims| self.presence().holds_root_key(&claims.node));
        holder.map_or(error, |claims| {
            CommandError::RootKeyElsewhere(claims.name.clone())
        })
    }

    /// Publishes an admin's decisions in records of our own, before its records become invalid.
    pub(super) fn take_over_records(&mut self, admin: NodeId, now: Instant) {
        self.take_over_revocations(admin, now);
        self.access_mut().take_over_policy(admin, now);
        let removals = self
            .directory
            .registry()
            .of_owner(Kind::GuestRemoval, admin);
        let mut guests: Vec<_> = removals.filter_map(Record::removed_guest).collect();
        let hosts: BTreeSet<_> = self.members().iter().map(Claims::ipv6).collect();
        guests.sort_by_key(|guest| !hosts.contains(&guest.host));
        guests.truncate(self.room_for_take_over(Kind::GuestRemoval));
        for guest in guests {
            self.naming_mut().publish_guest_removal(guest, now);
        }
    }

    /// All revocations share one entry, so that the admin cannot flush our log with them.
    fn take_over_revocations(&mut self, admin: NodeId, now: Instant) {
        let mut nodes = self.members().revoked_only_by(&admin);
        // If there is no room for all, the nodes whose credentials we know come first.
        nodes.sort_by_key(|node| self.members().chain(node).is_none());
        nodes.truncate(self.room_for_take_over(Kind::Revocation));
        if nodes.is_empty() {
            return;
        }

        let action = Verb::KeptRevocations.of_node(admin, self.members().name_of(&admin).as_str());
        self.log_action(action.with("count", nodes.len()), now);
        for node in nodes {
            let key = Key {
                kind: Kind::Revocation,
                owner: self.identity.node(),
                name: node.to_string(),
            };
            let by = Box::new(self.members().own().clone());
            self.publish_record(
                &Content::Revocation {
                    node,
                    by,
                    by_root: false,
                },
                &key,
                None,
                now,
            );
        }
    }

    /// How many of an admin's revocations, or removals of guests, we copy at most. Half of our free
    /// quota stays for our own.
    fn room_for_take_over(&self, kind: Kind) -> usize {
        let used = self
            .directory
            .registry()
            .of_owner(kind, self.identity.node())
            .count();
        OWNER_VERDICTS_MAX.saturating_sub(used) / 2
    }

    /// Applies a demotion. `chain` is the node's credential as a member.
    ///
    /// Void policies, attestations, credentials and revocations stay in the registry without any
    /// effect. Older nodes keep them, and would otherwise send them again and again.
    pub(super) fn apply_demotion(&mut self, serial: u64, chain: Chain, now: Instant) {
        let node = chain.claims().node;
        self.with_membership(
            |membership, _| membership.handle_demotion(node, serial),
            now,
        );
        self.apply(Content::Reissue { chain }, now);
        self.reapply_credentials_signed_by(node, now);
        self.with_membership(|membership, _| membership.review_revocation(), now);

        if !self.void_keys(Kind::Policy, node).is_empty() {
            self.access.handle_revoked_records(now);
        }
        for key in [Kind::Epoch, Kind::GuestRemoval]
            .map(|kind| self.void_keys(kind, node))
            .concat()
        {
            self.directory.forget(&key);
        }
        self.forget_invented_nodes(node);
        self.handle_epoch_records(now);
        self.apply_guest_removals(now);

        // Reinstate the nodes that only this admin had revoked, and drop those that only it had
        // admitted.
        self.refresh_peers(now);
        self.evict_revoked(now);
    }

    fn void_keys(&self, kind: Kind, admin: NodeId) -> Vec<Key> {
        let records = self.directory.registry().of_owner(kind, admin);
        records
            .filter(|record| self.members().is_void_record(record))
            .map(Record::key)
            .collect()
    }

    /// Deletes the records that nodes who knew of the demotion have refused.
    fn forget_invented_nodes(&mut self, admin: NodeId) {
        for chain in self.members().chains_signed_by(admin) {
            if self.members().is_void(&chain) {
                self.directory
                    .forget_owner(Kind::Member, chain.claims().node);
                self.directory
                    .forget_owner(Kind::Revocation, chain.claims().node);
            }
        }
    }
}
