//! Promotes members to admins, and demotes admins. Both need the root key.
//!
//! ```text
//! promote   the root key signs a credential with the admin role
//! demote    this node signs again what the admin has decided ─▶ the root key declares the admin's credential void,
//!           in a record that contains its new one
//! ```

use super::{Context, Membership, MembershipOutput, Step};
use crate::limits::DEMOTION_SERIAL_STEP;
use crate::node::CommandError;
use std::collections::BTreeSet;
use wire::record::{Content, Key};
use wire::{Claims, Kind, NodeId};

impl Membership {
    /// Fails unless this machine is a member and holds the root key.
    pub(crate) fn must_hold_root_key(&self) -> Result<(), CommandError> {
        if self.is_revoked {
            return Err(CommandError::Revoked);
        }
        self.members
            .network
            .root
            .as_ref()
            .map(drop)
            .ok_or(CommandError::NotRoot)
    }

    /// Makes the admin with these claims a member.
    pub(crate) fn demote(
        &mut self,
        mut claims: Claims,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let node = claims.node;
        let serial = claims.serial.saturating_add(DEMOTION_SERIAL_STEP);
        claims.roles.admin = false;
        let chain = self.sign_next(claims, context)?;
        self.take_over(node, context);
        let key = Key {
            kind: Kind::Demotion,
            owner: NodeId(*chain.root()),
            name: node.to_string(),
        };
        self.publish(Content::Demotion { serial, chain }, key, true);
        if context
            .registry
            .of_owner(Kind::Epoch, node)
            .next()
            .is_some()
        {
            // Machines that are off cannot learn the current secret without a valid record of its
            // epoch.
            self.push(MembershipOutput::Continue(Step::BeginEpoch));
        }
        Ok(())
    }

    /// Signs again everything that an admin has signed, before its revocation or demotion
    /// invalidates that.
    pub(super) fn take_over(&mut self, admin: NodeId, context: &Context<'_>) {
        self.take_over_invites(admin, context);
        self.recall_restricted(admin, context);
        for chain in self.chains_resting_on(admin, context.registry) {
            if !self.members.is_void(&chain) {
                // A credential that no longer fits must not block the change. The command names its
                // node.
                let _too_long = self.reissue(chain.claims().clone(), context);
            }
        }
        self.push(MembershipOutput::TakeOver(admin));
    }

    /// Recalls the credentials of absent ephemeral members from which an admin has taken a tag, a
    /// service name or a subnet. The next review forgets them again.
    fn recall_restricted(&mut self, admin: NodeId, context: &Context<'_>) {
        let network = self.members.id();
        let lasting = || {
            context
                .registry
                .of_kind(Kind::Reissue)
                .filter(|record| record.ttl().is_none())
        };
        let of_admin = lasting().filter(|record| record.body().owner == admin);
        let nodes: BTreeSet<&String> = of_admin.map(|record| &record.body().name).collect();
        // Another admin may have signed a later one.
        for record in lasting().filter(|record| nodes.contains(&record.body().name)) {
            if let Ok(Content::Reissue { chain }) = record.content(&network)
                && chain.claims().roles.is_ephemeral
                && !self.members.signer_is_revoked(&chain)
            {
                self.members.note_chain(chain);
            }
        }
    }

    /// Handles a demotion. Call [`Membership::review_revocation`] when the credentials that it
    /// affects are replaced.
    pub(crate) fn handle_demotion(&mut self, node: NodeId, serial: u64) {
        self.members.note_demotion(node, serial);
        self.push(MembershipOutput::RoutesChanged);
    }

    /// Counts a revocation by a demoted admin, because older nodes include it in their epochs. It
    /// has no other effect.
    pub(crate) fn handle_void_revocation(&mut self, node: NodeId, by: &Claims) {
        self.members.note_void_revocation(node, by.node, by.serial);
    }

    /// Limits the memory that void revocations take.
    pub(crate) fn review_void_revocations(&mut self, context: &Context<'_>) {
        self.members.review_void_revocations(context.registry);
    }
}
