//! Which pending joins make their nodes provisional members.
//!
//! A provisional chain proves that its node holds an invite. The holder can sign any number of them,
//! so every node ranks them, and never lets one displace a member.

use ledger::{Invite, InviteEnd, Standing};
use wire::invite::Terms;
use wire::{Chain, Claims};

use super::{Members, Property};
use crate::limits::PENDING_JOINS_MAX;

/// The file of the access policy that switches provisional admission off. It is signed, replicated
/// and merged with it.
pub const PROVISIONAL_OFF: &str = "no provisional admission";

/// Why a provisional chain does not make its node a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Objection {
    /// The node has left.
    Left,
    /// The invite has ended.
    Ended(InviteEnd),
    /// Other machines have taken all uses.
    Surplus,
    /// The network has switched provisional admission off.
    SwitchedOff,
    /// The name or the address is not the node's to take. An admin gives it another.
    Displaced,
}

impl Members {
    /// Why a node with this chain is not a member; `None` if it is, or if it is not pending.
    pub fn objection(&self, chain: &Chain) -> Option<Objection> {
        let terms = chain.terms()?;
        let claims = chain.claims();
        if self.ledger.has_machine(&claims.node) {
            return None;
        }
        let invite = self.invite_of(chain);
        let is_surplus = |it: &Invite| {
            let left = it.uses_left.map_or(PENDING_JOINS_MAX, |left| left as usize);
            self.rank(chain, it) >= left.min(PENDING_JOINS_MAX)
        };

        if let Some(end) = invite.and_then(|invite| self.end_of(invite)) {
            Some(Objection::Ended(end))
        } else if invite.is_some_and(is_surplus) {
            Some(Objection::Surplus)
        } else if self.allows_provisional == Some(false) {
            Some(Objection::SwitchedOff)
        } else if chain.is_departure() {
            Some(Objection::Left)
        } else {
            self.is_displaced(claims, terms)
                .then_some(Objection::Displaced)
        }
    }

    /// The invite of the ledger on which a pending join rests.
    pub(crate) fn invite_of(&self, chain: &Chain) -> Option<&Invite> {
        let Standing::Pending(invite) = self.ledger.standing(&chain.claims().node, Some(chain))
        else {
            return None;
        };
        Some(invite)
    }

    /// The number of pending joins with an invite that come before this one.
    pub(super) fn rank(&self, chain: &Chain, invite: &Invite) -> usize {
        let order = |chain: &Chain| (chain.claims().not_before_s, chain.claims().node);
        let others = self
            .pending(invite)
            .filter(|it| it.claims().node != chain.claims().node);
        others.filter(|other| order(other) < order(chain)).count()
    }

    /// The pending joins with an invite. One that has left keeps its use.
    pub fn pending<'a>(&'a self, invite: &'a Invite) -> impl Iterator<Item = &'a Chain> {
        let with_id = self
            .provisional()
            .filter(|it| it.terms().is_some_and(|it| it.id == invite.terms().id));
        with_id.filter(|chain| self.invite_of(chain).is_some())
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
        let is_confirmed = |other: &Claims| !other.roles.is_provisional && !other.roles.is_public();
        let with_more = [Property::FormerName, Property::Services, Property::Prefixes];
        let mut others = (self.named(name))
            .chain(self.with_address(address.into()))
            .chain(with_more.into_iter().flat_map(|it| self.with(it)))
            .chain(self.held());

        others.any(|other| other.node != *node && is_confirmed(other) && has_it(other))
            || self.promises(Some(&terms.id)).any(is_promised)
            || (terms.name.is_none() && self.policy_names.contains(name))
            || self
                .ledger
                .scope()
                .pools
                .iter()
                .any(|pool| pool.contains(&address))
    }

    /// The provisional chains of the nodes that the ledger does not know.
    pub(crate) fn provisional(&self) -> impl Iterator<Item = &Chain> {
        let provisional = self.provisional_chains();
        provisional.filter(|chain| !self.ledger.has_machine(&chain.claims().node))
    }

    /// The provisional chains of all nodes.
    pub(crate) fn provisional_chains(&self) -> impl Iterator<Item = &Chain> {
        let nodes = self.index.with(Property::Provisional);
        nodes.filter_map(|node| self.chain(&node))
    }

    /// Checks all pending joins again, if anything has changed.
    pub(crate) fn review_provisional(&mut self) {
        if std::mem::take(&mut self.needs_review) {
            let nodes: Vec<_> = self.provisional().map(|it| it.claims().node).collect();
            nodes.into_iter().for_each(|node| self.review(node));
        }
    }
}
