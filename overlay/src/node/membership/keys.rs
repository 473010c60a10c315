//! Key rotation: a machine gets new keys and keeps its name, addresses, subnets, service names and
//! role.
//!
//! ```text
//! with the root key   signs its successor itself ─▶ restarts as the successor ─▶ revokes its old id
//! without             an admin's invite names it ─▶ joins with new keys ─▶ the admin revokes the old id
//! ```
//!
//! The old keys alone are not enough to obtain new ones, because a thief has them too.
//!
//! The network's root key can be printed, and recovered from these copies on another machine if the
//! original is lost.

use super::{Context, Membership, MembershipOutput};
use crate::identity::Identity;
use crate::limits::CREDENTIAL_LIFE_S;
use crate::members::serial;
use crate::node::{CommandError, Selected};
use crate::random::Random;
use crate::state::{Network, StateFile};
use registry::Registry;
use wire::credential::{Claims, Roles};
use wire::record::{Content, Key};
use wire::recovery::SHARES;
use wire::{Kind, Name, NodeId, NoisePublicKey, RecoveryKey};

impl Membership {
    pub(crate) fn successor(
        &mut self,
        next: &Identity,
        context: &mut Context<'_>,
    ) -> Result<Network, CommandError> {
        self.must_be_admin()?;
        self.members
            .network
            .root
            .as_ref()
            .ok_or(CommandError::NotRoot)?;
        let old = self.members.own().claims().clone();
        let claims = self.successor_claims(&old, next.node(), next.noise_key(), context);
        let chain = self.sign_claims(claims, next.binding(&self.members.id()), context)?;
        Ok(Network {
            chain,
            replaces: Some(old.node),
            ..self.members.network.clone()
        })
    }

    /// Whether a node is known to hold the root key.
    pub(crate) fn holds_root_key(&self, node: NodeId, registry: &Registry) -> bool {
        if node == self.members.own().claims().node {
            return self.members.network.root.is_some();
        }
        let report = registry.get(&Key {
            kind: Kind::MachineReport,
            owner: node,
            name: String::new(),
        });
        let content = report.and_then(|record| record.content(&self.members.id()).ok());
        matches!(
            content,
            Some(Content::MachineReport {
                has_root_key: true,
                ..
            })
        )
    }

    /// Nodes that were replaced, by this one or with its invites.
    pub(crate) fn replaced_nodes(&self) -> Vec<NodeId> {
        let used = self
            .invites
            .iter()
            .filter(|invite| invite.used_by.is_some());
        used.filter_map(|invite| invite.replaces)
            .chain(self.members.network.replaces)
            .collect()
    }

    /// Whether a node is neither an admin, nor revoked by one.
    pub(super) fn is_revocable_member(&self, node: &NodeId) -> bool {
        !self.members.has_admin_role(node) && !self.members.is_revoked_by_others(node, false)
    }

    /// Revokes one of [`Membership::replaced_nodes`], with the root key if it is an admin.
    pub(crate) fn revoke_replaced(&mut self, node: NodeId, context: &mut Context<'_>) {
        let is_admin =
            Some(node) == self.members.network.replaces || self.members.has_admin_role(&node);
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

    /// Notes that the root key has a copy, so the network's state file must be written afterwards.
    pub(crate) fn recovery_keys(
        &mut self,
        holders: Option<[Name; SHARES]>,
        random: &mut Random,
    ) -> Result<Vec<RecoveryKey>, CommandError> {
        let network = &mut self.members.network;
        let root = network.root.as_ref().ok_or(CommandError::NotRoot)?;
        let keys = match holders {
            None => vec![RecoveryKey::whole(root)],
            Some(holders) => {
                let slope = zeroize::Zeroizing::new(random.bytes());
                RecoveryKey::shares(root, holders, &slope, random.bytes()).into()
            }
        };
        network.has_root_copy = true;
        Ok(keys)
    }

    pub(crate) fn recover(
        &mut self,
        keys: &[RecoveryKey],
        context: &mut Context<'_>,
    ) -> Result<Selected, CommandError> {
        if self.is_revoked {
            return Err(CommandError::Revoked);
        }
        let root = RecoveryKey::recover(keys, &self.members.id())?;
        let own = self.members.own().claims().clone();
        let selected = Selected::from(&own);
        let before = self.members.network.root.replace(root);
        if !own.roles.admin {
            let admin = Claims {
                roles: Roles {
                    admin: true,
                    ..own.roles
                },
                ..own
            };
            if let Err(error) = self.reissue(admin, context) {
                self.members.network.root = before;
                return Err(error);
            }
        }
        self.members.network.has_root_copy = true;
        // The key and the credentials are in one file, so after a crash there are either both or
        // neither.
        self.push(MembershipOutput::Write(StateFile::Network));
        Ok(selected)
    }
}
