//! The members of an open network. A node knows a public member only while it has the member's
//! record or a session.

use super::Members;
use wire::credential::CLOCK_SKEW_S;
use wire::{Admission, Claims, NodeId};

impl Members {
    /// Whether the network was created as an open one. That remains so while it is closed to new
    /// members.
    pub fn is_open(&self) -> bool {
        self.credential().claims().roles.admission != Admission::Private
    }

    /// Whether we know a node to have joined with the public link.
    pub fn is_public(&self, node: &NodeId) -> bool {
        self.claims_of(node)
            .is_some_and(|claims| claims.roles.is_public())
    }

    /// Whether all members know a node.
    pub fn is_listed(&self, node: &NodeId) -> bool {
        let is_invited = || {
            self.claims_of(node)
                .is_some_and(|claims| !claims.roles.is_public())
        };
        !self.is_open() || self.listed.contains_key(node) || is_invited()
    }

    /// All members except public ones.
    pub fn invited(&self) -> impl Iterator<Item = &Claims> {
        self.iter().filter(|claims| !claims.roles.is_public())
    }

    /// Notes the credential in a member record.
    pub(crate) fn note_listing(&mut self, claims: &Claims) {
        if claims.roles.is_public() {
            self.listed.insert(claims.node, claims.expires_s);
        }
    }

    /// Ends the listings whose credentials have expired, and returns their nodes.
    pub(crate) fn end_listings(&mut self, unix_s: u64) -> Vec<NodeId> {
        let ended = self
            .listed
            .extract_if(.., |_, expires_s| has_ended(*expires_s, unix_s));
        ended.map(|(node, _)| node).collect()
    }

    /// Forgets the credentials of unlisted members, except our own and those that are still needed.
    pub(crate) fn forget_unlisted(&mut self, is_needed: impl Fn(&NodeId) -> bool) {
        let own = self.own_id();
        let is_gone = |node: &NodeId| *node != own && !self.is_listed(node) && !is_needed(node);
        for node in self
            .chains
            .keys()
            .copied()
            .filter(is_gone)
            .collect::<Vec<_>>()
        {
            self.forget(&node);
        }
    }
}

/// Whether these are the claims of a public member whose lease has ended. The credential of an
/// invited member is valid until it is revoked, so that neither an absent admin nor a wrong clock
/// locks a machine out.
pub fn has_lease_ended(claims: &Claims, unix_s: u64) -> bool {
    claims.roles.is_public() && has_ended(claims.expires_s, unix_s)
}

fn has_ended(expires_s: u64, unix_s: u64) -> bool {
    unix_s > expires_s.saturating_add(CLOCK_SKEW_S)
}
