//! Credential renewal: an admin renews credentials that older nodes will soon reject, and settles
//! names and addresses that two nodes claim.

use super::renaming::renamed;
use super::{Context, Membership, MembershipOutput, Step};
use crate::limits::{CREDENTIAL_LIFE_S, RENEWAL_CHECK_INTERVAL};
use ipnet::{IpNet, Ipv4Net};
use std::collections::BTreeSet;
use std::time::Instant;
use wire::credential::Claims;
use wire::{Name, NodeId};

impl Membership {
    /// Runs the periodic review.
    pub(super) fn run_renewal(&mut self, context: &mut Context<'_>, now: Instant) {
        if now < self.next_renewal {
            return;
        }
        if self.duplicate.is_some() {
            self.announce(context, now);
        }
        self.next_renewal = now + RENEWAL_CHECK_INTERVAL;
        self.end_future_invites(context.system_s);
        self.publish_invites(context);
        self.find_stand_ins(context, now);
        let is_admin = self.is_admin();
        if is_admin {
            self.review_duties(context, now);
            // We may have become an admin since the last review.
            self.refresh_epoch(now);
        }
        self.push(MembershipOutput::RenewalChecked { is_admin });
        if is_admin {
            self.push(MembershipOutput::Continue(Step::FindLosers));
        }
    }

    /// Finds nodes that have lost their name or address, and then credentials that expire soon.
    pub(super) fn find_losers(&mut self, context: &Context<'_>) {
        let mut losers: BTreeSet<NodeId> = self.members.losers().into_iter().collect();
        let has_lost = |claims: &&Claims| {
            context.naming.named_node(&claims.name, &self.members) != Some(claims.node)
        };
        losers.extend(
            self.members
                .invited()
                .filter(has_lost)
                .map(|claims| claims.node),
        );
        let steps = losers
            .into_iter()
            .map(Step::Settle)
            .chain([Step::FindExpiring]);
        self.outputs.extend(steps.map(MembershipOutput::Continue));
    }

    /// Finds credentials that expire soon.
    pub(super) fn find_expiring(&mut self, context: &Context<'_>) {
        let ends_soon =
            |claims: &&Claims| claims.expires_s < context.network_s + CREDENTIAL_LIFE_S / 3;
        let expiring = self.members.invited().filter(ends_soon);
        self.outputs
            .extend(expiring.map(|claims| MembershipOutput::Continue(Step::Renew(claims.node))));
    }

    /// Renews a node's credential, if it is our task to sign it.
    pub(super) fn renew(&mut self, node: &NodeId, context: &mut Context<'_>) {
        if let Some(claims) = self.claims_signed_here(node) {
            // Only the root key can renew an admin's credential.
            let _ = self.reissue_unasked(claims, context);
        }
    }

    /// A node's claims, if it is our task to sign them.
    fn claims_signed_here(&self, node: &NodeId) -> Option<Claims> {
        let chain = self.members.chain(node)?;
        self.members.signs(chain).then(|| chain.claims().clone())
    }

    /// Gives another name or address to a node that has lost its own, if it is our task to sign its
    /// credential.
    pub(super) fn settle(&mut self, node: &NodeId, context: &mut Context<'_>) {
        let Some(mut claims) = self.claims_signed_here(node) else {
            return;
        };
        if claims.roles.is_ephemeral {
            // It gives up guest blocks that others have got.
            let range = IpNet::V4(claims.ipv4.trunc());
            claims
                .prefixes
                .retain(|prefix| !range.contains(prefix) || self.members.owns(node, *prefix));
        }
        let is_shared = self
            .members
            .iter()
            .any(|c| c.node != claims.node && c.ipv4.addr() == claims.ipv4.addr());
        if is_shared
            || !self
                .members
                .owns(node, IpNet::V4(claims.ipv4.addr().into()))
        {
            let Ok(address) = self.any_free_address(claims.roles.is_ephemeral, context) else {
                return;
            };
            claims.ipv4 = Ipv4Net::new_assert(address, claims.ipv4.prefix_len());
        }
        let holds_name =
            context.naming.named_node(&claims.name, &self.members) == Some(claims.node);
        let is_free = |name: &Name| self.must_be_free(name, context).is_ok();
        if !holds_name
            && let Some(name) = (2..10_000).map(|n| claims.name.numbered(n)).find(is_free)
        {
            claims = renamed(claims, name, context.network_s);
            // The lost name must become free when its new owner has gone.
            claims.former_name.take_if(|_| claims.roles.is_ephemeral);
        }
        let _ = self.reissue_unasked(claims, context);
    }
}
