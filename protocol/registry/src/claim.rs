//! Decides which node owns a service name. Every node computes the same result from the same
//! records, whatever the time and the order of arrival.
//!
//! The claims of members to one name have this precedence:
//!
//! 1. A claim by a node to which the network has delegated the name in its credential comes first.
//! 2. Next is a claim that an admin has attested. If several admins have attested different claims,
//!    the one whose admin has been a member for longest wins.
//! 3. Otherwise, the claim whose owner has been a member for longest wins.
//!    Ephemeral members come last, and the latest of them first, as for their own names
//!    ([`Claims::precedence`]). Only provisional members come after them, because they choose their
//!    own dates.
//! 4. If two nodes became members in the same second, the lower id wins. The same applies to
//!    admins.
//!
//! The duration of a membership follows from the start of the credential, which does not change
//! when the credential is reissued. With the serial instead, a node would lose its names when its
//! address changes.
//!
//! Records cannot prove which claim was first: any member may claim any name at any time, and only
//! honest nodes refrain from claiming a name that is in use. Therefore an admin, which could also
//! delegate the name, attests a claim that has held the name for a moment
//! ([`OwnershipBasis::Attested`]). From then on, no older member can take over the name. Rules 3
//! and 4 only decide between nodes that were partitioned, and while no admin is online. An
//! attestation counts only together with a claim by the attested node, so the name becomes free
//! when that claim ends, unless the access policy names it ([`crate::Reservations`]).

use wire::service::Sharing;
use wire::{Claims, Name, NodeId};

/// Start of a membership in seconds since 1970, and the member's id. The lower value is senior.
type Seniority = (u64, NodeId);

/// The basis of a claim; the first variant is the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnershipBasis {
    /// The network has delegated the name to the owner.
    Delegated,
    /// An admin has attested that the claim was first.
    Attested,
    /// The node claims the name, without further proof.
    Claimed,
}

/// A member's claim to a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NameClaim {
    pub node: NodeId,
    since_s: u64,
    /// Whether the name is delegated to the member.
    pub is_delegated: bool,
    /// The most senior admin that attests the claim.
    attested_by: Option<Seniority>,
}

impl NameClaim {
    /// The unattested claim to a name by the member with this credential.
    #[must_use]
    pub fn new(claims: &Claims, name: &Name) -> Self {
        let is_delegated = claims.services.contains(name);
        let since_s = if claims.roles.is_provisional {
            u64::MAX
        } else if claims.roles.is_ephemeral {
            u64::MAX - claims.not_before_s
        } else {
            claims.not_before_s
        };
        Self {
            node: claims.node,
            since_s,
            is_delegated,
            attested_by: None,
        }
    }

    /// Stands in for a node that keeps a name without a claim. The node need not still be a member.
    pub(crate) fn kept(node: NodeId, is_delegated: bool, admin: &Claims) -> Self {
        Self {
            node,
            since_s: 0,
            is_delegated,
            attested_by: Some((admin.not_before_s, admin.node)),
        }
    }

    /// Adds the attestations by members with these credentials. Only those of admins count.
    #[must_use]
    pub fn attested_by<'a>(self, members: impl Iterator<Item = &'a Claims>) -> Self {
        let admins = members.filter(|claims| claims.roles.admin);
        Self {
            attested_by: admins.map(|admin| (admin.not_before_s, admin.node)).min(),
            ..self
        }
    }

    /// The basis of the claim.
    #[must_use]
    pub fn basis(&self) -> OwnershipBasis {
        match self.attested_by {
            _ if self.is_delegated => OwnershipBasis::Delegated,
            Some(_) => OwnershipBasis::Attested,
            None => OwnershipBasis::Claimed,
        }
    }

    fn rank(&self) -> (OwnershipBasis, Option<Seniority>, Seniority) {
        let attested_by = if self.is_delegated {
            None
        } else {
            self.attested_by
        };
        (self.basis(), attested_by, (self.since_s, self.node))
    }
}

/// The claim that wins the name.
#[must_use]
pub fn holder(name_claims: impl Iterator<Item = NameClaim>) -> Option<NameClaim> {
    name_claims.min_by_key(NameClaim::rank)
}

