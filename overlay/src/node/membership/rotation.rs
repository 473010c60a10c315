//! Key rotation: a machine gets new keys and keeps its name, addresses, subnets, service names and role.
//!
//! ```text
//! with the root key   signs its successor itself ─▶ restarts as the successor ─▶ revokes its old id
//! without             an admin's invite names it ─▶ joins with new keys ─▶ the admin revokes the old id
//! ```
//!
//! The old keys alone are not enough to obtain new ones, because a thief has them too.

use super::{Context, Membership};
use crate::identity::Identity;
use crate::limits::CREDENTIAL_LIFE_S;
use crate::members::serial;
use crate::node::CommandError;
use crate::state::Network;
use wire::credential::Claims;
use wire::{NodeId, NoisePublicKey};

impl Membership {
    /// This machine's membership under its new keys, signed with the root key that it holds. The node that starts with
    /// it revokes this one.
    pub(in crate::node) fn successor(
        &mut self,
        next: &Identity,
        context: &mut Context<'_>,
    ) -> Result<Network, CommandError> {
        self.must_be_admin()?;
        if self.members.network.root.is_none() {
            return Err(CommandError::NotRoot);
        }
        let old = self.members.own().claims().clone();
        let claims = self.successor_claims(&old, next.node(), next.noise_key(), context);
        let chain = self.sign_claims(claims, next.binding(&self.members.id()), context)?;
        Ok(Network { chain, replaces: Some(old.node), ..self.members.network.clone() })
    }

    /// Nodes that were replaced, by this one or with its invites.
    pub(in crate::node) fn replaced_nodes(&self) -> Vec<NodeId> {
        let used = self.invites.iter().filter(|invite| invite.used_by.is_some());
        used.filter_map(|invite| invite.replaces).chain(self.members.network.replaces).collect()
    }

    /// Revokes a node that was replaced.
    pub(in crate::node) fn revoke_replaced(&mut self, node: NodeId, context: &mut Context<'_>) {
        let is_admin = Some(node) == self.members.network.replaces
            || self.members.chain(&node).is_some_and(|chain| chain.claims().roles.admin);
        if !self.members.is_revoked_by_others(&node, is_admin) {
            // This fails if we are no longer an admin. Our revocation would not count then.
            let _ = self.revoke_node(node, is_admin, context);
        }
    }

    /// Claims for a node that replaces another one: everything except the keys stays the same.
    pub(super) fn successor_claims(
        &self,
        old: &Claims,
        node: NodeId,
        noise_key: NoisePublicKey,
        context: &mut Context<'_>,
    ) -> Claims {
        let unix_s = self.signing_time_s(context);
        Claims {
            node,
            noise_key,
            kept_ipv6: Some(old.ipv6()),
            serial: serial(unix_s, context.random),
            // The start date influences who owns a service name.
            not_before_s: old.not_before_s.min(unix_s),
            expires_s: unix_s + CREDENTIAL_LIFE_S,
            ..old.clone()
        }
    }
}
