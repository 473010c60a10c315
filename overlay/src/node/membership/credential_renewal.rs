//! Credential renewal: an admin renews credentials that older nodes will soon reject, and settles names and addresses that two nodes
//! claim.

use super::{Context, Membership, MembershipOutput, Step};
use crate::limits::{CREDENTIAL_LIFE_S, RENEWAL_CHECK_INTERVAL};
use std::collections::BTreeSet;
use std::time::Instant;
use wire::NodeId;
use wire::credential::Claims;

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
        let is_admin = self.is_admin();
        if is_admin {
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
        let has_lost =
            |claims: &&Claims| context.naming.named_node(&claims.name, &self.members) != Some(claims.node);
        losers.extend(self.members.invited().filter(has_lost).map(|claims| claims.node));
        for node in losers {
            self.push(MembershipOutput::Continue(Step::Settle(node)));
        }
        self.push(MembershipOutput::Continue(Step::FindExpiring));
    }

    /// Finds credentials that expire soon.
    pub(super) fn find_expiring(&mut self, context: &Context<'_>) {
        let ends_soon = |claims: &&Claims| claims.expires_s < context.unix_s + CREDENTIAL_LIFE_S / 3;
        let expiring: Vec<NodeId> =
            self.members.invited().filter(ends_soon).map(|claims| claims.node).collect();
        for node in expiring {
            self.push(MembershipOutput::Continue(Step::Renew(node)));
        }
    }

    /// Renews a node's credential, if it is our task to sign it.
    pub(super) fn renew(&mut self, node: &NodeId, context: &mut Context<'_>) {
        if let Some(claims) = self.claims_signed_here(node) {
            // Only the root key can renew an admin's credential.
            let _ = self.reissue(&claims, claims.name.clone(), claims.ipv4.addr(), context);
        }
    }

    /// A node's claims, if it is our task to sign them.
    fn claims_signed_here(&self, node: &NodeId) -> Option<Claims> {
        let chain = self.members.chain(node)?;
        self.members.signs(chain).then(|| chain.claims().clone())
    }

    /// Gives another name or address to a node that has lost its own, if it is our task to sign its credential.
    pub(super) fn settle(&mut self, node: &NodeId, context: &mut Context<'_>) {
        let Some(claims) = self.claims_signed_here(node) else { return };
        let holds_name = context.naming.named_node(&claims.name, &self.members) == Some(claims.node);
        let free = |n: &u32| self.must_be_free(&claims.name.numbered(*n), context).is_ok();
        let name = match (2..10_000).find(free) {
            Some(n) if !holds_name => claims.name.numbered(n),
            Some(_) | None => claims.name.clone(),
        };
        let is_shared =
            self.members.iter().any(|c| c.node != claims.node && c.ipv4.addr() == claims.ipv4.addr());
        let address = if is_shared { self.free_address(None, None) } else { Ok(claims.ipv4.addr()) };
        if let Ok(address) = address {
            let _ = self.reissue(&claims, name, address, context);
        }
    }
}