/// Whether instances of this node are valid under a name that `holder` owns.
#[must_use]
pub fn may_publish(node: &NameClaim, holder: NodeId, sharing: &Sharing) -> bool {
    let is_shared = match sharing {
        Sharing::Owner => false,
        Sharing::Nodes(nodes) => nodes.contains(&node.node),
        Sharing::Members => true,
    };
    node.node == holder || node.is_delegated || is_shared
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn name_claim(id: u8, since_s: u64, is_delegated: bool) -> NameClaim {
        NameClaim {
            node: NodeId([id; 32]),
            since_s,
            is_delegated,
            attested_by: None,
        }
    }

    #[test]
    fn delegation_beats_age_and_age_beats_ids() {
        let old = name_claim(9, 1, false);
        let young = name_claim(1, 2, false);
        let same = name_claim(8, 1, false);
        let named = name_claim(5, 9, true);
        let of = |all: &[NameClaim]| holder(all.iter().copied()).map(|one| one.node.0[0]);
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[young, old]), Some(9));
        assert_eq!(of(&[young, old, same]), Some(8));
        assert_eq!(of(&[young, old, same, named]), Some(5));
        assert_eq!(of(&[name_claim(7, 9, true), named]), Some(5));
    }

    #[test]
    fn an_attestation_beats_age_and_the_older_admin_wins() {
        let by = |one: NameClaim, since_s, id: u8| NameClaim {
            attested_by: Some((since_s, NodeId([id; 32]))),
            ..one
        };
        let old = name_claim(9, 1, false);
        let young = name_claim(1, 2, false);
        let named = name_claim(5, 9, true);
        let of =
            |all: &[NameClaim]| holder(all.iter().copied()).map(|one| (one.node.0[0], one.basis()));
        assert_eq!(
            of(&[old, by(young, 7, 7)]),
            Some((1, OwnershipBasis::Attested))
        );
        assert_eq!(
            of(&[by(old, 8, 1), by(young, 7, 7)]),
            Some((1, OwnershipBasis::Attested)),
            "the older admin's attestation must win"
        );
        assert_eq!(
            of(&[by(old, 7, 1), by(young, 7, 7)]),
            Some((9, OwnershipBasis::Attested)),
            "the admin with the lower id must win a tie"
        );
        assert_eq!(
            of(&[by(old, 7, 7), by(young, 7, 7)]),
            Some((9, OwnershipBasis::Attested)),
            "the older claim must win if one admin attested both"
        );
        assert_eq!(
            of(&[by(old, 1, 1), named]),
            Some((5, OwnershipBasis::Delegated))
        );
        assert_eq!(
            of(&[by(name_claim(6, 9, true), 1, 1), named]),
            Some((5, OwnershipBasis::Delegated)),
            "an attestation must not rank one delegated claim above another"
        );
        assert_eq!(of(&[old, young]), Some((9, OwnershipBasis::Claimed)));
    }

    #[test]
    fn the_owner_does_not_depend_on_the_order_of_claims() {
        let all: Vec<NameClaim> = (0..5)
            .map(|n| name_claim(n, u64::from(n * 3 % 5), n == 4))
            .collect();
        for turn in 0..5 {
            let mut turned = all.clone();
            turned.rotate_left(turn);
            let holders: BTreeSet<_> = (1..=5)
                .map(|_| {
                    turned.reverse();
                    holder(turned.iter().copied()).unwrap().node
                })
                .collect();
            assert_eq!(holders, BTreeSet::from([NodeId([4; 32])]));
        }
    }

    #[test]
    fn other_nodes_publish_only_if_shared_or_delegated() {
        let holder = NodeId([1; 32]);
        let node = name_claim(2, 5, false);
        let delegated = name_claim(3, 5, true);
        assert!(may_publish(
            &name_claim(1, 1, false),
            holder,
            &Sharing::Owner
        ));
        assert!(!may_publish(&node, holder, &Sharing::Owner));
        assert!(may_publish(&delegated, holder, &Sharing::Owner));
        assert!(may_publish(&node, holder, &Sharing::Members));
        assert!(may_publish(
            &node,
            holder,
            &Sharing::Nodes(vec![NodeId([2; 32])])
        ));
        assert!(!may_publish(
            &node,
            holder,
            &Sharing::Nodes(vec![NodeId([3; 32])])
        ));
    }
}
