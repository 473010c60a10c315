//! The invites of version 0.2, and their provisional members.

use std::collections::BTreeSet;

use wire::invite::{MEMORY_S, Terms};
use wire::record::{InviteFact, MadeInvite};
use wire::{Chain, InviteId, NodeId};

use super::{Importer, signer};

/// An invite, with the facts about it.
pub(super) struct OldInvite {
    made: MadeInvite,
    is_closed: bool,
    /// The machines that an admin has admitted or confirmed.
    used: BTreeSet<NodeId>,
    /// The machines that a member has admitted, each after its date.
    provisional: BTreeSet<(u64, NodeId)>,
}

impl Importer {
    pub(super) fn note_fact(&mut self, by: NodeId, id: InviteId, fact: &InviteFact) {
        if let InviteFact::Made(made) = fact {
            self.invites.entry(id).or_insert_with(|| OldInvite {
                made: MadeInvite::clone(made),
                is_closed: false,
                used: BTreeSet::new(),
                provisional: BTreeSet::new(),
            });
        }

        let is_of_admin = self.was_admin(&by);
        let Some(invite) = self.invites.get_mut(&id) else {
            return;
        };
        match fact {
            InviteFact::Status(status) if is_of_admin => {
                invite.is_closed |= status.closed_s.is_some();
            }
            InviteFact::Used { node, .. } if is_of_admin => {
                invite.used.insert(*node);
            }
            InviteFact::Provisional(chain) => {
                let claims = chain.claims();
                invite
                    .provisional
                    .insert((claims.not_before_s, claims.node));
            }
            InviteFact::Made(_)
            | InviteFact::MacKey(_)
            | InviteFact::Status(_)
            | InviteFact::Used { .. } => {}
        }
    }

    pub(super) fn keeps_fact(
        &self,
        by: &NodeId,
        id: &InviteId,
        fact: &InviteFact,
        unix_s: u64,
    ) -> bool {
        let made = if let InviteFact::Made(made) = fact {
            Some(&**made)
        } else {
            let invite = self.invites.get(id);
            invite
                .filter(|_| self.credentials.contains_key(by))
                .map(|it| &it.made)
        };
        made.is_some_and(|made| {
            let is_remembered = unix_s < made.terms.terms().expires_s.saturating_add(MEMORY_S);
            is_remembered && signer(&made.maker).is_some_and(|maker| self.is_valid(maker))
        })
    }

    /// The invites that no admin has closed, each with its maker and the machines that admins have
    /// admitted with it.
    pub fn open_invites(&self) -> impl Iterator<Item = (NodeId, &Terms, &BTreeSet<NodeId>)> {
        let open = self.invites.values().filter(|invite| !invite.is_closed);
        open.map(|it| (it.made.maker.claims().node, it.made.terms.terms(), &it.used))
    }

    /// Whether an admin has closed an invite by a record.
    #[must_use]
    pub fn is_closed(&self, id: &InviteId) -> bool {
        self.invites.get(id).is_some_and(|invite| invite.is_closed)
    }

    /// The number of machines that admins have admitted with an invite by a record.
    #[must_use]
    pub fn use_count(&self, id: &InviteId) -> usize {
        self.invites.get(id).map_or(0, |invite| invite.used.len())
    }

    /// Whether the records make the node of a provisional chain a member.
    #[must_use]
    pub fn admits(&self, chain: &Chain) -> bool {
        let invite = chain.terms().and_then(|terms| self.invites.get(&terms.id));
        let Some(invite) = invite.filter(|it| Some(it.made.terms.terms()) == chain.terms()) else {
            return false;
        };
        let terms = invite.made.terms.terms();
        let node = chain.claims().node;

        let unconfirmed = invite.provisional.iter().map(|(_, node)| node);
        let unconfirmed = unconfirmed.filter(|node| !invite.used.contains(node));
        let rank = invite
            .used
            .iter()
            .chain(unconfirmed)
            .position(|it| *it == node);
        let has_use = rank.is_some_and(|rank| terms.uses.is_none_or(|it| rank < it as usize));
        !invite.is_closed && !chain.is_departure() && (has_use || terms.is_only_counted())
    }
}
