//! Which provisional chains make their nodes members.
//!
//! The holder of an invite can sign any number of them, and a hostile member may help it. Every
//! node therefore checks them against the records, and *suspends* a node while it has an
//! [`Objection`].

use super::Members;
use super::invites::InvalidUse;
use crate::open::pools;
use wire::invite::Terms;
use wire::record::Content;
use wire::{Chain, Claims, NodeId};

/// The file of the access policy that switches provisional admission off. It is signed, replicated
/// and merged with it.
pub(crate) const PROVISIONAL_OFF: &str = "no provisional admission";

/// Why a provisional chain does not make its node a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Objection {
    /// We hold no record of the invite, or of the node's admission.
    Unrecorded,
    /// The node has left.
    Left,
    /// The invite has no use for the node.
    Use(InvalidUse),
    /// The network has switched provisional admission off.
    SwitchedOff,
    /// The name or the address is not the node's to take. An admin gives it another.
    Displaced,
}

impl Members {
    /// Why a node with this chain is not a member; `None` if it is, or if the chain is not
    /// provisional.
    pub(crate) fn objection(&self, chain: &Chain) -> Option<Objection> {
        let terms = chain.terms()?;
        let claims = chain.claims();
        let Some(invite) = self.invite_of(chain) else {
            return Some(Objection::Unrecorded);
        };
        if !terms.is_only_counted() && invite.use_by(&claims.node).is_none() {
            Some(Objection::Unrecorded)
        } else if chain.is_departure() {
            Some(Objection::Left)
        } else if let Some(invalid) = invite.invalid_use(&claims.node) {
            Some(Objection::Use(invalid))
        } else if self.allows_provisional == Some(false) {
            Some(Objection::SwitchedOff)
        } else {
            self.is_displaced(claims, terms)
                .then_some(Objection::Displaced)
        }
    }

    /// Whether a provisional name or address belongs to a confirmed member or another invite, or
    /// has rules in the policy.
    fn is_displaced(&self, claims: &Claims, terms: &Terms) -> bool {
        let Claims { node, name, .. } = claims;
        let address = claims.ipv4.addr();
        let has_it = |other: &Claims| {
            other.name == *name
                || other
                    .former_name
                    .as_ref()
                    .is_some_and(|former| former.name == *name)
                || other.services.contains(name)
                || other.ipv4.addr() == address
                || other.guest_blocks().any(|block| block.contains(&address))
        };
        let is_promised =
            |other: &Terms| other.name.as_ref() == Some(name) || other.address() == Some(address);
        self.invited()
            .any(|other| other.node != *node && !other.roles.is_provisional && has_it(other))
            || self.promises(Some(&terms.id)).any(is_promised)
            || (terms.name.is_none() && self.policy_names.contains(name))
            || (self.is_open() && pools(self.range()).any(|pool| pool.contains(&address)))
    }

    /// Whether we suspend the node of this chain. This node never suspends itself: it may only lack
    /// the records.
    pub(super) fn suspends(&self, chain: &Chain) -> bool {
        chain.claims().node != self.own().claims().node && self.objection(chain).is_some()
    }

    /// Whether this is a member record that nodes do not hold, because no limit applies to the
    /// number of its kind.
    pub(crate) fn lacks_admission(&self, content: &Content) -> bool {
        matches!(content, Content::Member { chain, .. } if self.is_unbounded(self.best(chain)))
    }

    fn is_unbounded(&self, chain: &Chain) -> bool {
        let is_closed = || {
            self.invite_of(chain)
                .is_some_and(|invite| invite.closed_s.is_some())
        };
        chain.claims().node != self.own().claims().node
            && (self.objection(chain) == Some(Objection::Unrecorded)
                || (chain.terms().is_some_and(Terms::is_only_counted) && is_closed()))
    }

    /// All provisional chains, also those of suspended and revoked nodes.
    pub(crate) fn provisional(&self) -> impl Iterator<Item = &Chain> {
        self.chains.values().filter(|chain| chain.is_provisional())
    }

    /// Forgets the suspended nodes whose member records nodes do not hold, and returns them.
    pub(crate) fn forget_unrecorded(&mut self) -> Vec<NodeId> {
        let is_gone = |node: &&NodeId| {
            self.chain(node)
                .is_none_or(|chain| self.is_unbounded(chain))
        };
        let gone: Vec<NodeId> = self.suspended.iter().filter(is_gone).copied().collect();
        for node in &gone {
            self.forget(node);
        }
        gone
    }

    /// Checks all provisional chains again. Returns whether any node was suspended or is a member
    /// again.
    pub(crate) fn review_provisional(&mut self) -> bool {
        let suspended = self.provisional().filter(|chain| self.suspends(chain));
        let suspended = suspended.map(|chain| chain.claims().node).collect();
        let has_changed = std::mem::replace(&mut self.suspended, suspended) != self.suspended;
        if has_changed {
            self.rebuild_book();
        }
        has_changed
    }
}
